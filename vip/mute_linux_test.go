package vip_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mdlayher/packet"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/vip"
	"github.com/tandem-lb/tandem/vip/viptest"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// What only the real kernel can show about muting it.

var bothVIPs = []netip.Addr{viptest.VIP4, viptest.VIP6}

// kinds runs f with the tables that this kernel supports, and with those of older kernels.
func kinds(t *testing.T, f func(t *testing.T, a, client *kernelHost, node *viptest.Node, cfg vip.Config)) {
	for _, plain := range []bool{false, true} {
		name := "owned"
		if plain {
			name = "plain"
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := kernelHosts(t, 2)
			cfg := viptest.Muted(t, h[0], bothVIPs...)
			if plain {
				vip.PlainTables(cfg.Muter)
			}
			node := viptest.Start(t, h[0], cfg)
			check(t, node.Claim(t.Context()))
			check(t, node.Mute(t.Context()))
			if st := node.Status(); !plain && !st.IPv4.Owned {
				testenv.Missing(t, "owned nftables tables; use Linux 5.12 or later")
			}
			f(t, h[0], h[1], node, cfg)
		})
	}
}

// kernelSilent fails if a probe for either VIP is answered.
func kernelSilent(t *testing.T, client *kernelHost) {
	t.Helper()
	for _, addr := range bothVIPs {
		if mac := viptest.Answers(t, client, addr); mac != nil {
			t.Errorf("a probe for %s is answered by %v", addr, mac)
		}
	}
}

func TestFlushingTheRulesetDoesNotUnmute(t *testing.T) {
	t.Parallel()
	kinds(t, func(t *testing.T, a, client *kernelHost, node *viptest.Node, cfg vip.Config) {
		flush, err := exec.LookPath("nft")
		if err != nil {
			testenv.Missing(t, "nft: apt-get install nftables")
		}
		before := node.Status()
		for range 3 {
			check(t, a.Do(func() error { return exec.Command(flush, "flush", "ruleset").Run() }))
			if !before.IPv4.Owned {
				testenv.Until(t, "both tables are put back", func() bool {
					now := node.Status()
					return now.IPv4.InForce && now.IPv6.InForce && now.IPv4.Restored > before.IPv4.Restored && now.IPv6.Restored > before.IPv6.Restored
				})
				before = node.Status()
			}
			kernelSilent(t, client)
		}
	})
}

func TestARemovedRuleIsPutBackAndAnOwnedOneCannotBeRemoved(t *testing.T) {
	t.Parallel()
	kinds(t, func(t *testing.T, a, client *kernelHost, node *viptest.Node, cfg vip.Config) {
		var other *nft.Conn
		check(t, a.Do(func() (err error) { other, err = nft.Open(); return err }))
		defer other.Close()
		before := node.Status()
		for _, family := range []nft.Family{nft.ARP, nft.IPv6} {
			err := other.Remove(family, vip.TableOf(cfg.Muter))
			if before.IPv4.Owned {
				if !errors.Is(err, nft.ErrOwned) {
					t.Errorf("another process removes the %s table: %v; want ErrOwned", family, err)
				}
				continue
			}
			check(t, err)
			rules := 0
			back := func() bool {
				n, err := other.Rules(family, vip.TableOf(cfg.Muter))
				check(t, err)
				rules = max(rules, n)
				return n > 0 && n == rules
			}
			testenv.Until(t, "the table is back", back)
			b := new(nft.Batch)
			b.Flush(family, vip.TableOf(cfg.Muter))
			check(t, other.Commit(b))
			testenv.Until(t, "the rules are back", back)
		}
		kernelSilent(t, client)
	})
}

