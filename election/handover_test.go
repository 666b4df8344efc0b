package election

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// said returns a message from b, with the same boot id as from uses.
func said(kind MessageKind, nonce uint64) Said {
	return Said{Node: "b", Boot: 1, Message: Message{Kind: kind, Nonce: nonce, Epoch: 1, For: time.Minute}}
}

// newOutgoing returns an active with state channels to b, its candidate, and to c.
func newOutgoing(t *testing.T) *Machine {
	t.Helper()
	m := newActive(t, testConfig())
	m.Step(m.now, Lossless{OK: true})
	for i, node := range []string{"b", "c"} {
		m.Step(m.now, from(node, byte(2+i), backupAdvert()))
		m.Step(m.now, Linked{Node: node, Boot: 1, Up: true})
	}
	return m
}

// newIncoming returns a backup that has made the forward table for b and has promised to take over.
func newIncoming(t *testing.T) *Machine {
	t.Helper()
	m := newMachine(t, testConfig())
	m.Step(m.now, Lossless{OK: true})
	m.Step(m.now, from("b", 2, activeAdvert(1)))
	m.Step(m.now, said(MsgOffer, 7))
	acts := m.Step(m.now, Prepared{Token: m.token})
	if m.incoming.phase != inReady || !messagesSent(acts, MsgReady) {
		t.Fatalf("%+v after Prepared: %+v", m.incoming, acts)
	}
	return m
}

func messagesSent(acts []Action, kind MessageKind) bool {
	return slices.ContainsFunc(acts, func(a Action) bool { tell, ok := a.(Tell); return ok && tell.Message.Kind == kind })
}

func index[A Action](acts []Action) int {
	return slices.IndexFunc(acts, func(a Action) bool { _, ok := a.(A); return ok })
}

// The giver stops answering for the VIP before it tells the taker to claim.
func TestHandoverFencesBeforeItTellsTheOtherToClaim(t *testing.T) {
	m := newOutgoing(t)
	if acts := m.Step(m.now, Handover{ID: 1, To: "b"}); !messagesSent(acts, MsgOffer) || m.state != Active {
		t.Fatalf("no offer: %+v", acts)
	}
	if acts := m.Step(m.now, said(MsgReady, m.outgoing.nonce+1)); len(acts) > 0 {
		t.Errorf("an answer to another offer was heeded: %+v", acts)
	}
	acts := m.Step(m.now, said(MsgReady, m.outgoing.nonce))
	if fence, tell := index[Fence](acts), index[Tell](acts); fence < 0 || tell < fence || !messagesSent(acts, MsgTake) || index[Drain](acts) < tell {
		t.Errorf("actions after Ready: %+v", acts)
	}
	if s := m.Status(); s.State != Draining || !s.Fenced {
		t.Errorf("%+v", s)
	}
}

// A late shell may pass in Take before the Tick that ends the promise. The promise has ended all the same.
func TestHandoverAPromiseEndsThoughNobodyTicked(t *testing.T) {
	m := newIncoming(t)
	acts := m.Step(m.incoming.deadline, said(MsgTake, 7))
	if index[Claim](acts) >= 0 || !messagesSent(acts, MsgRefuse) {
		t.Errorf("told when the promise had ended: %+v", acts)
	}
	m = newIncoming(t)
	if acts := m.Step(m.incoming.deadline.Add(-1), said(MsgTake, 7)); index[Claim](acts) < 0 {
		t.Errorf("told in time: %+v", acts)
	}
}

// newForwarder returns an active that has taken over from b, which drains.
func newForwarder(t *testing.T) *Machine {
	t.Helper()
	m := newIncoming(t)
	m.Step(m.now, said(MsgTake, 7))
	m.Step(m.now, Claimed{Token: m.token})
	h := from("b", 2, GroupAdvert{State: Draining, Standby: true, Priority: 100, Fitness: 255, Epoch: 2})
	m.Step(m.now, h)
	if m.state != Active || m.incoming.phase != inForwarding {
		t.Fatalf("%+v, %+v", m.Status(), m.incoming)
	}
	return m
}

func TestHandoverAThirdNodeLeavesTheVIPToOneThatDrains(t *testing.T) {
	for drainerLives, want := range map[time.Duration]time.Duration{
		300 * time.Millisecond: 370 * time.Millisecond, // its last advert, its dead interval and one rank
		time.Minute:            1090 * time.Millisecond,
	} {
		m := newMachine(t, testConfig())
		m.Step(m.now, from("b", 2, activeAdvert(2)))
		began := m.now
		var since time.Duration
		for ; since < 2*time.Second; since += 10 * time.Millisecond {
			if since%(20*time.Millisecond) == 0 && since < drainerLives {
				m.Step(began.Add(since), from("c", 3, GroupAdvert{State: Draining, Standby: true, Priority: 100, Fitness: 255, Epoch: 2}))
			}
			if index[Claim](m.Tick(began.Add(since))) >= 0 {
				break
			}
		}
		if since != want {
			t.Errorf("beside a drainer that lives for %v it claims after %v, want %v", drainerLives, since, want)
		}
	}
}

