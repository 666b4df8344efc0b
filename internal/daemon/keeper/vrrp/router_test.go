package vrrp

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

const (
	tick      = 10 * time.Millisecond
	claimTime = 30 * time.Millisecond // of the election
)

// rfcRouter is the state machine of RFC 3768, 6.4.
type rfcRouter struct {
	cfg    Config
	off    bool
	deaf   bool
	master bool
	timer  time.Time // of the next advert, or until the master is down
}

func (k *rfcRouter) skew() time.Duration {
	return time.Second * time.Duration(256-int(k.cfg.Priority)) / 256
}

func (k *rfcRouter) becomeBackup(now time.Time) {
	k.master, k.timer = false, now.Add(3*k.cfg.Interval+k.skew())
}

func (k *rfcRouter) receive(now time.Time, a Advert) {
	switch {
	case k.off || k.deaf || k.cfg.mismatch(a) != "":
	case a.Priority == 0 && k.master:
		k.timer = now
	case a.Priority == 0:
		k.timer = now.Add(k.skew())
	case a.Priority >= k.cfg.Priority, !k.master && !k.cfg.Preempt: // the balancer has the higher address
		k.becomeBackup(now)
	}
}

// pair is a balancer and its partner, in fake time.
type pair struct {
	t       *testing.T
	now     time.Time
	partner rfcRouter
	router  *Router
	own     Balancers
	free    time.Duration // how long the balancer has not been barred
	result  *Handover
	asked   int // how often the balancer has asked who else has the VIPs

	twoOwners, noOwner time.Duration // since the last call of run
}

func newPair(t *testing.T, partners, own uint8, preempt bool) *pair {
	cfg := Config{ID: 51, Version: 2, Interval: time.Second, Addrs: vips4, Priority: own, Preempt: preempt}
	p := &pair{t: t, now: time.Unix(1e9, 0), router: NewRouter(cfg), own: Balancers{Source: host2, Ability: Able}}
	cfg.Priority = partners
	p.partner = rfcRouter{cfg: cfg, master: true, timer: p.now}
	return p
}

func (p *pair) step() {
	p.now = p.now.Add(tick)
	if k := &p.partner; !k.off && !p.now.Before(k.timer) {
		k.master, k.timer = true, p.now.Add(k.cfg.Interval)
		p.router.ReceiveFromPartner(p.now, host1, k.cfg.advert(k.cfg.Priority))
	}
	out := p.router.Step(p.now, p.own)
	if out.Send != nil {
		p.partner.receive(p.now, *out.Send)
	}
	if out.Ask {
		p.asked++
	}
	if out.Handover != nil {
		p.result = out.Handover
	}
	if next := p.router.Deadline(p.now); !next.IsZero() && !next.After(p.now) {
		p.t.Fatalf("the deadline is %v past", p.now.Sub(next))
	}
	switch p.free += tick; {
	case p.router.Bars(p.now):
		p.own.Active, p.free = false, 0
	case p.own.Ability == Unable:
		p.free = 0
	case p.free >= claimTime:
		p.own.Active = true
	}
}

func (p *pair) run(d time.Duration) {
	p.twoOwners, p.noOwner = 0, 0
	for range d / tick {
		if p.step(); p.own.Active && p.partner.master {
			p.twoOwners += tick
		} else if !p.own.Active && !p.partner.master {
			p.noOwner += tick
		}
	}
}

// want runs for a minute, and fails unless only that one has the VIP then, and none had it for at most gap.
func (p *pair) want(owner string, gap time.Duration) {
	p.t.Helper()
	p.run(time.Minute)
	if p.own.Active != (owner == "balancer") || p.partner.master != (owner == "partner") || p.noOwner > gap {
		p.t.Fatalf("balancer %v, partner %v, no owner for %v; want the %s within %v", p.own.Active, p.partner.master, p.noOwner, owner, gap)
	}
}

func (p *pair) handOver(start func(time.Time) error, owner, failure string) {
	p.t.Helper()
	p.result = nil
	if err := start(p.now); err != nil {
		p.t.Fatal(err)
	}
	p.want(owner, 4*time.Second)
	if p.result == nil || !strings.Contains(fmt.Sprint(p.result.Err), failure) {
		p.t.Fatalf("the handover ends with %v, want %q", p.result, failure)
	}
}

func (p *pair) resign(now time.Time) error { return p.router.Resign(now, false) }

func (p *pair) stopPartner(resigns bool) {
	if resigns && p.partner.master {
		p.router.ReceiveFromPartner(p.now, host1, p.partner.cfg.advert(0))
	}
	p.partner.off, p.partner.master = true, false
}