func TestThereIsNoUnmutedMomentWhenTheTableIsReplaced(t *testing.T) {
	t.Parallel()
	kinds(t, func(t *testing.T, a, client *kernelHost, node *viptest.Node, cfg vip.Config) {
		e := listenFor(t, client, a)
		asker, err := client.OpenWire()
		check(t, err)
		defer asker.Close()
		var stop atomic.Bool
		var asked atomic.Int64
		var asking sync.WaitGroup
		defer asking.Wait()
		defer stop.Store(true)
		asking.Go(func() {
			for !stop.Load() {
				for _, addr := range bothVIPs {
					if asker.Ask(context.Background(), addr) == nil {
						asked.Add(1)
					}
				}
			}
		})
		testenv.Until(t, "100 questions have met a table that is being replaced", func() bool {
			for range 300 {
				check(t, cfg.Muter.Mute(t.Context()))
			}
			return asked.Load() >= 100
		})
		stop.Store(true)
		own := []netip.Addr{a.ownAddr(t, viptest.VIP4), a.ownAddr(t, viptest.VIP6)}
		for _, addr := range own {
			testenv.Until(t, "a answers for itself, after all earlier questions", func() bool {
				check(t, asker.Ask(t.Context(), addr))
				return len(e.heard(func(f vip.Frame) bool { return f.Owner == addr })) > 0
			})
		}
		if said := e.heard(func(f vip.Frame) bool { return slices.Contains(bothVIPs, f.Owner) }); len(said) > 0 {
			t.Errorf("the kernel has answered %d times (own addresses %v), e.g. %+v", len(said), own, said[0])
		}
	})
}

func TestACrashedRunsTableIsTakenOverWithoutAnUnmutedMoment(t *testing.T) {
	t.Parallel()
	kinds(t, func(t *testing.T, a, client *kernelHost, node *viptest.Node, cfg vip.Config) {
		node.Crash(t)
		kernelSilent(t, client)
		for range 3 {
			next := viptest.Muted(t, a, bothVIPs...)
			next.Adopt = true
			heir := viptest.Start(t, a, next)
			testenv.Until(t, "the addresses are adopted", func() bool { return heir.Status().Held })
			if st := heir.Status(); !st.Quiet || !st.IPv4.InForce || !st.IPv6.InForce {
				t.Errorf("adopted: %+v", st)
			}
			kernelSilent(t, client)
			heir.Crash(t)
		}
		kernelSilent(t, client)
	})
}

func TestTheMutingOfACrashedRunOutlastsItsAddressesAndThenEnds(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, client := h[0], h[1]
	cfg := viptest.Muted(t, a, bothVIPs...)
	cfg.LeaseLimit = 3 * time.Second
	node := viptest.Start(t, a, cfg)
	check(t, node.Claim(t.Context()))
	check(t, node.Drain(t.Context(), time.Hour))
	later := node.Status().LeaseUntil.Add(cfg.LeaseLimit)
	testenv.Until(t, "the first leases have been renewed", func() bool {
		kernelSilent(t, client)
		return node.Status().Renewed.After(later)
	})
	node.Crash(t)
	testenv.Until(t, "the addresses are gone", func() bool {
		kernelSilent(t, client)
		return !viptest.Has(t, a, viptest.VIP4) && !viptest.Has(t, a, viptest.VIP6)
	})
	for _, addr := range bothVIPs {
		check(t, a.AddAddr(netip.PrefixFrom(addr, addr.BitLen())))
		testenv.Until(t, "the kernel answers for another program's address", func() bool { return viptest.Answers(t, client, addr) != nil })
	}
}

