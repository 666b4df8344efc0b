package membership_test

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/membership"
	"github.com/tandem-lb/tandem/membership/membershiptest"
)

// world is a cluster in fake time.
type world struct {
	t     *testing.T
	net   *membershiptest.Network
	nodes []*node
}

// logs returns what all members have logged, for a test that fails.
func (w *world) logs() string {
	var all strings.Builder
	for _, n := range w.nodes {
		fmt.Fprintf(&all, "--- log of %s\n%s", n.addr, n.logged())
	}
	return all.String()
}

// inWorld runs f in a bubble of fake time.
func inWorld(t *testing.T, f func(t *testing.T, w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(10 * time.Second) }) // at last: memberlist's timers and streams run out
		f(t, &world{t: t, net: membershiptest.New(1)})
	})
}

// node is one running member, with the events and messages that it has received.
type node struct {
	*membership.Cluster
	w      *world
	addr   string
	cancel context.CancelFunc
	ended  chan struct{}

	mu     sync.Mutex
	events []membership.Event
	log    bytes.Buffer
}

// lockedLog keeps a log that several goroutines write.
type lockedLog struct{ n *node }

func (l lockedLog) Write(p []byte) (int, error) {
	l.n.mu.Lock()
	defer l.n.mu.Unlock()
	return l.n.log.Write(p)
}

// start runs a member at 10.0.0.<host>. change may be nil.
func (w *world) start(name string, host int, seeds []string, change func(*membership.Config)) *node {
	w.t.Helper()
	return w.startAt(name, fmt.Sprintf("10.0.0.%d", host), seeds, change)
}

// nobodyListens is the log of worlds whose logs would be too long to keep, and nobodyCares that of worlds whose events
// would be too many as well.
var nobodyListens, nobodyCares = slog.New(slog.DiscardHandler), slog.New(slog.DiscardHandler)

// startAt runs a member at an address. change may be nil.
func (w *world) startAt(name, addr string, seeds []string, change func(*membership.Config)) *node {
	w.t.Helper()
	n := &node{w: w, addr: addr, ended: make(chan struct{})}
	transport := w.net.Listen(n.addr)
	cfg := membership.Config{
		Name: name, Seeds: seeds, Transport: transport, Exchange: transport.Exchange, Meta: metaOf(name, n.addr),
		Log: slog.New(slog.NewTextHandler(lockedLog{n}, &slog.HandlerOptions{Level: slog.LevelDebug})),
	}
	if change != nil {
		change(&cfg)
	}
	c, err := membership.Open(cfg)
	if err != nil {
		w.t.Fatalf("open %s: %v", name, err)
	}
	n.Cluster = c
	ctx, cancel := context.WithCancel(w.t.Context())
	n.cancel = cancel
	go func() {
		defer close(n.ended)
		if err := c.Run(ctx); err != nil {
			w.t.Errorf("run %s: %v", name, err)
		}
	}()
	go func() {
		for ev := range c.Events() {
			if cfg.Log == nobodyCares {
				continue
			}
			n.mu.Lock()
			n.events = append(n.events, ev)
			n.mu.Unlock()
		}
	}()
	w.t.Cleanup(n.stop)
	w.nodes = append(w.nodes, n)
	return n
}

// metaOf returns the Meta of a balancer if the name begins with "lb", and of an agent otherwise.
func metaOf(name, addr string) membership.Meta {
	ip := netip.MustParseAddr(addr)
	if strings.HasPrefix(name, "lb") {
		return membership.Meta{Role: membership.RoleBalancer, AdvertAddr: netip.AddrPortFrom(ip, 7947)}
	}
	return membership.Meta{Role: membership.RoleAgent, Apps: []membership.App{{Pool: "web", Addr: netip.AddrPortFrom(ip, 3000)}}}
}

// stop ends the member without goodbye.
func (n *node) stop() {
	n.Close()
	n.cancel()
	<-n.ended
}

