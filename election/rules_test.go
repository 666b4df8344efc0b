package election

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"
)

// testConfig is node "a" of the group "vip" at 10.0.0.1.
func testConfig() Config {
	return Config{Group: "vip", Node: "a", Boot: 1, Addr: netip.MustParseAddr("10.0.0.1"), NewFor: -1}
}

func newMachine(t *testing.T, cfg Config) *Machine {
	t.Helper()
	m, err := New(cfg, epochStart)
	if err != nil {
		t.Fatal(err)
	}
	m.Tick(epochStart)
	return m
}

// newActive brings a lone node through its cold start.
func newActive(t *testing.T, cfg Config) *Machine {
	t.Helper()
	m := newMachine(t, cfg)
	m.Step(epochStart, SeedsTried{})
	now := tickUntil(t, m, func(a Action) bool { _, ok := a.(Probe); return ok })
	m.Step(now, Probed{Token: m.token})
	m.Step(now, Claimed{Token: m.token})
	if m.state != Active {
		t.Fatalf("%+v, want Active", m.Status())
	}
	return m
}

// tickUntil lets time pass until an action fits, and returns when that was.
func tickUntil(t *testing.T, m *Machine, fits func(Action) bool) time.Time {
	t.Helper()
	for range 10_000 {
		now := m.Deadline()
		if slices.ContainsFunc(m.Tick(now), fits) {
			return now
		}
	}
	t.Fatalf("it never came: %+v", m.Status())
	return time.Time{}
}

func isClaim(a Action) bool { _, ok := a.(Claim); return ok }

// from returns what a peer at 10.0.0.x says.
func from(node string, x byte, g GroupAdvert) Heard {
	g.Name = "vip"
	return Heard{Node: node, Boot: 1, Addr: netip.AddrFrom4([4]byte{10, 0, 0, x}), Interval: 20 * time.Millisecond, Group: g}
}

func backupAdvert() GroupAdvert { return GroupAdvert{State: Backup, Priority: 100, Fitness: 255} }

func activeAdvert(epoch uint64) GroupAdvert {
	return GroupAdvert{State: Active, Priority: 100, Fitness: 255, Epoch: epoch}
}

func TestE4ActiveDownIntervalIsFourIntervalsPlusSkew(t *testing.T) {
	for _, tc := range []struct {
		interval time.Duration // of the active
		better   int           // candidates
		want     time.Duration
	}{
		{5 * time.Millisecond, 0, 20 * time.Millisecond},
		{5 * time.Millisecond, 1, 30 * time.Millisecond},
		{20 * time.Millisecond, 0, 80 * time.Millisecond},
		{20 * time.Millisecond, 1, 90 * time.Millisecond},
		{20 * time.Millisecond, 3, 110 * time.Millisecond},
		{100 * time.Millisecond, 0, 400 * time.Millisecond},
		{100 * time.Millisecond, 1, 450 * time.Millisecond},
		{10 * time.Second, 2, 50 * time.Second},
	} {
		t.Run(fmt.Sprintf("%v rank %d", tc.interval, tc.better), func(t *testing.T) {
			m := newMachine(t, testConfig())
			for i := range tc.better {
				h := from(fmt.Sprintf("better%d", i), byte(10+i), backupAdvert())
				h.Interval = MaxAdvertInterval // so that they still count as alive when the wait ends
				m.Step(epochStart, h)
			}
			h := from("active", 2, activeAdvert(3))
			h.Interval = tc.interval
			m.Step(epochStart, h)
			got := tickUntil(t, m, isClaim).Sub(epochStart)
			if tc.interval == MaxAdvertInterval {
				tc.want = baseDeadInterval(tc.interval) // they fell silent with the active, so none of them comes first any more
			}
			if got != tc.want {
				t.Errorf("claimed after %v, want %v", got, tc.want)
			}
		})
	}
}

