package election

import (
	"errors"
	"fmt"
	"net/netip"
	"time"
)

// Limits and default values of the fields of [Config].
const (
	MinAdvertInterval     = 5 * time.Millisecond
	MaxAdvertInterval     = 10 * time.Second
	DefaultAdvertInterval = 20 * time.Millisecond

	DefaultPriority = 100 // RFC 9568, 5.2.4
	MaxPriority     = 254 // VRRP reserves 255 for the address owner, and 0 for a node that yields

	DefaultSettleTimeout = 3 * time.Second
	DefaultAnswerTimeout = 3 * time.Second
	defaultRetryInterval = 1 * time.Second
	DefaultHoldDown      = 10 * time.Second
	defaultDrainDeadline = 5 * time.Minute
	DefaultDrainLinger   = 2 * time.Second
	DefaultNewFor        = 5 * time.Second

	maxDrainDeadline = 24 * time.Hour

	MaxNameLen = 63 // maximum length of a node or group name in bytes, as for a DNS label
	MaxPeers   = 32 // maximum number of other nodes that a Machine tracks
)

// Config describes one VIP group on one node. Fields left zero take their defaults. [New] validates the result.
type Config struct {
	Group string // name of the VIP group, 1 to MaxNameLen bytes, the same on all nodes
	Node  string // this node's name, 1 to MaxNameLen bytes, different on each node

	// Boot is the boot ID: a random, non-zero number chosen at each start of the process. Peers detect a restart by it.
	Boot uint64
	// Addr is this node's own address, as sent in its adverts. Between otherwise equal nodes, the higher address wins
	// (RFC 9568, 6.4.3).
	Addr netip.Addr

	// Priority decides between equally fit nodes; the higher one is preferred. It ranges from 1 to MaxPriority, and
	// defaults to DefaultPriority.
	Priority uint8
	// AdvertInterval is the time between two adverts. It ranges from MinAdvertInterval to MaxAdvertInterval, and
	// defaults to DefaultAdvertInterval.
	AdvertInterval time.Duration

	// RestInterval is a longer advert interval, which a backup uses while it hears the active and has nothing new to
	// advertise. The maximum is MaxAdvertInterval. Values below AdvertInterval, including the default, mean
	// AdvertInterval. A caller that sets it must put [Machine.Interval] into its adverts.
	RestInterval time.Duration

	// Preempt makes the active hand over to an equally fit peer that has had a higher priority for HoldDown. A higher
	// address alone never causes a move. A clearly fitter peer gets the VIP with or without Preempt.
	Preempt bool

	// LastResort is the highest fitness at which a node counts as barely able to serve. Such a node holds the VIP only
	// while no fitter one is available (rule E15). The value must be the same on all nodes. The default, 0, disables
	// the rule.
	LastResort uint8

	// Majority lets a node hold the VIP only while it has a lease from a majority of voters (rule E17). If it is nil,
	// each side of a network partition elects its own active.
	Majority *Majority

	// SettleTimeout limits how long a starting node waits to discover its peers; see [SeedsTried]. It ranges from 1 ms
	// to 1 min, and defaults to 3 s.
	SettleTimeout time.Duration
	// AnswerTimeout limits the wait for the result of a Probe, Claim or Release, and for the answer to a handover
	// offer. It ranges from 10 ms to 1 min, and defaults to 3 s.
	AnswerTimeout time.Duration
	// RetryInterval is how long a node stays in Fault before it tries again. It ranges from 10 ms to 1 h, and defaults
	// to 1 s.
	RetryInterval time.Duration
	// HoldDown is how long a peer must have been better before a working active hands over to it. It is therefore also
	// the minimum time between two preemptions. It ranges from 10 ms to 1 h, and defaults to 10 s.
	HoldDown time.Duration
	// DrainDeadline is how long connections may stay on the old active after a handover, before they are cut. It ranges
	// from 10 ms to 24 h, and defaults to 5 min.
	DrainDeadline time.Duration
	// DrainLinger is the minimum duration of a drain, even one without connections. Clients with stale ARP entries may
	// still arrive during that time. It ranges from 1 ms to 1 min, and defaults to 2 s.
	DrainLinger time.Duration
	// NewFor is how long an active counts as new after its adverts begin to arrive. A new active gets a longer dead
	// interval, because its usual delays are not known yet (rule E13). The maximum is 1 min, and the default 5 s. With
	// a negative value, no active counts as new.
	NewFor time.Duration
	// PauseTime is how long the caller keeps forwarding packets to a node that does not answer. For that time, an
	// active that clients cannot reach keeps its connections (rule E6), and a third node avoids a takeover that would
	// break some. The maximum is 1 min. The default, 0, is for a caller that does not forward.
	PauseTime time.Duration
}