// crash switches its host off.
func (n *node) crash() {
	n.w.net.Crash(n.addr)
	n.stop()
}

// sees returns "name:state" of all members, as this member sees them.
func (n *node) sees() string {
	var all []string
	for _, m := range n.Members() {
		all = append(all, m.Name+":"+m.State.String())
	}
	return strings.Join(all, " ")
}

func (n *node) member(name string) membership.Member {
	for _, m := range n.Members() {
		if m.Name == name {
			return m
		}
	}
	return membership.Member{}
}

// app returns the app of the member called name, as n sees it; the zero App if there is none.
func (n *node) app(name string) membership.App {
	if apps := n.member(name).Meta.Apps; len(apps) > 0 {
		return apps[0]
	}
	return membership.App{}
}

// eventLog returns "kind name" of every event so far, in order.
func (n *node) eventLog() []string {
	synctest.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	var all []string
	for _, ev := range n.events {
		all = append(all, ev.Kind.String()+" "+ev.Member.Name)
	}
	return all
}

// heardOf returns the kind of every event so far about one member, in order.
func (n *node) heardOf(name string) []string {
	var kinds []string
	for _, ev := range n.eventLog() {
		if kind, who, _ := strings.Cut(ev, " "); who == name {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

func (n *node) logged() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.log.String()
}

// within waits for cond, in fake time, and returns how long that took.
func (w *world) within(limit time.Duration, what string, cond func() bool) time.Duration {
	w.t.Helper()
	begun := time.Now()
	for !cond() {
		if time.Since(begun) > limit {
			w.t.Fatalf("not within %v: %s\n%s", limit, what, w.logs())
		}
		time.Sleep(10 * time.Millisecond)
	}
	synctest.Wait()
	return time.Since(begun)
}

// agree waits until all of them see exactly want.
func (w *world) agree(limit time.Duration, want string, nodes ...*node) time.Duration {
	w.t.Helper()
	begun := time.Now()
	for _, n := range nodes {
		for n.sees() != want {
			if time.Since(begun) > limit {
				w.t.Fatalf("after %v %s sees %q, want %q\n%s", limit, n.addr, n.sees(), want, w.logs())
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	synctest.Wait()
	return time.Since(begun)
}

var bothSeeds = []string{"10.0.0.11", "10.0.0.12"}

// The order of the starts is that of the lab's four cases, and one more.
func TestStartOrderNeverMatters(t *testing.T) {
	hosts := map[string]int{"lb1": 11, "lb2": 12, "s1": 21, "s2": 22}
	for _, order := range []string{"lb1 lb2 s1 s2", "s1 s2 lb1 lb2", "s1 lb1 s2 lb2", "s1 lb2 lb1 s2", "lb2 s2 s1 lb1"} {
		t.Run(order, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				var all []*node
				for name := range strings.FieldsSeq(order) {
					all = append(all, w.start(name, hosts[name], bothSeeds, nil))
					time.Sleep(7 * time.Second)
				}
				w.agree(2*time.Second, "lb1:alive lb2:alive s1:alive s2:alive", all...)
			})
		})
	}
}

func TestAnAppThatJoinsWhileTheOnlyBalancerIsDownIsFoundWhenItReturns(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		seeds := []string{"10.0.0.11"}
		lb1 := w.start("lb1", 11, seeds, nil)
		s1 := w.start("s1", 21, seeds, nil)
		w.agree(time.Second, "lb1:alive s1:alive", lb1, s1)
		lb1.crash()
		s2 := w.start("s2", 22, seeds, nil)
		time.Sleep(5 * time.Minute)
		lb1 = w.start("lb1", 11, seeds, nil)
		took := w.agree(2*time.Second, "lb1:alive s1:alive s2:alive", lb1, s1, s2)
		t.Logf("all there %v after the balancer came back", took)
	})
}

