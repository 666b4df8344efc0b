package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/daemon/acme"
	"github.com/tandem-lb/tandem/internal/daemon/apply"
	"github.com/tandem-lb/tandem/internal/daemon/bgp"
	"github.com/tandem-lb/tandem/internal/daemon/control"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reload"
	"github.com/tandem-lb/tandem/internal/daemon/proxy"
	"github.com/tandem-lb/tandem/internal/daemon/runner"
	"github.com/tandem-lb/tandem/internal/sys/trim"
)

// runLB runs the keeper. The first SIGTERM or SIGINT ends it gracefully, the second one at once. SIGHUP reloads the
// file, if there is one, and SIGUSR1 reopens the access log.
func runLB(cfg *config.Config, file string, beside config.Overrides) error {
	if err := children.DropPrivileges(); err != nil {
		return err
	}
	setProcessName("tandem")
	hangups := make(chan os.Signal, 1) // BEFORE anything runs that a SIGHUP could end
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	rotated := make(chan os.Signal, 1)
	signal.Notify(rotated, syscall.SIGUSR1)
	defer signal.Stop(rotated)
	level := new(slog.LevelVar)
	log, env := newLog("keeper", level), os.Environ() // the keeper hides systemd's variables from its children
	again := func() error {                           // with the accepted configuration
		flushLogs()
		signal.Ignore(syscall.SIGHUP, syscall.SIGUSR1) // lasts until the new program asks for them
		return children.Again(append(env, restartedVariable+"=1"))
	}
	node, applies, hasFallback := cfg.Node.Name, cfg.Cluster.Apply, cfg.HasFallback
	k, err := keeper.New(cfg, version, level, log)
	switch {
	case err == nil:
	case errors.Is(err, keeper.ErrRunning), !applies && !hasFallback:
		return err
	case hasFallback:
		log.Error("the edits on disk do not start, so the last accepted configuration is used", "err", err)
		return again()
	default:
		back, failed := apply.Abandon(file, node, err)
		if !back || failed != nil {
			return errors.Join(err, failed)
		}
		log.Error("the applied configuration does not start, so the one before it is used", "err", err)
		return again()
	}
	var source *reload.Source
	if file != "" {
		source = &reload.Source{File: file, Overrides: beside}
	}
	k.Reload(source, hangups)
	k.ReopenLogs(rotated)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	defer signal.Stop(signals)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	force := make(chan struct{})
	go func() {
		ends := withoutDoubles(signals)
		select {
		case <-ends:
			stop()
		case <-ctx.Done():
			return
		}
		<-ends
		close(force)
	}()
	if err := k.Run(ctx, force); !errors.Is(err, keeper.ErrRestart) {
		return err
	}
	signal.Stop(signals) // from now on they end the process
	if ctx.Err() != nil {
		return nil
	}
	return again()
}

func dropPrivileges() error { return children.DropPrivileges() }

// setProcessName sets the name of this process in ps and top. Otherwise a process started from /proc/self/exe is called
// "exe". At most 15 bytes are shown. An error does not matter.
func setProcessName(name string) { _ = os.WriteFile("/proc/self/comm", []byte(name), 0) }

// identity returns the device and inode of a file, as in JOURNAL_STREAM (systemd.exec(5)).
func identity(f *os.File) string {
	var st unix.Stat_t
	if unix.Fstat(int(f.Fd()), &st) != nil {
		return ""
	}
	return fmt.Sprintf("%d:%d", st.Dev, st.Ino)
}

// loadAsBalancer reads a configuration with the rights of a balancer. Root may read every file. But a balancer started
// by root gives that right up (CAP_DAC_OVERRIDE), and cannot read a key that only another user may read.
func loadAsBalancer(file string) (cfg *config.Config, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // the rights belong to this thread, which ends with the goroutine
		dropFileRights()
		cfg, err = config.LoadView(file, accepted.Draft)
	}()
	<-done
	return cfg, err
}

// dropFileRights removes this thread's rights to open files regardless of their modes.
func dropFileRights() {
	const rights = 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_DAC_READ_SEARCH
	head := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var caps [2]unix.CapUserData
	if unix.Capget(&head, &caps[0]) == nil {
		caps[0].Effective &^= rights
		_ = unix.Capset(&head, &caps[0]) // giving up rights is always allowed
	}
}

// releaseAll removes a balancer's VIPs and tables from this host. No balancer may be running on it.
func releaseAll(ctx context.Context, socket string, vips []netip.Addr) ([]string, error) {
	return keeper.ReleaseAll(ctx, socket, vips...)
}

// childCommands are the keeper's children. Only the keeper starts them.
func childCommands() []*cobra.Command {
	child := func(name string, run func(*os.File, *slog.LevelVar, *slog.Logger) error) *cobra.Command {
		return &cobra.Command{
			Use:    name,
			Short:  "the " + name + " process of 'tandem lb', which starts it",
			Hidden: true,
			Args:   cobra.NoArgs,
			RunE: func(cmd *cobra.Command, _ []string) error {
				f := ipc.KeeperEnd()
				if st, err := f.Stat(); err != nil || st.Mode()&os.ModeSocket == 0 {
					return usage("'tandem %s' is started by 'tandem lb' and does nothing by itself", name)
				}
				setProcessName("tandem-" + name)
				go trim.Run(cmd.Context(), debug.FreeOSMemory)
				level := new(slog.LevelVar)
				if err := run(f, level, newLog(name, level)); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
				return nil
			},
		}
	}
	return []*cobra.Command{child("control", control.Run), child("proxy", proxy.Run), child("reader", reload.Read), child("runner", runner.Run), child("acme", acme.Run), child("applier", apply.Run), child("speaker", bgp.Run)}
}
