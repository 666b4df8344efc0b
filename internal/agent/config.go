package agent

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/agent/syslog"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/subnets"
	"github.com/tandem-lb/tandem/membership"
)

// Config is the input for [Run]: the checked configuration, and where output goes.
type Config struct {
	config.Agent
	Version        string       // of the binary; announced to the cluster
	Log            *slog.Logger // default slog.Default()
	Stdout, Stderr io.Writer    // for the output lines of the processes; default: the agent's own
	Started        func()       // called once when nothing can keep the agent from running any more; may be nil
	ShowStatus     func(string) // gets a line for the service manager whenever it changes; may be nil
	StateDir       string       // has Traefik's settings, and the snapshot and the keyring unless the configuration names them; empty: none

	// NextKeys returns the gossip keys with which the agent would start now: see [membership.Config]. It may be nil.
	NextKeys func() [][]byte

	// InContainer says that the agent runs in a container itself. Then its end says nothing about the other containers, since
	// Docker signals each of them when the host stops. So it announces them as unattended, and they do not leave.
	InContainer bool

	updates <-chan containerState // about the container that this agent is for; nil: it is not for a container

	labels    []byte // that container's labels for Traefik, which balancers ask for; nil: none
	labelsSum string // their hash
}

// containerState is the engine's last report about a running container.
type containerState struct {
	held       string // why the app must not be announced, even if its check succeeds
	drain      bool   // the container was told to stop
	away       bool   // the engine does not answer, so the rest is old
	ended      bool
	unattended bool // it runs on, and its agent ends without leaving the cluster
}

// complete sets the defaults. It returns an error for all settings that do not work on this machine.
func (cfg *Config) complete() error {
	if cfg.Log == nil {
		cfg.Log = slog.Default()
	}
	if cfg.ShowStatus == nil {
		cfg.ShowStatus = func(string) {}
	}
	if cfg.Stdout == nil {
		cfg.Stdout = os.Stdout
	}
	if cfg.Stderr == nil {
		cfg.Stderr = os.Stderr
	}
	var errs []error
	for _, p := range cfg.Processes {
		if strings.HasPrefix(p.Command[0], ".") && p.Directory != "" {
			continue // a relative path starts at the process's directory
		}
		if _, err := exec.LookPath(p.Command[0]); err != nil {
			errs = append(errs, fmt.Errorf("agent: process %s cannot be run: %v%s", p.Name, err, howToRun(p.Command, err)))
		}
	}
	return errors.Join(errs...)
}

// howToRun says what to do about a command that cannot be run.
func howToRun(command []string, err error) string {
	program := command[0]
	switch {
	case errors.Is(err, fs.ErrPermission):
		return "\nIf it is a program, make it executable: chmod +x " + strconv.Quote(program)
	case strings.Contains(program, "="):
		return "\nVariables do not belong to the command: set them before tandem, or by env in the file."
	case len(command) == 1 && strings.ContainsAny(program, " \t"):
		return fmt.Sprintf("\nThe program and each argument must be a separate string: %q", strings.Fields(program))
	case errors.Is(err, fs.ErrNotExist):
		return "\nIs the path right?"
	}
	return ""
}

// prefixed says whether output lines begin with the name of their process.
func (cfg *Config) prefixed() bool {
	return cfg.Agent.Log.Prefix == "always" || cfg.Agent.Log.Prefix == "auto" && len(cfg.Processes) > 1
}

// bind returns the address for gossip, and whether any other port will do, since no other host needs to know an agent's
// port.
func (cfg *Config) bind() (addr netip.AddrPort, anyPort bool) {
	return cfg.Gossip, cfg.Gossip.Port() == 0 && !cfg.Gossip.Addr().IsValid()
}

// collector returns the sender for the log collector; nil if there is none.
func (cfg *Config) collector() (*syslog.Sender, error) {
	s := cfg.Syslog
	if s.Network == "" {
		return nil, nil
	}
	out := syslog.Config{Network: s.Network, Address: s.Address, Host: cfg.Name, Facility: s.Facility, Buffer: s.Buffer, Log: cfg.Log}
	if s.Network == "tls" {
		out.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
		if s.CAs != nil {
			out.TLS.RootCAs = x509.NewCertPool()
			out.TLS.RootCAs.AppendCertsFromPEM(s.CAs) // the configuration has checked them
		}
		if len(s.Certificate.Chain) > 0 {
			cert, err := tls.X509KeyPair(s.Certificate.Chain, s.Certificate.Key)
			if err != nil {
				return nil, fmt.Errorf("agent: syslog cert_file and key_file: %w", err)
			}
			out.TLS.Certificates = []tls.Certificate{cert}
		}
	}
	return syslog.New(out), nil
}

// membership returns the settings for joining the cluster, at first without an app.
func (cfg *Config) membership() membership.Config {
	bind, anyPort := cfg.bind()
	meta := membership.Meta{Role: membership.RoleAgent, Version: cfg.Version, Tags: cfg.Tags, Labels: cfg.labelsSum}
	for _, a := range cfg.Apps {
		meta.Apps = append(meta.Apps, membership.App{Pool: a.Pool, Weight: a.Weight})
	}
	var admit func(netip.Addr) bool
	if len(cfg.Keys) == 0 { // otherwise a host that the balancers turn away could gossip through this agent
		admit = subnets.Contain
	}
	return membership.Config{
		Name: cfg.Name, Bind: bind, AnyPort: anyPort, Advertise: cfg.Advertise, Seeds: cfg.Join, Keys: cfg.Keys, NextKeys: cfg.NextKeys, Admit: admit,
		Snapshot: cfg.snapshot(), Meta: meta, Log: cfg.gossipLog(),
		TrustedKeys: func() []ed25519.PublicKey { return cfg.Balancers },
	}
}

// snapshot returns the file of the known members; empty: there is none. The default one belongs to one list of seeds, so
// that a machine that is moved or cloned into another site does not return to the old one.
func (cfg *Config) snapshot() string {
	if cfg.Snapshot != "" || cfg.StateDir == "" {
		return cfg.Snapshot
	}
	sum := sha256.Sum256([]byte(strings.Join(slices.Sorted(slices.Values(cfg.Join)), " ")))
	return filepath.Join(cfg.StateDir, fmt.Sprintf("tandem-members-%x", sum[:4]))
}

// openKeyring returns the file of the changed gossip keys, or nil. The agent can do without the default one, and 'tandem keys
// list' then shows that.
func (cfg *Config) openKeyring() (*os.File, error) {
	const flags, mode = os.O_RDWR | os.O_CREATE, 0o600
	switch {
	case cfg.Keyring != "":
		return os.OpenFile(cfg.Keyring, flags, mode)
	case cfg.StateDir == "" || len(cfg.Keys) == 0:
		return nil, nil
	}
	f, _ := os.OpenFile(filepath.Join(cfg.StateDir, "tandem-keyring-"+cfg.Name), flags, mode)
	return f, nil
}

// gossipLog returns the log for gossip. The agent of a container leaves out messages that its parent agent logs as
// well.
func (cfg *Config) gossipLog() *slog.Logger {
	if cfg.updates == nil {
		return cfg.Log
	}
	return slog.New(warnings{cfg.Log.Handler()})
}

// warnings passes on only warnings and errors.
type warnings struct{ slog.Handler }

// Enabled implements slog.Handler.
func (w warnings) Enabled(ctx context.Context, l slog.Level) bool {
	return l >= slog.LevelWarn && w.Handler.Enabled(ctx, l)
}