func TestACrashIsDetectedAndReported(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lb1 := w.start("lb1", 11, bothSeeds, nil)
		lb2 := w.start("lb2", 12, bothSeeds, nil)
		s1 := w.start("s1", 21, bothSeeds, nil)
		w.agree(2*time.Second, "lb1:alive lb2:alive s1:alive", lb1, lb2, s1)
		s1.crash()
		took := w.agree(3*time.Second, "lb1:alive lb2:alive s1:failed", lb1, lb2)
		t.Logf("seen after %v", took)
		for _, n := range []*node{lb1, lb2} {
			if got := n.eventLog(); got[len(got)-1] != "failed s1" {
				t.Errorf("%s heard %q, want failed s1 at the end", n.addr, got)
			}
		}
	})
}

func TestWhoLeavesHasLeftAndMayComeBackAtOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lb1 := w.start("lb1", 11, bothSeeds, nil)
		lb2 := w.start("lb2", 12, bothSeeds, nil)
		s1 := w.start("s1", 21, bothSeeds, nil)
		w.agree(2*time.Second, "lb1:alive lb2:alive s1:alive", lb1, lb2, s1)
		begun := time.Now()
		if err := s1.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		t.Logf("leaving took %v", time.Since(begun))
		w.agree(0, "lb1:alive lb2:alive s1:left", lb1, lb2)
		s1.stop()
		s1 = w.start("s1", 21, bothSeeds, nil)
		took := w.agree(500*time.Millisecond, "lb1:alive lb2:alive s1:alive", lb1, lb2, s1)
		t.Logf("back after %v", took)
		time.Sleep(10 * time.Second)
		for _, n := range []*node{lb1, lb2} {
			if got := strings.Join(n.heardOf("s1"), ", "); got != "join, leave, join" {
				t.Errorf("%s heard of s1: %q", n.addr, got)
			}
		}
	})
}

// memberlist forgets a dead member after 30 s and never tries again.
func TestALongPartitionHealsByItself(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lb1 := w.start("lb1", 11, bothSeeds, nil)
		lb2 := w.start("lb2", 12, bothSeeds, nil)
		s1 := w.start("s1", 21, bothSeeds, nil)
		s2 := w.start("s2", 22, bothSeeds, nil)
		all := "lb1:alive lb2:alive s1:alive s2:alive"
		w.agree(2*time.Second, all, lb1, lb2, s1, s2)
		w.net.Partition([]string{lb1.addr, s1.addr}, []string{lb2.addr, s2.addr})
		w.agree(5*time.Second, "lb1:alive lb2:failed s1:alive s2:failed", lb1, s1)
		w.agree(5*time.Second, "lb1:failed lb2:alive s1:failed s2:alive", lb2, s2)
		time.Sleep(10 * time.Minute)
		w.net.Heal()
		took := w.agree(15*time.Second, all, lb1, lb2, s1, s2)
		t.Logf("healed after %v", took)
	})
}

func TestAMemberRestartedAtItsAddressIsSeenAtOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lb1 := w.start("lb1", 11, bothSeeds, nil)
		s1 := w.start("s1", 21, bothSeeds, nil)
		w.agree(2*time.Second, "lb1:alive s1:alive", lb1, s1)
		s1.stop() // killed
		w.start("s1", 21, bothSeeds, func(cfg *membership.Config) { cfg.Meta.Version = "2" })
		w.within(100*time.Millisecond, "lb1 knows the new run", func() bool { return lb1.member("s1").Meta.Version == "2" })
		time.Sleep(time.Minute)
		if got := strings.Join(lb1.heardOf("s1"), ", "); got != "join, update" {
			t.Errorf("lb1 heard of s1 %q: a restart is an update and nothing else", got)
		}
	})
}

