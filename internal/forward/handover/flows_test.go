package handover

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/checksum"
)

func TestAFlowTableIsBounded(t *testing.T) {
	book := new(FlowTable)
	add := func(peer string, from, n int) {
		t.Helper()
		var b Batch
		for i := range n {
			client := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, byte((from + i) >> 16), byte((from + i) >> 8), byte(from + i)}), 1000)
			b.Added = append(b.Added, Flow{Client: client, Server: netip.MustParseAddrPort("192.0.2.1:80")})
		}
		for _, m := range b.encode() {
			if err := book.Apply(peer, m); err != nil {
				t.Fatal(err)
			}
		}
	}
	add("a", 0, maxTableFlows+10)
	add("a", 0, 5) // the table knows these already, so they need no room
	if n, dropped := book.Known("a"); n != maxTableFlows || dropped != 10 {
		t.Errorf("%d known, %d dropped", n, dropped)
	}
	for i := range maxTablePeers + 3 {
		add(fmt.Sprint(i), 0, 1)
	}
	if n, dropped := book.Known(fmt.Sprint(maxTablePeers + 2)); n != 0 || dropped != 10+4 {
		t.Errorf("a peer too many: %d known, %d dropped in all", n, dropped)
	}
	book.Forget("a")
	add("late", 0, 1)
	if n, _ := book.Known("late"); n != 1 {
		t.Error("there is no room for another peer after one was forgotten")
	}
	if err := book.Apply("late", []byte("nonsense")); err == nil {
		t.Error("nonsense is no error")
	}
	if n, _ := book.Known("late"); n != 1 {
		t.Error("nonsense has changed the book")
	}
}

func TestTakeTakesTheVIPsOnly(t *testing.T) {
	book := new(FlowTable)
	four, six := someFlow(0), someFlow(1)
	for _, m := range (Batch{Added: []Flow{four, six}}).encode() {
		if err := book.Apply("a", m); err != nil {
			t.Fatal(err)
		}
	}
	mapped := []netip.Addr{netip.AddrFrom16(four.Server.Addr().As16())}
	if got := book.Take("b", mapped); got != nil {
		t.Errorf("another peer's: %v", got)
	}
	if got := book.Take("a", mapped); !slices.Equal(got, []Flow{four}) {
		t.Errorf("took %v, want %v", got, four)
	}
	if got := book.Take("a", mapped); got != nil {
		t.Errorf("took twice: %v", got)
	}
	if n, _ := book.Known("a"); n != 1 {
		t.Errorf("%d are left, want one", n)
	}
}

func TestAnACKIsAWholePacket(t *testing.T) {
	for i := range 2 {
		w := someFlow(i)
		p := toClient(w, bareACK, 0x01020304, 0x05060708)
		var pseudo, tcp []byte
		if w.Client.Addr().Is4() {
			if checksum.Internet(p[:20]) != 0 || int(binary.BigEndian.Uint16(p[2:])) != len(p) {
				t.Errorf("IPv4 header % x", p[:20])
			}
			pseudo, tcp = slices.Clone(p[12:20]), p[20:]
		} else {
			if int(binary.BigEndian.Uint16(p[4:])) != len(p)-40 || p[0] != 0x60 || p[6] != 6 {
				t.Errorf("IPv6 header % x", p[:40])
			}
			pseudo, tcp = slices.Clone(p[8:40]), p[40:]
		}
		ends := slices.Concat(w.Server.Addr().AsSlice(), w.Client.Addr().AsSlice())
		if !slices.Equal(pseudo, ends) {
			t.Errorf("addresses % x, want % x", pseudo, ends)
		}
		pseudo = append(pseudo, 0, 6, 0, byte(len(tcp)))
		if sum := checksum.Internet(append(pseudo, tcp...)); sum != 0 {
			t.Errorf("checksum is off by %x", sum)
		}
		want := binary.BigEndian.AppendUint16(nil, w.Server.Port())
		want = binary.BigEndian.AppendUint16(want, w.Client.Port())
		want = append(want, 1, 2, 3, 4, 5, 6, 7, 8, 0x50, 0x10)
		if !slices.Equal(tcp[:14], want) {
			t.Errorf("TCP header % x, want % x", tcp[:14], want)
		}
	}
}

