package keeper

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/election/quorum"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/arrival"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reload"
	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
)

// latency is how long a frame or a message takes. Nothing else at a site takes time.
const latency = 10 * time.Microsecond

// site is a network in the fake time of package synctest: balancers and other hosts, of which the first is the gateway.
// The goroutine of the test owns its state, and lets one thing happen at a time.
type site struct {
	t       *testing.T
	config  *config.Config
	loaded  *reload.Loaded // from config
	segment *viptest.Segment
	hosts   vip.Hosts
	witness *quorum.Voter

	all      []*balancer
	lb1, lb2 *balancer

	twoNetworks bool // the balancers also talk to each other on a back network
	noDirect    bool // nothing passes between them, but apps and clients reach both
	split       bool // no path is left between them
	silentSeed  bool // an address in join does not answer
	staleARP    bool // the clients' router ignores announcements

	announcer *balancer // of the last announcement that has reached the clients' router
	owner     *balancer // where the clients send to
	moves     int       // how often announcer has changed
	unserved  int       // attempts of clients
	sessions  int       // that were opened
	cuts      []string  // what has happened to those that broke
	orders    []order   // by ID-1

	mu    sync.Mutex
	queue []happening // by time
	added chan struct{}
}

type happening struct {
	at time.Time
	do func()
}

// layout says how a site differs from a pair with the default settings.
type layout struct {
	cluster, vip string // keys of these tables
	hosts        int    // on the segment, besides the balancers; default 3
	trio         bool
	twoNetworks  bool
}

// newSite returns a site whose balancers are off. The first one has the highest address, which wins a tie.
func newSite(t *testing.T, l layout) *site {
	const file = "[cluster]\n%s\n[[vip]]\naddress = %q\n%s\n[[frontend]]\nlisten = \":80\"\npool = \"web\"\n[pool.web]\n"
	text := fmt.Sprintf(file, l.cluster, viptest.VIP4, l.vip)
	cfg, err := config.Parse("tandem.toml", []byte(text), func(string) ([]byte, error) {
		return []byte("MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	cfg.Node.Priority, cfg.Node.Weight = election.DefaultPriority, 100
	cfg.Cluster.NoProbes = true // they need a kernel
	s := &site{
		t: t, config: cfg, segment: viptest.NewSegment(), twoNetworks: l.twoNetworks,
		witness: quorum.NewVoter("witness", 1, time.Now()), added: make(chan struct{}, 1),
	}
	for range cmp.Or(l.hosts, 3) {
		s.hosts.Answered = append(s.hosts.Answered, s.segment.Station().Interface().Addr.Addr())
	}
	s.hosts.Gateways = []netip.Addr{s.hosts.Answered[0]}
	names := []string{"lb1", "lb2"}
	if l.trio {
		names = append(names, "lb3")
	}
	for _, name := range slices.Backward(names) {
		b := &balancer{site: s, hostname: name, station: s.segment.Station(), off: true}
		s.all = slices.Insert(s.all, 0, b)
		cfg.Cluster.Join = append(cfg.Cluster.Join, b.addrOn(frontNet).String())
		if l.twoNetworks {
			cfg.Cluster.Join = append(cfg.Cluster.Join, b.addrOn(backNet).String())
		}
	}
	if s.loaded, err = reload.First(cfg, "test", 1); err != nil {
		t.Fatal(err)
	}
	s.lb1, s.lb2 = s.all[0], s.all[1]
	return s
}

// startSite returns a site at which lb1 has been active for long enough to have a history, and for phase more. It has just
// sent an advert, which is the worst moment to fail.
func startSite(t *testing.T, l layout, phase time.Duration) *site {
	s := newSite(t, l)
	for _, b := range s.all {
		b.start()
	}
	s.until("lb1 has the VIP", func() bool { return s.owner == s.lb1 })
	s.run(election.DefaultNewFor + phase)
	s.untilAdvert()
	return s
}

// atSite runs a test at a site that has just been started.
func atSite(t *testing.T, l layout, test func(*testing.T, *site)) {
	synctest.Test(t, func(t *testing.T) { test(t, startSite(t, l, 0)) })
}

func (s *site) untilAdvert() {
	heard := s.lb2.peers.HeardAt
	s.until("lb1 sends an advert", func() bool { return s.lb2.peers.HeardAt != heard })
}

func (s *site) String() string {
	var states []string
	for _, b := range s.all {
		st := b.machine.Status()
		states = append(states, fmt.Sprintf("%s is %v (%v)", b.hostname, st.State, st.Reason))
	}
	return strings.Join(states, ", ")
}

// after lets f happen after d. Any goroutine may call it.
func (s *site) after(d time.Duration, f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := time.Now().Add(d)
	i := len(s.queue)
	for i > 0 && s.queue[i-1].at.After(at) {
		i--
	}
	s.queue = slices.Insert(s.queue, i, happening{at, f})
	select {
	case s.added <- struct{}{}:
	default:
	}
}

// await is after for a goroutine that needs the result. It returns false if the test ends first.
func (s *site) await(d time.Duration, f func()) bool {
	done := make(chan struct{})
	s.after(d, func() { f(); close(done) })
	select {
	case <-done:
		return true
	case <-s.t.Context().Done():
		return false
	}
}

// every lets f happen at an interval, until ctx ends.
func (s *site) every(ctx context.Context, d time.Duration, f func()) {
	s.after(d, func() {
		if ctx.Err() == nil {
			f()
			s.every(ctx, d, f)
		}
	})
}

// next waits for the next thing to happen, and does it. There must be one.
func (s *site) next() {
	for {
		synctest.Wait()
		s.mu.Lock()
		first := s.queue[0]
		wait := time.Until(first.at)
		if wait <= 0 {
			s.queue = slices.Delete(s.queue, 0, 1)
			s.mu.Unlock()
			first.do()
			synctest.Wait()
			return
		}
		select {
		case <-s.added:
		default:
		}
		s.mu.Unlock()
		select {
		case <-s.added:
		case <-time.After(wait):
		}
	}
}

// run lets d pass.
func (s *site) run(d time.Duration) {
	over := false
	for s.after(d, func() { over = true }); !over; {
		s.next()
	}
}

// until returns how long it takes until a condition holds.
func (s *site) until(what string, condition func() bool) time.Duration {
	s.t.Helper()
	began, late := time.Now(), false
	for s.after(time.Minute, func() { late = true }); !condition(); s.next() {
		if late {
			s.t.Fatalf("waited a minute in vain until %s: %v", what, s)
		}
	}
	return time.Since(began)
}

// takeover returns how long it takes until the client sends to lb2.
func (s *site) takeover() time.Duration {
	s.t.Helper()
	return s.until("lb2 has the VIP", func() bool { return s.owner == s.lb2 })
}

// withoutVIP lets three seconds pass, and returns for how long the client sent to a balancer that lacks the VIP.
func (s *site) withoutVIP() (sum time.Duration) {
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); {
		from, served := time.Now(), s.owner.getsPackets()
		if s.next(); !served {
			sum += time.Since(from)
		}
	}
	return sum
}

// startClients lets a client connect four times a second.
func (s *site) startClients() {
	attempt := arrival.Attempt{Client: s.hosts.Gateways[0], Port: netip.AddrPortFrom(viptest.VIP4, 80)}
	s.every(s.t.Context(), 250*time.Millisecond, func() {
		if !s.staleARP {
			s.owner = s.announcer
		}
		if !s.owner.accept(attempt) {
			s.unserved++
		}
	})
}
