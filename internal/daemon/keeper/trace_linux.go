package keeper

import (
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

// announced is an event: the first announcement of a claim was sent, or failed.
type announced struct {
	g  *group
	at time.Time
}

const (
	// maxSignals limits the signals reported with one change.
	maxSignals = 8
	// signalAge is how old a signal may be to be related to a change.
	signalAge = 10 * time.Second
	// announceWait limits how long a report waits for the announcement.
	announceWait = 50 * time.Millisecond
)

// trace remembers the causes of a group's next change of state, for the timeline: the events that the machine got, and
// the actions that it asked for. It decides nothing.
type trace struct {
	heard      time.Time     // when the silent peer was last heard
	firstQuery time.Time     // of the present silence; zero: there is none
	unheard    time.Duration // how long no host was heard on the segment when this node considered itself cut off
	rounds     int
	answers    map[string]int
	proof      bool
	third      bool // a host that is not a balancer is on the segment
	decided    time.Time
	claimed    time.Time
	announcing time.Time // when the first announcement began; it may end before the change is reported
	left       int       // connections that the drain waits for; those of other groups may be among them
	cut        int       // what was left when the drain ended
	signals    []signal
	waiting    *ipc.Transition // the report that waits for its announcement
	startNote  string          // how this keeper found the node, if not freshly started; only for the first changes
}

// uncounted stands for the connections of a drain until the proxy has reported their number.
const uncounted = -1

type signal struct {
	at   time.Time
	what status.Signal
}

// recordEvent records an event before the machine gets it.
func (t *trace) recordEvent(ev election.Event, now time.Time) {
	switch ev := ev.(type) {
	case election.Received:
		t.proof = true
	case election.Stations:
		t.third = ev.Third
	case election.Answered:
		if t.rounds > 0 {
			t.answers[ev.Path.String()]++
		}
	case election.Connections:
		t.left = ev.Left
	case election.Claimed:
		t.claimed = now
	case election.Gone:
		t.signal(now, status.SignalKeeperEnded, ev.Node)
	case election.Paused:
		t.signal(now, status.SignalPaused, ev.For.Round(time.Millisecond).String())
	case election.Conflict:
		t.remark(now, "a host that is no balancer claims the VIP: "+ev.MAC)
	case election.Isolated:
		if ev.Yes {
			t.remark(now, "no other host is heard on the VIP's segment")
		}
	case election.Serving:
		if ev.OK {
			t.signals = slices.DeleteFunc(t.signals, func(s signal) bool { return s.what.Kind == status.SignalNotServing })
		} else {
			t.signal(now, status.SignalNotServing, ev.Reason)
		}
	case election.Handover:
		t.remark(now, "an operator asked for a handover here")
	case election.Shutdown:
		t.remark(now, "this balancer was asked to end")
	}
}

func (t *trace) remark(now time.Time, text string) { t.signal(now, status.SignalRemark, text) }

func (t *trace) signal(now time.Time, kind status.SignalKind, value string) {
	what := status.Signal{Kind: kind, Value: value}
	if n := len(t.signals); n > 0 && t.signals[n-1].what == what {
		t.signals[n-1].at = now
		return
	}
	if len(t.signals) >= maxSignals {
		t.signals = slices.Delete(t.signals, 0, 1)
	}
	t.signals = append(t.signals, signal{now, what})
}

// recordAction records an action that the machine asks for.
func (t *trace) recordAction(a election.Action, m *election.Machine, now time.Time) {
	switch a := a.(type) {
	case election.Query:
		switch {
		case a.Round == 0:
		case a.Round == 1 || t.firstQuery.IsZero():
			t.firstQuery, t.rounds, t.answers, t.proof, t.heard = now, a.Round, make(map[string]int), false, time.Time{}
			t.decided = time.Time{} // this time belongs to a claim that was given up
			for _, p := range m.Status().Peers {
				if p.Node == a.Node {
					t.heard = p.Heard
				}
			}
		default:
			t.rounds = a.Round
		}
	case election.DrainProxy:
		t.left = uncounted
	case election.ResumeProxy:
		if a.Cut {
			t.cut = t.left
		}
	case election.Probe:
		t.decided = now
	case election.Claim:
		if t.decided.IsZero() {
			t.decided = now
		}
	case election.Announce:
		t.announcing = now
	}
}

// changed creates the report of a change, and then forgets its causes. st is the machine's status after the change.
func (t *trace) changed(c election.Changed, st election.Status, interval time.Duration, now time.Time) *ipc.Transition {
	out := &ipc.Transition{
		At: now, Group: st.Group, From: c.From.String(), To: c.To.String(),
		Reason: c.Reason.Why.String(), Peer: c.Reason.Node, Detail: c.Reason.Detail, Epoch: c.Epoch,
		Evidence: status.Evidence{Fitness: int(st.Fitness), PeerFitness: -1, Bare: !t.third},
	}
	if t.cut != 0 {
		cut := "up to " + plural.Count(t.cut, "open connection")
		if t.cut == uncounted {
			cut = "any open connections before they were counted"
		}
		out.Detail = join(out.Detail, "the end of the drain cut "+cut+
			"; a drain ends after proxy.drain_time, or when the active balancer does not forward to this one")
	}
	if why := c.Reason.Why; t.startNote != "" && (why == election.WhyStarted || why == election.WhyNoActive) {
		out.Evidence.Observe(status.Signal{Kind: status.SignalRemark, Value: t.startNote})
	}
	for _, s := range t.signals {
		if now.Sub(s.at) < signalAge {
			out.Evidence.Observe(s.what)
		}
	}
	i := slices.IndexFunc(st.Peers, func(p election.Peer) bool { return p.Node == c.Reason.Node })
	if i < 0 && c.Reason.Node == "" && len(st.Peers) == 1 {
		i = 0
	}
	if i >= 0 {
		p := st.Peers[i]
		out.Evidence.PeerFitness, out.Evidence.PeerState = int(p.Fitness), status.GroupState(p.State.String())
		if p.Interval > 0 {
			interval = p.Interval
		}
	}
	t.silence(c, &out.Evidence, interval, now)
	if c.To == election.Active && !t.decided.IsZero() && t.claimed.After(t.decided) {
		out.Phases = t.phases(c.Reason.Why)
	}
	life := t.startNote
	if c.To == election.Active {
		life = ""
	}
	*t = trace{third: t.third, announcing: t.announcing, startNote: life}
	return out
}

// silence adds how long no host was heard, and how this node tried to find out why.
func (t *trace) silence(c election.Changed, e *status.Evidence, interval time.Duration, now time.Time) {
	switch c.Reason.Why {
	case election.WhyIsolated:
		e.Silence = t.unheard
		return
	case election.WhyActiveSilent, election.WhyNoActive, election.WhyDeaf, election.WhyYielded, election.WhyResumed:
	default:
		return
	}
	if !t.decided.IsZero() {
		now = t.decided
	}
	e.Rounds, e.Answers, e.Proof = t.rounds, t.answers, t.proof
	if !t.heard.IsZero() && interval > 0 {
		e.Silence = now.Sub(t.heard)
		e.Missed = int(e.Silence / interval)
	}
}

// phases returns the phases of a claim. They begin with queries only if it follows a silence.
func (t *trace) phases(why election.Why) *status.Phases {
	p := &status.Phases{Claim: t.claimed.Sub(t.decided)}
	if !t.firstQuery.IsZero() && (why == election.WhyActiveSilent || why == election.WhyNoActive) {
		p.Decide = t.decided.Sub(t.firstQuery)
		if !t.heard.IsZero() {
			p.Detect = t.firstQuery.Sub(t.heard)
		}
	}
	return p
}
