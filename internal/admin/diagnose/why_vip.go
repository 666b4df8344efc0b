package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

const (
	before = time.Minute      // how far back the causes of a change may lie
	after  = 15 * time.Second // gossip notices a death within this time
	most   = 12               // events in a story
)

// WhyVIP explains the last change of a group ("" for any group) from the merged entries of all nodes: the last time that a
// node became active or gave that up. With a node, it explains that node's own last claim, loss or fault. It explains
// the return to backup after a drain only if there is nothing else. ok is false if there is no change at all.
func WhyVIP(entries []status.Entry, group, node string) (s status.Story, ok bool) {
	at := lastChange(entries, group, node)
	if at < 0 {
		return status.Story{}, false
	}
	e := entries[at]
	s = status.Story{Headline: headline(e), Why: Because(e), Next: next(e), Took: took(e, firstServed(entries, e)), Complete: complete(entries, e)}
	origin := e // the entry that has the reason
	if c, ok := cause(entries, at); ok {
		origin = c
		s.Why, s.Next = fmt.Sprintf("%s gave up the VIP: %s", c.Node, because(c, "it")), next(c)
		if c.Evidence != nil && c.Evidence.Silence > 0 {
			s.Took = append([]string{fmt.Sprintf("%v until %s was sure that it was cut off", round(c.Evidence.Silence), c.Node)}, s.Took...)
		}
	}
	steps := StartSteps(entries)
	is := 0 // index of e in the events
	for i, o := range entries {
		since := o.Time.Sub(e.Time)
		switch {
		case i == at:
			is = len(s.Events)
		case since < -before || since > after || steps[i] || !concerns(o, e):
			continue
		}
		s.Events = append(s.Events, o)
	}
	s.Sure = evidence(e, s.Events)
	if origin.Reason == "handover" && slices.ContainsFunc(s.Events, func(o status.Entry) bool {
		return o.Kind == timeline.KindMember && o.Node == e.Node && o.Subject == e.Peer && e.Peer != "" && o.To == string(status.MemberLeft) && !o.Time.Before(e.Time)
	}) {
		s.Why += " Then it was shut down."
	}
	if claimedAfter(e, "active-silent", status.SignalSplit) { // the election's own figures are about adverts that it did not get to see
		s.Sure, s.Took = []string{"each had missed the other's answers to ARP or NDP, while their adverts passed on another network"}, nil
	} else if wasStillActive(s.Events, e) {
		s.Next = []string{
			e.Peer + " was still running: it stood still or was cut off for a while; look at its processor time and its network",
			pauseAdvice,
		}
	}
	if e.Reason == "handover" && slices.ContainsFunc(s.Events[is:], func(o status.Entry) bool { return o.Kind == timeline.KindCommand && o.To == "refused" }) {
		s.Next = []string{"a command has failed after this change; 'tandem status' says whether anything is still wrong"}
	}
	s = withStalls(s, entries, e)
	if pause, ok := pauseBehind(entries, e); ok {
		s.Why += fmt.Sprintf(" The machine of %s, or its keeper, stood still for %s.", pause.Subject, pause.Detail)
		if pause.Reason == timeline.ConnectionsLost {
			s.Why += " That is longer than proxy.pause_time, so its connections were reset."
		}
		s.Next = []string{"look for a snapshot, a live migration or a CPU quota of " + pause.Subject + " at that time", pauseAdvice}
	}
	if o, ok := rehearsal(entries, origin); ok {
		s.Why = fmt.Sprintf("This was a rehearsal: %s ran '%s' against %s. %s", o.Who, o.Subject, o.Node, s.Why)
		s.Next = []string{"nothing needs to be done; 'tandem status --verbose' shows the result of the rehearsal"}
	}
	if over := len(s.Events) - most; over > 0 {
		from := min(max(0, is-most+4), over)
		s.Events = s.Events[from : from+most]
	}
	return s, true
}

const pauseAdvice = "a pause beyond proxy.pause_time ends its sessions; a longer advert_interval keeps the VIP where it is"

