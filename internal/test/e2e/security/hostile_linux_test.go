package security

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// Why a keeper refuses a datagram, in the words of its status.
const (
	notAnAdvert  = "not an advert"
	cutShort     = "advert cut short"
	tooLong      = "advert too long"
	otherVersion = "advert of another version"
	unknownFlags = "advert with unknown flags"
	unsealed     = "advert without authentication, but this node has a key"
	otherKey     = "advert sealed with another key, or altered"
	noSession    = "no session with this node yet, or a datagram of another one: an exchange is due"
	ownDatagram  = "this node's own datagram"
	repeated     = "advert repeated or overtaken by a later one"
	notAsked     = "answer to no question that waits for one"
	tooManyHello = "too many exchanges in one second"
	tooManyAsked = "too many questions in one second"
)

// each is how many datagrams of each kind are sent from each address, slowly enough that none is
// lost.
const each = 20

// hostile is a kind of datagram that a third host sends, and why it is refused.
type hostile struct {
	what, why string
	b         []byte
}

// with returns a copy of b with one byte changed; negative numbers count from the end.
func with(b []byte, i int, to byte) []byte {
	b = slices.Clone(b)
	b[(i+len(b))%len(b)] = to
	return b
}

// hostileKinds makes every kind from recorded datagrams, of the backup's earlier life and of now.
func hostileKinds(tp *tap, active, backup netip.Addr, before []datagram, restarted, since time.Time) []hostile {
	advert := tp.last(kindAdvert, backup, active, since)
	own := tp.last(kindAdvert, active, backup, since)
	hello := tp.last(kindHello, backup, active, restarted)
	answer := tp.last(kindAnswer, active, backup, since)
	question := tp.last(kindQuestion, backup, active, since)
	kinds := []hostile{
		{"garbage", notAnAdvert, bytes.Repeat([]byte("garbage "), 8)},
		{"nothing", cutShort, nil},
		{"three bytes of an advert", cutShort, advert[:3]},
		{"an advert without its tag", cutShort, advert[:30]},
		{"an advert that is too long", tooLong, append(slices.Clone(advert), make([]byte, 1200)...)},
		{"another version", otherVersion, with(advert, 2, 9)},
		{"unknown flags", unknownFlags, with(advert, 3, 0x81)},
		{"an unsealed advert", unsealed, with(advert, 3, kindAdvert-1)},
		{"an unsealed question", unsealed, with(question, 3, kindQuestion-1)},
		{"an altered advert", otherKey, with(advert, -1, advert[len(advert)-1]+1)},
		{"an altered question", otherKey, with(question, -1, question[len(question)-1]+1)},
		{"a forged hello", otherKey, with(hello, -1, hello[len(hello)-1]+1)},
		{"a replayed advert", repeated, advert},
		{"this node's own advert", ownDatagram, own},
		{"this node's own answer", ownDatagram, answer},
		{"this node's own hello", ownDatagram, tp.last(kindHello, active, backup, restarted)},
	}
	// The following datagrams make the two agree on new sessions, and datagrams of old sessions no
	// longer count.
	kinds = append(
		kinds,
		hostile{"an advert under an unknown session", noSession, with(advert, 12, advert[12]+1)},
		hostile{"a question under an unknown session", noSession, with(question, 12, question[12]+1)},
	)
	for _, d := range before {
		kinds = append(kinds, hostile{fmt.Sprintf("kind %d of a session before", d.kind()), noSession, d.b})
	}
	return kinds
}