// Each advert of the active starts the active-down interval again.
func TestE4EachAdvertBeginsTheActiveDownIntervalAnew(t *testing.T) {
	m := newMachine(t, testConfig())
	last := epochStart
	for range 100 {
		last = last.Add(39 * time.Millisecond) // almost twice the interval, which E13 (patience) does not yet count as late
		if slices.ContainsFunc(m.Step(last, from("b", 2, activeAdvert(1))), isClaim) {
			t.Fatal("claimed against an active that was heard")
		}
		for m.Deadline().Before(last.Add(39 * time.Millisecond)) {
			if slices.ContainsFunc(m.Tick(m.Deadline()), isClaim) {
				t.Fatal("claimed against an active that was heard")
			}
		}
	}
	if got := tickUntil(t, m, isClaim).Sub(last); got != 80*time.Millisecond {
		t.Errorf("claimed %v after the last advert, want 80ms", got)
	}
}

func TestE8EveryClaimTakesTheHighestEpochSeenPlusOne(t *testing.T) {
	for _, tc := range []struct {
		heard []GroupAdvert
		want  uint64
	}{
		{[]GroupAdvert{activeAdvert(1)}, 2},
		{[]GroupAdvert{activeAdvert(9)}, 10},
		{[]GroupAdvert{activeAdvert(9), activeAdvert(4)}, 10},                                        // the highest counts, not the last
		{[]GroupAdvert{activeAdvert(1), {State: Backup, Priority: 100, Epoch: 30}}, 31},              // from any node
		{[]GroupAdvert{activeAdvert(1), {State: Fault, Epoch: 40}}, 41},                              // in any state
		{[]GroupAdvert{activeAdvert(1), {State: Active, Priority: 100, Epoch: maxEpoch}}, maxEpoch},  // never wraps
		{[]GroupAdvert{activeAdvert(1), {State: Active, Priority: 100, Epoch: 1<<64 - 1}}, maxEpoch}, // even if an advert exceeds it
	} {
		m := newMachine(t, testConfig())
		for i, g := range tc.heard {
			m.Step(epochStart, from(fmt.Sprint(i), byte(i+2), g))
		}
		var got uint64
		tickUntil(t, m, func(a Action) bool {
			c, ok := a.(Claim)
			got = c.Epoch
			return ok
		})
		if got != tc.want {
			t.Errorf("after %+v: claimed with epoch %d, want %d", tc.heard, got, tc.want)
		}
	}
}

// Both nodes compare the same two (epoch, rank) pairs, so exactly one of two actives stays, whatever the values are.
func TestE8OfTwoActivesExactlyOneStays(t *testing.T) {
	type side struct {
		epochs   int // claims before the meeting
		priority uint8
		fitness  uint8
	}
	var sides []side
	for _, epochs := range []int{0, 1, 5} {
		for _, priority := range []uint8{1, 100, 254} {
			for _, fitness := range []uint8{1, 128, 255} {
				sides = append(sides, side{epochs, priority, fitness})
			}
		}
	}
	active := func(node string, x byte, s side) *Machine {
		cfg := testConfig()
		cfg.Node, cfg.Addr, cfg.Priority = node, netip.AddrFrom4([4]byte{10, 0, 0, x}), s.priority
		m := newMachine(t, cfg)
		m.Step(epochStart, from("old", 9, GroupAdvert{State: Fault, Epoch: uint64(s.epochs)}))
		m.Step(epochStart, Fitness{s.fitness})
		m.Step(epochStart, SeedsTried{})
		now := tickUntil(t, m, func(a Action) bool { _, ok := a.(Probe); return ok })
		m.Step(now, Probed{Token: m.token})
		m.Step(now, Claimed{Token: m.token})
		return m
	}
	for _, sa := range sides {
		for _, sb := range sides {
			a, b := active("a", 1, sa), active("b", 2, sb)
			toA, toB := from("b", 2, b.Advert()), from("a", 1, a.Advert())
			a.Step(a.now, toA)
			b.Step(b.now, toB)
			if (a.state == Active) == (b.state == Active) {
				t.Fatalf("a %+v is %v, b %+v is %v", sa, a.state, sb, b.state)
			}
			if wantA := sa.epochs > sb.epochs; sa.epochs != sb.epochs && (a.state == Active) != wantA {
				t.Fatalf("a %+v is %v, b %+v is %v: the lower epoch stays", sa, a.state, sb, b.state)
			}
		}
	}
}