func TestTheSameNameAtANewAddressIsNoConflict(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lb1 := w.start("lb1", 11, bothSeeds, nil)
		lb2 := w.start("lb2", 12, bothSeeds, nil)
		s1 := w.start("s1", 21, bothSeeds, nil)
		w.agree(2*time.Second, "lb1:alive lb2:alive s1:alive", lb1, lb2, s1)
		s1.crash() // the container is killed
		s1 = w.start("s1", 31, bothSeeds, nil)
		took := w.within(2*time.Second, "both balancers use the new address", func() bool {
			return lb1.member("s1").Addr.String() == "10.0.0.31" && lb2.member("s1").Addr.String() == "10.0.0.31"
		})
		t.Logf("new address in use after %v", took)
		time.Sleep(2 * time.Minute)
		for _, n := range []*node{lb1, lb2, s1} {
			for _, ev := range n.eventLog() {
				if strings.HasPrefix(ev, "conflict") || ev == "failed s1" || ev == "leave s1" {
					t.Errorf("%s heard %q", n.addr, ev)
				}
			}
		}
	})
}

func TestADuplicateNameIsReportedToBothMembers(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lb1 := w.start("lb1", 11, bothSeeds, nil)
		a := w.start("s1", 21, bothSeeds, nil)
		w.agree(2*time.Second, "lb1:alive s1:alive", lb1, a)
		b := w.start("s1", 22, bothSeeds, nil)
		time.Sleep(time.Minute)
		for _, n := range []*node{lb1, a, b} {
			count := 0
			for _, ev := range n.eventLog() {
				if ev == "conflict s1" {
					count++
				}
			}
			if count != 1 {
				t.Errorf("%s heard of %d conflicts, want 1: %q", n.addr, count, n.eventLog())
			}
		}
		for _, n := range []*node{a, b} {
			if !strings.Contains(n.logged(), "level=ERROR msg=\"another live member uses this node's name") {
				t.Errorf("no error in the log of %s", n.addr)
			}
		}
		if got := lb1.member("s1").Addr.String(); got != a.addr {
			t.Errorf("lb1 shows the run at %s; the first, at %s, must stay", got, a.addr)
		}
		a.Leave(t.Context())
		w.within(time.Second, "the second takes the place of the first", func() bool { return lb1.member("s1").Addr.String() == b.addr })
	})
}

func TestAWrongKeyNeverJoinsAndSaysSo(t *testing.T) {
	keyA, keyB := bytes.Repeat([]byte("a"), 32), bytes.Repeat([]byte("b"), 32)
	for _, tc := range []struct {
		name       string
		ours, hers [][]byte
		joins      bool
	}{
		{"another key", [][]byte{keyA}, [][]byte{keyB}, false},
		{"no key there", [][]byte{keyA}, nil, false},
		{"no key here", nil, [][]byte{keyB}, false},
		{"rotation: both accept both", [][]byte{keyA, keyB}, [][]byte{keyB, keyA}, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				lb1 := w.start("lb1", 11, bothSeeds, func(cfg *membership.Config) { cfg.Keys = tc.ours })
				s1 := w.start("s1", 21, bothSeeds, func(cfg *membership.Config) { cfg.Keys = tc.hers })
				time.Sleep(10 * time.Second)
				if joined := s1.sees() == "lb1:alive s1:alive" && lb1.sees() == s1.sees(); joined != tc.joins {
					t.Fatalf("joined %v, want %v: %s", joined, tc.joins, s1.sees())
				}
				if tc.joins {
					return
				}
				if err := s1.Join(t.Context(), "10.0.0.11"); !errors.Is(err, membership.ErrWrongKey) {
					t.Errorf("Join says %v, want ErrWrongKey", err)
				}
				if !strings.Contains(s1.logged(), "level=ERROR msg=\"cannot join: the other side uses another gossip key") {
					t.Errorf("the log does not name the key:\n%s", s1.logged())
				}
			})
		})
	}
}

// real runs a member on loopback sockets.
func real(t *testing.T, name, bind string, seeds ...string) *membership.Cluster {
	t.Helper()
	return realWith(t, name, bind, func(*membership.Config) {}, seeds...)
}