// A third host sends hostile datagrams, in its own name and in others'. They are counted by reason,
// the VIP does not move, and the balancers still hear each other (E2).
func TestE2HostileDatagramsAreCountedAndHarmless(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s, active := rig.NewKeyedPair(t)
	backup := rig.Other(active)
	addr := func(lb string) netip.Addr { return netip.AddrFrom4([4]byte{192, 168, 42, byte(rig.Numbers[lb])}) }
	tp := startTap(s, active)
	began := time.Now()
	var before []datagram
	for _, kind := range []byte{kindAdvert, kindQuestion} {
		before = append(before, datagram{b: tp.last(kind, addr(backup), addr(active), began)})
	}
	restarted := time.Now()
	s.Restart(backup)
	s.UntilHeard(backup, "backup")
	was := s.UntilHeard(active, "active")

	hello := tp.last(kindHello, addr(backup), addr(active), restarted)
	a := newAttacker(s, s.Client, addr(active), addr("client"), addr(backup))
	want := map[string]uint64{}
	var sent time.Time
	send := func(since time.Time) {
		clear(want)
		for _, k := range hostileKinds(tp, addr(active), addr(backup), before, restarted, since) {
			for range each {
				a.send(k.b)
				time.Sleep(100 * time.Microsecond)
			}
			want[k.why] += uint64(each * len(a.as))
		}
		sent = time.Now()
	}
	send(restarted)
	s.Until("each datagram is counted by its reason", func() (bool, string) {
		if time.Since(sent) > 3*time.Second { // the recorded datagrams may be of a session that did not last: send new ones
			send(sent)
		}
		st, err := s.Status(active)
		if err != nil {
			return false, err.Error()
		}
		for why, n := range want {
			if got := st.Adverts.Refused[why] - was.Adverts.Refused[why]; got < n {
				return false, fmt.Sprintf("%d refused as %q, want %d", got, why, n)
			}
		}
		return true, ""
	})
	replayAnswer(s, newAttacker(s, s.Client, addr(backup), addr("client"), addr(active)), tp, addr(active), addr(backup), backup)
	flood(s, a, active, func() []byte { return tp.last(kindQuestion, addr(backup), addr(active), time.Now()) }, hello)
	want[tooManyHello], want[tooManyAsked] = 1, 1

	st := s.UntilHeard(active, "active")
	if got, was := st.Groups[0].Epoch, was.Groups[0].Epoch; got != was {
		t.Errorf("epoch %d, before %d: the VIP moved", got, was)
	}
	for why := range st.Adverts.Refused {
		if want[why] == 0 && was.Adverts.Refused[why] == 0 {
			t.Errorf("%d datagrams were refused for a reason that was not expected: %q", st.Adverts.Refused[why], why)
		}
	}
	s.Stays(active, 200*time.Millisecond)
	if most := s.MostOwners(began); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
	s.UntilServedBy("web1", "web2")
}

// replayAnswer sends a balancer an answer that it has already got: at once, and again when it is too
// late.
func replayAnswer(s *rig.Site, a *attacker, tp *tap, from, to netip.Addr, lb string) {
	s.T.Helper()
	for _, why := range []string{repeated, notAsked} {
		answer := tp.last(kindAnswer, from, to, time.Now())
		s.Until("a replayed answer is refused as: "+why, func() (bool, string) {
			a.send(answer)
			st, err := s.Status(lb)
			if err != nil {
				return false, err.Error()
			}
			return st.Adverts.Refused[why] > 0, fmt.Sprint(st.Adverts.Refused)
		})
	}
}

// flood sends genuine datagrams that need an answer, as fast as possible. The keeper must bound its
// answers, and must not grow.
func flood(s *rig.Site, a *attacker, lb string, question func() []byte, hello []byte) {
	s.T.Helper()
	before := s.UntilHeard(lb, "active")
	burst := 20
	send := func(span time.Duration, what ...[]byte) {
		for end := time.Now().Add(span); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
			for range burst {
				for _, b := range what {
					a.send(b)
				}
			}
		}
	}
	var after rig.Status
	var heard uint64
	s.Until("the flood is counted, and the backup is heard through it", func() (bool, string) {
		if after.Adverts.Refused[tooManyAsked] == 0 {
			send(time.Second, question())
		} else {
			send(time.Second, hello) // this makes new sessions, in which the question no longer counts
		}
		burst = min(2*burst, 320) // a busy machine may have sent too few in a second
		var err error
		if after, err = s.Status(lb); err != nil {
			return false, err.Error()
		}
		r := after.Adverts.Refused
		heard = after.Adverts.Heard - before.Adverts.Heard
		return r[tooManyHello] > 0 && r[tooManyAsked] > 0 && heard >= 6, fmt.Sprintf("%d adverts were heard, and %v refused", heard, r)
	})
	rss := func(st rig.Status) int64 {
		for _, p := range st.Processes {
			if p.Name == "keeper" {
				return p.RSS
			}
		}
		return 0
	}
	// The keeper lets 32 MB of garbage gather (spareHeap in internal/daemon/keeper).
	if grown := rss(after) - rss(before); grown > (32+16)<<20 {
		s.T.Errorf("the keeper has grown by %d bytes", grown)
	}
	s.T.Logf("%d adverts heard meanwhile; refused %v; the keeper grew by %d KiB", heard, after.Adverts.Refused, (rss(after)-rss(before))>>10)
}