func TestHandoverADrainGoesOnIfAThirdNodeTakesOver(t *testing.T) {
	for _, forwards := range []bool{true, false} {
		m := newOutgoing(t)
		m.Step(m.now, Lossless{To: "c", OK: forwards})
		m.Step(m.now, Handover{ID: 1, To: "b"})
		m.Step(m.now, said(MsgReady, m.outgoing.nonce))
		m.Step(m.now, from("b", 2, activeAdvert(m.claimEpoch+1)))
		acts := m.Step(m.now, from("c", 3, activeAdvert(m.claimEpoch+2)))
		if released := index[Release](acts) >= 0; released == forwards {
			t.Errorf("c can forward: %v; the actions are %+v", forwards, acts)
		}
		acts = m.Step(m.now, Said{Node: "c", Boot: 1, Message: Message{Kind: MsgUnable, Nonce: m.cfg.Boot}})
		if forwards && index[Release](acts) < 0 {
			t.Errorf("c has no table after all, and the drain goes on: %+v", acts)
		}
	}
}

// The active takes such a node's adverts as those of one that has lost a conflict, and forwards to it.
func TestE11AnAdoptedVIPDrainsAsAfterAHandover(t *testing.T) {
	m := newMachine(t, testConfig())
	m.Step(m.now, Lossless{OK: true})
	if acts := m.Step(m.now, Adopted{}); index[Fence](acts) < 0 || !m.Fenced() {
		t.Fatalf("it may speak for the VIP: %+v", acts)
	}
	if m.Step(m.now, from("b", 2, activeAdvert(1))); m.state != Backup {
		t.Fatalf("it is %v before the active can know where to forward to", m.state)
	}
	m.Step(m.now, Linked{Node: "b", Boot: 1, Up: true})
	acts := m.Step(m.now, from("b", 2, activeAdvert(1)))
	if index[Release](acts) >= 0 || index[Drain](acts) < 0 || index[DrainProxy](acts) < 0 || m.reason.Why != WhyAdopted {
		t.Fatalf("%v after it heard the active: %+v", m.reason, acts)
	}
	active := newOutgoing(t)
	if acts := active.Step(active.now, from("b", 2, m.Advert())); index[Prepare](acts) < 0 {
		t.Errorf("the active makes no table: %+v", acts)
	}
	if acts := m.Step(m.now, Shutdown{}); index[Release](acts) >= 0 || m.state != Draining {
		t.Errorf("an orderly end does not wait for the connections: %+v", acts)
	}
}

func TestE6ANodeThatDrainsMovesTheVIPOnlyFromAnActiveThatHearsNoStation(t *testing.T) {
	for stations, want := range []State{Draining, Active} {
		m := newOutgoing(t)
		m.Step(m.now, Hearing{Stations: uint8(stations)})
		drains := from("b", 2, GroupAdvert{State: Draining, Standby: true, Priority: 100, Fitness: 255, Epoch: 1})
		for seq := range uint64(10) {
			m.Step(m.now.Add(50*time.Millisecond), drains)
			m.Step(m.now, Complained{Node: "b", Boot: 1, Complaint: Complaint{Group: "vip", Seq: seq + 1, For: time.Second, Hearing: Hearing{Stations: 9}}})
		}
		if m.state != want {
			t.Errorf("it hears %d stations, and is %v", stations, m.state)
		}
	}
}

func TestHandoverTheTableGoesWithTheDrain(t *testing.T) {
	drained := func(epoch uint64) Said {
		ev := said(MsgDrained, 7)
		ev.Message.Epoch = epoch
		return ev
	}
	for name, ev := range map[string]Event{
		"the drained one says so":                  drained(2),
		"the drained one says: an earlier drain's": drained(1),
		"it is a backup":                           from("b", 2, backupAdvert()),
		"it was started anew":                      Heard{Node: "b", Boot: 2, Addr: testConfig().Addr.Next(), Interval: 20 * time.Millisecond, Group: GroupAdvert{Name: "vip", State: Draining, Priority: 100, Fitness: 255}},
		"this one releases the VIP":                Serving{OK: false, Reason: "died"},
		"nothing: it is still there":               nil,
		"the drained one says: another's":          Said{Node: "b", Boot: 1, Message: Message{Kind: MsgDrained, Nonce: 8}},
		"the drained one refuses something":        said(MsgRefuse, 7),
	} {
		m, want := newForwarder(t), true
		var acts []Action
		switch {
		case ev == nil, strings.HasSuffix(name, "'s"), strings.HasSuffix(name, "something"):
			want = false
		}
		if ev != nil {
			acts = m.Step(m.now, ev)
		}
		if got := index[Forget](acts) >= 0; got != want {
			t.Errorf("%s: forgets %v, want %v; %+v", name, got, want, acts)
		}
	}
	m := newForwarder(t)
	at := m.now
	for index[Forget](m.Tick(at)) < 0 {
		if at = later(m.Deadline(), at.Add(time.Millisecond)); at.Sub(epochStart) > time.Minute {
			t.Fatal("a silent node is forwarded to for ever")
		}
	}
}

