package diagnose

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
)

func TestWhyExplainsAPowerLossFromItsEvidence(t *testing.T) {
	old := status.Entry{Seq: 1, Time: noon.Add(-2 * time.Hour), Node: "lb2", Kind: timeline.KindState, Group: "default", From: "init", To: "backup", Reason: "started"}
	took := entryAt(0)
	took.Seq, took.Evidence.Answers = 2, nil
	failed := status.Entry{Seq: 3, Time: noon.Add(1200 * time.Millisecond), Node: "lb2", Kind: timeline.KindMember, Subject: "lb1", To: "failed"}
	served := status.Entry{Seq: 4, Time: noon.Add(12 * time.Millisecond), Node: "lb2", Kind: timeline.KindServed, Group: "default", Epoch: took.Epoch, Phases: &status.Phases{Serve: 11 * time.Millisecond}}
	other := served
	other.Epoch, other.Phases = took.Epoch-1, &status.Phases{Serve: time.Second}
	s, ok := WhyVIP([]status.Entry{old, other, took, served, failed}, "default", "")
	if !ok {
		t.Fatal("nothing is told")
	}
	all := strings.Join(append(append([]string{s.Headline, s.Why}, s.Sure...), append(s.Took, s.Next...)...), "\n")
	for _, want := range []string{
		"lb2 became active at 2026-11-22 12:00:00.000 UTC (epoch 7)",
		"lb1 was active and fell silent", "lb1 was silent for 92ms: 4 adverts did not arrive",
		"lb1 was asked 6 times by every path, and never answered", "lb2 heard another host", "its own network worked",
		"gossip reported lb1 as failed 1.2s later", "21ms to notice the first missing advert", "91ms in total, by the clock of lb2", "11ms from when the VIP was on the interface until the first request was served", "is lb1 up?",
	} {
		if !strings.Contains(all, want) {
			t.Errorf("%q is not told:\n%s", want, all)
		}
	}
	if len(s.Events) != 4 || !s.Complete {
		t.Errorf("%d events, complete %v; want the takeover, what was served, and what gossip said", len(s.Events), s.Complete)
	}
}

func TestWhyExplainsTheLossAndNotTheReturnToBackup(t *testing.T) {
	entries := []status.Entry{
		{Seq: 5, Time: noon, Node: "lb1", Kind: timeline.KindCommand, Subject: "handover to lb2", To: "asked", Who: "uid 0"},
		{Seq: 6, Time: noon, Node: "lb1", Kind: timeline.KindState, Group: "default", From: "active", To: "draining", Reason: "handover", Peer: "lb2", Evidence: &status.Evidence{PeerFitness: -1}},
		{Seq: 7, Time: noon.Add(time.Minute), Node: "lb1", Kind: timeline.KindState, Group: "default", From: "draining", To: "backup", Reason: "handover"},
	}
	s, ok := WhyVIP(entries, "", "")
	if !ok || !strings.Contains(s.Headline, "gave up being active") || s.Why != "The VIP was handed over, as planned." || s.Complete {
		t.Errorf("%+v, %v", s, ok)
	}
	if !strings.Contains(strings.Join(s.Sure, "\n"), "uid 0 asked on lb1 for: handover to lb2") {
		t.Errorf("the operator is not named: %q", s.Sure)
	}
	if _, ok := WhyVIP(entries, "other", ""); ok {
		t.Error("a group without a change has a story")
	}
	if _, ok := WhyVIP(nil, "", ""); ok {
		t.Error("an empty timeline has a story")
	}
}

func TestWhyDoesNotBlameACommandThatWasRefused(t *testing.T) {
	command := func(at time.Duration, who, outcome string) status.Entry {
		return status.Entry{Time: noon.Add(at), Node: "lb1", Kind: timeline.KindCommand, Subject: "handover", To: outcome, Who: who}
	}
	s, _ := WhyVIP([]status.Entry{
		command(-3*time.Second, "uid 7", "asked"), command(-2*time.Second, "uid 7", "refused"), command(-time.Second, "uid 8", "asked"),
		{Time: noon, Node: "lb1", Kind: timeline.KindState, Group: "default", From: "active", To: "draining", Reason: "handover", Peer: "lb2", Evidence: &status.Evidence{PeerFitness: -1}},
		command(time.Second, "uid 8", "refused"), // as when no client arrives
	}, "", "")
	if got := strings.Join(s.Sure, "\n"); strings.Contains(got, "uid 7") || !strings.Contains(got, "uid 8") {
		t.Errorf("got the evidence %q, want only the command of uid 8", got)
	}
}