// advertPort is where balancers receive adverts.
const advertPort = 7947

// datagram is a recorded datagram of the balancers.
type datagram struct {
	at       time.Time
	from, to netip.Addr
	b        []byte
}

// The kinds of datagram, by their fourth byte.
const (
	kindAdvert   = 1 // sealed, and nothing else
	kindAnswer   = 3
	kindQuestion = 5
	kindHello    = 9
)

func (d datagram) kind() byte { return d.b[3] }

// A tap records what a host sends and receives on the advert port, like an attacker on the wire.
type tap struct {
	t   testing.TB
	mu  sync.Mutex // protects got
	got []datagram // the latest, at most tapMax
}

const tapMax = 4096

// startTap taps a host until the end of the test.
func startTap(s *rig.Site, host string) *tap {
	s.T.Helper()
	var fd int
	err := s.Hosts[host].Do(func() error {
		ifi, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		all := binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL})
		if fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, int(all)); err != nil {
			return err
		}
		return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: ifi.Index})
	})
	if err != nil {
		s.T.Fatal(err)
	}
	unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 20000})
	tp, stop, done := &tap{t: s.T}, make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		defer unix.Close(fd)
		tp.run(fd, stop)
	}()
	s.T.Cleanup(func() { close(stop); <-done })
	return tp
}

func (tp *tap) run(fd int, stop <-chan struct{}) {
	buf := make([]byte, 2048)
	for {
		select {
		case <-stop:
			return
		default:
		}
		n, _, err := unix.Recvfrom(fd, buf, 0)
		if err != nil {
			continue // nothing has come within 20 ms
		}
		if d, ok := parseUDP(buf[:n]); ok {
			tp.mu.Lock()
			if len(tp.got) >= tapMax {
				tp.got = slices.Delete(tp.got, 0, tapMax/2)
			}
			tp.got = append(tp.got, d)
			tp.mu.Unlock()
		}
	}
}

// parseUDP reads an IPv4 packet that goes to or comes from the adverts' port.
func parseUDP(b []byte) (datagram, bool) {
	if len(b) < 20 || b[0]>>4 != 4 || b[9] != unix.IPPROTO_UDP {
		return datagram{}, false
	}
	head := int(b[0]&15) * 4
	if len(b) < head+8 {
		return datagram{}, false
	}
	udp := b[head:]
	if binary.BigEndian.Uint16(udp) != advertPort && binary.BigEndian.Uint16(udp[2:]) != advertPort {
		return datagram{}, false
	}
	payload := slices.Clone(udp[8:])
	if len(payload) < 36 || payload[0] != 'T' || payload[1] != 'A' {
		return datagram{}, false
	}
	return datagram{time.Now(), netip.AddrFrom4([4]byte(b[12:])), netip.AddrFrom4([4]byte(b[16:])), payload}, true
}

// last returns the latest datagram of that kind since then, and waits for one if there is none.
func (tp *tap) last(kind byte, from, to netip.Addr, since time.Time) []byte {
	tp.t.Helper()
	var found []byte
	testenv.Until(tp.t, fmt.Sprintf("a datagram of kind %d goes from %s to %s", kind, from, to), func() bool {
		tp.mu.Lock()
		defer tp.mu.Unlock()
		for _, d := range slices.Backward(tp.got) {
			if d.kind() == kind && d.from == from && d.to == to && d.at.After(since) {
				found = slices.Clone(d.b)
				return true
			}
		}
		return false
	})
	return found
}

// An attacker is a third host that sends datagrams to a balancer's advert port, from its own address
// or with a forged one.
type attacker struct {
	t  testing.TB
	to netip.Addr
	fd int // raw
	as []netip.Addr
}