func TestHandoverWhileOneDrainsNobodyElseIsTakenIn(t *testing.T) {
	m := newForwarder(t)
	m.Step(m.now, from("c", 3, backupAdvert()))
	m.Step(m.now, Linked{Node: "b", Boot: 1, Up: true})
	m.Step(m.now, Linked{Node: "c", Boot: 1, Up: true})
	acts := m.Step(m.now, Handover{ID: 1, To: "c"})
	if i := index[HandedOver](acts); i < 0 || !strings.Contains(acts[i].(HandedOver).Err, "b still drains") {
		t.Errorf("handed over to a third node: %+v", acts)
	}
	if acts := m.Step(m.now, Handover{ID: 2}); !messagesSent(acts, MsgOffer) || m.outgoing.node != "b" {
		t.Errorf("not back to the one that drains: %+v", acts)
	}
}

// The former active stands by only once it has heard the new claim. Without it, nobody could take the connections.
func TestHandoverAStopWaitsUntilTheFormerActiveStandsBy(t *testing.T) {
	m := newForwarder(t)
	m.Step(m.now, Linked{Node: "b", Boot: 1, Up: true})
	advert := GroupAdvert{State: Draining, Priority: 100, Fitness: 255, Epoch: 2}
	m.Step(m.now, from("b", 2, advert))
	if m.Step(m.now, Shutdown{}); m.state != Active {
		t.Fatalf("it gives the VIP up at once: %+v", m.Status())
	}
	advert.Standby = true
	var acts []Action
	for m.retries() {
		m.Step(m.now, from("b", 2, advert))
		acts = m.Tick(m.Deadline())
	}
	if !messagesSent(acts, MsgOffer) || m.outgoing.node != "b" {
		t.Errorf("the VIP is not offered to the former active: %+v", acts)
	}
}

// A node that was asked to end refuses every offer, so the other node stays active.
func TestHandoverANodeThatEndsTakesNothingOver(t *testing.T) {
	m := newOutgoing(t)
	m.Step(m.now, Shutdown{})
	m.Step(m.now, said(MsgReady, m.outgoing.nonce))
	m.Step(m.now, from("b", 2, activeAdvert(9)))
	if g := m.Advert(); m.outgoing.phase != outDraining || g.Priority != 0 || !g.Standby {
		t.Fatalf("it says %+v while it drains: %+v", g, m.outgoing)
	}
	if acts := m.Step(m.now, said(MsgOffer, 7)); !messagesSent(acts, MsgRefuse) {
		t.Errorf("%+v to an offer", acts)
	}
}

// Packets that b forwards do not arrive at this node. So a handover to b breaks connections and releases the VIP first,
// but a handover to c does not.
func TestHandoverToANodeThatCannotForwardHereReleasesFirst(t *testing.T) {
	for _, to := range []string{"b", "c"} {
		m := newOutgoing(t)
		m.Step(m.now, Lossless{To: "b", Reason: "filtered"})
		acts := m.Step(m.now, Handover{ID: 1, To: to})
		if lossy := index[Release](acts) >= 0; lossy != (to == "b") || messagesSent(acts, MsgOffer) == lossy {
			t.Errorf("to %s: %+v", to, acts)
		}
		if to == "b" && !strings.Contains(m.Status().Reason.Detail, "filtered") {
			t.Errorf("the reason is %v, want why connections break", m.Status().Reason)
		}
	}
	m := newOutgoing(t)
	m.Step(m.now, Lossless{To: "b", Reason: "filtered"})
	m.Step(m.now, Lossless{To: "b", OK: true})
	if acts := m.Step(m.now, Handover{ID: 1, To: "b"}); !messagesSent(acts, MsgOffer) {
		t.Errorf("no offer after the way was clear again: %+v", acts)
	}
}

// A node that knows that it cannot forward says so at once, and makes no forward table.
func TestHandoverANodeThatCannotForwardSaysSo(t *testing.T) {
	m := newMachine(t, testConfig())
	m.Step(m.now, Lossless{Reason: "merges packets"})
	m.Step(m.now, from("b", 2, activeAdvert(1)))
	acts := m.Step(m.now, said(MsgOffer, 7))
	i := index[Tell](acts)
	if i < 0 || index[Prepare](acts) >= 0 {
		t.Fatalf("offered, it does %+v, want an answer and no preparation", acts)
	}
	if got := acts[i].(Tell).Message; got.Kind != MsgUnable || got.Text != "merges packets" {
		t.Errorf("it answers %+v, want MsgUnable and why", got)
	}
}