func TestE9RankOrdersByFitnessThenPriorityThenAddress(t *testing.T) {
	addr := netip.MustParseAddr
	ascending := []rank{
		{1, false, 0, 254, addr("10.0.0.9"), "z", 9},
		{1, false, 1, 1, addr("10.0.0.9"), "z", 9},
		{1, false, 1, 2, addr("10.0.0.1"), "z", 9},
		{1, false, 1, 2, addr("10.0.0.2"), "z", 9}, // RFC 9568, 6.4.3: the higher address
		{1, false, 1, 2, addr("10.0.0.10"), "a", 1},
		{1, false, 1, 2, addr("fd00::1"), "a", 1},
		{1, false, 1, 2, addr("fd00::1"), "b", 1}, // a shared address is a mistake, yet one of them wins
		{1, false, 1, 2, addr("fd00::1"), "b", 2},
		{1, false, 2, 1, addr("10.0.0.1"), "a", 1},
		{1, true, 1, 1, addr("10.0.0.1"), "a", 1}, // it has connections to lose
	}
	for i, a := range ascending {
		for j, b := range ascending {
			if got, want := a.compare(b), sign(i-j); got != want {
				t.Errorf("%+v against %+v: %d, want %d", a, b, got, want)
			}
		}
	}
	mapped := ascending[2]
	mapped.addr = addr("::ffff:10.0.0.1")
	if mapped.compare(ascending[2]) != 0 {
		t.Error("an address written in two ways is two")
	}
}

func sign(n int) int { return min(max(n, -1), 1) }

func TestE10FitnessCountsInBuckets(t *testing.T) {
	for fitness, want := range map[uint8]uint8{0: 0, 1: 1, 64: 1, 65: 2, 128: 2, 129: 3, 192: 3, 193: 4, 255: 4} {
		if got := fitnessBucket(fitness); got != want {
			t.Errorf("fitness %d is in bucket %d, want %d", fitness, got, want)
		}
	}
}

// The only station on the segment asks for the VIP once a second and answers no question. Its frames prove that this
// node hears, whenever they come. A frame from before the active fell silent proves nothing.
func TestE5FramesThatAreHeardProveReception(t *testing.T) {
	for name, tc := range map[string]struct {
		active bool // an active was heard, and is now silent
		want   bool
	}{"nobody was active": {false, true}, "an active fell silent": {true, false}} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, testConfig())
			m.Step(epochStart, Stations{Third: true})
			m.Step(epochStart, SeedsTried{})
			if tc.active {
				m.Step(epochStart.Add(time.Millisecond), from("b", 2, activeAdvert(1)))
			}
			claims := func(a Action) bool { return isClaim(a) || index[Probe]([]Action{a}) == 0 }
			claimed := false
			for i := range 4 { // each frame comes at another moment of its second
				at := epochStart.Add(time.Duration(i)*time.Second + time.Duration(i)*7*time.Millisecond)
				claimed = claimed || slices.ContainsFunc(m.Step(at, Received{At: at}), claims)
				for end := at.Add(time.Second); m.Deadline().Before(end) && !claimed; {
					claimed = slices.ContainsFunc(m.Tick(m.Deadline()), claims)
				}
			}
			if claimed != tc.want {
				t.Errorf("it claims: %v, want %v; %+v", claimed, tc.want, m.Status())
			}
		})
	}
}

// A frame that came before this node began to listen for an active proves nothing.
func TestE5AnOldFrameProvesNothing(t *testing.T) {
	m := newMachine(t, testConfig())
	m.Step(epochStart, Stations{Third: true})
	m.Step(epochStart, Received{At: epochStart})
	for m.Deadline().Before(epochStart.Add(2 * time.Second)) {
		m.Tick(m.Deadline())
	}
	m.Step(m.now, SeedsTried{})
	for end := m.now.Add(time.Second); m.Deadline().Before(end); {
		if index[Probe](m.Tick(m.Deadline())) >= 0 {
			t.Fatal("it claims, and may be deaf")
		}
	}
}