func newAttacker(s *rig.Site, h *lab.Host, to netip.Addr, as ...netip.Addr) *attacker {
	s.T.Helper()
	a := &attacker{t: s.T, to: to, as: as}
	err := h.Do(func() (err error) {
		a.fd, err = unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
		return err
	})
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(func() { unix.Close(a.fd) })
	return a
}

// send sends a datagram once from each address. It never blocks for long: the kernel drops what is
// too much.
func (a *attacker) send(b []byte) {
	a.t.Helper()
	for _, from := range a.as {
		packet := ipv4UDP(from, a.to, b)
		if err := unix.Sendto(a.fd, packet, 0, &unix.SockaddrInet4{Addr: a.to.As4()}); err != nil && err != unix.ENOBUFS {
			a.t.Fatal(fmt.Errorf("send as %s: %w", from, err))
		}
	}
}

// ipv4UDP wraps a datagram. The kernel fills in the IP checksum; UDP's may be left out.
func ipv4UDP(from, to netip.Addr, b []byte) []byte {
	p := make([]byte, 28, 28+len(b))
	p[0], p[8], p[9] = 0x45, 64, unix.IPPROTO_UDP
	binary.BigEndian.PutUint16(p[2:], uint16(28+len(b)))
	copy(p[12:], from.AsSlice())
	copy(p[16:], to.AsSlice())
	binary.BigEndian.PutUint16(p[20:], advertPort)
	binary.BigEndian.PutUint16(p[22:], advertPort)
	binary.BigEndian.PutUint16(p[24:], uint16(8+len(b)))
	return append(p, b...)
}

// impostors are agents on a host that may gossip, but has no balancer key. They use the names of
// both balancers and of an app, and the address of another host.
var impostors = [][]string{{"--name", "lb1"}, {"--name", "lb2"}, {"--name", "web1-3000"}, {"--name", "evil", "--addr", "192.168.42.21"}}

// A host that may gossip can use another member's name, speak for another address, and send rubbish
// to the gossip port. None of that moves a VIP, ends a process, or attracts a request.
func TestAnImpostorMovesNothingAndIsServedNothing(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s, active := rig.NewKeyedPair(t)
	was, began := map[string]rig.Status{}, time.Now()
	for _, lb := range rig.Balancers {
		st, err := s.Status(lb)
		if err != nil {
			t.Fatal(err)
		}
		was[lb] = st
	}
	s.Start("web3", "webapp", "--listen", ":3000", "--name", "evil")
	for _, as := range impostors {
		s.Start("web3", append([]string{"agent", "--pool", "web", "--port", "3000", "--join", "192.168.42.11,192.168.42.12"}, as...)...)
	}
	for _, lb := range rig.Balancers {
		sendGarbage(s, netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 168, 42, byte(rig.Numbers[lb])}), 7946))
	}
	for _, lb := range rig.Balancers {
		s.Until(lb+" tells its operator of the impostors", func() (bool, string) {
			log := s.Logs[lb].String()
			return strings.Contains(log, "another live member uses this node's name") &&
				strings.Contains(log, "two live members use one name") && strings.Contains(log, "an address that is not its own"), log
		})
	}
	for range 40 {
		if app, err := s.Get(); err != nil || app != "web1" && app != "web2" {
			t.Errorf("a request was answered by %q, %v", app, err)
		}
	}
	for _, lb := range rig.Balancers {
		st, err := s.Status(lb)
		if err != nil {
			t.Fatal(err)
		}
		if st.Groups[0].Epoch != was[lb].Groups[0].Epoch || st.Groups[0].State != was[lb].Groups[0].State {
			t.Errorf("%s: %+v, before %+v", lb, st.Groups[0], was[lb].Groups[0])
		}
		for i, p := range st.Processes {
			if p.PID != was[lb].Processes[i].PID {
				t.Errorf("%s: the %s has been started again", lb, p.Name)
			}
		}
	}
	s.Stays(active, 200*time.Millisecond)
	if most := s.MostOwners(began); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