// On a busy machine a message is too late now and then. The giver then tries again before it cuts any connection, and
// the operator gets one answer, not one for each attempt.
func TestHandoverIsTriedAgainWhenTheOtherWasToldTooLate(t *testing.T) {
	for _, ends := range []bool{true, false} {
		m := newOutgoing(t)
		if ends {
			m.Step(m.now, Shutdown{})
		} else {
			m.Step(m.now, Handover{ID: 1, To: "b"})
		}
		for try := 1; ; try++ {
			if m.outgoing.phase != outOffered || m.outgoing.node != "b" && !ends {
				t.Fatalf("ends %v, attempt %d: %+v", ends, try, m.outgoing)
			}
			to, boot := m.outgoing.node, m.outgoing.boot
			say := func(kind MessageKind) []Action {
				return m.Step(m.now, Said{Node: to, Boot: boot, Message: Message{Kind: kind, Nonce: m.outgoing.nonce}})
			}
			if acts := say(MsgReady); !messagesSent(acts, MsgTake) {
				t.Fatalf("ends %v, attempt %d: %+v", ends, try, acts)
			}
			acts := say(MsgRefuse)
			if ends && try == handoverTries {
				if acts = append(acts, m.Tick(m.now)...); index[Release](acts) < 0 {
					t.Errorf("after %d attempts: %+v; want that it releases and ends", try, acts)
				}
				break
			}
			tickBeside(t, m, func(a Action) bool { _, ok := a.(Claim); return ok })
			acts = m.Step(m.now, Claimed{Token: m.token})
			if got, want := index[HandedOver](acts) >= 0, !ends && try == handoverTries; got != want || m.state != Active {
				t.Fatalf("ends %v, attempt %d: answered %v, %v; %+v", ends, try, got, m.state, acts)
			}
			if try == handoverTries {
				break
			}
			tickBeside(t, m, func(a Action) bool { tell, ok := a.(Tell); return ok && tell.Message.Kind == MsgOffer })
		}
	}
}

// tickBeside lets time pass until m does what is wanted. Meanwhile b and c say that they are backups.
func tickBeside(t *testing.T, m *Machine, wanted func(Action) bool) {
	t.Helper()
	for range 1000 {
		acts := m.Tick(m.Deadline())
		for i, node := range []string{"b", "c"} {
			acts = append(acts, m.Step(m.now, from(node, byte(2+i), backupAdvert()))...)
		}
		if slices.ContainsFunc(acts, wanted) {
			return
		}
	}
	t.Fatalf("it never came: %+v", m.Status())
}

// The promise lasts longer if one of the two nodes was late recently, and Ready tells the giver how long.
func TestHandoverABusyPairHasMoreTime(t *testing.T) {
	m := newMachine(t, testConfig())
	m.Step(m.now, Lossless{OK: true})
	h := from("b", 2, activeAdvert(1))
	h.Late = 100 * time.Millisecond
	m.Step(m.now, h)
	m.Step(m.now, said(MsgOffer, 7))
	acts := m.Step(m.now, Prepared{Token: m.token})
	const want = 320 * time.Millisecond // E13's interval + 3 × late
	if i := index[Tell](acts); i < 0 || acts[i].(Tell).Message.For != want || m.incoming.deadline.Sub(m.now) != want {
		t.Fatalf("%+v; want a promise for %v", acts, want)
	}
	g := newOutgoing(t)
	g.Step(g.now, Handover{ID: 1, To: "b"})
	ready := said(MsgReady, g.outgoing.nonce)
	ready.Message.For = want
	g.Step(g.now, ready)
	if wait := g.timer.notBefore.Sub(g.now); wait < want+2*minReadyTimeout(g.cfg.AdvertInterval) {
		t.Errorf("the giver resumes after %v, when the other one may be claiming still", wait)
	}
}

// The proxies of all balancers die at once, so the offer is refused. The active must not let go of the VIP at its next attempt.
func TestE3ARefusedHandoverEndsWhenNoPeerIsFit(t *testing.T) {
	for _, recovers := range []bool{true, false} {
		m := newOutgoing(t)
		m.Step(m.now, Serving{Reason: "the proxy has ended", Alive: true})
		refusal := said(MsgRefuse, m.outgoing.nonce)
		refusal.Node = m.outgoing.node
		if m.Step(m.now, refusal); !m.retries() {
			t.Fatal("no other attempt is planned")
		}
		m.Step(m.now, Serving{OK: recovers, Alive: true})
		unfit := backupAdvert()
		unfit.Fitness = 0
		for end := m.now.Add(time.Second); m.now.Before(end); {
			m.Step(m.now, from("b", 2, unfit))
			m.Step(m.now, from("c", 3, unfit))
			if m.Tick(m.Deadline()); m.state != Active {
				t.Fatalf("its proxy recovers: %v; it is %v: %v", recovers, m.state, m.reason)
			}
		}
	}
}