// pauseBehind returns the pause that has led to a takeover, or to the lost conflict that followed it.
func pauseBehind(entries []status.Entry, e status.Entry) (status.Entry, bool) {
	successor, paused := e.Node, e.Peer
	switch e.Reason {
	case "active-silent":
	case "conflict-lost":
		successor, paused = paused, successor
	default:
		return status.Entry{}, false
	}
	inTerm := false
	for _, o := range entries {
		switch {
		case o.Node != successor || o.Group != e.Group:
		case o.Kind == timeline.KindState:
			inTerm = o.Enters(status.GroupActive) && o.Epoch == e.Epoch && o.Time.Sub(e.Time).Abs() < before
		case inTerm && o.Kind == timeline.KindPause && o.Subject == paused:
			return o, true
		}
	}
	return status.Entry{}, false
}

// wasStillActive says whether the node that was taken over turned up again as an active, and lost to this claim.
func wasStillActive(around []status.Entry, claim status.Entry) bool {
	return claim.Enters(status.GroupActive) && slices.ContainsFunc(around, func(o status.Entry) bool {
		return o.Node == claim.Peer && o.Leaves(status.GroupActive) && o.Reason == "conflict-lost" && o.Epoch == claim.Epoch
	})
}

// maxEntrySkew is how far apart the two entries of one change may be, since the clocks of two nodes differ a little.
const maxEntrySkew = 30 * time.Second

// cause returns the peer's entry that explains a change. If a node became active because its peer gave the VIP up, only
// the peer's entry has the reason. If an operator asked for the handover, there is no further reason.
func cause(entries []status.Entry, at int) (c status.Entry, ok bool) {
	e := entries[at]
	if !e.Enters(status.GroupActive) || e.Peer == "" || e.Reason != "handover" && e.Reason != "yielded" {
		return c, false
	}
	for _, o := range entries {
		apart := o.Time.Sub(e.Time).Abs()
		if o.Kind != timeline.KindState || o.Group != e.Group || o.Node != e.Peer || !o.Leaves(status.GroupActive) || apart > maxEntrySkew {
			continue
		}
		if !ok || apart < c.Time.Sub(e.Time).Abs() {
			c, ok = o, true
		}
	}
	return c, ok && c.Reason != "handover" && c.Reason != "conflict-lost"
}

// rehearsalAge is how soon after its command a rehearsed fault moves the VIP, at the latest.
const rehearsalAge = 5 * time.Second

// rehearsal returns the order of the rehearsed fault that caused a change, if there is one.
func rehearsal(entries []status.Entry, e status.Entry) (command status.Entry, ok bool) {
	victim := e.Node
	if e.Enters(status.GroupActive) {
		victim = e.Peer
	}
	for _, o := range entries {
		age := e.Time.Sub(o.Time)
		if o.Kind != timeline.KindCommand || o.Node != victim || !slices.Contains(rehearsedFaults, o.Subject) || age < -time.Second || age > rehearsalAge {
			continue
		}
		if o.To != "done" {
			command, ok = o, o.To == "asked"
		}
	}
	return command, ok && e.Reason != "handover" && e.Reason != "shutdown"
}

// rehearsedFaults are the commands of a rehearsal that can move a VIP.
var rehearsedFaults = []string{"rehearse proxy", "rehearse keeper", "rehearse power"}

// concerns says whether an entry may have to do with a group's change. Changes of backends and agents matter only if
// one node saw fewer of them than another.
func concerns(o, e status.Entry) bool {
	switch o.Kind {
	case timeline.KindState, timeline.KindServed, timeline.KindPause:
		return o.Group == e.Group
	case timeline.KindBackend:
		return e.Reason == "fitter"
	case timeline.KindMember:
		return e.Reason == "fitter" || !o.Agent
	case timeline.KindCommand:
		return movesVIP(o.Subject)
	case timeline.KindTrouble:
		return false
	}
	return true
}

// movesVIP says whether a command can move a VIP.
func movesVIP(command string) bool {
	word, arg, _ := strings.Cut(command, " ")
	return slices.Contains(rehearsedFaults, command) || word == "handover" || word == "reload" || word == "maint" && (arg == "on" || arg == "off")
}

