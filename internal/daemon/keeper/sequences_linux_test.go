package keeper

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
)

// disturbance is a fault or a command. It begins at a balancer whose keeper runs, and returns what ends it.
type disturbance struct {
	name  string
	begin func(*balancer) (end func())
}

// setting is a disturbance that sets a flag of the site or of a host.
func setting(name string, flag func(*balancer) *bool) disturbance {
	return disturbance{name, func(b *balancer) func() {
		*flag(b) = true
		return func() { *flag(b) = false; b.loop.host.alarm.Ring() }
	}}
}

var disturbances = []disturbance{
	setting("freeze", func(b *balancer) *bool { return &b.frozen }),
	setting("stall", func(b *balancer) *bool { return &b.stalled }),
	setting("split", func(b *balancer) *bool { return &b.site.split }),
	setting("lose the uplink", func(b *balancer) *bool { return &b.front.apart }),
	setting("go deaf", func(b *balancer) *bool { return &b.front.deaf }),
	setting("go mute", func(b *balancer) *bool { return &b.front.mute }),
	setting("drop all", func(b *balancer) *bool { return &b.dropsAll }),
	spoiled(setting("drop clients", func(b *balancer) *bool { return &b.dropsClients })),
	spoiled(setting("ignore announcements", func(b *balancer) *bool { return &b.site.staleARP })),
	{"hand over", func(b *balancer) func() { b.orderHandover(); return func() {} }},
	{"maintenance", func(b *balancer) func() { b.orderMaintenance(true); return func() { b.orderMaintenance(false) } }},
	{"hold connections", func(b *balancer) func() { b.proxy.holds(3); return func() { b.proxy.holds(0) } }},
	{"lose the backends", func(b *balancer) func() { b.proxy.sees(0, 0); return func() { b.proxy.sees(4, 2) } }},
	{"stop", func(b *balancer) func() { b.stop(); return b.startIfOff }},
	{"kill", func(b *balancer) func() { b.kill(); return b.startIfOff }},
	{"lose power", func(b *balancer) func() { b.losePower(); return b.startIfOff }},
}

// spoiled orders a handover as soon as a disturbance has begun.
func spoiled(d disturbance) disturbance {
	return disturbance{d.name + " and hand over", func(b *balancer) func() {
		defer b.orderHandover()
		return d.begin(b)
	}}
}

func (b *balancer) startIfOff() {
	if b.off {
		b.start()
	}
}

func oneOf[T any](rng *rand.Rand, all ...T) T { return all[rng.IntN(len(all))] }

// forSeeds runs a test with several seeds. TANDEM_SEED=N repeats one, and TANDEM_SCHEDULES=N tries more.
func forSeeds(t *testing.T, test func(*testing.T, *rand.Rand)) {
	first, count := 1, 12
	if n, err := strconv.Atoi(os.Getenv("TANDEM_SCHEDULES")); err == nil {
		count = n
	}
	if seed, err := strconv.Atoi(os.Getenv("TANDEM_SEED")); err == nil {
		first, count = seed, 1
	}
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			t.Parallel()
			test(t, rand.New(rand.NewPCG(uint64(seed), 0)))
		})
	}
}

// Faults and commands overlap. Once they have ended, one balancer owns the VIP, the VIP rests, every command has its
// answer, and a spare can take over.
func TestSequences(t *testing.T) {
	forSeeds(t, func(t *testing.T, rng *rand.Rand) {
		l := oneOf(rng, layout{}, layout{}, layout{vip: "spread = true"}, layout{cluster: withWitness})
		l.twoNetworks, l.trio = rng.IntN(2) == 0, rng.IntN(3) == 0 && l.cluster == ""
		t.Logf("%+v", l)
		atSite(t, l, func(t *testing.T, s *site) {
			lastMove := election.DefaultHoldDown + 5*time.Second
			if rng.IntN(3) == 0 {
				t.Log("lb1 preempts")
				s.prefer(s.lb1)
				lastMove += time.Minute // damping delays a preemption
			}
			s.startClients()
			s.disturb(rng)
			s.settle(lastMove)
			s.checkAtRest()
		})
	})
}

// disturb returns when all disturbances have ended.
func (s *site) disturb(rng *rand.Rand) {
	open := 0
	for range 2 + rng.IntN(10) {
		d, b := oneOf(rng, disturbances...), oneOf(rng, s.all...)
		lasts := oneOf(rng, 50*ms, 300*ms, 1500*ms, 6000*ms, 12000*ms)
		if !b.off {
			s.t.Logf("%s %s: %s, for %v; %v", time.Now().Format("04:05.000"), b.hostname, d.name, lasts, s)
			end := d.begin(b)
			open++
			s.after(lasts, func() { end(); open-- })
		}
		s.run(oneOf(rng, 3*latency, 30*ms, 400*ms, 2000*ms, 5000*ms))
	}
	s.until("all disturbances have ended", func() bool { return open == 0 })
}

// settle starts the keepers whose stop took long, ends maintenance that began late, and waits until all is calm. The VIP
// may move until lastMove has passed.
func (s *site) settle(lastMove time.Duration) {
	s.until("the keepers that stop have ended", func() bool {
		return !slices.ContainsFunc(s.all, func(b *balancer) bool { return !b.off && b.running.Err() != nil })
	})
	s.until("every command has its answer", func() bool {
		return !slices.ContainsFunc(s.orders, func(o order) bool { return o.outcome == nil && o.at.life.Err() == nil })
	})
	for _, b := range s.all {
		b.startIfOff()
		b.orderMaintenance(false)
	}
	s.run(lastMove)
	s.until("one balancer is active, and the others are its backups", s.isCalm)
}

func (s *site) isCalm() bool {
	for _, b := range s.all {
		isOwner := b == s.owner
		if b.is(election.Backup) == isOwner || b.hasVIP() != isOwner || b.machine.Active() != s.owner.hostname {
			return false
		}
	}
	return true
}

// checkAtRest watches for a minute, since failover may be damped for that long.
func (s *site) checkAtRest() {
	s.unserved = 0
	if s.rests(time.Minute); s.unserved > 0 || !s.isCalm() {
		s.t.Fatalf("%d clients were not served at rest: %v", s.unserved, s)
	}
	lost := s.owner
	lost.losePower()
	if took := s.until("a spare has the VIP", func() bool { return s.owner != lost }); took > 2*time.Second {
		s.t.Errorf("a spare has taken over after %v", took)
	}
}