// b drains and cannot serve, so no handover is possible. c could take over, but only without the connections.
func TestE3AMoveThatWouldCutADrainWaitsAMoment(t *testing.T) {
	for _, recovers := range []bool{true, false} {
		m := newOutgoing(t)
		drains := backupAdvert()
		drains.State, drains.Standby, drains.Fitness = Draining, true, 0
		m.Step(m.now, from("b", 2, drains))
		m.Step(m.now, Serving{Reason: "the proxy has ended", Alive: true})
		for began := m.now; m.state == Active && m.now.Sub(began) < 200*time.Millisecond; m.Tick(m.Deadline()) {
			m.Step(m.now, from("b", 2, drains))
			m.Step(m.now, from("c", 3, backupAdvert()))
			if recovers && m.now.Sub(began) >= 100*time.Millisecond {
				m.Step(m.now, Serving{OK: true})
			}
		}
		if (m.state == Active) != recovers || !recovers && !strings.HasPrefix(m.reason.Detail, "the proxy has ended; b cannot") {
			t.Errorf("its proxy recovers: %v; it is %v: %v", recovers, m.state, m.reason)
		}
	}
}

func TestE3AShutdownOutlastsAFailedOffer(t *testing.T) {
	m := newOutgoing(t)
	m.Step(m.now, Serving{Reason: "the proxy has ended", Alive: true})
	m.Step(m.now, Shutdown{})
	m.Step(m.now, Serving{OK: true})
	unable := said(MsgUnable, m.outgoing.nonce)
	unable.Node = m.outgoing.node
	if acts := m.Step(m.now, unable); index[Release](acts) < 0 || m.draining.next != Init {
		t.Errorf("it is %v after %+v, want it to release and end", m.state, acts)
	}
}

// The VIP is handed over if connections may go on, and released at once otherwise.
func TestE3WhatStandsStillIsHandedOver(t *testing.T) {
	for _, alive := range []bool{true, false} {
		m := newOutgoing(t)
		acts := m.Step(m.now, Serving{Reason: "loop 0 stands still", Alive: alive})
		if messagesSent(acts, MsgOffer) != alive || (index[Release](acts) >= 0) == alive {
			t.Errorf("alive %v: %+v", alive, acts)
		}
	}
	// The candidate does not answer the offer. The VIP is released soon, since no client is served meanwhile.
	m := newOutgoing(t)
	m.Step(m.now, Serving{Reason: "loop 0 stands still", Alive: true})
	began := m.now
	tickBeside(t, m, func(a Action) bool { _, ok := a.(Release); return ok })
	if waited := m.now.Sub(began); waited > urgentOfferTimeout {
		t.Errorf("released after %v", waited)
	}
	if why := m.Status().Reason.Detail; !strings.Contains(why, "stands still") || !strings.Contains(why, "not lossless") {
		t.Errorf("the reason is %q", why)
	}
	// A handover that is already under way for another reason gets no more time than that.
	m = newOutgoing(t)
	m.Step(m.now, Handover{ID: 1})
	m.Step(m.now, Serving{Reason: "loop 0 stands still", Alive: true})
	if m.outgoing.deadline.Sub(m.now) > urgentOfferTimeout || !m.outgoing.mandatory {
		t.Errorf("%+v", m.outgoing)
	}
}

// A peer that could serve clearly better gets the VIP by a handover, after the hold-down, with or without Preempt.
func TestE10AFitterPeerIsHandedTheVIP(t *testing.T) {
	m := newOutgoing(t)
	m.Step(m.now, Fitness{128})
	began := m.now
	for i, node := range []string{"b", "c"} {
		m.Step(m.now, from(node, byte(2+i), backupAdvert()))
	}
	tickBeside(t, m, func(a Action) bool { tell, ok := a.(Tell); return ok && tell.Message.Kind == MsgOffer })
	if m.outgoing.why != WhyFitter || m.now.Sub(began) < m.cfg.HoldDown {
		t.Errorf("%v after %v", m.outgoing.why, m.now.Sub(began))
	}
}

