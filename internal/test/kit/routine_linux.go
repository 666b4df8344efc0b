package kit

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// This file has what administrators, timers and playbooks do to a site, without any command of Tandem's.

// routine makes a fault of work that takes its time. The work runs as the undo, since orders wait while a fault is injected.
func routine(name string, work func(context.Context, *Site) error) Fault {
	return Fault{Name: name, inject: func(s *Site) (fault.Undo, error) {
		return func() error { return work(s.clients.ctx, s) }, nil
	}}
}

// stop ends a process as a service manager does.
func stop(ctx context.Context, p *lab.Process) error {
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-p.Done():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// RestartApps restarts the first n apps, each as soon as the one before answers again. Each is away for d, and for as long
// as it needs to start.
func RestartApps(n int, d time.Duration) Fault {
	return restartEach(n, d, func(ctx context.Context, s *Site, m *site.Machine, _ netip.AddrPort) error {
		return errors.Join(stop(ctx, s.apps[m]), sleep(ctx, d), s.startApp(m))
	})
}

// RestartAppsExactly is RestartApps for a scene whose outcome turns on how long an app is away. Each port is closed for d,
// however long gunicorn takes to end and to load. No agent may run the apps.
func RestartAppsExactly(n int, d time.Duration) Fault {
	return restartEach(n, d, func(ctx context.Context, s *Site, m *site.Machine, app netip.AddrPort) error {
		ctx, cancel := context.WithTimeout(ctx, testenv.Patience)
		defer cancel()
		old := s.apps[m]
		gate, err := s.loadApp(ctx, m)
		if err != nil {
			return err
		}
		defer gate.Close()
		if err := old.Signal(syscall.SIGTERM); err != nil {
			return err
		}
		testenv.Poll(ctx, func() bool { // if ctx ends, sleep says so
			conn, err := s.client.Dial(ctx, "tcp", app)
			if err == nil {
				conn.Close()
			}
			return errors.Is(err, syscall.ECONNREFUSED)
		})
		return sleep(ctx, d)
	})
}

func restartEach(n int, d time.Duration, restart func(context.Context, *Site, *site.Machine, netip.AddrPort) error) Fault {
	return routine(fmt.Sprintf("restart-%dx%v", n, d), func(ctx context.Context, s *Site) error {
		for i, m := range s.backends[:n] {
			app := netip.AddrPortFrom(onSegment(21+i), appPort)
			if err := restart(ctx, s, m, app); err != nil {
				return err
			}
			if err := s.awaitAnswer(ctx, app.Addr(), app.Port()); err != nil {
				return err
			}
		}
		return nil
	})
}

// loadApp starts another gunicorn, and returns when it has loaded. It opens its port once the gate is closed.
func (s *Site) loadApp(ctx context.Context, m *site.Machine) (gate *os.File, err error) {
	path := s.path(m, gateFile)
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		return nil, err
	}
	defer os.Remove(path)
	if err := s.startApp(m); err != nil {
		return nil, err
	}
	testenv.Poll(ctx, func() bool {
		gate, err = os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0) // it fails while the pipe has no reader
		return err == nil
	})
	return gate, err
}

// StopApp stops the first app for good.
var StopApp = routine("stop-app", func(ctx context.Context, s *Site) error {
	return errors.Join(stop(ctx, s.apps[s.backends[0]]), sleep(ctx, 6*time.Second))
})

// inTurn does something to the active balancer, and after a gap to the other one, without waiting for the first.
func inTurn(name string, gap time.Duration, do func(*Site, context.Context, *site.Machine) error) Fault {
	return routine(fmt.Sprintf("%s-%v-apart", name, gap), func(ctx context.Context, s *Site) error {
		var both errgroup.Group
		both.Go(func() error { return do(s, ctx, s.active) })
		both.Go(func() error { return errors.Join(sleep(ctx, gap), do(s, ctx, s.backup)) })
		return both.Wait()
	})
}

// RebootBalancers reboots both balancers. A boot takes 20 s.
func RebootBalancers(gap time.Duration) Fault { return inTurn("reboots", gap, (*Site).reboot) }

// RestartBalancers restarts the service that holds the VIP, on both balancers.
func RestartBalancers(gap time.Duration) Fault { return inTurn("restarts", gap, (*Site).restart) }

func (s *Site) restart(ctx context.Context, m *site.Machine) error {
	return errors.Join(stop(ctx, s.holder(m)), s.startHolder(m))
}

// stoppingSystemctl answers as systemctl(1) does while the host shuts down.
const stoppingSystemctl = "#!/bin/sh\ntest \"$1\" = is-system-running && echo stopping\nexit 1\n"

func (s *Site) reboot(ctx context.Context, m *site.Machine) error {
	const bootTime = 20 * time.Second
	systemctl := s.path(m, "systemctl")
	err := errors.Join(os.WriteFile(systemctl, []byte(stoppingSystemctl), 0o755), stop(ctx, s.holder(m)))
	if err != nil {
		return err
	}
	s.logf("%s is off", m.Name())
	powerOn, err := s.inject(fault.PowerLoss, m)
	if err != nil {
		return err
	}
	return errors.Join(os.Remove(systemctl), sleep(ctx, bootTime), powerOn())
}
