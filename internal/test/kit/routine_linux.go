package kit

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/lab/site"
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
	return routine(fmt.Sprintf("restart-%dx%v", n, d), func(ctx context.Context, s *Site) error {
		for i, m := range s.backends[:n] {
			err := errors.Join(stop(ctx, s.apps[m]), sleep(ctx, d), s.startApp(m))
			if err != nil {
				return err
			}
			if err := s.awaitAnswer(ctx, onSegment(21+i), appPort); err != nil {
				return err
			}
		}
		return nil
	})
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
