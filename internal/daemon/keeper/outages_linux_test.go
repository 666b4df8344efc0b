package keeper

import (
	"cmp"
	"errors"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
	"github.com/tandem-lb/tandem/vip"
)

const (
	ms = time.Millisecond

	withWitness = `policy = "safety"
voters = ["lb1=10.77.0.5", "lb2=10.77.0.4", "witness=10.77.0.99"]
balancer_key_file = "balancer.key"`
)

// outage is a fault for which a document gives a time.
type outage struct {
	name   string
	after  string // the text that comes before the time
	layout layout

	// takes is the longest time that the decisions take, in whole milliseconds. It must be more than half of the
	// documented time, unless mostly names what else takes that time. Each event restarts the reconcileInterval, so a new
	// periodic message can shift it by that much.
	takes  time.Duration
	mostly string
	// cycle is the period of the slowest timer that matters. The fault is tried after each advert in that time. How the
	// timers then stand to each other depends on which of a keeper's goroutines has run first at some instant, so with a
	// cycle the result may differ from takes by the reconcileInterval.
	cycle time.Duration
	// fault happens to a pair whose active is lb1, and returns the outage.
	fault func(s *site) time.Duration
}

// moves is a fault of lb1 that lasts until lb2 has the VIP.
func moves(fault func(s *site, lb1 *balancer)) func(*site) time.Duration {
	return func(s *site) time.Duration {
		fault(s, s.lb1)
		return s.takeover()
	}
}

// unnoticed is a fault that no client should notice.
func unnoticed(fault func(s *site)) func(*site) time.Duration {
	return func(s *site) time.Duration {
		fault(s)
		return s.withoutVIP()
	}
}

// checksKnow returns how long the health checks take at most to find that a backend answers nothing.
func (s *site) checksKnow() time.Duration {
	c := s.config.Pools[0].Check
	pauses := c.Interval + time.Duration(c.Fall-1)*c.FastInterval
	return pauses*time.Duration(100+c.Jitter)/100 + time.Duration(c.Fall)*c.Timeout
}

// restartSec returns how long systemd waits before it starts a keeper again.
func (s *site) restartSec() time.Duration {
	return findTime(s.t, "deploy/systemd/tandem.service", `RestartSec=(\d+)()`)
}

func (s *site) restartBoth() time.Duration {
	s.lb1.losePower()
	s.lb2.losePower()
	s.run(time.Second)
	s.owner = nil
	s.lb1.start()
	s.lb2.start()
	return time.Second + s.until("a balancer has the VIP", func() bool { return s.owner != nil })
}

// withYoungActive restarts the pair, and returns just after an advert of an lb1 that has been active for that long.
func (s *site) withYoungActive(age time.Duration) {
	s.restartBoth()
	s.run(age)
	s.untilAdvert()
}

// powerLossWithoutBudget cuts the power of a young active when the backup has just used up its ARP frames of that urgency.
func powerLossWithoutBudget(u vip.Urgency) func(*site) time.Duration {
	return func(s *site) time.Duration {
		s.withYoungActive(800 * ms) // the backup has sent no frame in the last second, so none expires early
		for s.lb2.segment.shared.budget.Take(u) {
		}
		s.lb1.losePower()
		return s.takeover()
	}
}

// watchSilentHost cuts the power of lb1. The result reports whether lb2 has given that host up.
func (s *site) watchSilentHost() (givenUp func() bool) {
	s.lb1.losePower()
	s.takeover()
	return func() bool { return s.lb2.forwarding.out.Watch.Node == "" }
}

func untilGivenUp(s *site) time.Duration { return s.until("the host is given up", s.watchSilentHost()) }

