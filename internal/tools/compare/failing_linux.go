package compare

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/tools/importer/haproxy"
)

// The servers that fail their checks. They still respond to requests, so that only the check can keep clients away.
const (
	regularFail int32 = iota + 1 // all but the backups
	allFail
)

const (
	maxFailTime = 20 * time.Second // of the sections whose checks are made to fail
	failMargin  = 4 * time.Second  // beyond that time, for a busy machine
	samples     = 4                // requests that show which servers are in use
)

// Who responds to a request.
const (
	regularServer = "a server"
	backupServer  = "a backup"
	noServer      = "no server"
)

func (m *mock) failsCheck(s *haproxy.TestServer) bool {
	failing := m.failing.Load()
	return failing == allFail || failing == regularFail && !s.Backup
}

// compareFailingChecks compares who gets the requests while the regular servers fail their checks, and then the backups too.
func (c *comparison) compareFailingChecks(ctx context.Context, served []outcome) {
	servers := c.servers()
	var questions, withBackups []question
	var unasked []string
	var wait time.Duration
	for _, o := range served {
		var failTime time.Duration
		speaks, backups := false, false
		for _, name := range o.old.got.sections {
			failTime = max(failTime, c.plan.Sections[name].FailTime)
			speaks, backups = speaks || c.plan.Sections[name].CheckSpeaks, backups || c.plan.Sections[name].Backups
		}
		switch {
		case failTime == 0:
		case !speaks || failTime > maxFailTime || o.Bind.Limited:
			unasked = append(unasked, o.old.got.sections...)
		default:
			if questions, wait = append(questions, o.question), max(wait, failTime+failMargin); backups {
				withBackups = append(withBackups, o.question)
			}
		}
	}
	if slices.Sort(unasked); len(unasked) > 0 {
		c.report.NotAsked = append(c.report.NotAsked, "failing checks of the servers of "+short(strings.Join(slices.Compact(unasked), ", ")))
	}
	c.failChecks(ctx, regularFail, "while the servers fail their checks", questions, servers, wait)
	c.failChecks(ctx, allFail, "while the backups fail their checks, too", withBackups, servers, wait)
}

// failChecks makes servers fail their checks. It repeats each question until both programs have stopped using them, or
// have had the time for it.
func (c *comparison) failChecks(ctx context.Context, which int32, how string, questions []question, servers map[string]*haproxy.TestServer, wait time.Duration) {
	c.old.mock.failing.Store(which)
	c.now.mock.failing.Store(which)
	end := time.Now().Add(wait)
	verdicts := make([]verdict, len(questions))
	var g errgroup.Group
	g.SetLimit(concurrency)
	for i, q := range questions {
		g.Go(func() error {
			var old, now string
			for late := 0; late < 3 && ctx.Err() == nil; time.Sleep(retryPause) { // a difference must show three times
				old, now = c.old.responders(ctx, q, servers), c.now.responders(ctx, q, servers)
				if time.Now().After(end) {
					late++
				}
				if old == now && (late > 0 || old == noServer || old == backupServer && which == regularFail) {
					break
				}
			}
			verdicts[i].differ("the requests reach", old, now)
			return nil
		})
	}
	_ = g.Wait() // none fails
	for i, q := range questions {
		q.how = how
		c.recordUnlessLate(ctx, q.String(), verdicts[i])
	}
}

// responders says what kinds of servers get a request that is repeated a few times.
func (s *side) responders(ctx context.Context, q question, servers map[string]*haproxy.TestServer) string {
	kinds := map[string]bool{}
	for range samples {
		switch got := s.request(ctx, q).got; {
		case got == nil:
			return noServer
		case servers[got.server].Backup:
			kinds[backupServer] = true
		default:
			kinds[regularServer] = true
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(kinds)), " and ")
}