// Two nodes have each told another node to take over, and neither VIP was taken. The node with the better claim takes
// the VIP back although it hears the other one, and the other one waits for it.
func TestHandoverOfTwoWhoWaitOneTakesItsOwnBack(t *testing.T) {
	for name, tc := range map[string]struct {
		epoch uint64 // of the other node's claim
		want  bool
	}{"this one claimed last": {0, true}, "the other one did": {3, false}} {
		m := newOutgoing(t)
		m.Step(m.now, Handover{ID: 1, To: "b"})
		m.Step(m.now, said(MsgReady, m.outgoing.nonce))
		c := from("c", 3, GroupAdvert{State: Draining, Priority: 100, Fitness: 255, Epoch: tc.epoch})
		claimed := false
		m.Step(m.now, said(MsgRefuse, m.outgoing.nonce))
		for end := m.now.Add(time.Second); m.now.Before(end) && !claimed; {
			at := m.now.Add(5 * time.Millisecond)
			for d := m.Deadline(); !d.IsZero() && !d.After(at) && !claimed; d = m.Deadline() {
				claimed = slices.ContainsFunc(m.Tick(later(d, m.now)), isClaim)
			}
			m.Step(at, c)
		}
		if claimed != tc.want {
			t.Errorf("%s: it claims: %v, want %v", name, claimed, tc.want)
		}
	}
}

// newPair returns a world with a client and some nodes, after a quiet time in which one of them became active.
func newPair(t *testing.T, seed uint64, nodes int) (w *world, active, backup *simGroup) {
	t.Helper()
	w = newWorld(seed, 20*time.Millisecond)
	w.maxDelay, w.maxTick, w.maxWork, w.relay = time.Millisecond, time.Millisecond, time.Millisecond, true
	w.newStation(false)
	for range nodes {
		w.addNode(Config{SettleTimeout: 200 * time.Millisecond, DrainDeadline: 2 * time.Second, DrainLinger: 200 * time.Millisecond, NewFor: -1}).start()
	}
	w.run(w.now.Add(3*time.Second + w.upTo(w.interval)))
	for _, n := range w.nodes {
		if n.groups[0].answersARP() {
			active = n.groups[0]
		} else {
			backup = n.groups[0]
		}
	}
	if active == nil || backup == nil || w.err != nil {
		t.Fatalf("no pair: %v", w.err)
	}
	return w, active, backup
}

// watchHandover lets d pass. It returns the longest time in which no node answered for the VIP, and whether the
// client's frames ever failed to reach first while first had its connections.
func (w *world) watchHandover(first *simGroup, d time.Duration) (silent time.Duration, broken bool) {
	answered := w.now
	for end := w.now.Add(d); w.now.Before(end) && w.err == nil; {
		owners := 0
		for _, n := range w.nodes {
			if n.groups[0].answersARP() {
				owners++
			}
		}
		if owners > 1 {
			w.fail("both answer for the VIP")
		}
		broken = broken || (first.ho.draining || first.state == Active) && !w.connectionServed(w.stations[0].cache[0], first)
		if w.advance(end); owners > 0 {
			answered = w.now
		}
		silent = max(silent, w.now.Sub(answered))
	}
	return silent, broken
}

// The better node is asked to end. It hands over, and drains for longer than the hold-down. Even with Preempt the VIP
// must not go back to it, since its clients would be cut a moment later.
func TestNobodyMovesTheVIPToANodeThatEnds(t *testing.T) {
	for seed := range uint64(20) {
		w := newWorld(seed, 20*time.Millisecond)
		w.maxDelay, w.maxTick, w.maxWork, w.relay, w.preempt = time.Millisecond, time.Millisecond, time.Millisecond, true, true
		w.newStation(false)
		for _, priority := range []uint8{150, 100} {
			w.addNode(Config{
				Priority: priority, Preempt: true, HoldDown: 200 * time.Millisecond, SettleTimeout: 200 * time.Millisecond,
				DrainDeadline: 3 * time.Second, NewFor: -1,
			}).start()
		}
		w.run(w.now.Add(3 * time.Second))
		better, other := w.nodes[0].groups[0], w.nodes[1].groups[0]
		if !better.answersARP() {
			t.Fatalf("seed %d: the better one is %v; %v", seed, better.state, w.err)
		}
		better.step(Shutdown{})
		clear(better.ho.offers)
		for end := w.now.Add(2900 * time.Millisecond); w.now.Before(end) && w.err == nil; {
			w.run(w.now.Add(10 * time.Millisecond))
			if better.state != Draining {
				break // it has ended
			}
			if len(better.ho.offers) > 0 || other.state == Draining {
				t.Fatalf("seed %d: the VIP is offered to a node that ends", seed)
			}
		}
		if w.err != nil || !other.answersARP() {
			t.Fatalf("seed %d: %s is %v; %v", seed, other, other.state, w.err)
		}
	}
}