var outages = []outage{
	{
		name: "power loss", after: "it loses power, hangs, or has a dead port or cable | up to", takes: 80 * ms,
		fault: moves(func(_ *site, lb1 *balancer) { lb1.losePower() }),
	},
	{
		name: "power loss after a restart", after: "or after another fault | up to", takes: 80 * ms,
		fault: func(s *site) time.Duration {
			s.withYoungActive(time.Second)
			s.lb1.losePower()
			return s.takeover()
		},
	},
	{
		name: "power loss when the backup has no ARP budget", after: "to probe it | up to", takes: 1039 * ms,
		fault: powerLossWithoutBudget(vip.Urgent),
	},
	{
		name: "power loss after the backup has sent many announcements", after: "or after another fault | up to", takes: 80 * ms,
		fault: powerLossWithoutBudget(vip.Prompt),
	},
	{
		name: "power loss just after the backup's start", after: "or after another fault | up to", takes: 80 * ms,
		fault: func(s *site) time.Duration {
			s.lb2.losePower()
			s.run(2 * time.Second)
			s.lb2.start()
			s.run(100 * ms)
			s.untilAdvert()
			s.lb1.losePower()
			return s.takeover()
		},
	},
	{
		name: "power loss just before the backup finds a backend", after: "or after another fault | up to", takes: 100 * ms,
		fault: func(s *site) time.Duration {
			s.lb2.proxy.sees(0, 0)
			s.run(100 * ms)
			s.untilAdvert()
			s.lb1.losePower()
			s.after(20*ms, func() { s.lb2.proxy.sees(4, 2) })
			return s.takeover()
		},
	},
	{
		name: "power loss while the backup starts", after: "while the backup is still starting | up to", takes: 1000 * ms,
		fault: func(s *site) time.Duration {
			s.lb2.losePower()
			s.run(2 * time.Second)
			s.lb2.start()
			s.lb2.awaitApplier()
			s.untilAdvert()
			s.lb1.losePower()
			return s.takeover()
		},
	},
	{
		name: "power loss of a peer that was forgotten", after: "or after another fault | up to", takes: 80 * ms,
		fault: func(s *site) time.Duration {
			s.lb1.kill()
			s.takeover()
			s.lb2.control.say(&ipc.Dismissed{Node: "lb1"})
			s.run(time.Second)
			s.lb1.start()
			s.run(time.Second)
			s.lb2.loop.emit(linksLost{"eth1"})
			s.until("lb1 has the VIP", func() bool { return s.owner == s.lb1 })
			s.lb2.loop.emit(linksLost{})
			s.run(2 * time.Second)
			s.untilAdvert()
			s.lb1.losePower()
			return s.takeover()
		},
	},
	{
		name: "cable pulled", after: "or has a dead port or cable | up to", takes: 80 * ms,
		fault: moves(func(_ *site, lb1 *balancer) { lb1.front = dead; lb1.setCarrier(false) }),
	},
	{
		name: "cut off", after: "it is cut off, with the link up | up to", takes: 80 * ms,
		fault: moves(func(_ *site, lb1 *balancer) { lb1.front = dead }),
	},
	{
		name: "receives nothing", after: "it receives nothing, but sends | up to", takes: 360 * ms, cycle: 750 * ms,
		fault: moves(func(_ *site, lb1 *balancer) { lb1.front.deaf = true }),
	},
	{
		name: "receives nothing, beside one host", after: "with fewer than two other hosts on the segment, up to", takes: 1380 * ms, cycle: 750 * ms,
		layout: layout{hosts: 1}, fault: moves(func(_ *site, lb1 *balancer) { lb1.front.deaf = true }),
	},
	{
		name: "stopped in order", after: "it is stopped gracefully: SIGTERM, upgrade, reboot |",
		fault: unnoticed(func(s *site) { s.lb1.stop() }),
	},
	{
		name: "fewer backends", after: "keeps serving, and hands over after", takes: 10 * time.Second,
		fault: moves(func(_ *site, lb1 *balancer) { lb1.proxy.sees(1, 2) }),
	},
	{
		name: "a track fails", after: "keeps serving, and hands over after", takes: 10 * time.Second,
		fault: moves(func(_ *site, lb1 *balancer) {
			disk := &trackState{cfg: config.Track{Name: "disk", Weight: 100}}
			lb1.loop.tracks.all = []*trackState{disk}
			lb1.loop.emit(trackRan{disk, errors.New("full")})
		}),
	},
	{
		name: "the backup receives nothing", after: "the backup receives nothing, or dies |",
		fault: unnoticed(func(s *site) { s.lb2.front.deaf = true }),
	},
	{
		name: "the backup dies", after: "the backup receives nothing, or dies |",
		fault: unnoticed(func(s *site) { s.lb2.losePower() }),
	},
	{
		name: "both restart", after: "both balancers lose power, and start a second later | up to", takes: 1380 * ms,
		fault: (*site).restartBoth,
	},
	{
		name: "both restart, and a seed is silent", after: "If an address in `join` is silent, a start takes up to", takes: 2999 * ms,
		fault: func(s *site) time.Duration {
			usual := s.restartBoth()
			s.silentSeed = true
			return s.restartBoth() - usual
		},
	},
	{
		name: "clients are told to reconnect", after: "It tells the clients to reconnect after", takes: 3999 * ms, fault: untilGivenUp,
	},
	{
		name: "the switch stalls", after: "the pair recovers within", takes: 423 * ms, cycle: 460 * ms, mostly: "a margin for the switch's ports",
		fault: func(s *site) time.Duration {
			s.lb1.front, s.lb2.front = dead, dead
			s.run(3 * time.Second)
			s.lb1.front, s.lb2.front = port{}, port{}
			return s.until("lb1 is active and lb2 its backup", func() bool {
				return s.lb1.machine.State() == election.Active && s.lb2.machine.State() == election.Backup
			})
		},
	},
	{
		name: "two networks, front link lost", after: "its front port loses the link | up to", takes: 410 * ms, cycle: 240 * ms,
		layout: layout{twoNetworks: true},
		fault:  moves(func(_ *site, lb1 *balancer) { lb1.front = dead; lb1.setCarrier(false) }),
	},
	{
		name: "two networks, front port dead", after: "its front port is dead, with the link up | up to", takes: 1240 * ms, cycle: 750 * ms,
		layout: layout{twoNetworks: true},
		fault:  moves(func(_ *site, lb1 *balancer) { lb1.front = dead }),
	},
	{
		name: "two networks, back link lost", after: "its back port loses the link | up to", mostly: "the kernel's news of the link",
		layout: layout{twoNetworks: true},
		fault:  moves(func(_ *site, lb1 *balancer) { lb1.loop.emit(linksLost{"eth1"}) }),
	},
	{
		name: "no backend is reached", after: "until its health checks fail: up to", takes: 11900 * ms, cycle: 60 * ms,
		fault: func(s *site) time.Duration {
			s.lb1.proxy.sees(0, 0)
			return s.checksKnow() + s.takeover()
		},
	},
	{
		name: "only some pools are reached", after: "it reaches the backends of only some pools | up to", takes: 10060 * ms, cycle: 60 * ms,
		fault: moves(func(_ *site, lb1 *balancer) {
			lb1.proxy.sees(3, 1)
		}),
	},
	{
		name: "two networks, the backup's front port dead", after: "the backup's front port is dead |",
		layout: layout{twoNetworks: true},
		fault:  unnoticed(func(s *site) { s.lb2.front = dead }),
	},
	{
		name: "two networks, the backup's clients", after: `with ` + "`spread` or `announce = \"all\"`" + `, up to`, takes: 1490 * ms, cycle: 750 * ms,
		layout: layout{twoNetworks: true},
		fault: func(s *site) time.Duration {
			s.lb2.front = dead
			return s.until("lb2 gives up its share", func() bool { return s.lb2.readiness.verdict.Excluded != "" })
		},
	},
	{
		name: "the BGP session ends", after: "and the VIP is in none of its subnets | up to", mostly: "the router",
		fault: moves(func(_ *site, lb1 *balancer) {
			lb1.inLoop(func() {
				ifi := lb1.iface.current()
				ifi.Own = []netip.Prefix{netip.PrefixFrom(lb1.addr, 28)}
				lb1.iface.set(ifi)
				lb1.loop.speaker = &speaker{Process: newProcess(supervise.SpeakerName, lb1.log)}
			})
		}),
	},
	{
		name: "the proxy crashes", after: "the active's proxy crashes or is killed | up to", mostly: "the end of the process",
		fault: moves(func(_ *site, lb1 *balancer) {
			lb1.loop.emit(children.Ended{Child: lb1.proxy.child})
		}),
	},
	{
		name: "the proxy hangs", after: "| its proxy hangs | up to", takes: 1080 * ms, cycle: 240 * ms,
		fault: moves(func(_ *site, lb1 *balancer) { lb1.proxy.hangs = true }),
	},
	{
		name: "the only keeper is killed", after: "the only balancer's keeper is killed | up to", takes: 1380 * ms,
		mostly: "the start of the processes, and their attempt to join",
		fault: func(s *site) time.Duration {
			s.lb2.losePower()
			s.lb1.kill()
			s.run(s.restartSec())
			s.owner = nil
			s.lb1.start()
			return s.restartSec() + s.until("lb1 has the VIP", func() bool { return s.owner == s.lb1 })
		},
	},
	{
		name: "no direct path", after: "nothing passes between the balancers, but agents and clients reach both |",
		fault: unnoticed(func(s *site) { s.noDirect = true }),
	},
	{
		name: "a split heals", after: "the split heals | up to", takes: 19 * ms, cycle: 60 * ms,
		fault: func(s *site) time.Duration {
			s.split = true
			s.takeover()
			s.run(time.Second + latency) // the adverts have just been lost
			s.split = false
			return s.until("only lb2 answers for the VIP", func() bool { return s.lb1.machine.Fenced() && s.owner == s.lb2 })
		},
	},
	{
		name: "power loss with votes", after: "until its votes expire | up to", layout: layout{cluster: withWitness},
		takes: 353 * ms, cycle: 240 * ms,
		fault: moves(func(_ *site, lb1 *balancer) { lb1.losePower() }),
	},
}