// A backup that always gets the processor too late discards one silence after another. It still replaces a lost active
// within a second or two.
func TestE13ABackupThatIsAlwaysLateClaimsInTheEnd(t *testing.T) {
	m := newMachine(t, testConfig())
	m.Step(epochStart, from("b", 2, activeAdvert(1)))
	for m.now.Before(epochStart.Add(3 * time.Second)) {
		if slices.ContainsFunc(m.Tick(m.Deadline().Add(150*time.Millisecond)), isClaim) {
			if took := m.now.Sub(epochStart); took < 500*time.Millisecond {
				t.Errorf("it claims after %v, and was late all the time", took)
			}
			return
		}
	}
	t.Error("it never claims")
}

// A DHCP client takes the backup's address away for half a second, and then sets another one.
func TestE12WithoutAnAddressNothingIsConcluded(t *testing.T) {
	m := newMachine(t, testConfig())
	m.Step(epochStart, from("b", 2, activeAdvert(1)))
	m.Step(epochStart.Add(50*time.Millisecond), Address{})
	if s := m.Status(); s.State != Fault || s.Reason.Why != WhyIsolated || !strings.Contains(s.Reason.Detail, "address") {
		t.Errorf("%+v", s)
	}
	back := epochStart.Add(550 * time.Millisecond)
	for m.Deadline().Before(back) {
		if slices.ContainsFunc(m.Tick(m.Deadline()), isClaim) {
			t.Fatal("it claims, and can hear nobody")
		}
	}
	m.Step(back, Address{netip.MustParseAddr("10.0.0.7")})
	if got := tickUntil(t, m, isClaim).Sub(back); got < baseDeadInterval(m.cfg.AdvertInterval) || m.rank().addr != netip.MustParseAddr("10.0.0.7") {
		t.Errorf("claimed %v after it had an address again, as %v", got, m.rank().addr)
	}
}

// An active loses a conflict, and then its own address, before it has let go of the VIP.
func TestE12ANodeThatIsIsolatedWhileItDrainsIsNoBackup(t *testing.T) {
	m := newActive(t, testConfig())
	m.Step(m.now, from("b", 2, activeAdvert(m.claimEpoch+1)))
	m.Step(m.now, Address{})
	m.Step(m.now, Released{Token: m.token})
	if s := m.Status(); s.State != Fault || s.Reason.Why != WhyIsolated {
		t.Errorf("it is %v (%v), want fault", s.State, s.Reason)
	}
	m.Step(m.now.Add(time.Second), Address{netip.MustParseAddr("10.0.0.7")})
	if s := m.Status(); s.State != Backup {
		t.Errorf("with an address it is %v (%v), want backup", s.State, s.Reason)
	}
}

// While the first check has no result, a node counts neither as fit nor as unfit.
func TestE10ANodeOfUnknownFitnessLeavesTheVIPToFitOnes(t *testing.T) {
	for _, tc := range []struct {
		name   string
		peer   bool   // a fit backup is there for three seconds
		result *uint8 // comes after 50 ms; nil: never
		want   time.Duration
	}{
		{"alone, without a result", false, nil, UnknownFor},
		{"alone, and fit", false, new(uint8(255)), 80 * time.Millisecond},
		{"alone, and not fit", false, new(uint8(0)), 0},
		{"beside a fit one", true, nil, 3*time.Second + 60*time.Millisecond},
	} {
		t.Run(tc.name, func(t *testing.T) {
			m, err := New(testConfig(), epochStart)
			if err != nil {
				t.Fatal(err)
			}
			m.Step(epochStart, FitnessUnknown{})
			m.Tick(epochStart)
			if m.Advert().Fitness != 0 {
				t.Errorf("it says that its fitness is %d", m.Advert().Fitness)
			}
			m.Step(epochStart, SeedsTried{})
			asked := time.Duration(0)
			for at := epochStart; asked == 0 && at.Before(epochStart.Add(5*time.Second)); at = at.Add(time.Millisecond) {
				since := at.Sub(epochStart)
				if tc.peer && since < 3*time.Second && since%(20*time.Millisecond) == 0 {
					m.Step(at, from("b", 2, backupAdvert()))
				}
				if tc.result != nil && since == 50*time.Millisecond {
					m.Step(at, Fitness{*tc.result})
				}
				for d := m.Deadline(); !d.After(at) && asked == 0; d = m.Deadline() {
					if index[Probe](m.Tick(at)) >= 0 {
						asked = since
					}
				}
			}
			if asked != tc.want {
				t.Errorf("it began to claim after %v, want %v", asked, tc.want)
			}
		})
	}
}