func TestReleaseAllClearsWhatAGoneTandemLeft(t *testing.T) {
	t.Parallel()
	kinds(t, func(t *testing.T, a, client *kernelHost, node *viptest.Node, cfg vip.Config) {
		release := func() (did []string, err error) {
			t.Helper()
			check(t, a.Do(func() error { did, err = vip.ReleaseAll(t.Context(), bothVIPs...); return nil }))
			return did, err
		}
		if node.Status().IPv4.Owned {
			other := netip.MustParseAddr("10.77.0.200")
			check(t, a.Do(func() error {
				_, err := vip.ReleaseAll(t.Context(), other)
				if !errors.Is(err, nft.ErrOwned) || !strings.Contains(err.Error(), "stop tandem first") {
					t.Errorf("while it runs: %v; want ErrOwned and the remedy", err)
				}
				return nil
			}))
			kernelSilent(t, client)
		}
		node.Crash(t)
		var did []string
		testenv.Until(t, "a dead process owns nothing", func() bool { // another test may just have forked
			more, err := release()
			did = append(did, more...)
			return err == nil
		})
		for _, want := range []string{"table arp tandem_table", "table ip6 tandem_table", "address 10.77.0.100 from eth0", "address fd77::100 from eth0"} {
			if !slices.ContainsFunc(did, func(line string) bool { return line == "removed nftables "+want || line == "removed "+want }) {
				t.Errorf("did %q; want a line about %s", did, want)
			}
		}
		if did, err := release(); len(did) > 0 || err != nil {
			t.Errorf("again: %q, %v; want nothing", did, err)
		}
		for _, addr := range bothVIPs {
			p := netip.PrefixFrom(addr, addr.BitLen())
			if viptest.Has(t, a, addr) {
				t.Errorf("%s is there", addr)
			}
			check(t, a.AddAddr(p))
			if !viptest.Finds(t, client, addr, a) {
				t.Errorf("the kernel is mute about %s still", addr)
			}
		}
		if did, err := release(); len(did) > 0 || err != nil {
			t.Errorf("a permanent address is no business of ours: %q, %v", did, err)
		}
	})
}

// Without its tables the kernel would answer for them, beside the balancer that has taken over.
func TestReleaseAllRemovesAddressesThatItWasNotToldOf(t *testing.T) {
	t.Parallel()
	kinds(t, func(t *testing.T, a, client *kernelHost, node *viptest.Node, _ vip.Config) {
		node.Crash(t)
		testenv.Until(t, "a dead process owns nothing", func() bool { // another test may just have forked
			return a.Do(func() error { _, err := vip.ReleaseAll(t.Context()); return err }) == nil
		})
		for _, addr := range bothVIPs {
			if viptest.Has(t, a, addr) {
				t.Errorf("%s is there", addr)
			}
		}
		if own := node.Status().Interface.Addr.Addr(); !viptest.Finds(t, client, own, a) {
			t.Errorf("the host's own address %v has gone", own)
		}
	})
}

func TestWhereNftablesIsRefusedTheLeaseAloneHolds(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, client := h[0], h[1]
	refused := errors.New("operation not supported here")
	cfg := viptest.Muted(t, a, bothVIPs...)
	vip.RefuseTables(cfg.Muter, nft.IPv6, refused)
	node := viptest.Start(t, a, cfg)
	check(t, node.Claim(t.Context()))
	st := node.Status()
	if st.IPv4.Mode != vip.ModeKeeper || !st.IPv4.InForce {
		t.Errorf("IPv4: %+v; want mode keeper", st.IPv4)
	}
	if st.IPv6.Mode != vip.ModeLease || st.IPv6.InForce || !errors.Is(st.IPv6.Err, refused) {
		t.Errorf("IPv6: %+v; want lease only, and why", st.IPv6)
	}
	if got := st.LeaseUntil.Sub(st.Renewed); got != vip.DefaultLease {
		t.Errorf("lease %v, want %v: a part of the group has no other fence", got, vip.DefaultLease)
	}
	for _, addr := range bothVIPs {
		if !viptest.Finds(t, client, addr, a) {
			t.Errorf("%s is not answered for", addr)
		}
	}
	if err := node.Mute(t.Context()); !errors.Is(err, vip.ErrLeaseOnly) {
		t.Errorf("Mute: %v; want ErrLeaseOnly", err)
	}
	check(t, node.Release(t.Context()))
	check(t, node.Kill())
	check(t, node.Unmute(t.Context()))
}

func TestMutingThatFailedIsTriedAgain(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, client := h[0], h[1]
	cfg := viptest.Muted(t, a, bothVIPs...)
	cfg.Lease = time.Minute
	for _, family := range []nft.Family{nft.ARP, nft.IPv6} {
		vip.RefuseTables(cfg.Muter, family, nft.ErrNotFound)
	}
	node := viptest.Start(t, a, cfg)
	check(t, node.Claim(t.Context()))
	if st := node.Status(); st.IPv4.Mode != vip.ModeLease || st.IPv6.Mode != vip.ModeLease {
		t.Fatalf("%+v; want lease only at first", st)
	}
	vip.AcceptTables(cfg.Muter)
	testenv.Until(t, "the kernel is muted", func() (bool, string) {
		st := cfg.Muter.State()
		return st.IPv4.InForce && st.IPv6.InForce, fmt.Sprintf("%+v", st)
	})
	for _, addr := range bothVIPs {
		if !viptest.Finds(t, client, addr, a) {
			t.Errorf("%s is no longer answered for", addr)
		}
	}
	check(t, node.Mute(t.Context()))
}

