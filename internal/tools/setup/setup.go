// Package setup is the work of 'tandem init' and 'tandem keygen': it writes a first configuration and the keys, and gives
// them to further balancers.
package setup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
)

// The files of a balancer, in its directory.
const (
	configName   = "tandem.toml"
	gossipName   = "gossip.key"
	balancerName = "balancer.key"
)

// Setup is one run of 'tandem init'.
type Setup struct {
	Dir            string // of the configuration and the keys
	UnitDir        string // the directory in which systemd's unit expects them
	VIP, Interface string // "": they are found
	Pool           string
	Wait           time.Duration // for the second machine
	Port           uint16        // at which to wait
	Out            io.Writer
	// Apply makes a file the configuration of the running balancers, of which one has that control socket.
	Apply func(ctx context.Context, socket, file string) error
}

// UsageError is an error in what the user has typed.
type UsageError struct{ error }

func usage(format string, args ...any) error { return UsageError{fmt.Errorf(format, args...)} }

func (s *Setup) path(name string) string { return filepath.Join(s.Dir, name) }

func (s *Setup) printf(format string, args ...any) { fmt.Fprintf(s.Out, format+"\n", args...) }

// packageTemplate is the file with only comments that the package puts in the place of the configuration.
const packageTemplate = "/usr/share/tandem/" + configName

// checkNoConfig makes sure that there is no configuration yet. A file with only comments, as in the package, does not count.
func (s *Setup) checkNoConfig() error {
	data, err := os.ReadFile(s.path(configName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if text, err := textfile.Decode(data); err == nil {
		data = text
	}
	for line := range bytes.Lines(data) {
		if line = bytes.TrimSpace(line); len(line) > 0 && line[0] != '#' {
			return fmt.Errorf("%s already exists, and stays as it is; 'tandem init --invite' gives it to another balancer", s.path(configName))
		}
	}
	return nil
}

// keepComments copies a file with only comments aside before it is replaced, unless it is the package's own.
func (s *Setup) keepComments() error {
	comments, _ := os.ReadFile(s.path(configName)) // checkNoConfig has reported an error
	if template, _ := os.ReadFile(packageTemplate); len(bytes.TrimSpace(comments)) == 0 || bytes.Equal(comments, template) {
		return nil
	}
	s.printf("%s has only comments, which are kept as %[1]s.before-init.", s.path(configName))
	return s.put(configName+".before-init", comments)
}

// put writes a whole file, or nothing.
func (s *Setup) put(name string, text []byte) error {
	mode := fs.FileMode(0o600)
	if name == configName {
		mode = 0o644
		if info, err := os.Stat(s.path(name)); err == nil { // it may have secrets
			mode = info.Mode().Perm()
		}
	}
	d, err := statefile.NewDraft(s.path(name), text, func(f *os.File) error { return f.Chmod(mode) })
	if err != nil {
		return err
	}
	defer d.Discard()
	if name == configName {
		if _, _, err := config.Collect(d.Path, s.path(name)); err != nil {
			return fmt.Errorf("the new configuration is not valid: %w", err)
		}
	}
	return d.Commit()
}

// next says what to do now.
func (s *Setup) next(cfg *config.Config) {
	start := "sudo tandem lb --config " + s.path(configName)
	if _, err := os.Stat("/run/systemd/system"); err == nil && s.Dir == s.UnitDir {
		start = "sudo systemctl enable --now tandem"
	}
	vip := "VIP"
	if len(cfg.VIPs) > 0 {
		vip = cfg.VIPs[0].Address.String()
	}
	pool := cmp.Or(strings.Join(poolNames(cfg)[:min(1, len(cfg.Pools))], ""), s.Pool)
	s.printf(`
Next:
  1. On each balancer:   sudo tandem doctor, which checks the host; then
                         %s
  2. Beside each app, with a copy of %s:
     tandem agent --pool %s --port 3000 --join %s --gossip-key-file %s
  3. See how it goes:     tandem status, or http://%s/`, start, gossipName, pool, vip, s.path(gossipName), net.JoinHostPort(vip, "1936"))
	if cfg.Cluster.Apply {
		s.printf("  4. To change something: edit %s on any balancer, and run sudo tandem apply", s.path(configName))
	}
}

func poolNames(cfg *config.Config) (names []string) {
	for _, p := range cfg.Pools {
		names = append(names, p.Name)
	}
	slices.Sort(names)
	return names
}