// withDefaults returns c with defaults in place of zero values.
func (c Config) withDefaults() Config {
	if c.Priority == 0 {
		c.Priority = DefaultPriority
	}
	for _, d := range []struct {
		field *time.Duration
		value time.Duration
	}{
		{&c.AdvertInterval, DefaultAdvertInterval},
		{&c.SettleTimeout, DefaultSettleTimeout},
		{&c.AnswerTimeout, DefaultAnswerTimeout},
		{&c.RetryInterval, defaultRetryInterval},
		{&c.HoldDown, DefaultHoldDown},
		{&c.DrainDeadline, defaultDrainDeadline},
		{&c.DrainLinger, DefaultDrainLinger},
		{&c.NewFor, DefaultNewFor},
	} {
		if *d.field == 0 {
			*d.field = d.value
		}
	}
	return c
}

// check validates c. It returns one error that lists all invalid fields, or nil.
func (c Config) check() error {
	var errs []error
	fault := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	for _, n := range []struct{ field, value string }{{"Group", c.Group}, {"Node", c.Node}} {
		if n.value == "" || len(n.value) > MaxNameLen {
			fault("%s %q: want a name of 1 to %d bytes", n.field, n.value, MaxNameLen)
		}
	}
	if c.Boot == 0 {
		fault("Boot 0: want a random number made at start")
	}
	if !c.Addr.IsValid() || c.Addr.IsUnspecified() {
		fault("Addr %v: want this node's own address", c.Addr)
	}
	if c.Priority > MaxPriority {
		fault("Priority %d: want 1 to %d", c.Priority, MaxPriority)
	}
	for _, d := range []struct {
		field           string
		value, min, max time.Duration
	}{
		{"AdvertInterval", c.AdvertInterval, MinAdvertInterval, MaxAdvertInterval},
		{"RestInterval", c.RestInterval, 0, MaxAdvertInterval},
		{"SettleTimeout", c.SettleTimeout, time.Millisecond, time.Minute},
		{"AnswerTimeout", c.AnswerTimeout, 10 * time.Millisecond, time.Minute},
		{"RetryInterval", c.RetryInterval, 10 * time.Millisecond, time.Hour},
		{"HoldDown", c.HoldDown, 10 * time.Millisecond, time.Hour},
		{"DrainDeadline", c.DrainDeadline, 10 * time.Millisecond, maxDrainDeadline},
		{"DrainLinger", c.DrainLinger, time.Millisecond, time.Minute},
		{"NewFor", max(c.NewFor, 0), 0, time.Minute},
		{"PauseTime", c.PauseTime, 0, time.Minute},
	} {
		if d.value < d.min || d.value > d.max {
			fault("%s %v: want %v to %v", d.field, d.value, d.min, d.max)
		}
	}
	if c.Majority != nil {
		errs = append(errs, c.quorum().Check())
	}
	return errors.Join(errs...)
}

// configure applies the new settings if they are within their bounds. The next advert has the new priority.
func (m *Machine) configure(ev Configured) {
	cfg := m.cfg
	cfg.Priority = ev.Priority
	cfg.Preempt = ev.Preempt
	cfg.DrainDeadline = ev.DrainDeadline
	cfg.RestInterval = ev.RestInterval
	cfg.PauseTime = ev.PauseTime
	if cfg.check() == nil {
		m.cfg = cfg
	}
}