func (p *pair) startPartner() { p.partner.off = false; p.partner.becomeBackup(p.now) }

func TestTheBalancerTakesOverAsSoonAsKeepalivedWould(t *testing.T) {
	const skew = time.Second * 156 / 256
	for name, tc := range map[string]struct {
		fault func(*pair)
		gap   time.Duration
	}{
		"the partner loses its power":  {func(p *pair) { p.stopPartner(false) }, 3*time.Second + skew},
		"it stops":                     {func(p *pair) { p.stopPartner(true) }, skew},
		"a script lowers its priority": {func(p *pair) { p.partner.cfg.Priority = 99 }, releaseTime + claimTime + tick},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t, 101, 100, true)
			p.want("partner", 0)
			tc.fault(p)
			p.want("balancer", tc.gap)
			p.partner.cfg.Priority = 101
			p.startPartner()
			if p.want("partner", 0); p.twoOwners > 0 {
				t.Errorf("two owners for %v", p.twoOwners)
			}
		})
	}
}

func TestWithoutPreemptTheVIPStaysWhereItIs(t *testing.T) {
	p := newPair(t, 50, 100, false)
	p.want("partner", 0)
	p.stopPartner(true)
	p.want("balancer", time.Second)
	p.partner.cfg.Priority = 200
	p.startPartner()
	p.want("balancer", 0)
}

func TestABalancerThatCannotServeKeepsTheVIPUntilThePartnerHasIt(t *testing.T) {
	for ability, preempt := range map[Ability]bool{Unable: false, Poor: true} {
		p := newPair(t, 50, 100, preempt)
		p.stopPartner(true)
		p.want("balancer", 5*time.Second)
		p.own.Ability = ability
		p.want("balancer", 0)
		p.startPartner()
		p.want("partner", 0)
	}
}

func TestAHandoverLastsInSpiteOfPreempt(t *testing.T) {
	for _, partners := range []uint8{50, 100, 200} {
		p := newPair(t, partners, 100, true)
		if p.run(time.Minute); p.own.Active {
			p.handOver(p.resign, "partner", "<nil>")
		}
		p.handOver(p.router.Take, "balancer", "<nil>")
		if p.handOver(p.resign, "partner", "<nil>"); p.noOwner > 0 {
			t.Errorf("on the way back nobody has the VIP for %v", p.noOwner)
		}
		p.partner.cfg.Priority = 40
		p.want("balancer", time.Second)
	}
}

// The scripts of keepalived add 2 while its proxy runs.
func TestAPartnerWhoseProxyIsDownDoesNotKeepTheVIP(t *testing.T) {
	p := newPair(t, 103, 102, true)
	p.run(time.Minute)
	p.partner.cfg.Priority = 101
	p.want("balancer", time.Second)
	p.handOver(p.resign, "balancer", "has fallen from 103 to 101")
	p.handOver(func(now time.Time) error { return p.router.Resign(now, true) }, "partner", "<nil>")
	p.partner.cfg.Priority = 103
	p.want("partner", 0)
	p.partner.cfg.Priority = 101
	p.want("balancer", time.Second)
}

func TestAHandoverThatFailsLeavesOneOwner(t *testing.T) {
	p := newPair(t, 101, 100, true)
	p.partner.deaf = true
	p.run(time.Minute)
	p.handOver(p.router.Take, "partner", "do not reach it")
	p.stopPartner(false)
	p.want("balancer", 4*time.Second)
	p.handOver(p.resign, "balancer", "no VRRP router took")
}

func TestTheBalancerGivesWayToAPartnerThatIgnoresIt(t *testing.T) {
	for want, change := range map[string]func(*rfcRouter){
		"true ":                          func(k *rfcRouter) { k.deaf = true },
		"false it has another password":  func(k *rfcRouter) { k.cfg.Password = "1111" },
		"false it speaks version 3":      func(k *rfcRouter) { k.cfg.Version = 3 },
		"false its interval is 2s":       func(k *rfcRouter) { k.cfg.Interval *= 2 },
		"false its addresses are [192.1": func(k *rfcRouter) { k.cfg.Addrs = append(k.cfg.Addrs[:1:1], host1) },
	} {
		p := newPair(t, 50, 100, true)
		p.run(time.Minute)
		change(&p.partner)
		p.want("partner", 0)
		if got, _ := p.router.Partner(); !strings.HasPrefix(fmt.Sprint(got.Deaf, " ", got.Mismatch), want) || p.twoOwners > 2*time.Second {
			t.Errorf("%+v, with two owners for %v; want %q", got, p.twoOwners, want)
		}
	}
}