// lastChange returns the index of the change to explain, or -1. This is the last claim, or a later entry in which that
// node gave the VIP up. It ignores a former active that returns and only then reports what it did when it was replaced.
func lastChange(entries []status.Entry, group, node string) int {
	claim, fault, any := -1, -1, -1
	concerned := func(e status.Entry) bool {
		return e.Kind == timeline.KindState && (group == "" || e.Group == group) && (node == "" || e.Node == node)
	}
	for i, e := range entries {
		if concerned(e) && e.Enters(status.GroupActive) && (claim < 0 || e.Group != entries[claim].Group || e.Epoch >= entries[claim].Epoch || countsAnew(entries, i)) {
			claim = i
		}
	}
	for i, e := range slices.Backward(entries) {
		if !concerned(e) {
			continue
		}
		gaveUp := e.Leaves(status.GroupActive) && (claim < 0 || e.Group != entries[claim].Group || e.Node == entries[claim].Node && e.Epoch >= entries[claim].Epoch)
		if i == claim || gaveUp || node != "" && e.Enters(status.GroupFault) {
			return i
		}
		if e.Enters(status.GroupFault) && fault < 0 {
			fault = i
		}
		if any < 0 {
			any = i
		}
	}
	if fault >= 0 {
		return fault
	}
	return any
}

// complete says whether the entries of e's node go back far enough to include the causes of e. Number 1 is the first one
// ever. A node without files begins with a higher number, since it does not know what happened before its restart.
func complete(entries []status.Entry, e status.Entry) bool {
	own := map[uint64]*status.Entry{}
	for i := range entries {
		if o := &entries[i]; o.Node == e.Node {
			own[o.Seq] = o
		}
	}
	first := &e // of the entries without a gap before e; a full timeline keeps old moves without what surrounded them
	for own[first.Seq-1] != nil {
		first = own[first.Seq-1]
	}
	return first.Seq == 1 || first.Time.Before(e.Time.Add(-before))
}

func headline(e status.Entry) string {
	became := "became " + e.To
	switch {
	case e.Leaves(status.GroupActive):
		became = fmt.Sprintf("gave up being active and went into state %s", e.To)
	case e.Leaves(status.GroupDraining) && e.Enters(status.GroupActive):
		became = "became active again"
	}
	if e.Group != status.DefaultGroup {
		became += " for group " + e.Group
	}
	return fmt.Sprintf("%s %s at %s (epoch %d)", e.Node, became, e.Time.Format("2006-01-02 15:04:05.000 MST"), e.Epoch)
}

// Because returns the reason for a change of state as a sentence. The sentence names the node, since its reader may be
// on another one.
func Because(e status.Entry) string { return because(e, nodeOf(e)) }

func because(e status.Entry, node string) string {
	peer := peerOf(e)
	text, known := reasonOf(e)
	if !known {
		return "The reason was " + e.Reason + "."
	}
	switch {
	case e.Enters(status.GroupActive) && text.active != "":
		text.because = text.active
	case keeperEnded(e):
		text.because = text.ended
	}
	out := strings.NewReplacer("PEER", peer, "NODE", node).Replace(text.because)
	if e.Detail != "" {
		out = strings.TrimSuffix(out, ".") + " (" + e.Detail + ")."
	}
	return out
}

// reasonOf explains a change. For two kinds of claim, the keeper knows more than its election.
func reasonOf(e status.Entry) (r reason, known bool) {
	switch {
	case claimedAfter(e, "handover", status.SignalUndone):
		return reason{because: "NODE undid its handover, since PEER served no clients.", next: []string{"'tandem status' says what to look at on PEER"}}, true
	case claimedAfter(e, "active-silent", status.SignalSplit):
		return reason{
			because: "The VIP's network had split between NODE and PEER, so NODE took the VIP for its own half.",
			next:    []string{"look at the switches between the two, and at their uplinks"},
		}, true
	}
	r, known = reasons[e.Reason]
	return r, known
}

func claimedAfter(e status.Entry, reason string, signal status.SignalKind) bool {
	return e.Enters(status.GroupActive) && e.Reason == reason && e.Evidence != nil &&
		slices.ContainsFunc(e.Evidence.Observed, func(s status.Signal) bool { return s.Kind == signal })
}