// In a planned handover the VIP goes unanswered no longer than two messages and a claim take, no connection loses its
// way, and nothing is left over. The VIP then goes back and forth, also in the middle of a drain.
func TestHandoverLosesNothing(t *testing.T) {
	for seed := range uint64(30) {
		w, a, b := newPair(t, seed, 2)
		for round := range 4 {
			at := a
			if round%2 == 1 { // asked on the other node
				at = b
			}
			at.handOver("")
			silent, broken := w.watchHandover(a, []time.Duration{300 * time.Millisecond, 60 * time.Millisecond}[w.rng.IntN(2)])
			switch {
			case w.err != nil:
				t.Fatalf("seed %d, round %d: %v", seed, round, w.err)
			case !b.answersARP() || a.state != Draining && a.state != Backup:
				t.Fatalf("seed %d, round %d: %s %v, %s %v", seed, round, a, a.state, b, b.state)
			case silent > 10*time.Millisecond || broken:
				t.Fatalf("seed %d, round %d: nobody answered for %v, a connection lost its way: %v", seed, round, silent, broken)
			case len(a.ho.asks)+len(b.ho.asks) > 0:
				t.Fatalf("seed %d, round %d: not answered", seed, round)
			}
			a, b = b, a
		}
		w.run(w.now.Add(4 * time.Second))
		if n := w.leftOver(); n != nil || w.err != nil || a.held == b.held {
			t.Fatalf("seed %d: left over: %+v, both or none hold: %v %v; %v", seed, n, a.held, b.held, w.err)
		}
	}
}

// Each fault strikes at each step of a handover. Two nodes never answer for the VIP at once. The VIP goes unanswered
// for at most three promises and a takeover after a death; a pause may add an active-down interval. Nothing is left
// over.
func TestHandoverInterruptedAtEachStep(t *testing.T) {
	faults := map[string]func(w *world, a, b *simGroup){
		"the message is lost":         func(*world, *simGroup, *simGroup) {},
		"the giver dies":              func(_ *world, a, _ *simGroup) { a.kill() },
		"the giver loses power":       func(_ *world, a, _ *simGroup) { a.powerLoss() },
		"the taker dies":              func(_ *world, _, b *simGroup) { b.kill() },
		"the taker loses power":       func(_ *world, _, b *simGroup) { b.powerLoss() },
		"the giver is paused":         func(_ *world, a, _ *simGroup) { a.pause(time.Second, false) },
		"the taker is paused":         func(_ *world, _, b *simGroup) { b.pause(time.Second, false) },
		"the taker is paused shortly": func(_ *world, _, b *simGroup) { b.pause(70*time.Millisecond, false) },
		"the giver's proxy dies":      func(_ *world, a, _ *simGroup) { a.step(Serving{OK: false, Reason: "died"}) },
		"the taker's proxy dies":      func(_ *world, _, b *simGroup) { b.step(Serving{OK: false, Reason: "died"}) },
		"the giver shall end":         func(_ *world, a, _ *simGroup) { a.step(Shutdown{}) },
		"the taker shall end":         func(_ *world, _, b *simGroup) { b.step(Shutdown{}) },
		"both ways are cut":           func(w *world, a, b *simGroup) { w.cutBoth(a, b) },
		"both ways are cut once told": func(w *world, a, b *simGroup) { w.after(w.upTo(2*w.maxDelay), func() { w.cutBoth(a, b) }) },
	}
	const bound = 3*80*time.Millisecond + 110*time.Millisecond
	for name, fault := range faults {
		for _, step := range []MessageKind{MsgOffer, MsgReady, MsgTake, MsgDrained} {
			for seed := range uint64(12) {
				t.Run(fmt.Sprintf("%v/%s/%d", step, name, seed), func(t *testing.T) {
					w, a, b := newPair(t, seed, 2)
					struck := false
					w.losesTell = func(_ *simGroup, m Message) bool {
						if m.Kind != step || struck {
							return false
						}
						struck = true
						w.after(0, func() { fault(w, a, b) })
						return name == "the message is lost" || seed%2 == 0
					}
					a.handOver("")
					silent, _ := w.watchHandover(a, 5*time.Second)
					limit := bound
					if name == "the taker is paused" || name == "the giver is paused" {
						limit += baseDeadInterval(w.interval)
					}
					if w.err != nil || silent > limit || !struck {
						t.Fatalf("nobody answered for %v, at most %v; struck: %v; %v", silent, limit, struck, w.err)
					}
					w.quiet = true
					w.heal()
					w.run(w.now.Add(5 * time.Second))
					if n := w.leftOver(); n != nil || w.err != nil {
						t.Errorf("left over with %v; %v", n, w.err)
					}
				})
			}
		}
	}
}

// cutBoth cuts the adverts and the state channel. Questions still pass by the segment and by members.
func (w *world) cutBoth(a, b *simGroup) {
	w.link(a.id, b.id).cut, w.link(b.id, a.id).cut = true, true
}

