package statefile

import (
	"fmt"
	"os"
	"strings"
)

// DirVariable is systemd's name for a unit's StateDirectory: a list separated by colons.
const DirVariable = "STATE_DIRECTORY"

// NamedDir returns the directory that the environment names. If the variable is set and empty, nothing is to be stored.
func NamedDir() (dir string, set bool) {
	list, set := os.LookupEnv(DirVariable)
	dir, _, _ = strings.Cut(list, ":")
	return dir, set
}

// OwnDir makes a directory if it is missing, and says why this process cannot keep its state there. Another user's
// directory will not do, since that user could not read the new files.
func OwnDir(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := checkOwn(dir); err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	return nil
}
