package apply

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// Rejected returns the files of a bundle whose edits were taken back when it was undone. The bundle was read from file, for
// a balancer whose configuration is at home.
func Rejected(b *config.Bundle, file, home string) (paths []string) {
	proposed := map[string][]byte{file: b.Text}
	for name, f := range b.Files {
		proposed[config.Resolve(home, name)] = f.Data
	}
	for path, data := range proposed {
		kept, err := os.ReadFile(path + RejectedSuffix)
		now, _ := os.ReadFile(path)
		if err == nil && bytes.Equal(kept, data) && !bytes.Equal(now, data) {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	return paths
}

// NextStep completes the error of a command, which may be nil. Rejected files must be restored first, or the same
// command would change nothing.
func NextStep(err error, rejected []string) error {
	var restore []string
	for _, path := range rejected {
		err = fmt.Errorf("%w\nthe file that was refused is kept as %s", err, path+RejectedSuffix)
		restore = append(restore, "sudo cp "+phrase.ForShell(path+RejectedSuffix)+" "+phrase.ForShell(path))
	}
	force := "--force applies it all the same"
	if len(restore) > 0 {
		err = fmt.Errorf("%w\nfirst get your edit back: %s", err, strings.Join(restore, " && "))
		force = "then correct it; or " + force
	}
	if _, unhealthy := errors.AsType[*rollout.UnhealthyError](err); unhealthy {
		return fmt.Errorf("%w\n%s", err, force)
	}
	return err
}
