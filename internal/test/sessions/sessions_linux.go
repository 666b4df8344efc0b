package sessions

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The channels of LISTEN.
const (
	atEachCheck = "each_check"
	atEnd       = "the_end"
)

// A session is one connection.
type session struct {
	kind    string
	channel string // it is idle until a NOTIFY on this channel; "": it is never idle
	lost    bool

	mu      sync.Mutex // protects what follows
	answers int
	since   time.Time // of the wait for the next answer
	stall   time.Duration
}

func (s *session) answered() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.answers > 0 {
		s.stall = max(s.stall, time.Since(s.since))
	}
	s.answers, s.since = s.answers+1, time.Now()
}

// expect returns a function that reports whether the connection has carried something since now. An answer may be on
// its way through a pipe already, so a connection that is not idle must bring several.
func (s *session) expect() (met func() bool) {
	if s.channel != "" {
		return s.expectAnswers(1)
	}
	return s.expectAnswers(10)
}

func (s *session) expectAnswers(n int) (met func() bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	enough := s.answers + n
	if s.channel != "" {
		s.since = time.Now()
	}
	return func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.answers >= enough
	}
}

// Clients are the open connections of one host. One goroutine at a time may use them.
type Clients struct {
	servers  *Servers
	host     *lab.Host
	vip      netip.Addr
	sessions []*session
	stop     context.CancelFunc
	tasks    sync.WaitGroup
	log      site.Tail
}

// Open connects from a host through the VIP, and returns when each connection has carried something. Call Close at
// the end.
func (s *Servers) Open(ctx context.Context, from *lab.Host, vip netip.Addr) (*Clients, error) {
	c := &Clients{servers: s, host: from, vip: vip}
	ctx, c.stop = context.WithCancel(ctx)
	defer time.AfterFunc(startMax, c.stop).Stop()
	err := errors.Join(c.pgbench(ctx), c.listen(ctx, "LISTEN", atEachCheck), c.listen(ctx, "LISTEN, at end", atEnd), c.ssh(ctx), c.webSocket(ctx))
	if err == nil {
		_, err = c.check(ctx, 2*startMax, "", atEachCheck, atEnd) // the timer comes first, and makes it an error
	}
	if err != nil {
		c.stop()
		c.tasks.Wait()
		return nil, fmt.Errorf("not all sessions have begun: %w\n%s\n%s", err, &c.log, &s.log)
	}
	for _, s := range c.sessions {
		s.mu.Lock()
		s.stall = 0
		s.mu.Unlock()
	}
	return c, nil
}

func (c *Clients) add(kind, channel string) *session {
	s := &session{kind: kind, channel: channel}
	c.sessions = append(c.sessions, s)
	return s
}

// Check reports whether all connections carry something within patience. Those that do not count as lost. It leaves
// the one alone that is idle to the end.
func (c *Clients) Check(ctx context.Context, patience time.Duration) (alive bool, err error) {
	return c.check(ctx, patience, "", atEachCheck)
}

func (c *Clients) check(ctx context.Context, patience time.Duration, channels ...string) (alive bool, err error) {
	waiting := map[*session]func() bool{}
	for _, s := range c.sessions {
		if !s.lost && slices.Contains(channels, s.channel) {
			waiting[s] = s.expect()
		}
	}
	for _, channel := range channels {
		if channel != "" {
			if err := c.servers.notify(ctx, channel); err != nil {
				return false, err
			}
		}
	}
	return c.await(ctx, patience, waiting), context.Cause(ctx)
}

// await reports whether all expectations are met within patience. The other sessions count as lost.
func (c *Clients) await(ctx context.Context, patience time.Duration, waiting map[*session]func() bool) (alive bool) {
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	alive = testenv.Poll(limited, func() bool {
		maps.DeleteFunc(waiting, func(_ *session, met func() bool) bool { return met() })
		return len(waiting) == 0
	})
	for s := range waiting {
		s.lost = true
	}
	return alive
}

// A Tally says what became of the connections of one kind.
type Tally struct {
	Kind         string
	Opened, Lost int
	Stall        time.Duration // among those that have lived: the longest time between two answers, or from a NOTIFY to its arrival
}

// Close checks all connections once more, ends them, and adds what became of them to sum.
func (c *Clients) Close(ctx context.Context, patience time.Duration, sum []Tally) ([]Tally, error) {
	_, err := c.check(ctx, patience, "", atEachCheck, atEnd)
	c.stop()
	c.tasks.Wait()
	return c.tally(sum), err
}

// tally adds what has become of the connections to sum.
func (c *Clients) tally(sum []Tally) []Tally {
	for _, s := range c.sessions {
		i := slices.IndexFunc(sum, func(t Tally) bool { return t.Kind == s.kind })
		if i < 0 {
			i, sum = len(sum), append(sum, Tally{Kind: s.kind})
		}
		if sum[i].Opened++; s.lost {
			sum[i].Lost++
		} else {
			s.mu.Lock()
			sum[i].Stall = max(sum[i].Stall, s.stall)
			s.mu.Unlock()
		}
	}
	return sum
}