// sendGarbage sends invalid gossip, by datagram and by stream. Some of it begins like real gossip.
func sendGarbage(s *rig.Site, to netip.AddrPort) {
	s.T.Helper()
	for i := range 200 {
		sum := sha256.Sum256(fmt.Append(nil, i))
		b := append([]byte{byte(i % 16), 244, 6, 't', 'a', 'n', 'd', 'e', 'm'}[i%2:], sum[:]...)
		network := "udp"
		if i%10 == 0 {
			network = "tcp"
		}
		c, err := s.Hosts["web3"].Dial(s.T.Context(), network, to)
		if err != nil {
			s.T.Fatal(err)
		}
		_, _ = c.Write(b) // the other side may have closed it already
		c.Close()
	}
}

// A pair with keys works like one without: the two agree on a session at once, whichever of them
// starts or restarts.
func TestE2APairWithKeysTakesOver(t *testing.T) {
	rig.Tagged(t, rig.Smoke)
	s, active := rig.NewKeyedPair(t)
	if st := s.UntilHeard(active, "active"); !st.Authenticated {
		t.Error("adverts are unauthenticated in spite of a key")
	}
	killed := time.Now()
	s.Kill(s.Process(active, "keeper"))
	s.UntilOwnedBy(rig.Other(active))
	s.UntilServedBy("web1", "web2")
	if err := s.Ended(active); err == nil {
		t.Fatal("the killed keeper ended well")
	}
	s.StartLB(active)
	s.UntilHeard(active, "backup")
	s.UntilHeard(rig.Other(active), "active")
	s.Stays(rig.Other(active), 500*time.Millisecond)
	if most := s.MostOwners(killed); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
	s.Power(rig.Other(active), false)
	s.UntilOwnedBy(active)
	s.UntilServedBy("web1", "web2")
}

// Keys rotate without a gap: a node that restarts with the next list still hears the one with the
// old list (E2).
func TestE2KeysRotateOneNodeAtATime(t *testing.T) {
	s, active := rig.NewKeyedPair(t)
	began := time.Now()
	for _, keys := range [][]string{{rig.Key('a'), rig.Key('b')}, {rig.Key('b'), rig.Key('a')}, {rig.Key('b')}} {
		s.Conf = s.KeyedConf(keys...)
		backup := rig.Other(active)
		s.Restart(backup)
		s.UntilHeard(backup, "backup")
		s.UntilHeard(active, "active")
		s.Restart(active) // it hands over
		st := s.UntilHeard(backup, "active")
		if reason := st.Groups[0].Reason; !strings.Contains(reason, "handover") && !strings.Contains(reason, "yield") {
			t.Errorf("%s is active since %q; want that it was asked to", backup, reason)
		}
		s.UntilHeard(active, "backup")
		active = backup
	}
	if most := s.MostOwners(began); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

// A backup that starts while it and the active cannot reach each other agrees on a session with it
// through members of the cluster, and so learns that there is an active (E2, E4).
func TestE2ASessionIsAgreedThroughMembersToo(t *testing.T) {
	s := rig.NewSite(t)
	// web1's agent passes on what the balancers ask each other.
	s.Conf = rig.PairConf(rig.RelayedAdverts + fmt.Sprintf("\nbalancer_key_file = %q", s.KeyFile("key", rig.Key('a'))))
	s.Conf = strings.Replace(s.Conf, `"192.168.42.12"]`, `"192.168.42.12", "192.168.42.21"]`, 1)
	active := s.Pair()
	backup := rig.Other(active)
	s.Signal(backup, syscall.SIGTERM)
	if err := s.Ended(backup); err != nil {
		t.Fatal(err)
	}
	cut := time.Now()
	if err := s.Hosts[active].CutLink(s.Hosts[backup]); err != nil {
		t.Fatal(err)
	}
	s.StartLB(backup)
	if st := s.UntilHeard(backup, "backup"); st.Groups[0].Active != active {
		t.Errorf("%s takes %q for active, want %s", backup, st.Groups[0].Active, active)
	}
	s.Stays(active, rig.RelayedTakeover)
	if err := s.Hosts[active].HealLink(s.Hosts[backup]); err != nil {
		t.Fatal(err)
	}
	s.Until("adverts come again", func() (bool, string) {
		st, err := s.Status(backup)
		return err == nil && st.Adverts.Heard > 0, fmt.Sprintf("%+v", st.Adverts)
	})
	s.Stays(active, 200*time.Millisecond)
	if most := s.MostOwners(cut); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}
}