func TestTheRateIsKeptAfterABurst(t *testing.T) {
	for _, c := range []struct {
		n, rate int
		want    time.Duration
	}{
		{0, 10_000, 0},
		{tickleBurst - 1, 10_000, 0},
		{tickleBurst, 10_000, 100 * time.Microsecond},
		{tickleBurst + 9_999, 10_000, time.Second},
		{tickleBurst, 1, time.Second},
		{1 << 20, 1, (1<<20 - tickleBurst + 1) * time.Second},
	} {
		if got := dueAfter(c.n, c.rate); got != c.want {
			t.Errorf("packet %d at %d/s: after %v, want %v", c.n, c.rate, got, c.want)
		}
	}
}

// someFlow returns the i-th connection. There are two servers for each address family.
func someFlow(i int) Flow {
	server, client := netip.MustParseAddr("192.0.2.1"), netip.AddrFrom4([4]byte{198, 51, byte(i >> 8), byte(i)})
	if i%2 == 1 {
		server = netip.MustParseAddr("2001:db8::1")
		client = netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 1, 14: byte(i >> 8), 15: byte(i)})
	}
	return Flow{
		Client: netip.AddrPortFrom(client, uint16(1024+i)),
		Server: netip.AddrPortFrom(server, uint16(80+i/2%2)),
	}
}

func decodeAll(t testing.TB, messages [][]byte) (all Batch) {
	t.Helper()
	for i, m := range messages {
		if len(m) > MaxBatch {
			t.Errorf("message %d has %d bytes; at most %d are allowed", i, len(m), MaxBatch)
		}
		b, err := DecodeBatch(m)
		if err != nil {
			t.Fatal(err)
		}
		if b.Reset && i > 0 {
			t.Errorf("message %d voids those before it", i)
		}
		all.Reset = all.Reset || b.Reset
		all.Added, all.Gone = append(all.Added, b.Added...), append(all.Gone, b.Gone...)
	}
	return all
}

func TestABatchComesOutAsItWentIn(t *testing.T) {
	for _, n := range []int{0, 1, 2, 7, 1000, 5000} {
		var b Batch
		b.Reset = n%2 == 0
		for i := range n {
			b.Added = append(b.Added, someFlow(i))
			b.Gone = append(b.Gone, someFlow(n+i))
		}
		slices.SortFunc(b.Added, byServer)
		messages := b.encode()
		if got := decodeAll(t, messages); !reflect.DeepEqual(got, b) {
			t.Errorf("%d: another batch came out", n)
		}
		if n == 0 && len(messages) != 1 {
			t.Errorf("a reset to nothing is %d messages, want one", len(messages))
		}
	}
	if got := (Batch{}).encode(); got != nil {
		t.Errorf("no change is said in %d messages", len(got))
	}
	var four Batch
	for i := range 1000 {
		four.Added = append(four.Added, someFlow(2*i))
	}
	slices.SortFunc(four.Added, byServer)
	if size := len(four.encode()[0]); size > 6*1000+50 {
		t.Errorf("1000 clients of one VIP take %d bytes", size)
	}
}

