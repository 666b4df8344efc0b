package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/owners"
)

// A timestamp is a time on the site's clock, together with the wall clock's time, by which it can be found in
// logs.
type timestamp struct {
	what string
	at   time.Duration
	wall time.Time
}

// trial injects one fault into a fresh site of a stack. It delays the fault by phase. Any error is also in the
// Trial, except for the end of ctx.
func trial(ctx context.Context, o options, st *stack, name string, phase time.Duration, logTo string) (Trial, error) {
	s, err := newSite(ctx, st)
	if err != nil {
		return Trial{Error: err.Error()}, ctx.Err()
	}
	t, moments, err := s.runFault(ctx, o, name, phase)
	if err != nil {
		t.Error = err.Error()
	}
	if logTo != "" {
		err = errors.Join(err, s.writeLogs(logTo, t, moments))
	}
	if err = errors.Join(err, s.Close()); err != nil {
		t.Error = err.Error()
	}
	return t, ctx.Err()
}

// runFault does one repetition on a site that has just been started. It delays the fault by phase.
func (s *testbed) runFault(ctx context.Context, o options, name string, phase time.Duration) (t Trial, moments []timestamp, err error) {
	h := faultSpecOf(name)
	now := func(what string) time.Duration {
		m := timestamp{what, s.Log.Now(), time.Now()}
		moments = append(moments, m)
		return m.at
	}
	warm := o.warm
	if !o.check { // promises hold from the start, but figures must describe a steady state
		warm = max(warm, s.stack.known)
	}
	if h.late {
		warm = max(warm, s.stack.start)
	}
	if err := s.serve(ctx, warm+phase, s.lbs...); err != nil {
		return t, moments, err
	}
	v := faultTarget{testbed: s, active: s.active()}
	if v.active == nil {
		return t, moments, errors.New("nobody is active any more")
	}
	v.backup = s.lbs[1-slices.Index(s.lbs, v.active)]
	t.Before = v.active.name
	if h.singleNode {
		if err := v.backup.PowerOff(); err != nil {
			return t, moments, err
		}
		if err := s.serve(ctx, warm, v.active); err != nil {
			return t, moments, err
		}
	}
	if h.second {
		if err := v.rebootActive(ctx, h.rest); err != nil {
			return t, moments, err
		}
	}

	from := now("fault")
	repair, err := v.inject(name)
	if err != nil {
		return t, moments, err
	}
	now("injected")
	minimum, maximum := h.duration(s.stack)
	if _, err := s.wait(ctx, minimum, maximum, s.calm); err != nil {
		return t, moments, err
	}
	t.Held = s.activeName()
	undo := now("undo")
	if err := repair.Run(); err != nil {
		return t, moments, err
	}
	now("undone")
	if t.Calm, err = s.waitCalm(ctx, o.watch); err != nil {
		return t, moments, err
	}
	end := now("end")
	t.After = s.activeName()
	if _, err := s.wait(ctx, 0, calmTimeout, func() bool { return s.Log.Settled() >= end }); err != nil {
		return t, moments, err
	}
	s.measure(&t, from, undo, end)
	if o.check && !s.stack.peer {
		lbs := s.lbs
		if h.singleNode {
			lbs = []*node{v.active}
		}
		err = s.explain(ctx, &t, name, lbs, moments[0].wall)
	}
	return t, moments, err
}

// rebootActive takes the active through a power loss, and hands the VIP back to it as soon as it can take it.
func (v faultTarget) rebootActive(ctx context.Context, rest time.Duration) error {
	if err := errors.Join(v.active.PowerOff(), v.serve(ctx, calmFor, v.backup), v.active.powerOn(), v.serve(ctx, 0, v.lbs...)); err != nil {
		return err
	}
	var refused error
	_, err := v.wait(ctx, 0, startMax, func() bool {
		_, refused = v.backup.tandem("handover")
		return refused == nil
	})
	return errors.Join(err, refused, v.serve(ctx, ownerStableFor+rest))
}