// The gossip key is rotated while all members serve, and the new one outlives a restart with the old
// key file.
func TestGossipKeysAreRotatedUnderWay(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	dir := t.TempDir()
	key := func(name string) string { return filepath.Join(dir, name) }
	for _, name := range []string{"old", "new"} {
		if _, err := s.Tandem("client", "keygen", key(name)); err != nil {
			t.Fatal(err)
		}
	}
	startLB := func(h string) {
		s.Start(h, "lb", "--vip", rig.VIP.String(), "--join", "192.168.42.11,192.168.42.12", "--listen", ":80", "--pool", "web",
			"--gossip-key-file", key("old"), "--state", key("state-"+h), "--socket", key(h+".sock"))
	}
	startApp := func() {
		s.Start("web1", "agent", "--pool", "web", "--port", "3000", "--join", rig.VIP.String(), "--gossip-key-file", key("old"),
			"--keyring", key("ring-web1"), "--", os.Getenv(rig.BinaryVar), "webapp", "--listen", ":3000", "--name", "web1")
	}
	startLB("lb1")
	startLB("lb2")
	startApp()
	s.UntilServedBy("web1")
	type holders struct {
		Added   string
		Holders []struct {
			Name string
			Keys []string
			Kept bool
		}
	}
	keys := func(lb string, args ...string) (holders, error) {
		out, err := s.Tandem(lb, append(append([]string{"keys"}, args...), "--json", "--socket", key(lb+".sock"))...)
		var h holders
		if err == nil {
			err = json.Unmarshal([]byte(out), &h)
		}
		return h, err
	}
	var before holders
	s.Until("all three hold the old key", func() (bool, string) {
		var err error
		before, err = keys("lb1", "list")
		return err == nil && len(before.Holders) == 3, fmt.Sprint(before, err)
	})
	old := before.Holders[0].Keys[0]
	added, err := keys("lb1", "add", key("new"))
	if err != nil || added.Added == "" {
		t.Fatalf("add: %+v, %v", added, err)
	}
	if _, err := keys("lb2", "remove", old); err == nil || !strings.Contains(err.Error(), "use another key first") {
		t.Errorf("the key in use was removed, or %v", err)
	}
	if _, err := keys("lb2", "use", added.Added); err != nil {
		t.Fatal(err)
	}
	after, err := keys("lb1", "remove", old)
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range after.Holders {
		if len(h.Keys) != 1 || h.Keys[0] != added.Added || !h.Kept {
			t.Errorf("afterwards %+v", h)
		}
	}
	for _, h := range []string{"web1", "lb1"} {
		s.Signal(h, syscall.SIGTERM)
		if err := s.Ended(h); err != nil {
			t.Errorf("%s: %v", h, err)
		}
	}
	startLB("lb1")
	startApp()
	s.UntilServedBy("web1")
	s.Until("all three hold the new key", func() (bool, string) {
		again, err := keys("lb1", "list")
		for _, h := range again.Holders {
			if len(h.Keys) != 1 || h.Keys[0] != added.Added {
				return false, fmt.Sprint(again)
			}
		}
		return err == nil && len(again.Holders) == 3, fmt.Sprint(again, err)
	})
	for _, name := range []string{"old", "new"} {
		secret, err := os.ReadFile(key(name))
		if err != nil {
			t.Fatal(err)
		}
		for host, log := range s.Logs {
			if strings.Contains(log.String(), strings.TrimSpace(string(secret))) {
				t.Errorf("the log of %s holds a key", host)
			}
		}
	}
}

