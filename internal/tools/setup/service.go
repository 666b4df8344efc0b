package setup

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"

	"github.com/tandem-lb/tandem/deploy/systemd"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

const (
	balancerUnit = "tandem"
	agentUnit    = "tandem-agent"
	agentUser    = "tandem-agent" // and its group
)

// These are the package's places, so a package that is installed later replaces what init has written.
const (
	unitProgram  = "/usr/bin/tandem"
	unitFolder   = "/usr/lib/systemd/system"
	sysusersFile = "/usr/lib/sysusers.d/tandem.conf"
)

// ensureService installs a unit and the users if they are missing. It reports whether systemd can start that unit with the
// files in s.Dir.
func (s *Setup) ensureService(ctx context.Context, unit string) bool {
	if _, err := os.Stat("/run/systemd/system"); err != nil || s.Dir != s.UnitDir {
		return false
	}
	ctx = context.WithoutCancel(ctx) // Ctrl-C only ends the wait for another machine
	err := s.ensureUnit(ctx, unit+".service")
	if err == nil {
		err = s.ensureUsers(ctx)
	}
	if err != nil {
		s.printf("The service %s cannot be set up: %v", unit, err)
	}
	return err == nil
}

func (s *Setup) ensureUnit(ctx context.Context, name string) error {
	if state, err := run(ctx, "systemctl", "show", "--property=LoadState", name); err != nil || state != "LoadState=not-found" {
		return err
	}
	if _, err := os.Stat(unitProgram); err != nil {
		if err := s.installProgram(); err != nil {
			return err
		}
	}
	if err := s.installFile(systemd.Files, name, filepath.Join(unitFolder, name), 0o644); err != nil {
		return err
	}
	_, err := run(ctx, "systemctl", "daemon-reload")
	return err
}

func (s *Setup) ensureUsers(ctx context.Context) error {
	if _, err := user.Lookup(agentUser); err == nil { // it is made last
		return nil
	}
	if err := s.installFile(systemd.Files, "sysusers.conf", sysusersFile, 0o644); err != nil {
		return err
	}
	_, err := run(ctx, "systemd-sysusers", filepath.Base(sysusersFile))
	return err
}

// installProgram copies the running binary to where the units start it.
func (s *Setup) installProgram() error {
	return s.installFile(os.DirFS("/proc/self"), "exe", unitProgram, 0o755)
}

func (s *Setup) installFile(from fs.FS, name, to string, mode fs.FileMode) error {
	data, err := fs.ReadFile(from, name)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	if err := statefile.Replace(to, data, mode); err != nil {
		return err
	}
	s.printf("%s is installed.", to)
	return nil
}

func run(ctx context.Context, name string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", name, err, text)
	}
	return text, nil
}