// keeperEnded says whether the other node's keeper has ended. The node itself may still run.
func keeperEnded(e status.Entry) bool {
	return reasons[e.Reason].ended != "" && e.Evidence != nil &&
		slices.Contains(e.Evidence.Observed, status.Signal{Kind: status.SignalKeeperEnded, Value: e.Peer})
}

func nodeOf(e status.Entry) string {
	if e.Node == "" {
		return "this node"
	}
	return e.Node
}

func peerOf(e status.Entry) string {
	if e.Peer == "" {
		return "the other node"
	}
	return e.Peer
}

func next(e status.Entry) []string {
	text, _ := reasonOf(e)
	lines := text.next
	if keeperEnded(e) {
		lines = []string{"PEER itself may be well: look at the log of its tandem at that time", "is it started again? 'tandem status --node PEER'"}
	}
	var out []string
	for _, line := range lines {
		out = append(out, strings.NewReplacer("PEER", peerOf(e), "NODE", nodeOf(e), "HANDOVER", HandoverCommand(e.Group, e.Node)).Replace(line))
	}
	if len(out) == 0 {
		out = append(out, "this change needs no action; 'tandem status' shows whether anything is wrong now, and 'tandem timeline' what came before")
	}
	return out
}

// firstServed returns how long after a claim the first request was served, or 0 if that is unknown.
func firstServed(entries []status.Entry, e status.Entry) time.Duration {
	for _, o := range entries {
		since := o.Time.Sub(e.Time) // much earlier, it is of an earlier start with the same epoch
		if o.Kind == timeline.KindServed && o.Node == e.Node && o.Group == e.Group && o.Epoch == e.Epoch && o.Phases != nil && since > -100*time.Millisecond && since < before {
			return o.Phases.Serve
		}
	}
	return 0
}

func took(e status.Entry, served time.Duration) []string {
	p := e.Phases
	if p == nil || !e.Enters(status.GroupActive) {
		return nil
	}
	var out []string
	for _, phase := range []struct {
		d    time.Duration
		what string
	}{
		{p.Detect, "to notice the first missing advert and ask about it"},
		{p.Decide, "to decide on the takeover"},
		{p.Claim, "to put the VIP on the interface"},
		{p.Announce, "to announce it"},
	} {
		if phase.d > 0 {
			out = append(out, fmt.Sprintf("%v %s", round(phase.d), phase.what))
		}
	}
	out = append(out, fmt.Sprintf("%v in total, by the clock of %s", round(p.Total()), nodeOf(e)))
	if served > 0 {
		out = append(out, fmt.Sprintf("%v from when the VIP was on the interface until the first request was served", round(served)))
	}
	return out
}