// realWith is real with a changed Config.
func realWith(t *testing.T, name, bind string, change func(*membership.Config), seeds ...string) *membership.Cluster {
	t.Helper()
	cfg := membership.Config{
		Name: name, Bind: netip.MustParseAddrPort(bind), Seeds: seeds, Meta: metaOf(name, "127.0.0.1"),
		Keys: [][]byte{bytes.Repeat([]byte("k"), 32)}, Log: slog.New(slog.NewTextHandler(io.Discard, nil)),
	}
	change(&cfg)
	c, err := membership.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = c.Run(ctx) })
	wg.Go(func() {
		for range c.Events() {
		}
	})
	t.Cleanup(func() {
		c.Close()
		cancel()
		wg.Wait()
	})
	return c
}

func gossipAddr(c *membership.Cluster) string {
	self := c.Self()
	return netip.AddrPortFrom(self.Addr, self.Port).String()
}

func view(c *membership.Cluster) string {
	var all []string
	for _, m := range c.Members() {
		all = append(all, fmt.Sprintf("%s:%v", m.Name, m.State))
	}
	return strings.Join(all, " ")
}

func TestOnRealSocketsMembersJoinTalkFailLeaveAndReturn(t *testing.T) {
	t.Parallel()
	lb1 := real(t, "lb1", "127.0.0.1:0")
	lb2 := real(t, "lb2", "127.0.0.2:0", gossipAddr(lb1))
	s1 := real(t, "s1", "127.0.0.3:0", gossipAddr(lb1))
	s2 := real(t, "s2", "127.0.0.4:0", gossipAddr(lb2))
	all := "lb1:alive lb2:alive s1:alive s2:alive"
	for _, c := range []*membership.Cluster{lb1, lb2, s1, s2} {
		testenv.Until(t, "everybody sees everybody", func() bool { return view(c) == all })
	}
	if err := lb1.Send(t.Context(), "s1", []byte("hello")); err != nil {
		t.Fatal(err)
	}
	if m := <-s1.Messages(); m.From != "lb1" || string(m.Payload) != "hello" {
		t.Errorf("got %q from %s", m.Payload, m.From)
	}
	at := gossipAddr(s1)
	s1.Close()
	if err := s2.Leave(t.Context()); err != nil {
		t.Errorf("leave: %v", err)
	}
	for _, c := range []*membership.Cluster{lb1, lb2} {
		testenv.Until(t, "one failed and one left", func() bool { return view(c) == "lb1:alive lb2:alive s1:failed s2:left" })
	}
	real(t, "s1", at, gossipAddr(lb1))
	testenv.Until(t, "the failed one is back", func() bool { return view(lb2) == "lb1:alive lb2:alive s1:alive s2:left" })
}