func TestE13PatienceFollowsTheLatenessThatTheSenderAdmits(t *testing.T) {
	const ms = time.Millisecond
	for _, tc := range []struct{ interval, late, want time.Duration }{
		{20 * ms, 0, 80 * ms},
		{20 * ms, 20 * ms, 80 * ms},
		{20 * ms, 40 * ms, 140 * ms},
		{20 * ms, 300 * ms, 920 * ms},
		{20 * ms, time.Hour, time.Second},       // capped
		{200 * ms, time.Hour, 2 * time.Second},  // at ten intervals
		{10 * time.Second, 0, 40 * time.Second}, // but never below four
		{10 * time.Second, 20e9, 70 * time.Second},
		{5 * ms, 10 * ms, 35 * ms},
		{5 * ms, time.Duration(1 << 62), 1000 * ms}, // no overflow
	} {
		if got := deadInterval(tc.interval, tc.late); got != tc.want {
			t.Errorf("interval %v, late %v: %v, want %v", tc.interval, tc.late, got, tc.want)
		}
	}
}

// Adverts of an active stop for a while, since the network between the two failed, and its answers replace them. How
// late those come is unknown, and how late the next adverts are, too.
func TestE13AfterANetworkFailureAnActiveHasNoHistory(t *testing.T) {
	cfg := testConfig()
	cfg.NewFor = 0 // the default
	m := newMachine(t, cfg)
	now := epochStart
	hears := func(span time.Duration, news func() Event) {
		for end := now.Add(span); now.Before(end); now = now.Add(20 * time.Millisecond) {
			if slices.ContainsFunc(append(m.Tick(now), m.Step(now, news())...), isClaim) {
				t.Fatalf("it claims %v after the start, and hears the active", now.Sub(epochStart))
			}
		}
	}
	advert := func() Event { return from("b", 2, activeAdvert(1)) }
	answer := func() Event {
		return Answered{Heard: from("b", 2, activeAdvert(1)), Nonce: m.queries.sent[max(0, len(m.queries.sent)-2)].nonce, Path: PathRelay}
	}
	claimsAfter := func() time.Duration {
		silent, from := *m, m.now // what it would do: m itself goes on
		silent.peers = peers{new(*m.peers[0])}
		return tickUntil(t, &silent, isClaim).Sub(from)
	}
	for _, tc := range []struct {
		name  string
		hears time.Duration
		news  func() Event
		want  time.Duration
	}{
		{"just started", 20 * time.Millisecond, advert, time.Second},
		{"known for long", 10 * time.Second, advert, 80 * time.Millisecond},
		{"the network failed a moment ago", 500 * time.Millisecond, answer, 80 * time.Millisecond},
		{"the network failed", 14 * time.Second, answer, time.Second},
		{"the network works again", 20 * time.Millisecond, advert, time.Second},
		{"it has worked for long", 10 * time.Second, advert, 80 * time.Millisecond},
	} {
		hears(tc.hears, tc.news)
		if got := claimsAfter(); got != tc.want {
			t.Errorf("%s: the active is taken over after %v of silence, want %v", tc.name, got, tc.want)
		}
	}
}

func TestOwnAdvertsAreIgnored(t *testing.T) {
	m := newActive(t, testConfig())
	own := from("a", 1, m.Advert())
	own.Group.Epoch++
	if acts := m.Step(m.now, own); len(acts) > 0 || len(m.peers) > 0 {
		t.Errorf("%v, peers %v", acts, m.peers)
	}
	other := from("b", 2, activeAdvert(99))
	other.Group.Name = "other"
	if acts := m.Step(m.now, other); len(acts) > 0 || len(m.peers) > 0 {
		t.Errorf("another group's advert: %v, peers %v", acts, m.peers)
	}
}