// Each reason of election needs a sentence in this package, which may not import election.
func TestEachReasonOfTheElectionHasItsSentence(t *testing.T) {
	source, err := os.ReadFile("../../../election/state.go")
	if err != nil {
		t.Fatal(err)
	}
	names := regexp.MustCompile(`(?s)var whyNames = \[numWhys\]string\{(.*?)\n\}`).FindSubmatch(source)
	if names == nil {
		t.Fatal("election/state.go has no list of reasons where this test looks for it")
	}
	words := regexp.MustCompile(`"([a-z-]+)"`).FindAllSubmatch(names[1], -1)
	if len(words) < 21 {
		t.Fatalf("only %d reasons were found", len(words))
	}
	for _, w := range words[1:] { // the first word is empty
		if r := reasons[string(w[1])]; r.because == "" {
			t.Errorf("reason %q has no sentence", w[1])
		}
	}
	if len(reasons) != len(words)-1 {
		t.Errorf("%d sentences for %d reasons", len(reasons), len(words)-1)
	}
}

// A former active that returns reports what it did when it was replaced. Its clock dates that after its successor's
// claim. The story must still be the successor's, and must name the node that was cut off.
func TestWhyIsTheSameWhenTheOldActiveIsBack(t *testing.T) {
	took := entryAt(0)
	took.Evidence.Answers = nil
	back := status.Entry{
		Time: took.Time.Add(time.Second), Node: "lb1", Kind: timeline.KindState, Group: took.Group, From: "active", To: "fault", Reason: "isolated",
		Epoch: took.Epoch - 1, Evidence: &status.Evidence{PeerFitness: -1},
	}
	lost := back
	lost.Time, lost.To, lost.Reason, lost.Peer, lost.Epoch = took.Time.Add(2*time.Second), "draining", "conflict-lost", "lb2", took.Epoch
	for _, entries := range [][]status.Entry{{took, back}, {took, lost}, {back, took}} {
		if s, ok := WhyVIP(entries, "", ""); !ok || !strings.HasPrefix(s.Headline, "lb2 became active") || !strings.Contains(s.Why, "lb1 was active and fell silent") {
			t.Errorf("%q: %q", s.Headline, s.Why)
		}
	}
	if s, _ := WhyVIP([]status.Entry{took, lost}, "", ""); !strings.HasPrefix(s.Next[0], "lb1 was still running") {
		t.Errorf("lb1 is back, and the advice is %q", s.Next)
	}
	if s, _ := WhyVIP([]status.Entry{took, back}, "", "lb1"); !strings.Contains(s.Why, "lb1 was cut off") || !strings.Contains(s.Next[0], "the network of lb1") {
		t.Errorf("of lb1 itself: %q, next %q", s.Why, s.Next)
	}
}

// An active that is deaf serves no clients until it notices. That time is part of the takeover.
func TestWhyCountsTheTimeInWhichTheActiveWasDeaf(t *testing.T) {
	entries := []status.Entry{
		{Time: noon, Node: "lb1", Kind: timeline.KindState, Group: "default", From: "active", To: "fault", Reason: "isolated", Evidence: &status.Evidence{PeerFitness: -1, Silence: 290 * time.Millisecond}},
		{Time: noon.Add(time.Millisecond), Node: "lb2", Kind: timeline.KindState, Group: "default", From: "backup", To: "active", Reason: "yielded", Peer: "lb1", Epoch: 2, Phases: &status.Phases{Claim: time.Millisecond}},
	}
	if s, ok := WhyVIP(entries, "", ""); !ok || len(s.Took) == 0 || s.Took[0] != "290ms until lb1 was sure that it was cut off" {
		t.Errorf("it took %q", s.Took)
	}
}