func TestAnIPv6AddressIsBoundWhenItIsAdvertised(t *testing.T) {
	if l, err := net.Listen("tcp6", "[::1]:0"); err != nil {
		testenv.Missing(t, "IPv6 (%v); sysctl -w net.ipv6.conf.lo.disable_ipv6=0", err)
	} else {
		l.Close()
	}
	open := func(name string, seeds ...string) *membership.Cluster {
		c, err := membership.Open(membership.Config{
			Name: name, AnyPort: true, Advertise: netip.IPv6Loopback(), Seeds: seeds, Meta: metaOf(name, "10.0.0.1"),
			Log: slog.New(slog.NewTextHandler(io.Discard, nil)),
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	lb1 := open("lb1")
	s1 := open("s1", gossipAddr(lb1))
	testenv.Until(t, "s1 has joined", func() (bool, string) {
		err := s1.Join(t.Context(), gossipAddr(lb1))
		return err == nil, fmt.Sprint(err)
	})
	testenv.Until(t, "both see both", func() bool { return view(lb1) == "lb1:alive s1:alive" && view(s1) == view(lb1) })
	if lb1.Self().Port == s1.Self().Port {
		t.Error("both have one port")
	}
}

func TestAPortThatIsTakenIsNamedWithARemedy(t *testing.T) {
	lb1 := real(t, "lb1", "127.0.0.1:0")
	_, err := membership.Open(membership.Config{
		Name: "lb2", Bind: netip.MustParseAddrPort(gossipAddr(lb1)), Meta: metaOf("lb2", "127.0.0.1"),
	})
	if !errors.Is(err, membership.ErrPortTaken) || !strings.Contains(err.Error(), "Docker Swarm") || !strings.Contains(err.Error(), gossipAddr(lb1)) {
		t.Errorf("got %v", err)
	}
}

func TestAllConfigErrorsAreReportedAtOnce(t *testing.T) {
	_, err := membership.Open(membership.Config{
		Name: "a b", Seeds: []string{"http://lb"}, Keys: [][]byte{[]byte("short")}, RejoinInterval: -1,
	})
	for _, want := range []string{`name "a b"`, `seed "http://lb"`, "gossip key 1 of 1 has 5 bytes", "rejoin interval"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q is missing in: %v", want, err)
		}
	}
}

var long = flag.Bool("long", false, "a thousand members in place of a hundred and fifty")

// The largest cluster that is supported. All agents join at once, through one seed, and then a third of them leaves at
// once. The benchmark of membership prints the figures that this test logs.
func TestAThousandMembersJoinAtOnce(t *testing.T) {
	testenv.ForCI(t)
	count, rest := 150, 30*time.Second
	if *long {
		count, rest = 1000, 0
		defer debug.SetGCPercent(debug.SetGCPercent(300)) // the million entries are there to stay
	}
	inWorld(t, func(t *testing.T, w *world) {
		seeds := []string{"10.0.0.1"}
		quiet := func(cfg *membership.Config) { cfg.Log = nobodyCares }
		lbs := []*node{w.startAt("lb1", "10.0.0.1", []string{"10.0.0.2"}, quiet), w.startAt("lb2", "10.0.0.2", seeds, quiet)}
		w.agree(2*time.Second, "lb1:alive lb2:alive", lbs...)
		var agents []*node
		begun := time.Now()
		for i := range count {
			agents = append(agents, w.startAt(fmt.Sprintf("s%d", i), fmt.Sprintf("10.0.%d.%d", 1+i/200, 1+i%200), seeds, quiet))
		}
		known := func(nodes []*node, want int) func() bool {
			next := 0 // all nodes before this one know enough members
			return func() bool {
				for next < len(nodes) && nodes[next].present() == want {
					next++
				}
				return next == len(nodes)
			}
		}
		w.within(5*time.Second, "both balancers know all", known(lbs, count+2))
		joined := time.Since(begun)
		if !*long { // checking a million pairs would take most of an hour
			// Agents learn of each other only by gossip, which may take its time: an app only needs to know the
			// balancers.
			w.within(2*time.Minute, "everybody knows everybody", known(agents, count+2))
			t.Logf("everybody knows everybody after %v", time.Since(begun))
		}
		time.Sleep(max(rest, 5*time.Second-time.Since(begun)))
		for _, n := range lbs {
			if got := n.present(); got != count+2 {
				t.Errorf("%s sees %d members after a rest, want %d", n.addr, got, count+2)
			}
		}
		begun = time.Now()
		leaving := 0
		for i := 0; i < count; i += 3 {
			leaving++
			go agents[i].Leave(t.Context())
		}
		w.within(5*time.Second, "both balancers know who has left", known(lbs, count+2-leaving))
		left := time.Since(begun)
		t.Logf(`measured in fake time: {"members":%d,"joined_s":%.2f,"left_s":%.2f}`, count+2, joined.Seconds(), left.Seconds())
	})
}

// An app that joins through the VIP has met the balancer behind it, and does not exchange the whole state with it
// again.
func TestTheBalancerBehindTheVIPIsMetOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		quiet := func(cfg *membership.Config) { cfg.Log = nobodyCares }
		lb1, lb2 := w.startAt("lb1", "10.0.0.11", nil, quiet), w.startAt("lb2", "10.0.0.12", []string{"10.0.0.11"}, quiet)
		w.net.MoveVIP("10.0.0.42", "10.0.0.11")
		w.agree(2*time.Second, "lb1:alive lb2:alive", lb1, lb2)
		before := w.net.Streams("10.0.0.11")
		const crowd = 40
		for i := range crowd {
			w.startAt(fmt.Sprintf("s%d", i), fmt.Sprintf("10.0.1.%d", 1+i), vipSeed, quiet)
		}
		w.within(2*time.Second, "both know all", func() bool { return lb1.present() == crowd+2 && lb2.present() == crowd+2 })
		if n := w.net.Streams("10.0.0.11") - before; n > crowd*3/2 {
			t.Errorf("%d apps have opened %d streams to the balancer behind the VIP", crowd, n)
		}
	})
}