// After a rotation the operator has put the new key into the key file, and reloaded. When the control
// process restarts after yet another rotation, it uses the newest key.
func TestARestartedControlProcessUsesTheNewestGossipKey(t *testing.T) {
	s := rig.NewSite(t)
	dir := t.TempDir()
	key := func(name string) string { return filepath.Join(dir, name) }
	do := func(args ...string) string {
		t.Helper()
		out, err := s.Tandem("lb1", args...)
		if err != nil {
			t.Fatalf("tandem %v: %v", args, err)
		}
		return out
	}
	do("keygen", key("gossip"))
	s.Configured("lb1", fmt.Sprintf(`
[[vip]]
address = "192.168.42.42"
[cluster]
gossip_key_file = %q
[control]
state_dir = %q
`, key("gossip"), key("state")))
	s.UntilOwnedBy("lb1")
	held := func() (string, error) {
		out, err := s.Tandem("lb1", "keys", "list", "--json")
		var list struct{ Holders []struct{ Keys []string } }
		if err == nil {
			err = json.Unmarshal([]byte(out), &list)
		}
		if err != nil || len(list.Holders) != 1 {
			return "", fmt.Errorf("%q: %w", out, err)
		}
		return strings.Join(list.Holders[0].Keys, " "), nil
	}
	rotate := func(to string) (now string) {
		t.Helper()
		old, err := held()
		if err != nil {
			t.Fatal(err)
		}
		do("keygen", key(to))
		var added struct{ Added string }
		if err := json.Unmarshal([]byte(do("keys", "add", key(to), "--json")), &added); err != nil {
			t.Fatal(err)
		}
		do("keys", "use", added.Added)
		do("keys", "remove", old)
		return added.Added
	}
	rotate("second")
	if err := os.Rename(key("second"), key("gossip")); err != nil {
		t.Fatal(err)
	}
	do("reload")
	newest := rotate("third")
	s.Kill(s.Process("lb1", "control"))
	s.Until("the new control process holds the newest key", func() (bool, string) {
		keys, err := held()
		return keys == newest, fmt.Sprintf("%s, %v; want %s", keys, err, newest)
	})
}

// The control and proxy processes parse bytes from any host, so they must have no rights. The test
// reads their rights from the kernel, not from their own reports.
func TestControlAndProxyHoldNoRights(t *testing.T) {
	rig.Tagged(t, rig.Smoke, rig.Rights)
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.UntilOwnedBy("lb1")
	uids := map[string]string{}
	for _, name := range []string{"control", "proxy"} {
		pid := s.Process("lb1", name)
		if got := rig.ProcStatus(t, fmt.Sprintf("/proc/%d/status", pid))["Name"]; got != "tandem-"+name {
			t.Errorf("ps calls the %s process %q", name, got)
		}
		for _, tid := range s.Threads(pid) {
			st := rig.ProcStatus(t, fmt.Sprintf("/proc/%d/task/%s/status", pid, tid))
			for _, set := range []string{"CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb"} {
				if strings.Trim(st[set], "0") != "" {
					t.Errorf("thread %s of %s: %s is %s, want none", tid, name, set, st[set])
				}
			}
			if st["NoNewPrivs"] != "1" {
				t.Errorf("thread %s of %s: NoNewPrivs is %s, want 1", tid, name, st["NoNewPrivs"])
			}
			uids[name] = strings.Fields(st["Uid"])[0]
		}
	}
	st, err := s.Status("lb1")
	if err != nil {
		t.Fatal(err)
	}
	keeper := rig.ProcStatus(t, fmt.Sprintf("/proc/%d/status", s.Process("lb1", "keeper")))
	if keeper["Name"] != "tandem" {
		t.Errorf("ps calls the keeper %q", keeper["Name"])
	}
	// KILL, SETGID, SETUID, SETPCAP, NET_BIND_SERVICE, NET_ADMIN, NET_RAW, SYS_NICE.
	if got, want := keeper["CapEff"], "00000000008035e0"; got != want {
		t.Errorf("the keeper has the capabilities %s, want the eight it needs, %s", got, want)
	}
	for _, p := range st.Processes {
		if p.Name == "keeper" {
			continue
		}
		own := uids[p.Name] != strings.Fields(keeper["Uid"])[0]
		if p.OwnUser != own {
			t.Errorf("status says of %s own_user %v; the kernel says uid %s, keeper %s", p.Name, p.OwnUser, uids[p.Name], keeper["Uid"])
		}
		if !own && p.UserNote == "" {
			t.Errorf("%s shares the keeper's user and status does not say why", p.Name)
		}
		if !p.NoNew || strings.Trim(p.CapEff, "0") != "" {
			t.Errorf("status of %s is not what the kernel says: %+v", p.Name, p)
		}
	}
	if rig.SecondUser(t) && (uids["control"] == uids["proxy"] || uids["proxy"] == "0") {
		t.Errorf("there is a second user, and control and proxy run as %v", uids)
	}
}
