package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/tandem-lb/tandem/internal/test/sessions"
)

const (
	restingSessions = 5                // of each kind
	restingPatience = 20 * time.Second // for a megabyte
)

// measureRest lets LISTEN and ssh rest behind mode = "nat" after a power loss, with the kernel's own timeouts. It fails if
// a connection is lost.
func measureRest(ctx context.Context, o options, out, _ io.Writer) (err error) {
	dir, err := os.MkdirTemp(os.Getenv(workVar), "sessions")
	if err != nil {
		return err
	}
	st := natStacks(o, sessions.Ports, apps[:1])[0]
	s, err := newSite(ctx, st)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	servers, err := sessions.Serve(ctx, s.apps[0].Host, dir)
	if err != nil {
		return err
	}
	defer servers.Close()
	if _, err := s.untilPaired(ctx, st.known); err != nil {
		return err
	}
	clients, err := servers.OpenResting(ctx, s.Client, vip, restingSessions)
	if err != nil {
		return err
	}
	defer clients.Close()
	rest := time.Duration(o.minutes * float64(time.Minute))
	lost := 0
	for _, step := range []struct {
		name string
		do   func() error
	}{
		{"at first", func() error { return nil }},
		{"after a power loss", func() error {
			active, err := s.untilPaired(ctx, st.known)
			if err != nil {
				return err
			}
			return s.takePower(ctx, active)
		}},
		{fmt.Sprint("after a rest of ", rest), func() error {
			s.Stop() // the observers have nothing more to see
			return sleep(ctx, rest)
		}},
	} {
		if err := step.do(); err != nil {
			return err
		}
		tallies, err := clients.Check(ctx, restingPatience)
		if err != nil {
			return err
		}
		for _, t := range tallies {
			fmt.Fprintf(out, "%s: %s: %d of %d have moved a megabyte\n", step.name, t.Kind, t.Opened-t.Lost, t.Opened)
			lost += t.Lost
		}
	}
	if lost > 0 {
		return errors.New("connections were lost")
	}
	return nil
}
