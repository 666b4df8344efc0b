package nft_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

func TestMain(m *testing.M) { os.Exit(lab.TestMain(m)) }

// inHost runs f inside a host of a fresh lab.
func inHost(t *testing.T, f func()) {
	t.Helper()
	labtest.Need(t)
	l, err := lab.New(lab.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	h, err := l.Host("h", netip.MustParsePrefix("192.168.42.11/24"))
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Do(func() error { f(); return nil }); err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T) *nft.Conn {
	t.Helper()
	c, err := nft.Open()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// dropDiscard drops datagrams to UDP port 9 of this host.
func dropDiscard(flags nft.TableFlags) *nft.Batch {
	b := new(nft.Batch)
	b.Table(nft.Netdev, "tandem_test", flags)
	b.Chain(nft.Netdev, "tandem_test", nft.Chain{Name: "in", Hook: nft.HookIngress, Device: "lo"})
	b.Rule(nft.Netdev, "tandem_test", "in", nft.Protocol(unix.IPPROTO_UDP), nft.Equal(nft.TransportHeader, 2, []byte{0, 9}), nft.Drop)
	return b
}

// passes says whether a datagram to UDP port 9 of this host arrives.
func passes(t *testing.T) bool {
	t.Helper()
	in, err := net.ListenPacket("udp4", "127.0.0.1:9")
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	out, err := net.Dial("udp4", "127.0.0.1:9")
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	if _, err := fmt.Fprint(out, "x"); err != nil {
		t.Fatal(err)
	}
	succeed(t, testenv.AwaitPackets())
	// A datagram that is not here now was dropped.
	raw, err := in.(*net.UDPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	if failed := raw.Control(func(fd uintptr) { _, _, err = unix.Recvfrom(int(fd), make([]byte, 1), unix.MSG_DONTWAIT) }); failed != nil {
		t.Fatal(failed)
	}
	return err == nil
}

func TestABatchIsInForceOnceCommitted(t *testing.T) {
	inHost(t, func() {
		c := open(t)
		if !passes(t) {
			t.Fatal("a datagram is lost before there is a rule")
		}
		if err := c.Commit(dropDiscard(0)); err != nil {
			t.Fatal(err)
		}
		if passes(t) {
			t.Error("the rule does not drop")
		}
		if err := c.Remove(nft.Netdev, "tandem_test"); err != nil {
			t.Fatal(err)
		}
		if !passes(t) {
			t.Error("the rule drops after its table was removed")
		}
		if err := c.Remove(nft.Netdev, "tandem_test"); err != nil {
			t.Errorf("removing what is not there: %v, want no error", err)
		}
	})
}

func TestABatchIsCommittedWholeOrNotAtAll(t *testing.T) {
	inHost(t, func() {
		c := open(t)
		b := dropDiscard(0)
		b.Delete(nft.Netdev, "no_such_table")
		if err := c.Commit(b); !errors.Is(err, nft.ErrNotFound) {
			t.Errorf("commit of a batch with a wrong command: %v, want ErrNotFound", err)
		}
		if !passes(t) {
			t.Error("a part of the refused batch is in force")
		}
		if err := c.Commit(dropDiscard(0)); err != nil {
			t.Errorf("the next commit: %v; an answer to the last one was taken for its own?", err)
		}
	})
}

func TestABatchMayHaveManyCommands(t *testing.T) {
	inHost(t, func() {
		c := open(t)
		b := dropDiscard(0)
		for range 2000 {
			b.Table(nft.Netdev, "tandem_test", 0)
		}
		for range 2 { // the second commit must not get an answer to the first one
			if err := c.Commit(b); err != nil {
				t.Fatal(err)
			}
		}
		b.Delete(nft.Netdev, "no_such_table")
		b.Table(nft.Netdev, "tandem_test", 0)
		if err := c.Commit(b); !errors.Is(err, nft.ErrNotFound) {
			t.Errorf("the last command but one is wrong: %v, want ErrNotFound", err)
		}
	})
}

func TestAnOwnedTableGoesWithItsOwner(t *testing.T) {
	inHost(t, func() {
		owner, other := open(t), open(t)
		if err := owner.Commit(dropDiscard(nft.Owned)); errors.Is(err, nft.ErrUnsupported) {
			testenv.Missing(t, "owned tables: Linux 5.12")
		} else if err != nil {
			t.Fatal(err)
		}
		if err := other.Remove(nft.Netdev, "tandem_test"); !errors.Is(err, nft.ErrOwned) {
			t.Errorf("another process removes an owned table: %v, want ErrOwned", err)
		}
		if err := other.Commit(dropDiscard(nft.Owned)); !errors.Is(err, nft.ErrOwned) {
			t.Errorf("another process changes an owned table: %v, want ErrOwned", err)
		}
		if passes(t) {
			t.Error("the rule does not drop")
		}
		owner.Close()
		if !passes(t) {
			t.Error("the table outlived its owner")
		}
	})
}

func TestTheEndOfATableIsNews(t *testing.T) {
	inHost(t, func() {
		w, err := nft.NewWatcher()
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(context.Background())
		news, done := make(chan string, 16), make(chan error, 1)
		go func() { done <- w.Run(ctx, func(f nft.Family, name string) { news <- name }) }()
		c := open(t)
		if err := c.Commit(dropDiscard(0)); err != nil {
			t.Fatal(err)
		}
		if err := c.Remove(nft.Netdev, "tandem_test"); err != nil {
			t.Fatal(err)
		}
		select {
		case name := <-news:
			if name != "tandem_test" {
				t.Errorf("news of table %q", name)
			}
		case <-time.After(testenv.Patience):
			t.Error("no news of a removed table")
		}
		stop()
		if err := <-done; err != nil {
			t.Errorf("Run returned %v after its context ended", err)
		}
	})
}

func TestARuleThatHasGoneIsNewsToo(t *testing.T) {
	inHost(t, func() {
		c := open(t)
		if err := c.Commit(dropDiscard(0)); err != nil {
			t.Fatal(err)
		}
		w, err := nft.NewWatcher()
		if err != nil {
			t.Fatal(err)
		}
		news, done := make(chan string, 16), make(chan error, 1)
		go func() {
			done <- w.Run(context.Background(), func(f nft.Family, name string) { news <- f.String() + " " + name })
		}()
		var b nft.Batch
		b.Flush(nft.Netdev, "tandem_test")
		if err := c.Commit(&b); err != nil {
			t.Fatal(err)
		}
		select {
		case name := <-news:
			if name != "netdev tandem_test" {
				t.Errorf("news of table %q", name)
			}
		case <-time.After(testenv.Patience):
			t.Error("no news of a removed rule")
		}
		w.Close()
		if err := <-done; err == nil {
			t.Error("Run of a closed Watcher returned no error")
		}
	})
}

func TestTablesAndRulesAreListedWithTheirOwners(t *testing.T) {
	inHost(t, func() {
		owner, other := open(t), open(t)
		find := func() (found nft.Table) {
			t.Helper()
			tables, err := other.Tables()
			if err != nil {
				t.Fatal(err)
			}
			for _, table := range tables {
				if table.Name == "tandem_test" && table.Family == nft.Netdev {
					found = table
				}
			}
			return found
		}
		rules := func(want int) {
			t.Helper()
			if n, err := other.Rules(nft.Netdev, "tandem_test"); n != want || err != nil {
				t.Errorf("%d rules (%v), want %d", n, err, want)
			}
		}
		if got := find(); got != (nft.Table{}) {
			t.Fatalf("before there is one: %+v", got)
		}
		rules(0)
		if err := owner.Commit(dropDiscard(nft.Owned)); errors.Is(err, nft.ErrUnsupported) {
			testenv.Missing(t, "owned tables: Linux 5.12")
		} else if err != nil {
			t.Fatal(err)
		}
		got := find()
		if got.Flags != nft.Owned || got.Owner == 0 || !owner.Owns(got) || other.Owns(got) {
			t.Errorf("%+v: want one that belongs to its maker (%v), not to another (%v)", got, owner.Owns(got), other.Owns(got))
		}
		rules(1)
		if err := owner.Remove(nft.Netdev, "tandem_test"); err != nil {
			t.Fatal(err)
		}
		if err := owner.Commit(dropDiscard(0)); err != nil {
			t.Fatal(err)
		}
		if got := find(); got.Owner != 0 || owner.Owns(got) || got.Flags != 0 {
			t.Errorf("a plain table has an owner: %+v", got)
		}
	})
}

func TestWhatTheKernelCannotDoHasAName(t *testing.T) {
	inHost(t, func() {
		b := new(nft.Batch)
		b.Table(nft.Family(200), "tandem_test", 0)
		if err := open(t).Commit(b); err == nil || !strings.Contains(err.Error(), "nft: ") {
			t.Errorf("a table of no family: %v, want an error of ours", err)
		}
	})
}

// addressAndPort is where an IPv4 packet with a UDP datagram has its destination.
var addressAndPort = []nft.Load{
	{Base: nft.NetworkHeader, Offset: 16, Len: 4},
	{Base: nft.TransportHeader, Offset: 2, Len: 2},
}

// dropKnown drops datagrams to an address and port in the set, and counts them.
func dropKnown(s nft.KeySet) *nft.Batch {
	b := new(nft.Batch)
	b.Table(nft.Netdev, "tandem_test", 0)
	b.KeySet(nft.Netdev, "tandem_test", s)
	b.SubChain(nft.Netdev, "tandem_test", "known")
	b.Rule(nft.Netdev, "tandem_test", "known", nft.Count, nft.Drop)
	b.Chain(nft.Netdev, "tandem_test", nft.Chain{Name: "in", Hook: nft.HookIngress, Device: "lo"})
	b.Rule(nft.Netdev, "tandem_test", "in", nft.Protocol(unix.IPPROTO_UDP), nft.In(s.Name, addressAndPort...), nft.Goto("known"))
	b.Rule(nft.Netdev, "tandem_test", "in", nft.Protocol(unix.IPPROTO_UDP), nft.AddTo(s.Name, addressAndPort...))
	return b
}

func discardKey(port byte) []byte { return nft.Key([]byte{127, 0, 0, 1}, []byte{0, port}) }

func TestASetIsFilledByHandAndByPackets(t *testing.T) {
	inHost(t, func() {
		c := open(t)
		set := nft.KeySet{Name: "known", Key: []nft.Field{nft.IPv4Addr, nft.Service}, Timeout: time.Minute, Size: 2}
		if err := c.Commit(dropKnown(set)); err != nil {
			t.Fatal(err)
		}
		if !passes(t) {
			t.Fatal("dropped by an empty set")
		}
		if passes(t) {
			t.Error("the first datagram has not added its key")
		}
		add := func(ports ...byte) error {
			var keys [][]byte
			for _, p := range ports {
				keys = append(keys, discardKey(p))
			}
			b := new(nft.Batch)
			b.Elements(nft.Netdev, "tandem_test", "known", keys)
			return c.Commit(b)
		}
		if err := add(9, 10); err != nil {
			t.Errorf("a key that is there, and one that is not: %v", err)
		}
		if err := add(11); err == nil {
			t.Error("a full set has taken another key")
		}
		got, err := c.Counters(nft.Netdev, "tandem_test")
		const datagram = 20 + 8 + 1
		if err != nil || got["known"] != (nft.Counter{Packets: 1, Bytes: datagram}) || got["in"] != (nft.Counter{}) {
			t.Errorf("%+v (%v); want one packet in chain known", got, err)
		}
		if err := c.Remove(nft.Netdev, "tandem_test"); err != nil {
			t.Fatal(err)
		}
		if err := c.Commit(dropKnown(set)); err != nil {
			t.Fatal(err)
		}
		if err := add(9); err != nil {
			t.Fatal(err)
		}
		if passes(t) {
			t.Error("a key added by hand is not that of a packet")
		}
	})
}

func TestAKeyGoesWhenItsTimeIsUp(t *testing.T) {
	inHost(t, func() {
		c := open(t)
		if err := c.Commit(dropKnown(nft.KeySet{Name: "known", Key: []nft.Field{nft.IPv4Addr, nft.Service}, Timeout: 300 * time.Millisecond})); err != nil {
			t.Fatal(err)
		}
		for _, want := range []bool{false, true} { // first the set has the key, later the key has expired
			testenv.Until(t, fmt.Sprint("a datagram passes: ", want), func() bool { return passes(t) == want })
		}
	})
}

func TestTooManyKeysAreRefused(t *testing.T) {
	inHost(t, func() {
		c := open(t)
		set := nft.KeySet{Name: "known", Key: []nft.Field{nft.IPv6Addr, nft.Service, nft.IPv6Addr, nft.Service}}
		b := new(nft.Batch)
		b.Table(nft.Netdev, "tandem_test", 0)
		b.KeySet(nft.Netdev, "tandem_test", set)
		keys := make([][]byte, nft.MaxElements)
		for i := range keys {
			addr := netip.AddrFrom16([16]byte{14: byte(i >> 8), 15: byte(i)}).AsSlice()
			keys[i] = nft.Key(addr, []byte{0, 1}, addr, []byte{0, 2})
		}
		b.Elements(nft.Netdev, "tandem_test", "known", keys)
		if err := c.Commit(b); err != nil {
			t.Errorf("as many of the longest keys as may be: %v", err)
		}
		b = new(nft.Batch)
		b.Elements(nft.Netdev, "tandem_test", "known", append(keys, keys[0]))
		if err := c.Commit(b); err == nil {
			t.Error("one more is no error")
		}
	})
}

func TestKeysAreForgottenTogether(t *testing.T) {
	inHost(t, func() {
		c := open(t)
		if err := c.Commit(dropKnown(nft.KeySet{Name: "known", Key: []nft.Field{nft.IPv4Addr, nft.Service}})); err != nil {
			t.Fatal(err)
		}
		forget := func(ports ...byte) error {
			var keys [][]byte
			for _, p := range ports {
				keys = append(keys, discardKey(p))
			}
			b := new(nft.Batch)
			b.Forget(nft.Netdev, "tandem_test", "known", keys)
			return c.Commit(b)
		}
		b := new(nft.Batch)
		b.Elements(nft.Netdev, "tandem_test", "known", [][]byte{discardKey(9), discardKey(10)})
		if err := c.Commit(b); err != nil {
			t.Fatal(err)
		}
		if err := forget(9, 11); !errors.Is(err, nft.ErrNotFound) || passes(t) {
			t.Errorf("one of the keys is not there: %v, want ErrNotFound, and no change", err)
		}
		if err := forget(9, 10); err != nil || !passes(t) {
			t.Errorf("two keys that are there: %v", err)
		}
	})
}

// The tests of internal/forward/handover prove that forwarding works, between hosts. This one is about what the kernel
// says about it.
func TestForwardIsForTheNetdevFamily(t *testing.T) {
	inHost(t, func() {
		c := open(t)
		ifi, err := net.InterfaceByName("eth0")
		if err != nil {
			t.Fatal(err)
		}
		for _, to := range []string{"192.0.2.1", "2001:db8::1"} {
			forward := nft.ForwardTo(ifi.Index, netip.MustParseAddr(to))
			b := new(nft.Batch)
			b.Table(nft.Netdev, "tandem_test", 0)
			b.Chain(nft.Netdev, "tandem_test", nft.Chain{Name: "in", Hook: nft.HookIngress, Device: "eth0"})
			b.Rule(nft.Netdev, "tandem_test", "in", nft.NotForUs(), nft.IP6.LaterFragment, nft.Count, forward)
			if err := c.Commit(b); err != nil {
				t.Errorf("to %s: %v", to, err)
			}
			b = new(nft.Batch)
			b.Table(nft.IPv6, "tandem_test", 0)
			b.Chain(nft.IPv6, "tandem_test", nft.Chain{Name: "in", Hook: nft.HookIn})
			b.Rule(nft.IPv6, "tandem_test", "in", forward)
			if err := c.Commit(b); !errors.Is(err, nft.ErrNotFound) && !errors.Is(err, nft.ErrUnsupported) {
				t.Errorf("in another family: %v, want an error with a name", err)
			}
			if err := c.Remove(nft.Netdev, "tandem_test"); err != nil {
				t.Error(err)
			}
		}
	})
}

// A kernel that refuses a table's flags also answers "no such table" for each chain and rule of the batch. None of
// these answers may be taken for the answer to the next batch, however busy the host is.
func TestErrorsOfARefusedBatchDoNotReachTheNextOne(t *testing.T) {
	inHost(t, func() {
		c := open(t)
		c.Stall(50 * time.Millisecond)
		const unknownFlag = 1 << 20
		if err := c.Commit(dropDiscard(unknownFlag)); err == nil {
			t.Error("the kernel accepted an unknown flag")
		}
		if err := c.Commit(dropDiscard(0)); err != nil {
			t.Errorf("the next batch: %v", err)
		}
	})
}

func TestAnAnswerThatWasNotReadInTimeDoesNotReachTheNextRequest(t *testing.T) {
	inHost(t, func() {
		c := open(t)
		if err := c.Commit(dropDiscard(0)); err != nil {
			t.Fatal(err)
		}
		if err := c.TablesTooLate(); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("the request that is late: %v", err)
		}
		if tables, err := c.Tables(); err != nil || len(tables) != 1 {
			t.Errorf("the next request: %v, %v", tables, err)
		}
	})
}