// The story of the node that took the VIP must say why the other node gave it up.
func TestWhyNamesWhatMadeTheOtherGiveItUp(t *testing.T) {
	state := func(node, from, to, why, peer, detail string, at time.Duration, signals ...status.Signal) status.Entry {
		return status.Entry{
			Time: noon.Add(at), Node: node, Kind: timeline.KindState, Group: "default", From: from, To: to, Reason: why, Peer: peer, Detail: detail,
			Evidence: &status.Evidence{PeerFitness: -1, Observed: signals},
		}
	}
	for _, c := range []struct {
		name    string
		entries []status.Entry
		want    string
	}{
		{"its proxy froze", []status.Entry{
			state("lb1", "active", "draining", "not-serving", "lb2", "loop 0 of the proxy stands still", 0),
			state("lb2", "backup", "active", "handover", "lb1", "", time.Millisecond),
		}, "lb1 gave up the VIP: it could not serve, and another one could (loop 0 of the proxy stands still)."},
		{"it was stopped", []status.Entry{
			state("lb1", "active", "draining", "shutdown", "lb2", "", 2*time.Millisecond), // the clock of lb1 is ahead
			state("lb2", "backup", "active", "handover", "lb1", "", time.Millisecond),
		}, "lb1 gave up the VIP: it was shut down."},
		{"it hears nobody any more", []status.Entry{
			state("lb1", "active", "fault", "isolated", "", "", 0),
			state("lb2", "backup", "active", "yielded", "lb1", "", time.Millisecond),
		}, "lb1 gave up the VIP: it was cut off: it heard no other host on the VIP's segment any more."},
		{"an operator asked for it", []status.Entry{
			state("lb1", "active", "draining", "handover", "lb2", "", 0),
			state("lb2", "backup", "active", "handover", "lb1", "", time.Millisecond),
		}, "lb1 handed the VIP over."},
		{"it was stopped, and its part is gone with it", []status.Entry{
			state("lb2", "backup", "active", "handover", "lb1", "", 0),
			{Time: noon.Add(2 * time.Second), Node: "lb2", Kind: timeline.KindMember, Subject: "lb1", To: "left"},
		}, "lb1 handed the VIP over. Then it was shut down."},
		{"that was another time", []status.Entry{
			state("lb1", "active", "draining", "not-serving", "lb2", "", 0),
			state("lb2", "backup", "active", "handover", "lb1", "", time.Hour),
		}, "lb1 handed the VIP over."},
		{"it has told nothing", []status.Entry{state("lb2", "backup", "active", "yielded", "lb1", "", 0)}, "lb1 asked lb2 to take over, or came back without the VIP."},
		{"its keeper ended", []status.Entry{
			state("lb2", "backup", "active", "active-silent", "lb1", "", 0, status.Signal{Kind: status.SignalKeeperEnded, Value: "lb1"}),
		}, "lb1 was active and its keeper ended: its state channel closed, its adverts stopped and it answered no query."},
	} {
		s, ok := WhyVIP(c.entries, "", "lb2")
		if !ok || s.Why != c.want {
			t.Errorf("%s: %q, want %q", c.name, s.Why, c.want)
		}
		if c.name == "its keeper ended" && strings.Contains(strings.Join(s.Next, " "), "power") {
			t.Errorf("only a process has ended, and the next steps are %q", s.Next)
		}
	}
}

func TestWhyTellsARehearsalFromARealFault(t *testing.T) {
	command := func(node, to string, ago time.Duration) status.Entry {
		return status.Entry{Time: noon.Add(-ago), Node: node, Kind: timeline.KindCommand, Subject: "rehearse power", To: to, Who: "uid 0"}
	}
	for name, c := range map[string]struct {
		before    []status.Entry
		rehearsal bool
	}{
		"just ordered":        {[]status.Entry{command("lb1", "asked", time.Second), command("lb1", "done", time.Second)}, true},
		"refused":             {[]status.Entry{command("lb1", "asked", time.Second), command("lb1", "refused", time.Second)}, false},
		"long over":           {[]status.Entry{command("lb1", "asked", 30*time.Second)}, false},
		"of another balancer": {[]status.Entry{command("lb3", "asked", time.Second)}, false},
	} {
		s, _ := WhyVIP(append(c.before, entryAt(0)), "", "")
		if strings.Contains(s.Why, "rehearsal") != c.rehearsal || strings.Contains(s.Next[0], "look at its power") == c.rehearsal {
			t.Errorf("%s: %q, next %q", name, s.Why, s.Next)
		}
	}
}

func TestWhyMentionsAShutdownOnce(t *testing.T) {
	s, _ := WhyVIP([]status.Entry{
		{Time: noon, Node: "lb1", Kind: timeline.KindState, From: "active", To: "draining", Reason: "shutdown", Peer: "lb2"},
		{Time: noon, Node: "lb2", Kind: timeline.KindState, From: "backup", To: "active", Reason: "handover", Peer: "lb1", Epoch: 2},
		{Time: noon.Add(time.Second), Node: "lb2", Kind: timeline.KindMember, Subject: "lb1", To: "left"},
	}, "", "")
	if strings.Count(s.Why, "shut down") != 1 {
		t.Error(s.Why)
	}
}

// A single balancer begins with epoch 1 at each start.
func TestWhyDoesNotMixUpTwoStartsOfASingleBalancer(t *testing.T) {
	served := func(at, took time.Duration) status.Entry {
		return status.Entry{Time: noon.Add(at), Node: "lb1", Kind: timeline.KindServed, Epoch: 1, Phases: &status.Phases{Serve: took}}
	}
	claim := status.Entry{Time: noon, Node: "lb1", Kind: timeline.KindState, From: "backup", To: "active", Reason: "no-active", Epoch: 1, Phases: &status.Phases{}, Evidence: &status.Evidence{Rounds: 5, PeerFitness: -1}}
	s, _ := WhyVIP([]status.Entry{served(-2*time.Second, 7*time.Second), claim, served(time.Second, 300*time.Millisecond)}, "", "")
	if last := s.Took[len(s.Took)-1]; !strings.HasPrefix(last, "300ms ") {
		t.Errorf("it took %q", s.Took)
	}
	if strings.Contains(s.Sure[0], "the other node") {
		t.Errorf("no other node was seen: %q", s.Sure)
	}
}