// A partition with a client on each side heals. The loser's client keeps its connections all the time, and in the end
// sends to the winner.
func TestE8AHealedPartitionBreaksNoConnection(t *testing.T) {
	for seed := range uint64(30) {
		w, a, b := newPair(t, seed, 2)
		w.newStation(true) // with b, which would otherwise have no proof that it can hear
		w.run(w.now.Add(2 * time.Second))
		w.partition(b.simNode)
		w.stations[0].place.from[b.id], w.stations[0].place.to[b.id] = true, true
		w.stations[1].place.from[a.id], w.stations[1].place.to[a.id] = true, true
		w.run(w.now.Add(2 * time.Second))
		// Either node may answer a client that asks at the moment of the heal, so the heal comes just after a question.
		asks := stationAsks * w.interval
		w.run(w.now.Add(asks - w.now.Sub(epochStart)%asks + 5*w.maxDelay))
		if a.state != Active || b.state != Active {
			t.Fatalf("seed %d: %s %v, %s %v; want both active", seed, a, a.state, b, b.state)
		}
		w.heal()
		drained := false
		for end := w.now.Add(4 * time.Second); w.now.Before(end) && w.err == nil; w.advance(end) {
			drained = drained || a.ho.draining
			if (a.ho.draining || a.state == Active) && !w.connectionServed(w.stations[0].cache[0], a) {
				t.Fatalf("seed %d: %s %v, table of %s towards %q: the client sends to %v", seed, a, a.state, b, b.ho.table, w.stations[0].cache[0].name)
			}
		}
		if n := w.leftOver(); w.err != nil || !drained || a.state != Backup || w.stations[0].cache[0] != b.simNode || n != nil {
			t.Fatalf("seed %d: drained: %v; %s %v; left over: %v; %v", seed, drained, a, a.state, n, w.err)
		}
	}
}

func TestAnActiveThatFallsSilentDuringADrainIsNamedAtTheTakeover(t *testing.T) {
	m := newActive(t, testConfig())
	m.Step(m.now, from("b", 2, activeAdvert(9)))
	if m.state != Draining {
		t.Fatalf("it is %v, want draining", m.state)
	}
	m.Step(m.now, Released{Token: m.token})
	now := tickUntil(t, m, isClaim)
	m.Step(now, Claimed{Token: m.token})
	if want := (Reason{Why: WhyActiveSilent, Node: "b"}); m.state != Active || m.reason != want {
		t.Errorf("it is %v because of %v, want %v", m.state, m.reason, want)
	}
}

// newGiver returns a former active that has just told b to claim.
func newGiver(t *testing.T) *Machine {
	t.Helper()
	m := newOutgoing(t)
	m.Step(m.now, Handover{ID: 1, To: "b"})
	ready := said(MsgReady, m.outgoing.nonce)
	ready.Message.For = minReadyTimeout(m.cfg.AdvertInterval)
	if acts := m.Step(m.now, ready); !messagesSent(acts, MsgTake) {
		t.Fatalf("actions after Ready: %+v", acts)
	}
	return m
}

// untilClaim lets time pass until the machine claims, for 5 s at most, and returns what it has done.
func untilClaim(m *Machine) (acts []Action) {
	for end := m.now.Add(5 * time.Second); m.now.Before(end) && index[Claim](acts) < 0; {
		acts = append(acts, m.Tick(later(m.Deadline(), m.now.Add(time.Microsecond)))...)
	}
	return acts
}

// The taker may be active, and just not heard.
func TestE4AGiverAsksBeforeItResumes(t *testing.T) {
	acts := untilClaim(newGiver(t))
	if query := index[Query](acts); query < 0 || index[Claim](acts) < query {
		t.Errorf("want a question and then a claim: %+v", acts)
	}
}

func TestE12AnIsolatedGiverResumesOnlyAfterItHasListened(t *testing.T) {
	m := newGiver(t)
	m.Step(m.now, Isolated{Yes: true})
	if index[Claim](untilClaim(m)) >= 0 {
		t.Fatal("it claims while it is isolated")
	}
	back := m.now
	acts := m.Step(back, Isolated{})
	if index[Claim](acts) >= 0 || index[Claim](untilClaim(m)) < 0 || m.now.Sub(back) < baseDeadInterval(m.cfg.AdvertInterval) {
		t.Errorf("%v after the isolation: %+v", m.now.Sub(back), m.Status())
	}
}

func TestE12ANodeThatStartsIsolatedIsNoCandidate(t *testing.T) {
	m, err := New(testConfig(), epochStart)
	if err != nil {
		t.Fatal(err)
	}
	m.Step(epochStart, Isolated{Yes: true})
	if m.Tick(epochStart); m.Advert().Priority != 0 {
		t.Errorf("it advertises %+v", m.Advert())
	}
}