// duration returns how long a fault lasts on a stack, at least and at most.
func (h faultSpec) duration(st *stack) (minimum, maximum time.Duration) {
	minimum = h.hold
	if minimum == 0 {
		minimum = st.notice
	}
	if h.calm {
		return minimum, max(minimum, holdMax)
	}
	return minimum, minimum
}

// waitCalm waits until the site has been calm for the time watch, without a break, and the effects of the
// recovery have begun. They have begun when the VIP is back at its home, or when the stack's time for that has
// passed. waitCalm returns false if this takes longer than calmTimeout.
func (s *testbed) waitCalm(ctx context.Context, watch time.Duration) (bool, error) {
	begun := s.Log.Now()
	since := begun
	return s.wait(ctx, watch, calmTimeout, func() bool {
		now := s.Log.Now()
		if !s.calm() {
			since = now
		}
		over := now-begun >= s.stack.after || s.stack.home != "" && s.activeName() == s.stack.home
		return over && now-since >= watch
	})
}

// measure fills in the figures from the fault to the end.
func (s *testbed) measure(t *Trial, from, undo, end time.Duration) {
	reqs := s.Log.Requests()
	gap := client.Outage(reqs, client.Window{From: from, To: undo}, end)
	own := s.Owners.Report(owners.Window{From: from, To: end})
	t.OutageMS, t.ReturnMS = millis(gap.Length()), millis(returnGap(reqs, undo, end))
	t.TwoMS, t.NoneMS, t.WrongMS = millis(own.Two), millis(own.None), millis(s.cache.wrong(from, end, s.Owners.Owned))
	t.MaxOwners = own.Max
	count := client.Count(reqs, client.Window{From: from, To: end})
	t.Requests, t.Failed, t.Late, t.Skipped = count.Requests, count.Failed, count.Late, count.Skipped
	t.Kinds = map[string]int{}
	for kind, n := range count.Kinds {
		t.Kinds[string(kind)] = n
	}
	t.HeldMS = millis(undo - from)
}

// returnGap returns the longest gap that begins after the fault was undone. A gap that was there already
// belongs to the fault, and ends with the first good response.
func returnGap(reqs []client.Request, undo, end time.Duration) time.Duration {
	first := end
	for _, r := range reqs {
		if r.Good() && r.End >= undo {
			first = min(first, r.End)
		}
	}
	if first >= end {
		return 0
	}
	return client.Outage(reqs, client.Window{From: first, To: end}, end).Length()
}

// writeLogs writes the daemons' output, and when the fault was injected and undone.
func (s *testbed) writeLogs(file string, t Trial, moments []timestamp) error {
	var b strings.Builder
	fmt.Fprintln(&b, t.line())
	for _, m := range moments {
		fmt.Fprintf(&b, "%s %v %s\n", m.wall.Format("15:04:05.000000"), m.at, m.what)
	}
	fmt.Fprintf(&b, "changes:\n%s\nunexplained: %q\n%s\n", strings.Join(t.Changes, "\n"), t.Unexplained, t.Story)
	for _, l := range s.cache.turns() {
		fmt.Fprintf(&b, "%v the client's cache: %s\n", l.at, l.host)
	}
	for _, n := range slices.Concat(s.lbs, s.apps) {
		fmt.Fprintf(&b, "--- %s wrote:\n%s\n", n.name, &n.Log)
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(b.String()), 0o644)
}

// cachePoll is how often the client's ARP cache is read.
const cachePoll = 5 * time.Millisecond

// A arpCache watches which host the client's kernel takes for the VIP's owner.
type arpCache struct {
	read func() (net.HardwareAddr, error) // nil: no entry, or an unfinished one
	name func(net.HardwareAddr) string
	now  func() time.Duration

	mu      sync.Mutex // protects samples
	samples []cacheSample
}

// A cacheSample is what the cache said at a time. host is empty if it named none.
type cacheSample struct {
	at   time.Duration
	host string
}

// newARPCache watches the ARP cache of the site's client.
func (s *testbed) newARPCache() *arpCache {
	names := map[string]string{}
	for _, n := range s.lbs {
		names[n.MAC().String()] = n.name
	}
	return &arpCache{
		now:  s.Log.Now,
		read: func() (net.HardwareAddr, error) { return s.Client.Neighbour(vip) },
		name: func(mac net.HardwareAddr) string {
			if mac == nil {
				return ""
			}
			if name, ok := names[mac.String()]; ok {
				return name
			}
			return mac.String()
		},
	}
}