// Two nodes with one name are the operator's mistake. They must still not both hold the VIP.
func TestTwoNodesOfOneNameAreTwoNodes(t *testing.T) {
	m := newActive(t, testConfig())
	twin := from("a", 2, activeAdvert(1))
	twin.Boot = 2
	m.Step(m.now, twin)
	if m.state != Draining {
		t.Errorf("%v, want draining: the twin has the higher address", m.state)
	}
}

func TestPeersAreBounded(t *testing.T) {
	m := newMachine(t, testConfig())
	for i := range 3 * MaxPeers {
		m.Step(epochStart, from(fmt.Sprint(i), 2, backupAdvert()))
	}
	if n := len(m.Status().Peers); n != MaxPeers {
		t.Errorf("%d peers, want %d", n, MaxPeers)
	}
	// New nodes take the place of silent ones.
	now := epochStart.Add(time.Minute)
	m.Step(now, from("new", 2, activeAdvert(1)))
	if s := m.Status(); s.Active != "new" || !slices.IsSortedFunc(s.Peers, func(a, b Peer) int { return strings.Compare(a.Node, b.Node) }) {
		t.Errorf("%+v", s)
	}
}

func TestAClockThatGoesBackwardsStandsStill(t *testing.T) {
	m := newMachine(t, testConfig())
	m.Step(epochStart.Add(time.Second), from("b", 2, activeAdvert(1)))
	m.Tick(epochStart)
	if got := tickUntil(t, m, isClaim).Sub(epochStart); got != 1080*time.Millisecond {
		t.Errorf("claimed after %v, want 1.08s", got)
	}
}

func TestATickTooEarlyIsHarmless(t *testing.T) {
	m := newMachine(t, testConfig())
	m.Step(epochStart, from("b", 2, activeAdvert(1)))
	for now := epochStart; now.Before(epochStart.Add(80 * time.Millisecond)); now = now.Add(100 * time.Microsecond) {
		if slices.ContainsFunc(m.Tick(now), isClaim) {
			t.Fatalf("claimed after %v", now.Sub(epochStart))
		}
	}
	if !slices.ContainsFunc(m.Tick(epochStart.Add(80*time.Millisecond)), isClaim) {
		t.Error("no claim after 80ms")
	}
}

func TestConfigReportsEveryFaultAtOnce(t *testing.T) {
	_, err := New(Config{
		Group: strings.Repeat("x", 64), Priority: 255, AdvertInterval: time.Millisecond,
		SettleTimeout: -1, AnswerTimeout: time.Hour, RetryInterval: 1, HoldDown: 1,
	}, epochStart)
	for _, field := range []string{
		"Group", "Node", "Boot", "Addr", "Priority", "AdvertInterval", "SettleTimeout", "AnswerTimeout", "RetryInterval", "HoldDown",
	} {
		if err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("%v\nsays nothing about %s", err, field)
		}
	}
}

func TestConfigDefaults(t *testing.T) {
	cfg := testConfig()
	cfg.NewFor = 0
	m := newMachine(t, cfg)
	want := testConfig()
	want.Priority, want.AdvertInterval = 100, 20*time.Millisecond
	want.SettleTimeout, want.AnswerTimeout = 3*time.Second, 3*time.Second
	want.RetryInterval, want.HoldDown = time.Second, 10*time.Second
	want.DrainDeadline, want.DrainLinger = 5*time.Minute, 2*time.Second
	want.NewFor = 5 * time.Second
	if m.cfg != want {
		t.Errorf("%+v, want %+v", m.cfg, want)
	}
}

func TestATransitionTheDiagramDoesNotShowPanics(t *testing.T) {
	defer func() {
		if r := recover(); r == nil || !strings.Contains(fmt.Sprint(r), "init → active") {
			t.Errorf("recovered %v", r)
		}
	}()
	m, err := New(testConfig(), epochStart)
	if err != nil {
		t.Fatal(err)
	}
	m.becomeActive()
}