func TestImplausibleFlowsAreRefused(t *testing.T) {
	good := (Batch{Added: []Flow{someFlow(0)}}).encode()[0]
	spoiled := func(f func(m []byte) []byte) []byte { return f(slices.Clone(good)) }
	for name, m := range map[string][]byte{
		"empty":          {},
		"version":        spoiled(func(m []byte) []byte { m[0] = 9; return m }),
		"flags":          spoiled(func(m []byte) []byte { m[1] = 0x80; return m }),
		"kind":           spoiled(func(m []byte) []byte { m[2] = 4; return m }),
		"no clients":     spoiled(func(m []byte) []byte { return append(m[:9], 0, 0) }),
		"too few":        spoiled(func(m []byte) []byte { m[10] = 2; return m }),
		"cut":            good[:len(good)-1],
		"cut run":        good[:5],
		"multicast":      spoiled(func(m []byte) []byte { m[11] = 224; return m }),
		"loopback":       spoiled(func(m []byte) []byte { m[11] = 127; return m }),
		"broadcast":      spoiled(func(m []byte) []byte { copy(m[11:], []byte{255, 255, 255, 255}); return m }),
		"port 0":         spoiled(func(m []byte) []byte { m[15], m[16] = 0, 0; return m }),
		"port 0 there":   spoiled(func(m []byte) []byte { m[7], m[8] = 0, 0; return m }),
		"client is VIP":  spoiled(func(m []byte) []byte { copy(m[11:15], m[3:7]); return m }),
		"over the bound": append(slices.Clone(good), bytes.Repeat(good[2:], MaxBatch/len(good[2:]))...),
	} {
		if b, err := DecodeBatch(m); err == nil {
			t.Errorf("%s: %d added and %d gone", name, len(b.Added), len(b.Gone))
		}
	}
}

func FuzzDecodeBatch(f *testing.F) {
	var b Batch
	for i := range 9 {
		b.Added, b.Gone = append(b.Added, someFlow(i)), append(b.Gone, someFlow(100+i))
	}
	f.Add(b.encode()[0])
	f.Add(Batch{Reset: true}.encode()[0])
	f.Fuzz(func(t *testing.T, data []byte) {
		b, err := DecodeBatch(data)
		if err != nil {
			return
		}
		if got := decodeAll(t, b.encode()); !reflect.DeepEqual(got, b) {
			t.Errorf("%+v became %+v", b, got)
		}
		for _, w := range slices.Concat(b.Added, b.Gone) {
			if !w.plausible() {
				t.Errorf("%+v was let through", w)
			}
			toClient(w, bareACK, 1, 2) // must not panic on any flow that was decoded
		}
	})
}

// A peer that gets all messages knows the same connections as the node, whatever opens, closes, or is repeated.
// A peer that has lost messages does so after the next full list.
func TestAFlowTableFollowsTheDiffs(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	now := time.Unix(1000, 0)
	l, book := newDiffer(150), new(FlowTable)
	live := map[Flow]bool{}
	list := func(lose bool) {
		l.begin()
		for w := range live {
			l.add(w)
		}
		for _, m := range l.end(now).encode() {
			if lose {
				l.needFull = true
				continue
			}
			if err := book.Apply("peer", m); err != nil {
				t.Fatal(err)
			}
		}
		now = now.Add(time.Second)
	}
	same := func(when string) {
		t.Helper()
		if !maps.EqualFunc(book.peers["peer"], l.known, func(idleMark, listed) bool { return true }) {
			t.Fatalf("%s: the peer knows %d connections, this node told of %d", when, len(book.peers["peer"]), len(l.known))
		}
		for w := range l.known {
			if !live[w] {
				t.Fatalf("%s: %v is known, and gone", when, w)
			}
		}
		if want := min(150, len(live)); len(l.known) != want || l.leftOut != len(live)-want {
			t.Fatalf("%s: of %d connections %d are known and %d left out", when, len(live), len(l.known), l.leftOut)
		}
	}
	for round := range 300 {
		for range 40 {
			if w := someFlow(rng.IntN(400)); rng.IntN(2) == 0 {
				live[w] = true
			} else {
				delete(live, w)
			}
		}
		lose := round%20 == 13
		list(lose)
		if list(false); !l.needFull { // a second list: an ended connection makes room only for the next one
			same(fmt.Sprintf("round %d", round))
		}
	}
	now = now.Add(fullEvery)
	l.needFull = true
	list(false)
	list(false)
	same("at the end")
}

func TestFullListsAreRateLimited(t *testing.T) {
	now := time.Unix(1000, 0)
	l := newDiffer(10)
	full := 0
	for range 100 {
		l.begin()
		l.add(someFlow(1))
		if l.end(now).Reset {
			full++
		}
		l.needFull = true
		now = now.Add(100 * time.Millisecond)
	}
	if full != 2 {
		t.Errorf("everything was said %d times in 10 s, want 2", full)
	}
}