// What a mute kernel and its neighbours say to each other, heard by a neighbour.

// sniffer collects the frames of one station that a host receives.
type sniffer struct {
	mu     sync.Mutex
	frames []vip.Frame
}

// listenFor starts an ear on one host for the frames of another, until the test ends.
func listenFor(t *testing.T, on, of *kernelHost) *sniffer {
	t.Helper()
	wire, err := on.OpenWire()
	check(t, err)
	e := new(sniffer)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{}, 2)
	go func() { wire.Run(ctx); ended <- struct{}{} }()
	go func() {
		defer func() { ended <- struct{}{} }()
		for {
			select {
			case f := <-wire.Heard():
				if slices.Equal(f.Source, of.ifi.MAC) {
					e.mu.Lock()
					e.frames = append(e.frames, f)
					e.mu.Unlock()
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
		<-ended
		check(t, wire.Close())
	})
	return e
}

// heard returns the frames so far that fit.
func (e *sniffer) heard(fits func(vip.Frame) bool) (found []vip.Frame) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, f := range e.frames {
		if fits(f) {
			found = append(found, f)
		}
	}
	return found
}

// ownAddr returns the host's address in the VIP's subnet.
func (h *kernelHost) ownAddr(t *testing.T, of netip.Addr) netip.Addr {
	t.Helper()
	have, err := h.Addrs()
	check(t, err)
	for _, p := range have {
		if p.Contains(of) && !p.IsSingleIP() {
			return p.Addr()
		}
	}
	t.Fatalf("no address in the subnet of %s: %v", of, have)
	return netip.Addr{}
}

// sendAs sends a datagram from the VIP, so that the kernel asks for the receiver in the VIP's name.
func (h *kernelHost) sendAs(t *testing.T, from, to netip.Addr) {
	t.Helper()
	check(t, h.Forget(to))
	check(t, h.Do(func() error {
		conn, err := net.DialUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(from, 0)), net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = conn.Write([]byte("hello"))
		return err
	}))
}

// Where the kernel lets no user namespace change packets, as since Linux 6.18.44, the node asks in the VIP's name, and
// must still find its neighbour.
func TestAMutedNodeAsksInItsOwnNameForConnectionsOfTheVIP(t *testing.T) {
	t.Parallel()
	for _, muted := range []bool{false, true} { // false shows the problem without a Muter
		for _, addr := range bothVIPs {
			h := kernelHosts(t, 2)
			a, b := h[0], h[1]
			cfg := vip.Config{Addrs: []netip.Addr{addr}, Lease: time.Minute}
			if muted {
				cfg = viptest.Muted(t, a, addr)
			}
			node := viptest.Start(t, a, cfg)
			check(t, node.Claim(t.Context()))
			if muted {
				check(t, node.Mute(t.Context())) // no more announcements
			}
			rewritten := muted && vip.RewritesRequests(cfg.Muter)
			own, err := a.Addrs()
			check(t, err)
			to := b.ownAddr(t, addr)
			e := listenFor(t, b, a)
			a.sendAs(t, addr, to)
			var questions []vip.Frame
			testenv.Until(t, "b is asked", func() bool {
				questions = e.heard(func(f vip.Frame) bool { return f.Target == to })
				return len(questions) > 0
			})
			for _, q := range questions { // their checksums were right, or they would not have been decoded
				isOwn := slices.ContainsFunc(own, func(p netip.Prefix) bool { return p.Addr() == q.Owner && !p.IsSingleIP() }) ||
					q.Owner.IsLinkLocalUnicast()
				if isOwn != rewritten || !rewritten && q.Owner != addr {
					t.Errorf("muted %v: the question for %s names %s as its sender (own are %v)", muted, to, q.Owner, own)
				}
			}
			testenv.Until(t, "the question is answered", func() bool {
				var mac net.HardwareAddr
				check(t, a.Do(func() error {
					n, err := a.neighbour(to)
					if n != nil {
						mac = n.HardwareAddr
					}
					return err
				}))
				return slices.Equal(mac, b.ifi.MAC)
			})
			if said := e.heard(func(f vip.Frame) bool { return f.Owner == addr && f.Target != addr && f.Kind != vip.Advertisement }); rewritten && len(said) > 0 {
				t.Errorf("a question in the VIP's name went out: %+v", said)
			}
		}
	}
}