// Constants of the protocol. Nodes rely on their peers using the same values.
const (
	// missedAdverts is the number of consecutive adverts that must be missing before a peer is considered dead. VRRP
	// uses 3 (RFC 9568, 6.1). The fourth costs 20 ms by default, and tolerates one lost advert while another is late.
	missedAdverts = 4

	// minSkew is the minimum delay between the claims of two consecutive candidates. It exceeds the usual scheduling
	// delay of a busy host, so that they do not claim simultaneously even with a short advert interval.
	minSkew = 10 * time.Millisecond

	// defendInterval is the minimum time between two announcements that defend the VIP against a foreign host
	// (DEFEND_INTERVAL in RFC 5227, 1.1).
	defendInterval = 10 * time.Second

	// A yield (an advert with priority 0) is sent 1 + yieldRepeats times, yieldSpacing apart. All copies are sent
	// within minSkew. So the best candidate still claims before the second best, even if it receives only the last
	// copy.
	yieldRepeats = 2
	yieldSpacing = 2 * time.Millisecond

	// maxOwnLateness is the longest delay of this node's own timer that is attributed to load, unless the advert
	// interval is longer. Delays up to this limit extend the peers' dead intervals; longer ones do not (rule E13).
	maxOwnLateness = 100 * time.Millisecond

	// newDeadInterval is the minimum dead interval of an active whose adverts have only just begun to arrive. It is
	// capped by jitterLimit (rule E13).
	newDeadInterval = 2 * time.Second

	// lastResortDeadInterval is the minimum time that a barely fit backup waits before it replaces a fitter active that
	// has fallen silent (rule E15).
	lastResortDeadInterval = 2 * time.Second

	// UnknownFor is how long a backup waits for the first measurement of its fitness. After that, the backup may claim
	// the VIP if no peer is a candidate, so that a single node comes up even if its health check hangs (rule E10).
	UnknownFor = time.Second

	// maxEpoch bounds epochs, so that one forged advert in a cluster without keys cannot make them overflow.
	maxEpoch = 1 << 62
)

// baseDeadInterval returns the dead interval before any adjustment for load: four advert intervals. It corresponds to
// VRRP's Active_Down_Interval without the skew (rule E4).
func baseDeadInterval(interval time.Duration) time.Duration { return missedAdverts * interval }

// PauseAfter returns the shortest pause of the process that the caller must report with [Paused]: three advert
// intervals. A shorter pause is harmless. It leaves a gap of less than four intervals between two adverts, and peers
// tolerate that.
func PauseAfter(interval time.Duration) time.Duration { return (missedAdverts - 1) * interval }

// skew returns how long a candidate delays its claim so that better candidates can go first, like VRRP's Skew_Time. The
// rank is the number of better candidates (rule E4).
func skew(rank int, interval time.Duration) time.Duration {
	return time.Duration(rank) * max(interval/2, minSkew)
}

// deadInterval returns how long a peer may be silent before it is considered dead. That is its advert interval plus
// three times its lateness, but at least baseDeadInterval and at most jitterLimit (rule E13).
func deadInterval(interval, late time.Duration) time.Duration {
	longest := jitterLimit(interval)
	return max(baseDeadInterval(interval), min(interval+3*min(late, longest), longest))
}

// jitterLimit returns the longest delay that is attributed to load. A longer one counts as a pause or an outage
// (rule E13).
func jitterLimit(interval time.Duration) time.Duration { return max(time.Second, 10*interval) }

// suspectAfter returns how long a peer may be silent before it is queried. For the base dead interval this is 1.5
// advert intervals, so one advert has been missed (rule E4).
func suspectAfter(deadInterval time.Duration) time.Duration { return deadInterval * 3 / 8 }

// queryWindow returns how long a backup queries a silent active: from the first missed advert to the end of the base
// dead interval.
func queryWindow(interval time.Duration) time.Duration {
	return baseDeadInterval(interval) - suspectAfter(baseDeadInterval(interval))
}

// oversleepThreshold returns how late a Step or Tick must be for this node to assume that its process was stalled, and
// that it may have missed adverts. A host that is merely busy wakes up sooner.
func oversleepThreshold(interval time.Duration) time.Duration {
	return min(max(interval, 10*time.Millisecond), 100*time.Millisecond)
}

// earliest returns the earliest of the times that are set, or the zero time.
func earliest(times ...time.Time) time.Time {
	var first time.Time
	for _, t := range times {
		if !t.IsZero() && (first.IsZero() || t.Before(first)) {
			first = t
		}
	}
	return first
}

// later returns the later of two times.
func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
