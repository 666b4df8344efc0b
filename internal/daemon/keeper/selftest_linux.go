package keeper

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/lro"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/sys/chans"
)

// Whether a peer can forward packets to this node depends on the network between them, so it is tested. This node sends
// a probe to the peer, and the peer sends it back like a client's packet. The test runs when a peer introduces itself,
// which it does on each new state channel, when the interface has its carrier back, when one of the two is back from a
// fault, and every few minutes. Until the
// first result, forwarding is assumed to work. Otherwise a handover right after a start would break connections for
// lack of a test. If a test fails, a handover releases the VIPs first. A test that the peer does not answer has not
// failed: the state channel is slow, which says nothing about forwarded packets. It is repeated.

const (
	testEvery = 3 * time.Minute
	testPoll  = 250 * time.Millisecond // between two searches for a peer that is due
	testAgain = time.Second            // after a failure
	// testLossy is the pause while the result is bad. Its cause may pass without a sign, and until then handovers lose
	// connections.
	testLossy = 15 * time.Second
	// testTries is how many tests in a row must fail. On a busy machine a single test may fail by chance.
	testTries = 3
	// testQueue limits the peers' questions that wait. Each takes a second at most.
	testQueue = 8
)

// testTarget is a peer with its test results.
type testTarget struct {
	addrs  []netip.Addr
	due    time.Time
	fails  int
	result *status.SelfTest // nil: there is none yet
}

// record takes the outcome of a test, sets the time of the next one, and reports whether the outcome counts as the result.
func (t *testTarget) record(outcome status.SelfTest, answered bool) (certain bool) {
	if !answered {
		t.due = outcome.At.Add(testAgain)
		return false
	}
	if t.fails++; outcome.Lossless {
		t.fails = 0
	}
	switch {
	case outcome.Lossless:
		t.due = outcome.At.Add(testEvery)
	case t.fails >= testTries:
		t.due = outcome.At.Add(testLossy)
	default:
		t.due = outcome.At.Add(testAgain)
		return false
	}
	t.result = &outcome
	return true
}

// peerChannel connects a self-test with the peers.
type peerChannel interface {
	Send(to peers.ID, t peers.Message)
	Connected(to peers.ID) bool
}

// selfTester runs one group's self-tests, and answers those of its peers.
type selfTester struct {
	g    *group
	vips []netip.Addr

	requests chan reflectRequest // questions of peers
	wake     chan struct{}       // signals that another peer may be due
	present  []string            // the nodes that were on the segment at the last look, this one included; the loop owns it

	mu      sync.Mutex // protects what follows
	targets map[peers.ID]*testTarget
	waits   map[uint64]chan peers.Probe // for answers, by nonce
}

// reflectRequest is a question of a peer.
type reflectRequest struct {
	from peers.ID
	peers.Probe
}

// selfTestDone is an event: the result of a self-test.
type selfTestDone struct {
	g    *group
	node string
	why  string // "": nothing would be lost
}

func newSelfTester(g *group, vips []netip.Addr) *selfTester {
	return &selfTester{
		g: g, vips: vips, requests: make(chan reflectRequest, testQueue), wake: make(chan struct{}, 1), targets: make(map[peers.ID]*testTarget), waits: make(map[uint64]chan peers.Probe),
	}
}

// own returns one address of this node for each address family of the VIPs.
func (t *selfTester) own() (own []netip.Addr) {
	for _, four := range []bool{true, false} {
		ofFamily := func(a netip.Addr) bool { return a.Unmap().Is4() == four }
		if !slices.ContainsFunc(t.vips, ofFamily) {
			continue
		}
		for _, p := range t.g.iface.current().Own {
			if a := p.Addr(); ofFamily(a) && !a.IsLinkLocalUnicast() {
				own = append(own, a)
				break
			}
		}
	}
	return own
}

// addPeer records a peer that has introduced itself. It replaces earlier runs of that peer.
func (t *selfTester) addPeer(peer peers.ID, w *peers.PeerAddrs) {
	t.mu.Lock()
	defer t.mu.Unlock()
	old := t.targets[peer]
	for key := range t.targets {
		if key.Node == peer.Node {
			delete(t.targets, key)
		}
	}
	if len(t.targets) >= peers.Max {
		return
	}
	t.targets[peer] = &testTarget{addrs: w.Addrs}
	if old != nil {
		t.targets[peer].result = old.result
	}
	t.wakeUp()
}

// wakeUp wakes run to check which peers are due.
func (t *selfTester) wakeUp() {
	chans.Wake(t.wake)
}

// retest makes run test all peers again, since the network may have changed.
func (t *selfTester) retest() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, target := range t.targets {
		target.due = time.Time{}
		target.fails = 0 // or one more failure, of a test that began too early, would delay the next by testLossy
	}
	t.wakeUp()
}

// observe tests again when a node is back on the segment. A test that failed meanwhile says nothing about the present.
func (t *selfTester) observe(st election.Status) {
	present := make([]string, 0, peers.Max+1)
	add := func(p election.Peer) {
		if !p.Silent && p.State != election.Fault && p.Wire != election.WireSilent {
			present = append(present, p.Node)
		}
	}
	add(election.Peer{Node: st.Node, State: st.State, Wire: st.Wire})
	for _, p := range st.Peers {
		add(p)
	}
	back := slices.ContainsFunc(present, func(node string) bool { return !slices.Contains(t.present, node) })
	if t.present = append(t.present[:0], present...); back && t.anyFailed() {
		t.retest()
	}
}