// present returns how many members this one considers present, itself included.
func (n *node) present() int {
	count := 0
	for _, m := range n.Members() {
		if m.State.Present() {
			count++
		}
	}
	return count
}

// vipSeed has the VIP as the only seed. No host has the VIP before a test calls MoveVIP.
var vipSeed = []string{"10.0.0.42"}

// Both balancers lose power for a second. When they come back, they know only each other. The apps have not noticed
// their loss yet, and their own attempts to connect hang until TCP repeats its first packets.
func TestAppsAreBackSoonAfterBothBalancersWereRestarted(t *testing.T) {
	var worst time.Duration
	for round := range 20 {
		inWorld(t, func(t *testing.T, w *world) {
			lb1, lb2 := w.start("lb1", 11, bothSeeds, nil), w.start("lb2", 12, bothSeeds, nil)
			s1, s2 := w.start("s1", 21, bothSeeds, nil), w.start("s2", 22, bothSeeds, nil)
			all := "lb1:alive lb2:alive s1:alive s2:alive"
			w.agree(3*time.Second, all, lb1, lb2, s1, s2)
			time.Sleep(time.Duration(round) * 37 * time.Millisecond) // so that each round meets another phase of the members' timers
			lb1.crash()
			lb2.crash()
			time.Sleep(time.Second)
			lb1, lb2 = w.start("lb1", 11, bothSeeds, nil), w.start("lb2", 12, bothSeeds, nil)
			took := w.within(time.Second, "both know both apps", func() bool {
				return lb1.member("s1").State == membership.StateAlive && lb1.member("s2").State == membership.StateAlive &&
					lb2.member("s1").State == membership.StateAlive && lb2.member("s2").State == membership.StateAlive
			})
			worst = max(worst, took)
		})
	}
	t.Logf("the longest of 20 took %v", worst)
}

// An agent's own watch notices the loss of its balancers. memberlist probes one member per second and would need
// several seconds. The loss of a few packets does not count as silence.
func TestAnAgentNoticesSoonThatNoBalancerAnswers(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lb1, lb2 := w.start("lb1", 11, bothSeeds, nil), w.start("lb2", 12, bothSeeds, nil)
		nodes := []*node{lb1, lb2}
		for i := range 20 {
			nodes = append(nodes, w.start(fmt.Sprintf("s%d", i), 21+i, bothSeeds, nil))
		}
		s1 := nodes[2]
		w.within(5*time.Second, "all are there", func() bool { return lb1.present() == 22 && lb2.present() == 22 && s1.present() > 11 })
		w.net.Lose(0.1)
		alone := func() bool {
			return s1.member("lb1").State != membership.StateAlive && s1.member("lb2").State != membership.StateAlive
		}
		for range 100 { // ten seconds
			time.Sleep(100 * time.Millisecond)
			if alone() {
				t.Fatal("one packet in ten is lost, and both balancers are silent")
			}
		}
		w.net.Lose(0)
		lb1.crash()
		lb2.crash()
		took := w.within(3*time.Second, "both are silent", alone)
		t.Logf("silent after %v", took)
	})
}