func TestConnectionsOfAMutedVIPGoOn(t *testing.T) {
	t.Parallel()
	for _, addr := range bothVIPs {
		h := kernelHosts(t, 2)
		a, client := h[0], h[1]
		cfg := viptest.Muted(t, a, addr)
		node := viptest.Start(t, a, cfg)
		check(t, node.Claim(t.Context()))
		at := netip.AddrPortFrom(addr, 80)
		l, err := a.Listen("tcp", at)
		check(t, err)
		t.Cleanup(func() { l.Close() })
		go func() {
			c, err := l.Accept()
			if err == nil {
				io.Copy(c, c)
			}
		}()
		testenv.Until(t, "the client sends to the claimant", func() bool { return viptest.PointsAt(t, client, addr, a) })
		conn, err := client.Dial(t.Context(), "tcp", at)
		check(t, err)
		t.Cleanup(func() { conn.Close() })
		echo := func(when string) {
			t.Helper()
			check(t, conn.SetDeadline(time.Now().Add(testenv.Patience)))
			if _, err := io.WriteString(conn, "hello"); err != nil {
				t.Fatalf("%s: %v", when, err)
			}
			if _, err := io.ReadFull(conn, make([]byte, 5)); err != nil {
				t.Fatalf("%s: %v", when, err)
			}
		}
		echo("at first")
		check(t, errors.Join(client.Forget(addr), a.Forget(client.ownAddr(t, addr))))
		echo("after both have forgotten the other's hardware address")
		check(t, node.Mute(t.Context()))
		echo("quiet")
		check(t, a.Forget(client.ownAddr(t, addr)))
		echo("quiet, after the node has forgotten the client's hardware address")
	}
}

// Without a Muter, the kernel would answer another node's announcement in the VIP's name, and the
// two nodes would fight over the caches. (It does so: see viptest's simulated kernel.)
func TestAMutedKernelDoesNotAnswerAnAnnouncement(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, b := h[0], h[1]
	node := viptest.Start(t, a, viptest.Muted(t, a, bothVIPs...))
	check(t, node.Claim(t.Context()))
	check(t, node.Mute(t.Context()))
	e := listenFor(t, b, a)
	wire, err := b.OpenWire()
	check(t, err)
	defer wire.Close()
	for _, addr := range bothVIPs {
		check(t, wire.Announce(t.Context(), addr))
		check(t, wire.Ask(t.Context(), a.ownAddr(t, addr))) // the answer comes after any answer to the announcement
		testenv.Until(t, "a answers for itself", func() bool {
			return len(e.heard(func(f vip.Frame) bool { return f.Owner == a.ownAddr(t, addr) })) > 0
		})
	}
	if said := e.heard(func(f vip.Frame) bool { return slices.Contains(bothVIPs, f.Owner) }); len(said) > 0 {
		t.Errorf("it answered: %+v", said)
	}
}