func TestAnEndedMachineIsSilent(t *testing.T) {
	m := newActive(t, testConfig())
	m.Step(m.now, Shutdown{})
	m.Step(m.now, Released{Token: m.token, Err: errors.New("no such device")})
	if m.state != Init || !m.Deadline().IsZero() {
		t.Fatalf("%+v, deadline %v; want an end", m.Status(), m.Deadline())
	}
	for _, ev := range []Event{SeedsTried{}, from("b", 2, activeAdvert(9)), Claimed{Token: m.token}, Serving{}, Shutdown{}} {
		if acts := m.Step(m.now, ev); len(acts) > 0 {
			t.Errorf("%T: %v", ev, acts)
		}
	}
	if acts := m.Tick(m.now.Add(time.Hour)); len(acts) > 0 {
		t.Errorf("Tick: %v", acts)
	}
}

func TestNamesOfStatesAndReasons(t *testing.T) {
	for s := range numStates + 1 {
		if name := s.String(); name == "" || strings.Contains(name, "(") != (s == numStates) {
			t.Errorf("state %d is called %q", s, name)
		}
	}
	for w := range numWhys + 1 {
		if name := w.String(); name == "" || strings.Contains(name, "(") != (w == numWhys) {
			t.Errorf("reason %d is called %q", w, name)
		}
	}
	r := Reason{Why: WhyForeignOwner, Node: "b", Detail: "02:00:00:00:00:07"}
	if got, want := r.String(), "foreign-owner b (02:00:00:00:00:07)"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// newMeeting returns an active that has a state channel to b and can forward.
func newMeeting(t *testing.T) *Machine {
	t.Helper()
	m := newActive(t, testConfig())
	m.Step(m.now, Lossless{OK: true})
	m.Step(m.now, from("b", 2, backupAdvert()))
	m.Step(m.now, Linked{Node: "b", Boot: 1, Up: true})
	return m
}

// drains returns b's advert after b has lost the conflict.
func drains() Heard {
	return from("b", 2, GroupAdvert{State: Draining, Standby: true, Priority: 100, Fitness: 255, Epoch: 1})
}

// Two actives meet, and this node has the lower claim. It stops answering for the VIP before anything else, and drains.
func TestE8WhoLosesAConflictIsMuteAndDrains(t *testing.T) {
	m := newMeeting(t)
	acts := m.Step(m.now, from("b", 2, activeAdvert(m.claimEpoch+1)))
	if fence, drain := index[Fence](acts), index[Drain](acts); fence < 0 || drain < fence || index[Release](acts) >= 0 {
		t.Errorf("actions of the loser: %+v", acts)
	}
	if s := m.Status(); s.State != Draining || !s.Fenced {
		t.Errorf("the loser: %+v", s)
	}
}

// Two actives meet, and this node has the higher claim. It announces the VIP only once the forward table is ready. An
// earlier announcement would draw the loser's clients away from their connections.
func TestE8WhoWinsAConflictForwardsBeforeItAnnounces(t *testing.T) {
	m := newMeeting(t)
	m.claimEpoch += 2 // this node has claimed last
	if acts := m.Step(m.now, from("b", 2, activeAdvert(1))); index[Announce](acts) >= 0 {
		t.Errorf("it announces while the other is active: %+v", acts)
	}
	acts := m.Step(m.now, drains())
	if index[Prepare](acts) < 0 || index[Announce](acts) >= 0 {
		t.Errorf("the other drains: %+v; want a table, and nothing said", acts)
	}
	if acts = m.Step(m.now, Prepared{Token: m.token}); index[Announce](acts) < 0 {
		t.Errorf("the table is there: %+v; want an announcement", acts)
	}
}

// The adverts of two actives do not reach each other, but members relay questions. One of the two yields for good.
func TestE8ActivesMeetThroughMembers(t *testing.T) {
	for seed := range uint64(20) {
		w := newWorld(seed, 20*time.Millisecond)
		w.maxDelay, w.maxTick, w.maxWork = time.Millisecond, time.Millisecond, time.Millisecond
		for range 2 {
			w.addNode(Config{NewFor: -1}).start()
		}
		w.cutAll()
		w.wire[0][1], w.wire[1][0] = true, true
		w.run(w.now.Add(4 * time.Second)) // enough for both to claim, even if no seed answers
		if a, b := w.nodes[0].groups[0], w.nodes[1].groups[0]; !a.owns() || !b.owns() {
			t.Fatalf("seed %d: %v and %v own the VIP, want both, out of reach of each other", seed, a.owns(), b.owns())
		}
		w.relay = true
		w.run(w.now.Add(w.maxUnmet()))
		for range 100 {
			w.run(w.now.Add(10 * time.Millisecond))
			if a, b := w.nodes[0].groups[0], w.nodes[1].groups[0]; a.owns() == b.owns() || w.err != nil {
				t.Fatalf("seed %d, after %v: %v and %v own the VIP, want one; %v", seed, w.now.Sub(epochStart), a.owns(), b.owns(), w.err)
			}
		}
	}
}

// Otherwise an active with preempt would try every hold-down to hand over to a balancer that cannot serve.
func TestPriorityIsNoMeritOfALastResort(t *testing.T) {
	able, lastResort := rank{grade: 4, bucket: 1, priority: 1}, rank{grade: 3, bucket: 1, priority: MaxPriority}
	if lastResort.compareMerit(able) >= 0 || (claimRank{1, lastResort}).compare(claimRank{1, able}) <= 0 {
		t.Error("the grade must outweigh the priority among candidates, and not between two claims")
	}
}

func TestE7AnAnswerAfterAPauseDoesNotSlowLaterSignals(t *testing.T) {
	m := newMachine(t, testConfig())
	active := from("b", 2, activeAdvert(1))
	m.Step(m.now, active)
	tickUntil(t, m, func(a Action) bool { _, ok := a.(Query); return ok })
	answer := Answered{Heard: active, Nonce: m.queries.sent[len(m.queries.sent)-1].nonce, Path: PathDirect}
	m.Step(m.now, answer)
	m.Step(m.now, Serving{}) // so that it does not take over during the pause
	pass := func(d time.Duration) {
		for end := m.now.Add(d); m.now.Before(end); {
			m.Tick(m.Deadline())
		}
	}
	pass(2500 * time.Millisecond)
	m.sendRound(nil, AllPaths)
	answer.Nonce = m.queries.sent[len(m.queries.sent)-1].nonce
	pass(500 * time.Millisecond)
	m.Step(m.now, Serving{OK: true})
	m.Step(m.now, answer)
	m.Step(m.now, answer) // by another path
	signalled := m.now
	m.Step(signalled, Gone{Node: "b", Boot: 1})
	if got := tickUntil(t, m, isClaim).Sub(signalled); got > active.Interval {
		t.Errorf("it claims %v after the signal", got)
	}
}

// Since the yield, a third node may have taken over whose adverts do not arrive.
func TestE4ABackupThatBecomesFitLongAfterAYieldAsksFirst(t *testing.T) {
	for _, intervals := range []time.Duration{missedAdverts + 1, 100} {
		m := newMachine(t, testConfig())
		m.Step(m.now, Serving{})
		m.Step(m.now, from("b", 2, activeAdvert(1)))
		yield := backupAdvert()
		yield.Priority = 0
		m.Step(m.now, from("b", 2, yield))
		for fitAt := m.now.Add(intervals * m.cfg.AdvertInterval); m.now.Before(fitAt); {
			m.Tick(earliest(m.Deadline(), fitAt))
		}
		acts := slices.Clone(m.Step(m.now, Serving{OK: true}))
		for end := m.now.Add(time.Second); m.pending == noRequest && m.now.Before(end); {
			acts = append(acts, m.Tick(m.Deadline())...)
		}
		if index[Query](acts) < 0 || m.pending == noRequest {
			t.Errorf("fit %d intervals after the yield: %+v; want a question, and then a claim", intervals, acts)
		}
	}
}

func TestANodeThatIsCutOffAgainWhileItClaimsKeepsTheVIPFenced(t *testing.T) {
	m := newActive(t, testConfig())
	m.Step(m.now, Isolated{Yes: true})
	m.Step(m.now, Isolated{})
	now := tickUntil(t, m, func(a Action) bool { _, ok := a.(Claim); return ok })
	if acts := m.Step(now, Isolated{Yes: true}); index[Release](acts) >= 0 || m.state != Fault || !m.Fenced() {
		t.Errorf("got %+v and %+v, want Fault, fenced, and no Release", m.Status(), acts)
	}
}