// anyFailed reports whether the result or the last attempt with any peer was bad.
func (t *selfTester) anyFailed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, target := range t.targets {
		if target.fails > 0 || target.result != nil && !target.result.Lossless {
			return true
		}
	}
	return false
}

// results returns the latest results, by node.
func (t *selfTester) results() (all []status.SelfTest) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, target := range t.targets {
		if target.result != nil {
			all = append(all, *target.result)
		}
	}
	slices.SortFunc(all, func(a, b status.SelfTest) int { return strings.Compare(a.Peer, b.Peer) })
	return all
}

// result returns the result of the last test with a peer, or nil if none has ended yet.
func (t *selfTester) result(node string) *status.SelfTest {
	t.mu.Lock()
	defer t.mu.Unlock()
	for peer, target := range t.targets {
		if peer.Node == node {
			return target.result
		}
	}
	return nil
}

// run tests each peer when it is due, until ctx ends.
func (t *selfTester) run(ctx context.Context, ch peerChannel, emit func(event)) error {
	for {
		peer, target, wait := t.next(time.Now(), ch)
		if target != nil {
			t.test(ctx, ch, peer, target, emit)
			continue
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.wake:
		case <-time.After(wait):
		}
	}
}

// next returns a peer whose test is due, or nil and when to look again.
func (t *selfTester) next(now time.Time, ch peerChannel) (peer peers.ID, target *testTarget, wait time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	wait = testEvery
	for peer, target := range t.targets {
		due := target.due.Sub(now)
		if due <= 0 && ch.Connected(peer) {
			return peer, target, 0
		}
		wait = min(wait, max(due, testPoll))
	}
	return peers.ID{}, nil, wait
}

func (t *selfTester) test(ctx context.Context, ch peerChannel, peer peers.ID, target *testTarget, emit func(event)) {
	cfg := handover.LosslessConfig{Device: t.g.iface.current().Name, Own: t.own(), Peers: t.g.iface.near(target.addrs)}
	lro.Disable(cfg.Device, t.g.log)
	report := handover.Lossless(ctx, cfg, func(ctx context.Context, req handover.ProbeRequest) (handover.ProbeReply, error) {
		return t.request(ctx, ch, peer, req)
	})
	if ctx.Err() != nil || !ch.Connected(peer) {
		return // the peer has gone, so this result says nothing about the network
	}
	now, why := time.Now(), strings.Join(report.Why, "; ")
	t.mu.Lock()
	was := target.result
	certain := target.record(status.SelfTest{Peer: peer.Node, Lossless: why == "", Why: why, At: now}, !report.Unanswered)
	t.mu.Unlock()
	switch {
	case !certain:
		t.g.log.Debug("a self-test of the handover has failed; it is tried again", "peer", peer.Node, "err", report.Err())
		return
	case was == nil || was.Why != why:
		t.g.log.Info("self-test of the handover", "peer", peer.Node, "lossless", why == "", "reason", why, "rtt", report.RTT)
	}
	emit(selfTestDone{t.g, peer.Node, why})
}

// request asks a peer to send probes back.
func (t *selfTester) request(ctx context.Context, ch peerChannel, peer peers.ID, req handover.ProbeRequest) (handover.ProbeReply, error) {
	nonce, answer := rand.Uint64()|1, make(chan peers.Probe, 1)
	t.mu.Lock()
	t.waits[nonce] = answer
	t.mu.Unlock()
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.waits, nonce)
	}()
	ch.Send(peer, peers.Message{Group: t.g.name, Probe: &peers.Probe{Nonce: nonce, Request: &req}})
	select {
	case <-ctx.Done():
		return handover.ProbeReply{}, fmt.Errorf("no answer of %s: %w", peer.Node, ctx.Err())
	case a := <-answer:
		if a.Reply == nil {
			return handover.ProbeReply{}, errors.New(a.Failed)
		}
		return *a.Reply, nil
	}
}

// handleProbe handles a question or an answer. It is safe for concurrent use and never blocks.
func (t *selfTester) handleProbe(from peers.ID, p peers.Probe) {
	if p.Request != nil {
		select {
		case t.requests <- reflectRequest{from, p}:
		default: // the peer asks again
		}
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if answer := t.waits[p.Nonce]; answer != nil {
		delete(t.waits, p.Nonce)
		answer <- p
	}
}

// reflect answers the tests of the peers, one after the other, until ctx ends.
func (t *selfTester) reflect(ctx context.Context, ch peerChannel) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case q := <-t.requests:
			answer, place := &peers.Probe{Nonce: q.Nonce}, t.g.iface.current()
			var own []netip.Addr
			for _, p := range place.Own {
				own = append(own, p.Addr())
			}
			lro.Disable(place.Name, t.g.log)
			reply, err := handover.Reflect(ctx, place.Name, own, *q.Request)
			if answer.Reply = &reply; err != nil {
				answer.Reply, answer.Failed = nil, err.Error()
				answer.Failed = answer.Failed[:min(len(answer.Failed), election.MaxText)]
			}
			ch.Send(q.from, peers.Message{Group: t.g.name, Probe: answer})
		}
	}
}