func TestAKernelThatAdvertisesWhenItComesUpDoesNotNameAMutedVIP(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, b := h[0], h[1]
	check(t, a.Do(func() error {
		return errors.Join(
			os.WriteFile("/proc/sys/net/ipv6/conf/eth0/ndisc_notify", []byte("1"), 0),
			os.WriteFile("/proc/sys/net/ipv4/conf/eth0/arp_notify", []byte("1"), 0))
	}))
	node := viptest.Start(t, a, viptest.Muted(t, a, bothVIPs...))
	check(t, node.Claim(t.Context()))
	check(t, node.Mute(t.Context()))
	e := listenFor(t, b, a)
	mac := slices.Clone(a.ifi.MAC) // the same address again: the kernel still tells its neighbours
	check(t, a.Do(func() error { return netlink.LinkSetHardwareAddr(a.device(), mac) }))
	for _, addr := range bothVIPs {
		own := a.ownAddr(t, addr)
		testenv.Until(t, "a has told its own address "+own.String(), func() bool {
			return len(e.heard(func(f vip.Frame) bool { return f.Owner == own })) > 0
		})
	}
	if said := e.heard(func(f vip.Frame) bool { return slices.Contains(bothVIPs, f.Owner) }); len(said) > 0 {
		t.Errorf("it named the VIP: %+v", said)
	}
}

func TestAMutedKernelLearnsFromRequests(t *testing.T) {
	t.Parallel()
	for _, addr := range bothVIPs {
		h := kernelHosts(t, 2)
		a, client := h[0], h[1]
		node := viptest.Start(t, a, viptest.Muted(t, a, addr))
		check(t, node.Claim(t.Context()))
		asker := client.ownAddr(t, addr)
		// The kernel joins the multicast group for requests about an IPv6 address a moment after it
		// has the address, so it may miss the first request.
		testenv.Until(t, "the node has learnt "+asker.String()+", who asked for "+addr.String(), func() bool {
			check(t, errors.Join(a.Forget(asker), client.Forget(addr)))
			if !viptest.PointsAt(t, client, addr, a) {
				return false
			}
			var n *netlink.Neigh
			check(t, a.Do(func() (err error) { n, err = a.neighbour(asker); return err }))
			return n != nil && slices.Equal(n.HardwareAddr, client.ifi.MAC)
		})
	}
}

func TestAStrayRequestIsNotAnswered(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, client := h[0], h[1]
	node := viptest.Start(t, a, viptest.Muted(t, a, theVIP))
	check(t, node.Claim(t.Context()))
	e := listenFor(t, client, a)
	var conn *packet.Conn
	check(t, client.Do(func() (err error) {
		dev := &net.Interface{Index: client.ifi.Index, HardwareAddr: client.ifi.MAC}
		conn, err = packet.Listen(dev, packet.Raw, unix.ETH_P_ARP, nil)
		return err
	}))
	defer conn.Close()
	nobody := net.HardwareAddr{2, 0xde, 0xad, 0xbe, 0xef, 1} // no station has it, so the switch floods frames for it
	request := slices.Concat(nobody, client.ifi.MAC, []byte{8, 6, 0, 1, 8, 0, 6, 4, 0, 1}, client.ifi.MAC,
		client.ownAddr(t, theVIP).AsSlice(), make([]byte, 6), theVIP.AsSlice())
	send := func() {
		_, err := conn.WriteTo(request, &packet.Addr{HardwareAddr: request[:6]})
		check(t, err)
	}
	before := node.Status().Answered
	for range 10 {
		send()
	}
	copy(request, a.ifi.MAC) // now to the node alone, as a host asks to refresh its cache
	send()
	testenv.Until(t, "a question to the node alone is answered", func() bool { return node.Status().Answered > before })
	if got := node.Status().Answered - before; got != 1 {
		t.Errorf("%d answers, want 1: the others were for another station", got)
	}
	if got := e.heard(func(f vip.Frame) bool { return f.Kind == vip.ARPReply && f.Owner == theVIP }); len(got) > 1 {
		t.Errorf("%d replies went out", len(got))
	}
}

