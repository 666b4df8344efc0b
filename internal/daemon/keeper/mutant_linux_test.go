package keeper

import (
	"flag"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/mutate"
)

var runMutants = flag.Bool("mutants", false, "let TestMutants run the tests in fake time against each mutant; some minutes")

// mutants take out, one by one, the keeper's own rules that move a VIP or hold it back. The name of a file is without
// "_linux.go". A mutant that names an outage must change that one's time; the others must fail a test of a rule.
var mutants = []struct{ rule, file, old, new, outage string }{
	{"split: nobody looks for one", "loop", "g.reconcileSplits(now)", "", ""},
	{"split: adverts from beyond it count", "split", "ev.Interval)\n\t\treturn !g.isSplitFrom(ev.Node)", "ev.Interval)", ""},
	{"split: answers from beyond it count", "split", "Answered:\n\t\treturn !g.isSplitFrom(ev.Node)", "Answered:", ""},
	{"split: one balancer's word is enough", "split", " || !g.isMissedBy(node) {", " {", ""},
	{"split: a routed VIP gets two actives", "split", " && !g.routed", "", ""},
	{"split: the VIP does not return", "split", "g.returnAfterSplit(node, w, now)", "", ""},
	{"split: it returns from the clients' half", "split", "g.noClientsSinceTakeover(st) && ", "", ""},
	{"split: a self-test across it counts", "loop", "if !ev.g.isSplitFrom(ev.node) {", "if true {", ""},
	{"self-test: one that is not answered counts", "selftest", "if !answered {", "if false {", ""},

	{"arrival: no move is judged", "loop", "l.reconcileArrivals(g, now)", "", ""},
	{"arrival: the successor does not look", "arrival", "\t\tg.helpPredecessor()\n", "", ""},
	{"arrival: no drain is prolonged", "arrival", "l.step(g, election.HoldDrain{Yes: hold})", "", ""},
	{"arrival: nothing is undone", "arrival", "l.step(g, election.Handover{ID: newCommandID(), To: l.name, Force: true})", "", ""},
	{"arrival: preempt repeats a failure", "arrival", "l.step(g, election.HandoverFailed{To: successor.Node})", "", ""},
	{"arrival: a failure is never forgotten", "arrival", "g.step(election.HandoverFailed{})", "", ""},
	{"arrival: a command waits for no verdict", "movecommands", "m.by = m.by.Add(verdictWait)", "", ""},
	{"arrival: a restart waits for no verdict", "movecommands", "if o.clientsFailed {", "if false {", ""},

	{"blackout: it explains no silence", "segment", " && !g.node.blackout.explains(now, s.solicitedAt, g.node.interval)", "", ""},
	{"blackout: the peers get no time after it", "blackout", " || now.Sub(b.endedAt) < blackoutGrace+2*interval", "", ""},

	{"idle: a host that answers is not spared", "hostwatch", "\t\t\tonAnswer()\n", "", ""},
	{"idle: they are reset while failover is damped", "hostwatch", "if w.ResetIdle {", "if true {", ""},
	{"idle: they wait for pause_time", "hostwatch", "if w.ResetIdle {", "if false {", ""},

	{"stop: the VIP is not handed over", "shutdown", "l.stepAll(election.Shutdown{})", "", ""},
	{"stop: the host waits for the drain", "shutdown", "l.stepAll(election.Hurry{})", "", ""},
	{"stop: a stand-in does not drain", "handover", " || l.activeWhileStopping(g)", "", ""},
	{"stop: a stand-in outlasts its connections", "handover", " && !l.activeWhileStopping(g)", "", ""},
	{"stop: it does not wait for an adoption", "loop", " && !l.adoptionPending(time.Now())", "", ""},
	{"drain: connections are not counted", "loop", "l.reportConnectionsLeft(now)", "", ""},
	{"start: no VIP is adopted", "loop", "g.reportAdopted()", "", ""},
	{"start: versions are not compared first", "readiness", " && l.compared(now)", "", ""},
	{"start: the seeds are always awaited", "processes", "l.stepAll(election.SeedsTried{Known: nodes(m.Balancers)})", "", "both restart"},

	{"pause: it goes unnoticed", "loop", "l.stepAll(election.Paused{For: late})", "", ""},
	{"pause: a lost carrier is none", "loop", "l.applyActions(g, g.machine.Step(time.Now(), election.Paused{For: down}))", "", ""},
	{"pause: a loop that hangs keeps the VIP", "keeper", "l.serving.serving", "func(time.Time) bool { return true }", ""},
	{"pause: a lease that has ended is no matter", "loop", "l.serving.setLease(l.leaseEnd())", "", ""},
	{"pause: a lost VIP is not claimed again", "group", "\t\t\tg.reclaim()\n", "", ""},

	{"silence: a dead keeper is waited for", "loop", "case election.Gone:\n\t\tl.stepAll(ev)", "", ""},
	{"silence: a kernel's answer buys no time", "segment", "s.g.step(election.HostAnswered{Node: s.silentPeer})", "", ""},
	{"silence: a deaf backup needs no proof", "segment", "g.step(election.Stations{Third: third})", "", "the backup receives nothing"},
	{"silence: no frame is a proof", "segment", "g.step(election.Received{At: now})", "", "power loss"},
	{"segment: nobody is ever cut off", "segment", "g.step(election.Isolated{Yes: true})", "", "receives nothing"},
	{"segment: a lost carrier is no evidence", "segment", "s.isolate(now, g.downAt)", "", "front link lost"},
	{"segment: what is heard is not told", "segment", "g.step(h)", "", ""},
	{"segment: no address is needed", "addresses", "\tl.reportAddresses()\n", "", ""},
	{"votes: the own one is not cast", "loop", "defer l.countOwnVotes()", "", ""},

	{"readiness: the proxy is no matter", "readiness", "cmp.Or(proxyFault, ", "cmp.Or(proxyFault[:0], ", "the proxy crashes"},
	{"readiness: nor are the backends", "readiness", "proxy := l.supervisor.Proxies.Status()", "var proxy readiness.Facts", "fewer backends"},
	{"readiness: nor is their link", "readiness", "f.LostLink = name", "", "back link lost"},
	{"readiness: nor is their table", "readiness", "f.ForwardFault = err.Error()", "", ""},
	{"readiness: nor are tracks", "readiness", "facts.FailingTracks = failing", "_ = failing", "a track fails"},
	{"readiness: nor is BGP", "readiness", "f.Unrouted = v", "", "the BGP session ends"},
	{"readiness: nor is a silent segment", "readiness", "f.SilentInterface = ifi.Name", "", "the backup's clients"},
	{"readiness: nor is a blocked port", "readiness", "f.Blocked, f.AllBlocked =", "_, _ =", ""},
	{"readiness: nor is a refused VIP", "readiness", "cmp.Or(g.blocked(), ", "cmp.Or(", ""},
	{"readiness: nor is a lost fence", "readiness", ", l.voting.fenceFault(g)", "", ""},
	{"readiness: nor is an old version", "readiness", "f.Outdated, ", "_, ", ""},
	{"readiness: nor is a VRRP partner", "readiness", "f.Partner =", "_ =", ""},
	{"readiness: nor is maintenance", "readiness", "Maintenance: !l.maintSince.IsZero(), ", "", ""},
	{"command: maintenance moves nothing first", "commands", "active = append(active, g)", "", ""},
	{"command: a reload changes no priority", "loop", "gc.election.Priority,", "election.DefaultPriority,", ""},

	{"stalls: isolation is not damped", "segment", "s.dampedWait()-p.quiet", "0", ""},
	{"stalls: a claim without a carrier removes a kept VIP", "group", "return claimSkipped{g}", "", ""},
	{"stalls: a skipped claim isolates on a silent segment", "group", "mayIsolate := g.segment.everAnswered", "mayIsolate := true", ""},
	{"stalls: the active does not notice that they go on", "segment", "g.step(election.Stalled{For: newest.Sub(before.asked)})", "", ""},
	{"stalls: a lost carrier is damped", "segment", "if !s.g.downAt.IsZero() {", "if false {", ""},
	{"stalls: a peer is not told of a rehearsal", "readiness", "Rehearses: rehearses,", "", ""},
	{"stalls: the election knows no pause_time", "groupconfig", "(c.Cluster), PauseTime: c.Proxy.PauseTime,", "(c.Cluster),", ""},
	{"stalls: a peer is not told of its lost clients", "readiness", "LastReset: g.lastReset,", "", ""},

	{"unsuited: a peer's host is no matter", "suitability", "g.addUnreachablePeers(why)", "", ""},
	{"unsuited: no port is probed", "loop", "g.reconcileReach()", "", ""},
	{"unsuited: nor is its default route", "loop", "g.returnRoutes.check(l.host, now, g.vips)", "", ""},
	{"unsuited: nor is a program on its port", "readiness", " SharedPort: l.foreignListeners.sharedPort(),", "", ""},
	{"unsuited: nor is what it serves", "loop", "l.sendOffer(now)", "", ""},
	{"unsuited: nor is a silent third host", "suitability", "if p.Node != out.Watch.Node {", "if false {", ""},
}

// TestMutants checks that each mutant still fits the source. With -mutants it also checks that a test of the real loop
// catches it.
func TestMutants(t *testing.T) {
	const rules, times = "^TestRule|^TestAKilledKeeper|^TestLateAdverts|^TestAPeerThatHasAsked", "^TestDocumentedOutages"
	if *runMutants { // a test that fails anyway would catch every mutant
		if failure := mutate.FirstFailure(t, "doc.go", "package keeper", []string{"-test.run", rules + "|" + times}); failure != "" {
			t.Fatalf("without a mutant: %s", failure)
		}
	}
	for _, m := range mutants {
		t.Run(m.rule, func(t *testing.T) {
			file := m.file + "_linux.go"
			source := mutate.Source(t, file, m.old, m.new)
			if !*runMutants {
				return
			}
			t.Parallel()
			tests := rules
			if m.outage != "" {
				tests = times + "/" + m.outage + "$"
			}
			failure := mutate.FirstFailure(t, file, source, []string{"-test.run", tests})
			if failure == "" {
				t.Fatal("no test catches it")
			}
			t.Log("caught by", failure)
		})
	}
}
