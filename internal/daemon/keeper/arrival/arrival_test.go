package arrival

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"
)

const tick = 50 * time.Millisecond

var (
	web    = netip.MustParseAddrPort("10.0.0.1:80")
	secure = netip.MustParseAddrPort("10.0.0.1:443")
	client = netip.MustParseAddr("192.0.2.1")
)

// pair plays both balancers in fake time.
type pair struct {
	age      time.Duration
	old, new Counts
	answers  uint64
	detours  []Attempt
	facts    Facts
}

// connect is a client at the successor. A real one is served by a balancer that works.
func (p *pair) connect(a Attempt, real, works bool) {
	p.new.Proxied++
	p.new.Tried[a]++
	switch {
	case !real:
	case slices.Contains(p.detours, a):
		p.old.Rescued = a.Port
	case works:
		p.new.Served[a.Port] = true
	}
}

// servedEvery lets the predecessor serve requests at this interval, of which one was at the move.
func (p *pair) servedEvery(gap time.Duration) {
	last := p.old.At.Add(-p.age % gap)
	p.facts.ServedAt = [3]time.Time{last.Add(-2 * gap), last.Add(-gap), last}
}

func (p *pair) eachSecond() bool { return p.age%time.Second == 0 }

// story is what has become of a move within 20 s.
type story struct {
	outcome   Outcome
	at        time.Duration // since when
	heldUntil time.Duration
}

func play(m Move, clients func(*pair)) (s story) {
	m.At = time.Now()
	predecessor, successor := NewPredecessor(m), new(Successor)
	p := &pair{new: Counts{Tried: map[Attempt]uint64{}, Served: map[netip.AddrPort]bool{}}}
	for ; p.age <= 20*time.Second && s.outcome != Undoing; p.age += tick {
		p.old.At, p.new.At = m.At.Add(p.age), m.At.Add(p.age)
		clients(p)
		predecessor.Count(p.old)
		p.facts.Sighting.Sees, p.detours = successor.Observe(p.new, p.answers)
		v, hold := predecessor.Judge(p.old.At, p.facts)
		if v.Wants != Detours {
			p.detours = nil
		}
		if v.Outcome != s.outcome {
			s.outcome, s.at = v.Outcome, p.age
		}
		if hold {
			s.heldUntil = p.age + tick
		}
	}
	return s
}

// after lets clients begin late.
func after(age time.Duration, clients func(*pair)) func(*pair) {
	return func(p *pair) {
		if p.age >= age {
			clients(p)
		}
	}
}

func TestVerdicts(t *testing.T) {
	const ms, s, always = time.Millisecond, time.Second, 20*time.Second + tick
	healthy := func(p *pair) { p.connect(Attempt{client, secure}, true, true) }
	strays := func(p *pair) { p.old.Proxied++ }
	broken := func(p *pair) {
		if p.eachSecond() {
			p.connect(Attempt{client, web}, true, false)
		}
	}
	for name, tc := range map[string]struct {
		move    Move
		clients func(*pair)
		want    story
	}{
		"healthy":                  {Move{}, healthy, story{Arrived, 0, 0}},
		"idle":                     {Move{}, func(*pair) {}, story{NoClients, 200 * ms, 200 * ms}},
		"kept connections":         {Move{}, func(p *pair) { p.new.Proxied++; p.servedEvery(s) }, story{NoClients, 1500 * ms, 1500 * ms}},
		"an older successor":       {Move{}, func(p *pair) { p.facts.Blind = true }, story{Unwatched, 0, 0}},
		"broken":                   {Move{}, broken, story{Undoing, 2 * s, 2*s + tick}},
		"one port broken":          {Move{}, func(p *pair) { healthy(p); broken(p) }, story{Undoing, 2 * s, 2*s + tick}},
		"broken, and ordered":      {Move{Ordered: true}, broken, story{Undoing, 2 * s, 2*s + tick}},
		"found late":               {Move{}, after(s, broken), story{Undoing, 3 * s, 3*s + tick}},
		"found after the command":  {Move{Ordered: true}, after(s, broken), story{NoClients, 200 * ms, always}},
		"found in maintenance":     {Move{}, after(s, func(p *pair) { p.facts.Maintenance = true; broken(p) }), story{NoClients, 200 * ms, always}},
		"strays after the command": {Move{Ordered: true, Translates: true}, after(3*s, strays), story{NotFollowed, 3500 * ms, always}},
		"mended after the command": {Move{Ordered: true}, after(s, func(p *pair) {
			broken(p)
			if p.age >= 12*s {
				p.connect(Attempt{client.Next(), web}, true, true)
			}
		}), story{NoClients, 200 * ms, 12 * s}},
		"the rarer port broken": {Move{Ordered: true, SeveralPorts: true}, func(p *pair) { healthy(p); after(s, broken)(p) }, story{Undoing, 3 * s, 3*s + tick}},
		"broken, but forced":    {Move{Final: true}, broken, story{Unwatched, 0, 0}},
		"forged":                {Move{}, func(p *pair) { p.connect(Attempt{client, web}, false, true) }, story{Doubtful, 5 * s, 8 * s}},
		"strays":                {Move{}, strays, story{NotFollowed, 3 * s, always}},
		"forced, and strays":    {Move{Final: true}, strays, story{Unwatched, 0, always}},
		"translated strays":     {Move{Translates: true}, strays, story{Undoing, 3 * s, 3*s + tick}},
		"strays that ask":       {Move{}, func(p *pair) { strays(p); p.answers = uint64(p.age / s) }, story{Undoing, 2400 * ms, 2450 * ms}},
		"only questions":        {Move{}, func(p *pair) { p.answers++ }, story{NoClients, 200 * ms, 200 * ms}},
		"rare strays":           {Move{}, func(p *pair) { p.servedEvery(7 * s); p.old.Proxied = uint64(p.age / (7 * s)) }, story{NotFollowed, 14 * s, always}},
		"one answer is lost": {Move{}, func(p *pair) {
			if p.eachSecond() {
				p.connect(Attempt{client, web}, true, p.age > 0)
			}
		}, story{Arrived, s, s}},
		"the network follows late": {Move{}, func(p *pair) {
			if p.age <= 10*s {
				strays(p)
			} else {
				healthy(p)
			}
		}, story{Arrived, 10*s + tick, 15 * s}},
	} {
		if got := play(tc.move, tc.clients); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}

func TestForgedClientsBesideRealOnesUndoNothing(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		got := play(Move{}, func(p *pair) {
			port := []netip.AddrPort{web, secure}[random.IntN(2)]
			p.connect(Attempt{netip.AddrFrom4([4]byte{203, 0, 113, byte(random.IntN(4))}), port}, false, true)
			if random.IntN(50) == 0 {
				p.connect(Attempt{client, port}, true, true)
			}
		})
		if got.outcome >= Undoing {
			t.Errorf("seed %d: got %+v, want the move to stay", seed, got)
		}
	}
}
