package election

import (
	"errors"
	"fmt"
	"net/netip"
	"time"
)

// Bounds and defaults.
const (
	MinAdvertInterval     = 5 * time.Millisecond
	MaxAdvertInterval     = 10 * time.Second
	DefaultAdvertInterval = 20 * time.Millisecond

	DefaultPriority = 100 // RFC 9568, 5.2.4
	MaxPriority     = 254 // 255 is VRRP's address owner, which does not exist here; 0 means yield

	DefaultSettleTimeout = 3 * time.Second
	DefaultAnswerTimeout = 3 * time.Second
	DefaultRetryInterval = 1 * time.Second
	DefaultHoldDown      = 10 * time.Second
	DefaultDrainDeadline = 5 * time.Minute
	DefaultDrainLinger   = 2 * time.Second
	DefaultNewFor        = 5 * time.Second

	maxDrainDeadline = 24 * time.Hour

	MaxNameLen = 63 // bytes of a node's or group's name, as for a DNS label
	MaxPeers   = 32 // nodes a machine remembers beside itself
)

// Config describes one VIP group on one node. Zero values take the defaults; New checks the rest.
type Config struct {
	Group string // name of the VIP group, 1 to MaxNameLen bytes, the same on all nodes
	Node  string // this node's name, 1 to MaxNameLen bytes, different on each node

	Boot uint64     // random for each start of the keeper, never 0: tells a restarted node from the one before
	Addr netip.Addr // this node's own address, as in its adverts; breaks ties between equals, the higher wins (RFC 9568, 6.4.3)

	Priority       uint8         // 1 to MaxPriority, default DefaultPriority; the higher is preferred among equally fit nodes
	AdvertInterval time.Duration // MinAdvertInterval to MaxAdvertInterval, default DefaultAdvertInterval

	// RestInterval is how often a backup advertises while it hears the active and has nothing new to say. No other
	// node needs its adverts then. AdvertInterval to MaxAdvertInterval; default and least AdvertInterval. The shell
	// must put Machine.Interval into its adverts.
	RestInterval time.Duration

	// Preempt makes an active yield to a peer that has been clearly better for HoldDown: by fitness bucket, then
	// priority, never by the address alone. Default false: the active stays active, unless a peer could serve clearly
	// better by its fitness.
	Preempt bool

	// LastResort is the highest fitness that means "clients would hardly be served here" (E15, last resort). It must
	// be the same on all nodes. Default 0: no fitness has that meaning.
	LastResort uint8

	// Majority lets a node hold the VIP only while a majority of voters backs it (E17, majority). Default nil: each side
	// of a split holds the VIP.
	Majority *Majority

	SettleTimeout time.Duration // a cold start waits at most this long for SeedsTried; 1 ms to 1 min, default 3 s
	AnswerTimeout time.Duration // a Probe, Claim or Release has failed after this time without an answer; 10 ms to 1 min, default 3 s
	RetryInterval time.Duration // a Fault is tried again after this; 10 ms to 1 h, default 1 s
	HoldDown      time.Duration // between two preemptions, at least; 10 ms to 1 h, default 10 s
	DrainDeadline time.Duration // connections left on the old active after a handover are cut then; 10 ms to 24 h, default 5 min
	DrainLinger   time.Duration // a drain lasts at least this long, for clients with old ARP entries; 1 ms to 1 min, default 2 s
	NewFor        time.Duration // an active whose adverts have arrived for a shorter time has no history, and gets more time (E13, patience); at most 1 min, default 5 s; negative: none does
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
		{&c.RetryInterval, DefaultRetryInterval},
		{&c.HoldDown, DefaultHoldDown},
		{&c.DrainDeadline, DefaultDrainDeadline},
		{&c.DrainLinger, DefaultDrainLinger},
		{&c.NewFor, DefaultNewFor},
	} {
		if *d.field == 0 {
			*d.field = d.value
		}
	}
	return c
}

// check returns all faults of c joined in one error, or nil.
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
	cfg.Priority, cfg.Preempt, cfg.DrainDeadline, cfg.RestInterval = ev.Priority, ev.Preempt, ev.DrainDeadline, ev.RestInterval
	if cfg.check() == nil {
		m.cfg = cfg
	}
}

// Protocol constants: changing one changes the protocol.
const (
	// missedAdverts is how many adverts in a row must be missing before an active is given up. VRRP says 3 (RFC 9568,
	// 6.1). One more costs 20 ms, and then a single lost datagram does no harm while another one is late.
	missedAdverts = 4

	// minSkew keeps two claims further apart than a loaded machine wakes up late, for any interval.
	minSkew = 10 * time.Millisecond

	// defendInterval is DEFEND_INTERVAL of RFC 5227, 1.1: the shortest time between two announcements in defence.
	defendInterval = 10 * time.Second

	// A yield is sent 1 + yieldRepeats times, yieldSpacing apart. All of them fit into minSkew, so that the best
	// candidate hears of it before the second best claims, even if two datagrams are lost.
	yieldRepeats = 2
	yieldSpacing = 2 * time.Millisecond

	// ownJitter is how late a busy machine wakes up. A node that was recently so late gives the others the same
	// allowance (E13, patience). A longer delay counts as sleep.
	ownJitter = 100 * time.Millisecond

	// newDeadInterval is how long the silence of an active without a history is tolerated at least, as far as it counts as
	// jitter (E13, patience).
	newDeadInterval = 2 * time.Second

	// lastResortDeadInterval is how long a last resort tolerates the silence of a fitter active (E15, last resort).
	lastResortDeadInterval = 2 * time.Second

	// UnknownFor is how long a backup waits for its own fitness before it claims a VIP that no other node could take
	// (E10, fitness). A check takes some milliseconds, and a node that is alone has to come up.
	UnknownFor = time.Second

	// maxEpoch bounds epochs, so that one forged advert in a cluster without keys cannot make them overflow.
	maxEpoch = 1 << 62
)

// activeDown returns the active-down interval without skew: a silence up to this length does not mean that the node
// is lost (E4, silence).
func activeDown(interval time.Duration) time.Duration { return missedAdverts * interval }

// PauseAfter returns the shortest pause that the machine must be told of (Paused). The node's last advert was sent at
// most one interval before, and no other node claims until four have passed.
func PauseAfter(interval time.Duration) time.Duration { return (missedAdverts - 1) * interval }

// skew returns how much later than the best candidate the rank-th one claims (E4, silence). The best has rank 0.
func skew(rank int, interval time.Duration) time.Duration {
	return time.Duration(rank) * max(interval/2, minSkew)
}

// deadInterval stretches activeDown for a sender that reports lateness (E13, patience): a node under load gets the time
// that it recently needed, within bounds.
func deadInterval(interval, late time.Duration) time.Duration {
	longest := longestJitter(interval)
	return max(activeDown(interval), min(interval+3*min(late, longest), longest))
}

// longestJitter returns the longest silence that counts as jitter; a longer one is a pause (E13, patience).
func longestJitter(interval time.Duration) time.Duration { return max(time.Second, 10*interval) }

// questionsAfter returns after which part of a silence the questions begin: 1.5 of 4 intervals, so one missed advert
// (E4, silence).
func questionsAfter(patience time.Duration) time.Duration { return patience * 3 / 8 }

// askingTime returns for how much of the active-down interval a backup asks.
func askingTime(interval time.Duration) time.Duration {
	return activeDown(interval) - questionsAfter(activeDown(interval))
}

// overslept returns the delay from which on a node must assume that it slept itself, so that what it did not hear
// proves nothing. A machine that is only busy does not wake up so late.
func overslept(interval time.Duration) time.Duration {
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