// sweep tries the fault after each advert of its cycle, and returns the longest outage.
func (o outage) sweep(t *testing.T) (worst time.Duration) {
	for phase, interval := time.Duration(0), time.Duration(0); phase <= o.cycle; phase += interval {
		synctest.Test(t, func(t *testing.T) {
			s := startSite(t, o.layout, phase)
			interval = s.config.Cluster.AdvertInterval
			worst = max(worst, o.fault(s).Truncate(ms))
		})
		if t.Failed() {
			t.FailNow()
		}
	}
	return worst
}

// With the default settings, the decisions after a fault take no longer than the documents say.
func TestDocumentedOutages(t *testing.T) {
	for _, o := range outages {
		t.Run(o.name, func(t *testing.T) {
			t.Parallel()
			const document = "docs/failover/failures.md"
			documented := findTime(t, document, regexp.QuoteMeta(o.after)+` (?:nothing|([\d.]+) (m?s)\b)`)
			tolerance := min(o.cycle, reconcileInterval)
			worst := o.sweep(t)
			// The race detector shuffles goroutines, so one sweep can miss the worst order. More can only raise the result.
			for again := 3; again > 0 && o.cycle > 0 && worst < o.takes-tolerance; again-- {
				worst = max(worst, o.sweep(t))
			}
			t.Logf("%d outage-ms of the documented %v", worst.Milliseconds(), documented)
			switch {
			case worst > documented:
				t.Errorf("it takes %v, but %s says %v", worst, document, documented)
			case worst < documented/2 && o.mostly == "":
				t.Errorf("it takes only %v, but %s says %v", worst, document, documented)
			case (worst - o.takes).Abs() > tolerance:
				t.Errorf("it takes %v, want %v; see whether the %v of %s are still right", worst, o.takes, documented, document)
			}
		})
	}
}

