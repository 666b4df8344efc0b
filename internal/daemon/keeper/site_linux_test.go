package keeper

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/election/quorum"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/peers"
	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
)

// latency is how long a frame or a message takes. Nothing else at a site takes time.
const latency = 10 * time.Microsecond

// site is a network in the fake time of package synctest: balancers and other hosts, of which the first is the gateway. Everything but
// the balancers' claimers happens on the goroutine of the test.
type site struct {
	t       *testing.T
	config  *config.Config
	segment *viptest.Segment
	hosts   vip.Hosts
	witness *quorum.Voter

	lb1, lb2    *balancer
	twoNetworks bool // the balancers talk to each other on a back network
	noDirect    bool // nothing passes between them, but apps and clients reach both
	split       bool // no path is left between them
	silentSeed  bool // an address in join does not answer

	owner *balancer // whose announcement the client has heard last

	mu    sync.Mutex
	queue []happening // by time
	added chan struct{}
}

type happening struct {
	at time.Time
	do func()
}

// newSite returns a site without balancers. Their configuration file has only the keys without a default, and cluster.
func newSite(t *testing.T, cluster string, hosts int) *site {
	text := fmt.Sprintf("[cluster]\n%s\n[[vip]]\naddress = %q\n[[frontend]]\nlisten = \":80\"\npool = \"web\"\n[pool.web]\n", cluster, viptest.VIP4)
	cfg, err := config.Parse("tandem.toml", []byte(text), func(string) ([]byte, error) {
		return []byte("MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	s := &site{t: t, config: cfg, segment: viptest.NewSegment(), witness: quorum.NewVoter("witness", 1, time.Now()), added: make(chan struct{}, 1)}
	for range hosts {
		s.hosts.Answered = append(s.hosts.Answered, s.segment.Station().Interface().Addr.Addr())
	}
	s.hosts.Gateways = []netip.Addr{s.hosts.Answered[0]}
	return s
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
			s.t.Fatalf("waited a minute in vain until %s", what)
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
		from, served := time.Now(), s.owner.claimer.Status().Held && s.owner.front == port{}
		if s.next(); !served {
			sum += time.Since(from)
		}
	}
	return sum
}

// port is the state of a balancer's port on the VIP's segment. The zero value works.
type port struct{ mute, deaf bool }

var dead = port{mute: true, deaf: true}

// wire is a balancer's vip.Wire, behind its port.
type wire struct {
	vip.Wire
	b     *balancer
	heard chan vip.Frame
}

func (w *wire) Heard() <-chan vip.Frame { return w.heard }

func (w *wire) Run(ctx context.Context) error {
	go w.Wire.Run(ctx)
	for s := w.b.site; ; {
		select {
		case <-ctx.Done():
			return nil
		case f := <-w.Wire.Heard():
			s.after(latency, func() {
				other := w.b.other()
				if apart := s.noDirect || s.split; !w.b.front.deaf && !(apart && slices.Equal(f.Source, other.station.Interface().MAC)) {
					f.At = time.Now()
					select {
					case w.heard <- f:
					default:
					}
				}
			})
		}
	}
}

func (w *wire) send(f func()) error {
	w.b.site.after(latency, func() {
		if !w.b.front.mute {
			f()
		}
	})
	return nil
}

func (w *wire) Ask(_ context.Context, addr netip.Addr) error {
	return w.send(func() { _ = w.Wire.Ask(context.Background(), addr) })
}

func (w *wire) Announce(_ context.Context, addr netip.Addr) error {
	return w.send(func() {
		if w.Wire.Announce(context.Background(), addr) == nil {
			w.b.site.owner = w.b
		}
	})
}

// idlePeers returns a Peers that sends and receives nothing. The site carries the messages in its place.
func idlePeers(t *testing.T) *peers.Peers {
	p, err := peers.Open(peers.Config{Node: "idle", Boot: 1, Interval: time.Second}, peers.Loop{}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	p.Close()
	return p
}