// BenchmarkAnswer measures how long a host waits for the answer to its request.
func BenchmarkAnswer(b *testing.B) {
	for _, by := range []string{"kernel", "keeper"} {
		for _, addr := range bothVIPs {
			family := "IPv6"
			if addr.Is4() {
				family = "IPv4"
			}
			b.Run(by+"/"+family, func(b *testing.B) {
				h := kernelHosts(b, 2)
				cfg := vip.Config{Addrs: []netip.Addr{addr}, Lease: time.Minute}
				if by == "keeper" {
					m, err := h[0].OpenMuter("bench", addr)
					check(b, err)
					defer m.Close()
					gate := vip.NewGate(time.Hour, time.Hour)
					gate.Stamp()
					cfg.Muter, cfg.Gate = m, gate.Allow
				}
				link, err := h[0].OpenLink()
				check(b, err)
				defer link.Close()
				wire, err := h[0].OpenWire()
				check(b, err)
				defer wire.Close()
				c, err := vip.NewClaimer(cfg, link, wire, nil)
				check(b, err)
				asker, err := h[1].OpenWire()
				check(b, err)
				defer asker.Close()
				ctx, cancel := context.WithCancel(context.Background())
				ended := make(chan error, 2)
				go func() { ended <- c.Run(ctx) }()
				go func() { ended <- asker.Run(ctx) }()
				check(b, c.Claim(ctx))
				isAnswer := func(f vip.Frame) bool { return f.Owner == addr && !f.Target.IsValid() }
				var took []time.Duration
				for b.Loop() {
					for len(asker.Heard()) > 0 {
						<-asker.Heard() // announcements
					}
					start := time.Now()
					check(b, asker.Ask(ctx, addr))
					for !isAnswer(<-asker.Heard()) {
					}
					took = append(took, time.Since(start))
					time.Sleep(900 * time.Microsecond) // below the bound of answers for one asker
				}
				slices.Sort(took)
				b.ReportMetric(float64(took[len(took)/2].Nanoseconds()), "p50-ns")
				b.ReportMetric(float64(took[len(took)*99/100].Nanoseconds()), "p99-ns")
				cancel()
				check(b, <-ended)
				check(b, <-ended)
			})
		}
	}
}

// What a process sends when it goes on after a stop signal.

const (
	stampInterval = 5 * time.Millisecond
	stampLimit    = 100 * time.Millisecond // of a gate
	stampPause    = 500 * time.Millisecond // how long the holder's loop reads adverts after a pause
)

func init() { play = holder }

// holder runs in the stopped process. It holds both VIPs behind a vip.Gate. On SIGUSR1 its loop waits to be stopped, so
// that this does not happen in the middle of a round. After SIGCONT it waits until the gate has refused something, takes
// some more time before the first stamp, and prints when that comes.
func holder(role string) error {
	pause, resume := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(pause, syscall.SIGUSR1)
	signal.Notify(resume, syscall.SIGCONT)
	ifi, err := vip.Find(viptest.VIP4, "")
	if err != nil {
		return err
	}
	link, err := vip.OpenLink(ifi)
	if err != nil {
		return err
	}
	wire, err := vip.OpenWire(ifi)
	if err != nil {
		return err
	}
	muter, err := vip.OpenMuter(ifi, role, bothVIPs...)
	if err != nil {
		return err
	}
	gate := vip.NewGate(stampLimit, stampLimit)
	c, err := vip.NewClaimer(vip.Config{Addrs: bothVIPs, Muter: muter, Gate: gate.Allow}, link, wire, nil)
	if err != nil {
		return err
	}
	go c.Run(context.Background())
	for err = vip.ErrGateShut; errors.Is(err, vip.ErrGateShut); { // a busy machine takes longer than the gate's limit
		gate.Stamp()
		err = c.Claim(context.Background())
	}
	if err != nil {
		return err
	}
	fmt.Println("claimed 0")
	for {
		select {
		case <-time.After(stampInterval):
		case <-pause:
			fmt.Println("waiting")
			<-resume
			testenv.Poll(context.Background(), func() bool { r := gate.Refused(); return r.Stale+r.Late > 0 })
			time.Sleep(stampPause)
			fmt.Println("stamping", time.Now().UnixNano())
		}
		gate.Stamp()
	}
}

// lines starts a process in the given role, and returns the lines that it prints, split into words.
func lines(t *testing.T, h *kernelHost, role string) (*lab.Process, <-chan []string) {
	t.Helper()
	r, w := io.Pipe()
	p, err := h.Start(lab.Command{Env: append(os.Environ(), roleVariable+"="+role), Stdout: w, Stderr: os.Stderr})
	check(t, err)
	said := make(chan []string, 100)
	go func() {
		for in := bufio.NewScanner(r); in.Scan(); {
			said <- strings.Fields(in.Text())
		}
	}()
	t.Cleanup(func() { p.Signal(syscall.SIGKILL); <-p.Done(); w.Close() })
	return p, said
}