// Votes are scaled by the election's default, and its own tests rely on it.
func TestTheDefaultAdvertIntervalIsTheElections(t *testing.T) {
	if got := newSite(t, layout{}).config.Cluster.AdvertInterval; got != election.DefaultAdvertInterval {
		t.Errorf("a file without advert_interval gives %v, and the election's default is %v", got, election.DefaultAdvertInterval)
	}
}

// The proxy of a killed keeper serves on, but nothing answers ARP until the backup has taken over. The broken state
// channel shortens its wait to one round of questions.
func TestAKilledKeeperIsReplacedAfterOneRoundOfQuestions(t *testing.T) {
	atSite(t, layout{}, func(t *testing.T, s *site) {
		s.lb1.kill()
		if got, want := s.takeover().Truncate(ms), 3*ms; got != want {
			t.Errorf("it takes %v, want %v", got, want)
		}
	})
}

func TestLateAdvertsBuyTimeOnlyWhileTheKernelAnswers(t *testing.T) {
	for _, tc := range []struct {
		name  string
		fault func(*balancer)
		want  time.Duration
	}{
		{"the power is gone", (*balancer).losePower, 80 * ms},
		{"only the keeper is silent", func(b *balancer) { b.stalled = true }, 320 * ms},
	} {
		atSite(t, layout{}, func(t *testing.T, s *site) {
			for _, late := range []time.Duration{50 * ms, 100 * ms} { // the second alone would move the VIP
				s.lb1.stalled = true
				s.run(election.DefaultAdvertInterval + late - latency)
				s.lb1.resume()
				s.run(time.Second)
				s.untilAdvert()
			}
			tc.fault(s.lb1)
			if got := s.takeover().Truncate(ms); got != tc.want {
				t.Errorf("%s: it takes %v, want %v", tc.name, got, tc.want)
			}
		})
	}
}