// run reads the cache until ctx ends.
func (c *arpCache) run(ctx context.Context) error {
	tick := time.NewTicker(cachePoll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		mac, err := c.read()
		if err != nil {
			continue // the cache may change faster than it is read; the next look is 5 ms away
		}
		c.add(cacheSample{c.now(), c.name(mac)})
	}
}

// maxSamples bounds how many looks a cache keeps: five minutes.
const maxSamples = 1 << 16

func (c *arpCache) add(l cacheSample) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.samples) >= maxSamples {
		c.samples = append(c.samples[:0], c.samples[maxSamples/8:]...)
	}
	c.samples = append(c.samples, l)
}

// turns returns the looks at which the cache had changed, for the logs.
func (c *arpCache) turns() []cacheSample {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.CompactFunc(slices.Clone(c.samples), func(a, b cacheSample) bool { return a.host == b.host })
}

// sampleTolerance is how far from a look the host may have been seen as the VIP's owner for the look to be right.
// Owners are looked for every 5 ms.
const sampleTolerance = 3 * cachePoll

// wrong returns how long, between two times, the cache pointed at a host that did not own the VIP. owned tells
// whether the host owned it, and whether the owner was looked for at all.
func (c *arpCache) wrong(from, to time.Duration, owned func(host string, w owners.Window) (owner, probed bool)) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	var sum time.Duration
	for i, l := range c.samples {
		if l.at < from || l.at >= to || l.host == "" {
			continue
		}
		next := to
		if i+1 < len(c.samples) {
			next = min(next, c.samples[i+1].at)
		}
		owner, probed := owned(l.host, owners.Window{From: l.at - sampleTolerance, To: l.at + sampleTolerance})
		if probed && !owner {
			sum += next - l.at
		}
	}
	return sum
}

// writtenMax is how long it may take until the timeline shows what has happened. A control process may just be
// starting, and a busy machine delays it.
const writtenMax = 10 * time.Second

// explain asks each of lbs what has happened to it since the fault, and why it is in its state.
func (s *testbed) explain(ctx context.Context, t *Trial, fault string, lbs []*node, at time.Time) error {
	var since []transition
	for _, n := range lbs {
		var (
			all    []transition
			failed error
		)
		_, err := s.wait(ctx, 0, writtenMax, func() bool {
			var now groupStatus
			all, now, failed = n.changes()
			t.Unexplained = unexplained(all, now)
			return failed == nil && len(t.Unexplained) == 0
		})
		if err = errors.Join(err, failed); err != nil || len(t.Unexplained) > 0 {
			return err
		}
		for _, c := range all {
			if c.Time.After(at) {
				since = append(since, c)
				t.Changes = append(t.Changes, c.explanations())
			}
		}
		why, err := n.tandem("why", "--node", n.name)
		if err != nil {
			return err
		}
		t.Story += why + "\n"
	}
	if what := unnamed(fault, since); what != "" {
		t.Unexplained = append(t.Unexplained, what)
	}
	return nil
}

// changes returns all changes in a balancer's own timeline, and the counts to compare them with.
func (n *node) changes() ([]transition, groupStatus, error) {
	var (
		status  struct{ Groups []groupStatus }
		changes struct{ Entries []transition }
	)
	err := errors.Join(n.query(&changes, "timeline", "--kind", "state", "--node", n.name), n.query(&status, "status"))
	if err == nil && len(status.Groups) != 1 {
		err = errors.New(n.name + " knows of no VIP")
	}
	if err != nil {
		return nil, groupStatus{}, err
	}
	return changes.Entries, status.Groups[0], nil
}

// query runs a command that prints JSON, and decodes that.
func (n *node) query(into any, args ...string) error {
	output, err := n.tandem(append(args, "--json")...)
	if err == nil {
		err = json.Unmarshal([]byte(output), into)
	}
	return err
}