// With a snapshot, balancers need not wait until the apps try to reach them: they ask the members that they knew.
func TestBalancersThatRestartTogetherAskWhomTheyKnew(t *testing.T) {
	dir := t.TempDir()
	one, two := keeping(filepath.Join(dir, "lb1")), keeping(filepath.Join(dir, "lb2"))
	inWorld(t, func(t *testing.T, w *world) {
		lb1, lb2 := w.start("lb1", 11, bothSeeds, one), w.start("lb2", 12, bothSeeds, two)
		s1 := w.start("s1", 21, bothSeeds, nil)
		w.agree(3*time.Second, "lb1:alive lb2:alive s1:alive", lb1, lb2, s1)
		time.Sleep(11 * time.Second) // a snapshot is written every ten
		lb1.crash()
		lb2.crash()
		time.Sleep(time.Minute)
		s1.stop()
		w.start("s1", 21, vipSeed, nil) // it knows no other member and cannot find one
		time.Sleep(5 * time.Second)
		lb1, lb2 = w.start("lb1", 11, bothSeeds, one), w.start("lb2", 12, bothSeeds, two)
		w.within(300*time.Millisecond, "both know the app", func() bool {
			return lb1.member("s1").State == membership.StateAlive && lb2.member("s1").State == membership.StateAlive
		})
	})
}

// An app that knows only the VIP finds the balancer that holds it, even one that it has never heard of.
func TestAnAppThatJoinsThroughTheVIPFollowsItToAnUnknownBalancer(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.net.Partition([]string{"10.0.0.12"}, []string{"10.0.0.11", "10.0.0.21", "10.0.0.22"})
		lb1, lb2 := w.start("lb1", 11, nil, nil), w.start("lb2", 12, nil, nil)
		w.net.MoveVIP("10.0.0.42", "10.0.0.11")
		s1, s2 := w.start("s1", 21, vipSeed, nil), w.start("s2", 22, vipSeed, nil)
		w.agree(2*time.Second, "lb1:alive s1:alive s2:alive", lb1, s1, s2)
		time.Sleep(time.Minute)
		lb1.crash()
		w.net.Heal()
		w.net.MoveVIP("10.0.0.42", "10.0.0.12")
		took := w.within(5*time.Second, "lb2 knows both apps", func() bool {
			return lb2.member("s1").State == membership.StateAlive && lb2.member("s2").State == membership.StateAlive
		})
		t.Logf("found %v after the VIP had moved", took)
		for _, ev := range append(s1.eventLog(), s2.eventLog()...) {
			if strings.HasPrefix(ev, "conflict") {
				t.Error(ev)
			}
		}
	})
}

// A member that left is forgotten after an hour. (One that failed, after a day: TestAbsentMembersAreForgottenInTime.)
func TestWhoLeftIsForgottenInAnHourAndWhoFailedIsNot(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lb1 := w.start("lb1", 11, bothSeeds, nil)
		s1, s2 := w.start("s1", 21, bothSeeds, nil), w.start("s2", 22, bothSeeds, nil)
		w.agree(2*time.Second, "lb1:alive s1:alive s2:alive", lb1, s1, s2)
		if err := s2.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		s2.stop()
		s1.crash()
		w.agree(5*time.Second, "lb1:alive s1:failed s2:left", lb1)
		time.Sleep(59 * time.Minute)
		w.agree(0, "lb1:alive s1:failed s2:left", lb1)
		time.Sleep(2 * time.Minute)
		w.agree(0, "lb1:alive s1:failed", lb1)
	})
}

// A balancer learns that an agent is suspect only from a line in memberlist's log, whose words may change.
func TestMemberlistsLogTellsOfASuspect(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		lb1 := w.start("lb1", 11, bothSeeds, nil)
		s1 := w.start("s1", 21, bothSeeds, nil)
		w.agree(3*time.Second, "lb1:alive s1:alive", lb1, s1)
		s1.crash()
		w.agree(5*time.Second, "lb1:alive s1:suspect", lb1)
	})
}