// A deaf backup may hear another host again before it hears the active, when its turn has come already.
func TestE5ABackupThatHearsAgainTakesNothing(t *testing.T) {
	for deafFor := 3 * ms; deafFor < 200*ms; deafFor += 5 * ms {
		atSite(t, layout{}, func(t *testing.T, s *site) {
			s.lb2.front.deaf = true
			s.run(deafFor)
			s.lb2.front.deaf = false
			s.lb2.inLoop(func() { s.lb2.segment.ask(time.Now(), solicitation{most: 1}) })
			s.run(time.Second)
			if s.lb2.machine.Status().Epoch != 1 {
				t.Errorf("a backup that was deaf for %v has claimed the VIP", deafFor)
			}
		})
	}
}

// findTime returns the time that a pattern finds in a file of the repository, whatever its line breaks. The groups are
// the number and the unit, which is seconds by default.
func findTime(t *testing.T, file, pattern string) time.Duration {
	t.Helper()
	text, err := os.ReadFile("../../../" + file)
	if err != nil {
		t.Fatal(err)
	}
	found := regexp.MustCompile(pattern).FindAllStringSubmatch(strings.Join(strings.Fields(string(text)), " "), -1)
	if len(found) != 1 {
		t.Fatalf("%s matches %d times in %s", pattern, len(found), file)
	}
	d, err := time.ParseDuration(cmp.Or(found[0][1], "0") + cmp.Or(found[0][2], "s"))
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestAHostKeepsItsConnectionsForJustPauseTime(t *testing.T) {
	const takeover = 80 * ms
	for _, pauseTime := range []time.Duration{500 * ms, 1300 * ms, 4000 * ms, 30000 * ms} {
		for pause, want := range map[time.Duration]bool{pauseTime - 10*ms: false, pauseTime + 10*ms: true} {
			atSite(t, layout{}, func(t *testing.T, s *site) {
				s.lb2.forwarding.cfg.PauseTime = pauseTime
				givenUp := s.watchSilentHost()
				s.run(pause - takeover)
				s.lb1.unpowered = false
				s.lb1.setCarrier(true)
				if s.run(time.Second); givenUp() != want {
					t.Errorf("given up in a pause of %v, with pause_time %v: got %v, want %v", pause, pauseTime, givenUp(), want)
				}
			})
		}
	}
}

// A balancer reports no live pool while it rechecks. Its peers must not take that for another loss.
func TestALossOfBackendsCausesOneRecheckAtEachPeer(t *testing.T) {
	const µs = time.Microsecond
	for _, checkTimes := range [][3]time.Duration{{µs, µs, µs}, {ms, 50 * µs, 300 * µs}, {ms, ms, ms}, {30 * ms, µs, 5 * ms}} {
		for loser := range 3 {
			atSite(t, layout{trio: true}, func(t *testing.T, s *site) {
				for i, b := range s.all {
					b.proxy.checkTime, b.proxy.rechecks = checkTimes[i], 0
				}
				s.all[loser].proxy.sees(0, 0)
				s.run(100 * ms)
				for i, b := range s.all {
					if got := b.proxy.rechecks; i != loser && got != 1 {
						t.Errorf("rechecks of %s, with checks that take %v: got %d, want 1", b.hostname, checkTimes, got)
					}
				}
			})
		}
	}
}