func TestAnotherBalancerCarriesOnWhatAnOperatorDid(t *testing.T) {
	p := newPair(t, 200, 100, true)
	p.run(time.Minute)
	p.router.ReceiveFromBalancer(p.now, p.partner.cfg.advert(afterHandover))
	p.want("balancer", time.Second)

	p = newPair(t, 50, 100, true)
	p.router.ReceiveFromBalancer(p.now, p.partner.cfg.advert(resigned))
	p.want("partner", 0)
}

func TestThePriorityOfAHandoverOutlivesABalancerThatCannotServe(t *testing.T) {
	p := newPair(t, 200, 100, true)
	p.run(time.Minute)
	p.router.ReceiveFromBalancer(p.now, p.partner.cfg.advert(afterHandover))
	p.router.ReceiveFromBalancer(p.now, p.partner.cfg.advert(lastResort))
	p.want("balancer", time.Second)
}

func TestARestartedBalancerIsRemindedOfAHandover(t *testing.T) {
	cfg, now := Config{ID: 51, Version: 2, Interval: time.Second, Addrs: vips4, Priority: 100}, time.Unix(1e9, 0)
	restarted, other := NewRouter(cfg), NewRouter(cfg)
	other.ReceiveFromBalancer(now, cfg.advert(afterHandover))
	reminders := 0
	for range 3 {
		other.ReceiveFromBalancer(now, *restarted.Step(now, Balancers{Ability: Able, Active: true}).Send)
		if out := other.Step(now, Balancers{Ability: Able, PeerActive: true}); out.Send != nil {
			restarted.ReceiveFromBalancer(now, *out.Send)
			reminders++
		}
		now = now.Add(cfg.Interval)
	}
	if restarted.Priority() != afterHandover || reminders != 1 {
		t.Errorf("its priority is %d after %d reminders", restarted.Priority(), reminders)
	}
}

func TestAfterAnySequenceThereIsOneOwnerThatStays(t *testing.T) {
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 0))
		priority := func() uint8 { return []uint8{50, 99, 100, 101, 200}[r.IntN(5)] }
		p := newPair(t, priority(), 100, r.IntN(2) == 0)
		for range 8 {
			switch r.IntN(8) {
			case 0:
				p.stopPartner(r.IntN(2) == 0)
			case 1:
				p.startPartner()
			case 2:
				p.partner.cfg.Priority = priority()
			case 3:
				p.partner.deaf = !p.partner.deaf
			case 4:
				p.own.Ability = Ability(r.IntN(3))
			case 5: // the keeper starts again
				p.router, p.own.Active = NewRouter(p.router.cfg), false
			default:
				if _, master := p.router.Partner(); master {
					_ = p.router.Take(p.now) // one that is refused changes nothing
				} else if p.own.Active {
					_ = p.resign(p.now)
				}
			}
			p.run(time.Duration(r.IntN(500)) * tick)
		}
		p.own.Ability = Able
		p.run(15 * time.Second)
		before := p.own.Active
		if p.run(30 * time.Second); p.twoOwners+p.noOwner > 0 || p.own.Active != before {
			t.Errorf("seed %d: two owners for %v, none for %v; the balancer: %v, then %v", seed, p.twoOwners, p.noOwner, before, p.own.Active)
		}
	}
}

// After a partition both have the VIP, and clients may know only the balancer's MAC address.
func TestABalancerThatIsOutrankedAdvertisesOnceMore(t *testing.T) {
	p := newPair(t, 101, 100, true)
	p.stopPartner(false)
	p.want("balancer", 5*time.Second)

	p.router.ReceiveFromPartner(p.now, host1, p.partner.cfg.advert(101))
	if out := p.router.Step(p.now, p.own); out.Send == nil || out.Send.Priority != 100 || out.Announce || !p.router.Bars(p.now) {
		t.Fatalf("got %+v, want an advert with the priority 100 from a barred balancer", out)
	}
	p.router.ReceiveFromPartner(p.now, host1, p.partner.cfg.advert(101))
	if out := p.router.Step(p.now, p.own); out.Send != nil {
		t.Errorf("the partner's response is answered with %+v", *out.Send)
	}
}

func TestOnlyTheActiveBalancerLooksForWhatASilentPartnerHasLeft(t *testing.T) {
	p := newPair(t, 101, 100, false)
	if p.run(time.Minute); p.asked != 0 {
		t.Errorf("the backup has asked %d times", p.asked)
	}
	p.partner.off = true
	if p.run(5 * time.Second); p.asked != 1 {
		t.Errorf("it has asked %d times at the takeover, want 1", p.asked)
	}
	if p.run(3 * askInterval); p.asked != 4 {
		t.Errorf("it has asked %d times after three intervals, want 4", p.asked)
	}
}