// nextLine returns the next line that begins with word.
func nextLine(t *testing.T, said <-chan []string, word string) []string {
	t.Helper()
	timeout := time.After(testenv.Patience)
	for {
		select {
		case line := <-said:
			if line[0] == word {
				return line
			}
		case <-timeout:
			t.Fatalf("no %q within %v", word, testenv.Patience)
		}
	}
}

func TestAThawedProcessSendsNothingBeforeItsLoopHasStamped(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 2)
	a, client := h[0], h[1]
	p, said := lines(t, a, "frozen")
	nextLine(t, said, "claimed")
	for _, addr := range bothVIPs {
		testenv.Until(t, "the holder answers", func() bool { return viptest.PointsAt(t, client, addr, a) })
	}
	e := listenFor(t, client, a)
	asker, err := client.OpenWire()
	check(t, err)
	defer asker.Close()
	ask := func() {
		for _, addr := range bothVIPs {
			check(t, asker.Ask(t.Context(), addr))
		}
	}

	check(t, p.Signal(syscall.SIGUSR1))
	nextLine(t, said, "waiting")
	check(t, p.Signal(syscall.SIGSTOP))
	time.Sleep(2 * stampLimit) // the pause, which shuts the gate
	frozen := time.Now()
	for range 50 {
		ask()
	}
	time.Sleep(stampLimit)
	check(t, p.Signal(syscall.SIGCONT))
	line := nextLine(t, said, "stamping")
	nanos, err := strconv.ParseInt(line[1], 10, 64)
	check(t, err)
	stamped := time.Unix(0, nanos)
	about := func(from, to time.Time) []vip.Frame {
		return e.heard(func(f vip.Frame) bool {
			return (f.Owner == bothVIPs[0] || f.Owner == bothVIPs[1]) && f.At.After(from) && f.At.Before(to)
		})
	}
	testenv.Until(t, "it answers again", func() bool {
		ask()
		return len(about(stamped, time.Now())) > 0
	})
	if early := about(frozen, stamped); len(early) > 0 {
		t.Errorf("%d frames while frozen or before the first stamp, e.g. %+v", len(early), early[0])
	}
}

func TestAKilledProcessIsNeverSeenAgain(t *testing.T) {
	t.Parallel()
	h := kernelHosts(t, 3)
	a, b, client := h[0], h[1], h[2]
	p, said := lines(t, a, "table")
	nextLine(t, said, "claimed")
	heir := viptest.Start(t, b, viptest.Muted(t, b, bothVIPs...))
	for _, addr := range bothVIPs {
		testenv.Until(t, "the holder answers", func() bool { return viptest.PointsAt(t, client, addr, a) })
	}
	check(t, p.Signal(syscall.SIGKILL))
	<-p.Done()
	kernelSilent(t, client)
	check(t, heir.Claim(t.Context()))
	for _, addr := range bothVIPs {
		testenv.Until(t, "the client sends to the heir", func() bool { return viptest.PointsAt(t, client, addr, b) })
		for range 20 {
			check(t, client.Forget(addr))
			if !viptest.Finds(t, client, addr, b) {
				t.Fatal("the dead owner was found")
			}
		}
		if !viptest.Has(t, a, addr) {
			t.Error("the address has gone from the dead owner: this test proves nothing")
		}
	}
	next := viptest.Muted(t, a, bothVIPs...) // the table is free for the next run
	viptest.Start(t, a, next)
	testenv.Until(t, "the stale addresses are gone", func() bool {
		return !viptest.Has(t, a, bothVIPs[0]) && !viptest.Has(t, a, bothVIPs[1])
	})
	if st := next.Muter.State(); !st.IPv4.InForce || !st.IPv6.InForce {
		t.Errorf("the next run's mute: %+v", st)
	}
}
