package keeper

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/vip"
)

func someTester() *selfTester {
	g := someGroup()
	g.iface.ifi.Store(&vip.Interface{Own: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24")}})
	return newSelfTester(g, nil)
}

// toLB2 is a link to lb2, boot 2.
type toLB2 chan peers.Message

func (l toLB2) Connected(to peers.ID) bool       { return to == lb2 }
func (l toLB2) Send(_ peers.ID, t peers.Message) { l <- t }

var (
	lb2      = peers.ID{Node: "lb2", Boot: 2}
	question = handover.ProbeRequest{From: netip.MustParseAddr("192.0.2.1"), To: netip.MustParseAddr("192.0.2.2"), Port: 4000}
)

func TestASelfTestTakesItsOwnAnswerOnly(t *testing.T) {
	ts, ch := someTester(), make(toLB2, 4)
	go func() {
		q := <-ch
		ts.handleProbe(lb2, peers.Probe{Nonce: q.Probe.Nonce + 2, Failed: "another's"})
		ts.handleProbe(lb2, peers.Probe{Nonce: q.Probe.Nonce, Reply: &handover.ProbeReply{Forwarded: 5}})
		ts.handleProbe(lb2, peers.Probe{Nonce: q.Probe.Nonce, Failed: "twice"})
	}()
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	if reply, err := ts.request(ctx, ch, lb2, question); err != nil || reply.Forwarded != 5 {
		t.Errorf("%+v, %v; want the answer to the question", reply, err)
	}
	done, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := ts.request(done, ch, lb2, question); !errors.Is(err, context.Canceled) {
		t.Errorf("a test that is not answered ended with %v", err)
	}
	if len(ts.waits) != 0 {
		t.Errorf("%d tests still wait", len(ts.waits))
	}
}

func TestQuestionsOfSelfTestsAreBounded(t *testing.T) {
	ts := someTester()
	for range testQueue + 3 {
		ts.handleProbe(lb2, peers.Probe{Request: &question})
	}
	if len(ts.requests) != testQueue {
		t.Errorf("%d questions wait, want %d", len(ts.requests), testQueue)
	}
}

// Only one run of a peer is tested, if there is a channel to it and its last test is old.
func TestEachPeerIsTestedInItsTurn(t *testing.T) {
	ts, w := someTester(), &peers.PeerAddrs{Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.2")}}
	ch := make(toLB2)
	ts.addPeer(peers.ID{Node: "lb2", Boot: 1}, w)
	if _, target, _ := ts.next(time.Now(), ch); target != nil {
		t.Error("a life with which no channel stands is tested")
	}
	ts.addPeer(lb2, w)
	peer, target, _ := ts.next(time.Now(), ch)
	if target == nil || peer.Boot != 2 || len(ts.targets) != 1 || len(target.addrs) != 1 {
		t.Fatalf("%+v %+v of %d", peer, target, len(ts.targets))
	}
	target.due = time.Now().Add(testEvery)
	if _, target, _ := ts.next(time.Now(), ch); target != nil {
		t.Error("it is tested again too early")
	}
	ts.retest()
	if _, target, _ := ts.next(time.Now(), ch); target == nil {
		t.Error("it is not tested again after the link was down")
	}
	for i := range peers.Max + 5 {
		ts.addPeer(peers.ID{Node: string(rune('a' + i)), Boot: 1}, w)
	}
	if len(ts.targets) > peers.Max {
		t.Errorf("%d peers, want %d at most", len(ts.targets), peers.Max)
	}
}

func TestABadResultTakesThreeFailuresAndIsSoonTestedAgain(t *testing.T) {
	var target testTarget
	now := time.Unix(0, 0)
	for i, step := range []struct {
		lossless, certain bool
		pause             time.Duration
	}{
		{false, false, time.Second},
		{true, true, 3 * time.Minute},
		{false, false, time.Second},
		{false, false, time.Second},
		{false, true, 15 * time.Second},
		{false, true, 15 * time.Second},
		{true, true, 3 * time.Minute},
	} {
		certain := target.record(status.SelfTest{Lossless: step.lossless, At: now}, true)
		if certain != step.certain || target.due.Sub(now) != step.pause || certain != (target.result != nil && target.result.At.Equal(now)) {
			t.Errorf("test %d: certain: %v, the next one in %v, result %+v; want %+v", i+1, certain, target.due.Sub(now), target.result, step)
		}
		now = target.due
	}
}

func TestRuleASelfTestThatIsNotAnsweredChangesNoResult(t *testing.T) {
	for _, lossless := range []bool{true, false} {
		var target testTarget
		known := status.SelfTest{Lossless: lossless, At: time.Unix(0, 0)}
		for range testTries {
			target.record(known, true)
		}
		for range 2 * testTries {
			now := target.due
			if target.record(status.SelfTest{At: now}, false) || *target.result != known || target.due.Sub(now) != testAgain {
				t.Fatalf("got %+v and a test in %v, want %+v and a test in %v", target.result, target.due.Sub(now), known, testAgain)
			}
		}
		if lossless && target.record(status.SelfTest{At: target.due}, true) {
			t.Error("a single failure has become the result")
		}
	}
}

func TestABadResultIsTestedAgainAsSoonAsADeadPortWorks(t *testing.T) {
	for name, away := range map[string]election.Status{
		"this node's": {Node: "lb1", State: election.Fault, Peers: []election.Peer{{Node: "lb2"}}},
		"the peer's":  {Node: "lb1", Peers: []election.Peer{{Node: "lb2", State: election.Fault}}},
	} {
		ts, ch := someTester(), make(toLB2)
		ts.addPeer(lb2, new(peers.PeerAddrs))
		ts.observe(away)
		for range testTries {
			ts.targets[lb2].record(status.SelfTest{Peer: "lb2", At: time.Now()}, true)
		}
		ts.observe(away)
		if _, target, _ := ts.next(time.Now(), ch); target != nil {
			t.Errorf("%s port: it is tested again although nothing has changed", name)
		}
		ts.observe(election.Status{Node: "lb1", Peers: []election.Peer{{Node: "lb2"}}})
		if _, target, _ := ts.next(time.Now(), ch); target == nil {
			t.Errorf("%s port works again, and it is not tested", name)
		}
	}
}

func TestAFailureThatEndsAfterAPeersReturnIsSoonTriedAgain(t *testing.T) {
	ts, failure := someTester(), status.SelfTest{At: time.Now()}
	ts.addPeer(lb2, &peers.PeerAddrs{})
	target := ts.targets[lb2]
	for range testTries {
		target.record(failure, true)
	}
	ts.retest()
	target.record(failure, true)
	if got := target.due.Sub(failure.At); got != testAgain {
		t.Errorf("time until the next test: got %v, want %v", got, testAgain)
	}
}
