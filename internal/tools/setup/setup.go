// Package setup is the work of 'tandem init' and 'tandem keygen': it writes a first configuration and the keys, and gives
// them to further balancers. The machine of an app gets only the gossip key.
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

// The files of a balancer or an agent, in its directory.
const (
	configName   = "tandem.toml"
	agentName    = "agent.toml"
	gossipName   = "gossip.key"
	balancerName = "balancer.key"
)

// Setup is one run of 'tandem init'.
type Setup struct {
	Dir            string // of the configuration and the keys
	UnitDir        string // the directory in which systemd's unit expects them
	Socket         string // of a balancer whose configuration names no other
	VIP, Interface string // "": they are found
	Pool           string
	AppPort        uint16        // the invited machine has an app on this port; 0: it is a balancer
	Wait           time.Duration // for the second machine
	Port           uint16        // at which to wait
	Out            io.Writer
	// Apply makes a file the configuration of the running balancers, of which one has that control socket.
	// It refuses a file that fails [CheckOnlyJoinDiffers].
	Apply func(ctx context.Context, socket, file string) error

	startsOver bool // the file is new, and must not be applied to the site that still runs with the removed one
}

// UsageError is an error in what the user has typed.
type UsageError struct{ error }

func usage(format string, args ...any) error { return UsageError{fmt.Errorf(format, args...)} }

func (s *Setup) path(name string) string { return filepath.Join(s.Dir, name) }

func (s *Setup) printf(format string, args ...any) { fmt.Fprintf(s.Out, format+"\n", args...) }

// packageTemplates is the folder of the files with only comments that the package puts in the place of configurations.
const packageTemplates = "/usr/share/tandem/"

// hasSettings reports whether a file exists and has more than comments.
func (s *Setup) hasSettings(name string) (bool, error) {
	return textfile.HasSettings(s.path(name))
}

// keepComments copies a file with only comments aside before it is replaced, unless it is the package's own.
func (s *Setup) keepComments(name string) error {
	comments, _ := os.ReadFile(s.path(name)) // hasSettings has reported an error
	if template, _ := os.ReadFile(packageTemplates + name); len(bytes.TrimSpace(comments)) == 0 || bytes.Equal(comments, template) {
		return nil
	}
	s.printf("%s has only comments, which are kept as %[1]s.before-init.", s.path(name))
	return s.put(name+".before-init", comments)
}

// makeDir makes sure that s.Dir exists and can be written. The agent's user can enter a new one, whatever the umask.
func (s *Setup) makeDir() error {
	if _, err := os.Stat(s.Dir); err != nil {
		if err := os.MkdirAll(s.Dir, 0o755); err != nil {
			return err
		}
		return os.Chmod(s.Dir, 0o755)
	}
	probe, err := os.MkdirTemp(s.Dir, ".init")
	if err != nil {
		return fmt.Errorf("%s cannot be written: %w", s.Dir, errors.Unwrap(err))
	}
	return os.Remove(probe)
}

// put writes a whole file, or nothing.
func (s *Setup) put(name string, text []byte) error {
	mode := fs.FileMode(0o600)
	if name == configName || name == agentName {
		mode = 0o644
		if info, err := os.Stat(s.path(name)); err == nil && name == configName { // it may have secrets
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

// finish sets up the service of a balancer, and says what to do next.
func (s *Setup) finish(ctx context.Context, cfg *config.Config) {
	start := "sudo tandem lb --config " + s.path(configName)
	if s.ensureService(ctx, balancerUnit) {
		start = "sudo systemctl enable --now " + balancerUnit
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
  2. For each machine with an app, this prints the command by which it joins:
                         sudo tandem init --invite --pool %s --app-port 3000%s
  3. See how it goes:     sudo tandem status, or http://%s/`, start, pool, s.dirFlag(), net.JoinHostPort(vip, "1936"))
	if cfg.Cluster.Apply {
		s.printf("  4. To change something: edit %s on any balancer, and run sudo tandem apply", s.path(configName))
	}
}

// dirFlag returns what a further 'tandem init' on this machine needs to find the files.
func (s *Setup) dirFlag() string {
	if s.Dir == s.UnitDir {
		return ""
	}
	return " --dir " + s.Dir
}

func poolNames(cfg *config.Config) (names []string) {
	for _, p := range cfg.Pools {
		names = append(names, p.Name)
	}
	slices.Sort(names)
	return names
}
