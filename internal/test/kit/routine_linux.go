package kit

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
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

// closePort tells an app to end, and returns when its port is closed. Until then, the kernel accepts connections that gunicorn
// will not read. That takes 100 to 200 ms, and far longer on a busy machine.
func (s *Site) closePort(ctx context.Context, m *site.Machine, app *lab.Process) error {
	ctx, cancel := context.WithTimeout(ctx, testenv.Patience)
	defer cancel()
	closing := span{from: time.Now()}
	if err := app.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	port := netip.AddrPortFrom(onSegment(21+slices.Index(s.backends, m)), appPort)
	closed := testenv.Poll(ctx, func() bool {
		conn, err := s.client.Dial(ctx, "tcp", port)
		if err == nil {
			conn.Close()
		}
		return errors.Is(err, syscall.ECONNREFUSED)
	})
	if !closed {
		return fmt.Errorf("%v is still open: %w", port, ctx.Err())
	}
	closing.to = time.Now()
	s.closings = append(s.closings, closing)
	s.logf("%s has closed its port after %v", m.Name(), closing.to.Sub(closing.from))
	return nil
}

// RestartApps restarts the first n apps, each as soon as the one before answers again. Each port is closed for d. An app that
// its agent runs is also away for as long as it needs to start.
func RestartApps(n int, d time.Duration) Fault {
	return routine(fmt.Sprintf("restart-%dx%v", n, d), func(ctx context.Context, s *Site) error {
		for i, m := range s.backends[:n] {
			if err := s.restartApp(ctx, m, d); err != nil {
				return err
			}
			if err := s.awaitAnswer(ctx, onSegment(21+i), appPort); err != nil {
				return err
			}
		}
		return nil
	})
}

// restartApp lets the next gunicorn load beforehand if it can. Loading takes seconds on a busy machine, and what a balancer does
// depends on how long the port is closed.
func (s *Site) restartApp(ctx context.Context, m *site.Machine, d time.Duration) error {
	old := s.apps[m]
	if s.Setup.Agents && !s.Setup.OwnUnit {
		return errors.Join(stop(ctx, old), sleep(ctx, d), s.startApp(m))
	}
	gate, err := s.loadApp(ctx, m)
	if err != nil {
		return err
	}
	return errors.Join(s.closePort(ctx, m, old), sleep(ctx, d), gate.Close())
}

// loadApp starts another gunicorn, and returns when it has loaded. It opens its port once the gate is closed.
func (s *Site) loadApp(ctx context.Context, m *site.Machine) (gate *os.File, err error) {
	ctx, cancel := context.WithTimeout(ctx, testenv.Patience)
	defer cancel()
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
	return errors.Join(s.closePort(ctx, s.backends[0], s.apps[s.backends[0]]), sleep(ctx, 6*time.Second))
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