func TestWhyExplainsTheClusterOrOfOneNode(t *testing.T) {
	state := func(node string, ms int, from, to, reason, peer string) status.Entry {
		return status.Entry{Seq: uint64(ms + 1), Node: node, Time: noon.Add(time.Duration(ms) * time.Millisecond), Kind: timeline.KindState, Group: "default", From: from, To: to, Reason: reason, Peer: peer}
	}
	all := timeline.Merge(
		timeline.Part{Entries: []status.Entry{
			{Seq: 1, Node: "lb1", Time: noon.Add(-time.Second), Kind: timeline.KindCommand, Subject: "handover", To: "asked", Who: "uid 7"},
			state("lb1", 0, "active", "draining", "handover", "lb2"), state("lb1", 900, "draining", "backup", "handover", ""),
		}},
		timeline.Part{Entries: []status.Entry{
			state("lb2", 5, "backup", "active", "handover", "lb1"),
			{Seq: 9, Node: "lb2", Time: noon.Add(time.Second), Kind: timeline.KindMember, Subject: "lb3", To: "left", Detail: "balancer at 10.0.0.3"},
			{Seq: 10, Node: "lb2", Time: noon.Add(time.Second), Kind: timeline.KindMember, Subject: "web1", To: "left", Agent: true},
			{Seq: 11, Node: "lb2", Time: noon.Add(time.Second), Kind: timeline.KindCommand, Subject: "drain web1", To: "asked", Who: "uid 8"},
			{Seq: 12, Node: "lb2", Time: noon.Add(time.Second), Kind: timeline.KindBackend, Subject: "web1", To: "down"},
		}},
	)
	for node, want := range map[string]string{"": "lb2 became active", "lb2": "lb2 became active", "lb1": "lb1 gave up being active"} {
		s, ok := WhyVIP(all, "default", node)
		if !ok || !strings.HasPrefix(s.Headline, want) || len(s.Events) != 5 {
			t.Errorf("of %q: %v, %q with %d events; want %q with all 5", node, ok, s.Headline, len(s.Events), want)
		}
	}
	if _, ok := WhyVIP(all, "default", "lb3"); ok {
		t.Error("a node that did nothing has a story")
	}
	// A backup's fault does not explain why another node is active. But if no node ever was active, the fault is the
	// story to tell.
	fault := state("lb1", 2000, "backup", "fault", "deaf", "lb2")
	if s, _ := WhyVIP(append(all, fault), "", ""); !strings.HasPrefix(s.Headline, "lb2 became active") {
		t.Errorf("the fault of a backup is told: %q", s.Headline)
	}
	for _, node := range []string{"lb1", ""} {
		if s, _ := WhyVIP([]status.Entry{fault}, "", node); !strings.HasPrefix(s.Headline, "lb1 became fault") {
			t.Errorf("%q: %q", node, s.Headline)
		}
	}
}

var noon = time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)

// entryAt returns an entry such as the keeper reports.
func entryAt(second int) status.Entry {
	return status.Entry{
		Time: noon.Add(time.Duration(second) * time.Second), Node: "lb2", Kind: timeline.KindState, Group: "default",
		From: "backup", To: "active", Reason: "active-silent", Peer: "lb1", Epoch: 7, Boot: 9, ID: uint64(second + 1),
		Evidence: &status.Evidence{Silence: 92 * time.Millisecond, Missed: 4, Rounds: 6, Answers: map[string]int{"wire": 1}, Proof: true, Signals: []string{"x"}, Fitness: 255, PeerFitness: 200},
		Phases:   &status.Phases{Detect: 21 * time.Millisecond, Decide: 70 * time.Millisecond},
	}
}

func TestAPauseIsNoEvidenceForAPlannedHandover(t *testing.T) {
	for reason, want := range map[string]bool{"handover": false, "active-silent": true} {
		e := entryAt(0)
		e.Reason, e.Evidence = reason, &status.Evidence{Observed: []status.Signal{{Kind: status.SignalPaused, Value: "64ms"}}}
		if s, _ := WhyVIP([]status.Entry{e}, "", ""); strings.Contains(strings.Join(s.Sure, "\n"), "stood still") != want {
			t.Errorf("%s: %q", reason, s.Sure)
		}
	}
}