// evidence says what the evidence proves, and what it does not.
func evidence(e status.Entry, around []status.Entry) []string {
	var out []string
	ev := e.Evidence
	if ev == nil {
		return []string{"no evidence was stored with this entry"}
	}
	switch {
	case e.Reason == "isolated" && ev.Silence > 0:
		out = append(out, fmt.Sprintf("%s heard no other host for %v, though it asked several", nodeOf(e), round(ev.Silence)))
	case ev.Silence > 0:
		missed := ""
		if ev.Missed > 0 {
			missed = ": " + plural.Count(ev.Missed, "advert") + " did not arrive"
		}
		out = append(out, fmt.Sprintf("%s was silent for %v%s", peerOf(e), round(ev.Silence), missed))
	}
	answered := 0
	for _, n := range ev.Answers {
		answered += n
	}
	switch {
	case ev.Rounds == 0:
	case answered == 0 && e.Peer == "":
		out = append(out, fmt.Sprintf("%s asked %s for an active balancer, and got no answer", nodeOf(e), plural.Count(ev.Rounds, "time")))
	case answered == 0:
		out = append(out, fmt.Sprintf("%s was asked %s by every path, and never answered", peerOf(e), plural.Count(ev.Rounds, "time")))
	default:
		out = append(out, fmt.Sprintf("%s was asked %s, and answered %s", peerOf(e), plural.Count(ev.Rounds, "time"), paths(ev.Answers)))
	}
	switch {
	case ev.Rounds == 0:
	case ev.Proof:
		out = append(out, "meanwhile "+nodeOf(e)+" heard another host on the VIP's segment, so its own network worked")
	case ev.Bare:
		out = append(out, "no third host was heard on the VIP's segment, so "+nodeOf(e)+" could not tell a dead balancer from a cut between the two")
	default:
		out = append(out, "nothing proved that the network of "+nodeOf(e)+" itself worked")
	}
	planned := e.Reason == "handover" || e.Reason == "shutdown"
	for _, s := range ev.Observed {
		if !planned || s.Kind != status.SignalPaused { // a pause at about that time has not caused a planned change
			out = append(out, s.Clause(nodeOf(e)))
		}
	}
	// What came before the peer's last start, or before it got the VIP, belongs to an earlier change.
	first := 0
	for i, o := range around {
		if o.Node == e.Peer && (o.Reason == "started" || o.Enters(status.GroupActive) && e.Enters(status.GroupActive)) && o.Time.Before(e.Time) {
			first = i
		}
	}
	around = around[first:]
	for i, o := range around {
		if o.Kind == timeline.KindMember && o.Node == e.Node && o.Subject == e.Peer && (o.To == string(status.MemberFailed) || o.To == string(status.MemberLeft)) && e.Peer != "" {
			out = append(out, fmt.Sprintf("gossip reported %s as %s %v %s", o.Subject, o.To, round(max(o.Time.Sub(e.Time), e.Time.Sub(o.Time))), phrase.Either(o.Time.After(e.Time), "later", "before")))
		}
		askedBefore := o.Kind == timeline.KindCommand && o.To == "asked" && !o.Time.After(e.Time.Add(time.Second))
		if askedBefore && movesVIP(o.Subject) && !refusedBefore(e.Time, o, around[i+1:]) {
			out = append(out, fmt.Sprintf("%s asked on %s for: %s", o.Who, o.Node, o.Subject))
		}
	}
	if ev.PeerFitness >= 0 && (!planned || len(out) == 0) {
		out = append(out, fmt.Sprintf("%s had fitness %d; %s last reported %d and the state %s", nodeOf(e), ev.Fitness, peerOf(e), ev.PeerFitness, ev.PeerState))
	}
	return out
}

// refusedBefore reports whether a command had been refused by a time, so that it cannot have caused a change then.
func refusedBefore(t time.Time, command status.Entry, later []status.Entry) bool {
	i := slices.IndexFunc(later, func(o status.Entry) bool {
		return o.Kind == command.Kind && o.Node == command.Node && o.Subject == command.Subject && o.Who == command.Who
	})
	return i >= 0 && later[i].To == "refused" && later[i].Time.Before(t)
}

// paths names the ways on which answers came.
func paths(answers map[string]int) string {
	var words []string
	for _, path := range []struct{ path, words string }{
		{"direct", "directly"}, {"wire", "on the VIP's segment"}, {"relay", "through other members"},
	} {
		if n := answers[path.path]; n > 0 {
			words = append(words, fmt.Sprintf("%s %s", plural.Count(n, "time"), path.words))
		}
	}
	return strings.Join(words, ", ")
}

// round rounds a duration to a precision that is useful to people.
func round(d time.Duration) time.Duration {
	switch {
	case d > 10*time.Second:
		return d.Round(time.Second)
	case d > 10*time.Millisecond:
		return d.Round(time.Millisecond)
	}
	return d.Round(10 * time.Microsecond)
}

// reason explains one of election's reasons. NODE stands for the node that changed its state, PEER for the other one.
// In next, HANDOVER stands for the command that moves the group to NODE.
type reason struct {
	because string
	active  string // replaces because if NODE became active
	ended   string // replaces because if the state channel showed that PEER's keeper has ended
	next    []string
}

// reasons explains each reason that election gives for a change of state.
var reasons = map[string]reason{
	"started":   {because: "NODE was started and waits for the active balancer."},
	"no-active": {because: "No balancer was active, so NODE took the VIP."},
	"active-silent": {
		because: "PEER was active and fell silent: its adverts stopped and it answered no query.",
		ended:   "PEER was active and its keeper ended: its state channel closed, its adverts stopped and it answered no query.",
		next:    []string{"is PEER up? look at its power, its network, and its log at that time", "'tandem members' shows whether gossip reaches it"},
	},
	"yielded": {
		because: "PEER asked NODE to take over, or came back without the VIP.",
		next:    []string{"'tandem why --node PEER' says why it gave the VIP up", "'tandem status --node PEER' shows whether its proxy was restarted"},
	},
	"conflict-lost": {
		because: "PEER was active, too, and had the better claim. So NODE gave the VIP up at once, and finishes its connections.",
		next:    []string{"the balancers did not hear each other: look at the network between them, and whether one of them stood still", "'tandem status --verbose' shows whether a path is degraded"},
	},
	"adopted": {
		because: "The keeper of NODE had ended and left connections behind. PEER is active, so the new keeper lets these connections finish.",
		next:    []string{"look at the log of NODE for why its keeper ended"},
	},
	"barred": {
		because: "The VRRP partner took the VIP, so NODE gave it up.",
		next:    []string{"'tandem status --node NODE' shows the priorities of both", "'HANDOVER' on NODE takes the VIP back"},
	},
	"unbarred": {
		because: "The VRRP partner fell silent, gave the VIP up, or was outranked.",
		next:    []string{"'tandem status --node NODE' shows what was last heard of the partner", "look at the log of keepalived"},
	},
	"withdrawn": {because: "NODE began to take the VIP, but PEER had a better claim."},
	"not-serving": {
		because: "NODE could not serve, and another one could.",
		next:    []string{"'tandem status --node NODE' shows whether it can serve again", "look at the log of NODE at that time"},
	},
	"preempted": {because: "PEER would clearly serve better, and preempt is on."},
	"fitter": {
		because: "PEER could serve clearly better than NODE, and did so for a while: it sees more backends up, or a track fails on NODE.",
		next: []string{
			"'tandem status --node NODE' shows whether a track fails",
			"'tandem backends' shows which balancer sees what up; if they differ, look at the network between NODE and the backends",
		},
	},
	"no-majority": {
		because: "A majority of the voters did not back NODE, or did not answer it in time. With policy safety it must not hold the VIP then.",
		next:    []string{"'tandem status --node NODE' shows which voters it hears", "look at the network between NODE and the other voters"},
	},
	"foreign-owner": {
		because: "A host that is not a balancer answers for the VIP.",
		next:    []string{"find the host with that MAC address: another use of the VIP, or a balancer of another cluster"},
	},
	"claim-failed":   {because: "NODE could not put the VIP on its interface.", next: []string{"look at the interface of NODE and at its log"}},
	"probe-failed":   {because: "NODE could not ask the network who has the VIP.", next: []string{"look at the interface of NODE and at its log"}},
	"release-failed": {because: "NODE could not take the VIP off its interface.", next: []string{"look at the interface; 'tandem release' takes the VIP off when the balancer is stopped"}},
	"retry":          {because: "NODE tries again after a fault."},
	"shutdown":       {because: "NODE was shut down."},
	"paused": {
		because: "NODE stood still while it was taking the VIP.",
		next:    []string{"look for a pause of the virtual machine, a CPU quota, or a stop signal at that time"},
	},
	"deaf": {
		because: "NODE heard nothing from the active balancer, but nothing from any other host either: its own network may be at fault.",
		next:    []string{"look at the network of NODE: its port, cable, or virtual switch"},
	},
	"isolated": {
		because: "NODE was cut off: it heard no other host on the VIP's segment any more.",
		next:    []string{"look at the network of NODE: its port, cable, or virtual switch"},
	},
	"not-useful": {
		because: "NODE heard no host on the VIP's segment, while PEER heard some.",
		next:    []string{"look at what NODE receives on the VIP's interface"},
	},
	"handover": {
		because: "The VIP was handed over, as planned.",
		active:  "PEER handed the VIP over.",
	},
	"resumed": {
		because: "NODE began a handover, but PEER did not take over. So NODE stayed active.",
		next:    []string{"'tandem timeline --node PEER' shows what kept it from taking over"},
	},
}
