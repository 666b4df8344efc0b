package handover_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/segment"
	"github.com/tandem-lb/tandem/internal/sys/checksum"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

var webs = []netip.AddrPort{web4, web6}

func TestAConnectionToTheOldOwnerGoesOn(t *testing.T) {
	bed := newTestbed(t)
	for _, web := range webs {
		bed.point(bed.a)
		old := bed.dial(web)
		old.wantServer(bed.a)
		table := bed.forward(bed.b, bed.a)
		bed.point(bed.b)
		old.wantServer(bed.a)
		fresh := bed.dial(web)
		fresh.wantServer(bed.b)
		old.wantServer(bed.a)
		fresh.wantServer(bed.b)
		if st := stats(t, table); st.Forwarded == 0 {
			t.Errorf("%v: nothing was forwarded: %+v", web, st)
		}
		check(t, table.Close())
		check(t, table.Close())
		if _, err := table.Stats(); err == nil {
			t.Error("a closed table has statistics")
		}
		// Without a table, B resets connections that it does not know. Tables exist to prevent this.
		if who, err := old.exchange("hello"); err == nil {
			t.Errorf("%v: %s answered after the table was closed", web, who)
		}
	}
}

// An upload consists of many large segments. The kernel merges them on arrival, and must cut them again when it
// forwards them. The VIP moves in the middle of the upload.
func TestAnUploadLosesNoByte(t *testing.T) {
	bed := newTestbed(t)
	data := bytes.Repeat([]byte("0123456789abcdef"), 1<<20)
	for i, web := range webs {
		port := netip.AddrPortFrom(netip.Addr{}, uint16(8080+i)).Port()
		bed.point(bed.a)
		l, err := bed.a.Listen("tcp", netip.AddrPortFrom(netip.IPv6Unspecified(), port))
		check(t, err)
		sum := make(chan string, 1)
		go func() {
			c, err := l.Accept()
			if err != nil {
				sum <- err.Error()
				return
			}
			defer c.Close()
			h := sha256.New()
			n, err := io.Copy(h, c)
			sum <- fmt.Sprintf("%x of %d bytes (%v)", h.Sum(nil), n, err)
		}()
		k := bed.dial(netip.AddrPortFrom(web.Addr(), port))
		check(t, k.SetDeadline(time.Now().Add(testenv.Patience)))
		_, err = k.Write(data[:len(data)/2])
		check(t, err)
		table := bed.forward(bed.b, bed.a)
		bed.point(bed.b)
		_, err = k.Write(data[len(data)/2:])
		check(t, err)
		check(t, k.CloseWrite())
		want := fmt.Sprintf("%x of %d bytes (<nil>)", sha256.Sum256(data), len(data))
		if got := <-sum; got != want {
			t.Errorf("%v: A has %s, want %s", web, got, want)
		}
		if st := stats(t, table); st.Forwarded < 100 {
			t.Errorf("%v: %+v: the move came too late to prove anything", web, st)
		}
		check(t, table.Close())
	}
}

// If Open listed the connections before it watched for new ones, a connection that opens in between would be
// sent to the peer, which does not know it.
func TestAConnectionThatOpensMeanwhileIsNotLost(t *testing.T) {
	bed := newTestbed(t)
	for _, web := range webs {
		bed.point(bed.b)
		before := bed.dial(web)
		var during [2]*clientConn
		var table *handover.Table
		check(t, bed.b.Do(func() (err error) {
			table, err = handover.OpenWith(context.Background(), bed.config(bed.a), handover.Step{
				AfterWatch: func() { during[0] = bed.dial(web) },
				AfterList:  func() { during[1] = bed.dial(web) },
			})
			return err
		}))
		for _, k := range []*clientConn{before, during[0], during[1]} {
			k.wantServer(bed.b)
		}
		if st := stats(t, table); st.Forwarded != 0 {
			t.Errorf("%v: %+v: want nothing forwarded", web, st)
		}
		check(t, table.Close())
	}
}

func TestThreeMovesWithoutARing(t *testing.T) {
	bed := newTestbed(t)
	var all []*clientConn
	var owners []node
	open := func(owner node) {
		for _, web := range webs {
			k := bed.dial(web)
			k.wantServer(owner)
			all, owners = append(all, k), append(owners, owner)
		}
	}
	open(bed.a)
	toA := bed.forward(bed.b, bed.a)
	bed.point(bed.b)
	open(bed.b)
	toB := bed.forward(bed.a, bed.b)
	bed.point(bed.a)
	open(bed.a)
	next := bed.forward(bed.b, bed.a)
	check(t, toA.Close())
	bed.point(bed.b)
	open(bed.b)
	for i, k := range all {
		k.wantServer(owners[i])
	}
	// This segment belongs to no connection. B forwards it to A, and A does not send it back.
	for _, web := range webs {
		stranger := netip.AddrPortFrom(bed.client.own[map[bool]int{true: 0, false: 1}[web.Addr().Is4()]], 5)
		b, a := stats(t, next).Forwarded, stats(t, toB).Forwarded
		resets := counter(t, bed.a, "snmp", "Tcp", "OutRsts")
		bed.frame(bed.b.MAC(), segment.Build(stranger, web, segment.ACK, 1, 2))
		testenv.Until(t, "A resets it", func() bool { return counter(t, bed.a, "snmp", "Tcp", "OutRsts") > resets })
		// If they forwarded in a ring, the segment would go round until its hop limit of 64 ends it. Late ACKs
		// of the open connections may be among the packets that B has forwarded.
		b, a = stats(t, next).Forwarded-b, stats(t, toB).Forwarded-a
		if most := uint64(1 + len(all)); b < 1 || b > most || a != 0 {
			t.Errorf("%v: B has forwarded %d packets and A %d, want 1 to %d and none", web, b, a, most)
		}
	}
}

func TestTwoVIPsAndOnePortOfAClient(t *testing.T) {
	bed := newTestbed(t)
	from := func(web netip.AddrPort) *clientConn {
		var c net.Conn
		check(t, bed.client.Do(func() (err error) {
			d := net.Dialer{
				LocalAddr: &net.TCPAddr{Port: 4444}, Timeout: testenv.Patience,
				Control: func(_, _ string, raw syscall.RawConn) error {
					return raw.Control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) })
				},
			}
			c, err = d.Dial("tcp4", web.String())
			return err
		}))
		return bed.wrap(c)
	}
	k := from(web4)
	k.wantServer(bed.a)
	bed.forward(bed.b, bed.a)
	bed.point(bed.b)
	from(netip.AddrPortFrom(other4, 80)).wantServer(bed.b)
	k.wantServer(bed.a)
}

func TestAFullTableSendsNewConnectionsToThePeer(t *testing.T) {
	bed := newTestbed(t)
	cfg := bed.config(bed.a)
	cfg.MaxFlows = 1
	check(t, bed.b.Do(func() error {
		table, err := handover.Open(context.Background(), cfg)
		if err == nil {
			t.Cleanup(func() { table.Close() })
		}
		return err
	}))
	bed.point(bed.b)
	for _, web := range webs {
		first, second := bed.dial(web), bed.dial(web)
		first.wantServer(bed.b)
		second.wantServer(bed.a)
		first.wantServer(bed.b)
	}
}

// A switch floods a frame if it does not know the destination. Each node sees such a frame, but must not handle
// it.
func TestFloodedFramesAreLeftAlone(t *testing.T) {
	bed := newTestbed(t)
	table := bed.forward(bed.b, bed.a)
	packet := segment.Build(netip.AddrPortFrom(bed.client.own[0], 5), web4, segment.ACK, 1, 2)
	bed.frame(net.HardwareAddr{2, 0, 0, 0, 0, 9}, packet)
	bed.frame(net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}, packet)
	bed.frame(bed.b.MAC(), packet) // it arrives after the others, since they use the same wire
	testenv.Until(t, "the one for B is forwarded", func() bool { return stats(t, table).Forwarded > 0 })
	if st := stats(t, table); st.Forwarded != 1 {
		t.Errorf("%+v; want the one frame for B forwarded, and no other", st)
	}
}

func TestLaterFragmentsStayAndAreCounted(t *testing.T) {
	bed := newTestbed(t)
	table := bed.forward(bed.b, bed.a)
	later4 := segment.Build(netip.AddrPortFrom(bed.client.own[0], 5), web4, segment.ACK, 1, 2)
	later4[7] = 2 // offset 16
	later4[10], later4[11] = 0, 0
	sum := checksum.Internet(later4[:20])
	later4[10], later4[11] = byte(sum>>8), byte(sum)
	whole6 := segment.Build(netip.AddrPortFrom(bed.client.own[1], 5), web6, segment.ACK, 1, 2)
	fragment := []byte{unix.IPPROTO_TCP, 0, 0, 16, 0, 0, 0, 1}
	later6 := append(append(append([]byte(nil), whole6[:40]...), fragment...), whole6[40:]...)
	later6[5] += byte(len(fragment))
	later6[6] = unix.IPPROTO_FRAGMENT
	bed.frame(bed.b.MAC(), later4)
	bed.frame(bed.b.MAC(), later6)
	testenv.Until(t, "both are counted", func() bool { return stats(t, table).Fragments == 2 })
	if st := stats(t, table); st.Forwarded != 0 {
		t.Errorf("%+v; want none forwarded", st)
	}
}

// A router finds that a segment of A is too big, and tells the VIP. B has the VIP by now, but only A can send
// smaller segments.
func TestAMessageAboutASegmentReachesWhoSentIt(t *testing.T) {
	bed := newTestbed(t)
	for _, web := range webs {
		bed.point(bed.a)
		old := bed.dial(web)
		old.wantServer(bed.a)
		table := bed.forward(bed.b, bed.a)
		bed.point(bed.b)
		fresh := bed.dial(web)
		fresh.wantServer(bed.b)
		for _, c := range []struct {
			*clientConn
			held      node
			forwarded uint64
		}{{old, bed.a, 1}, {fresh, bed.b, 1}} {
			const mtu = 1290
			from := addrPort(c.LocalAddr())
			bed.frame(bed.b.MAC(), tooBig(web, from, nextSeq(t, c.TCPConn), mtu))
			bed.frame(bed.b.MAC(), tooBig(web, from, nextSeq(t, c.TCPConn), mtu))
			testenv.Until(t, c.held.Name()+" sends smaller segments to "+from.String(), func() bool { return pathMTU(t, bed.accepted(c.held, from)) == mtu })
			c.wantServer(c.held)
		}
		if st := stats(t, table); st.Errors != 2 {
			t.Errorf("%v: %+v; want the two messages about A's connection sent on, and no other", web, st)
		}
		check(t, table.Close())
	}
}

func addrPort(a net.Addr) netip.AddrPort {
	p := a.(*net.TCPAddr).AddrPort()
	return netip.AddrPortFrom(p.Addr().Unmap(), p.Port())
}

// tooBig is a router's message that a segment from the VIP to the client was too big (RFC 1191; RFC 4443,
// section 3.2).
func tooBig(web, client netip.AddrPort, seq uint32, mtu uint16) []byte {
	about := segment.Build(web, client, segment.ACK, seq, 0)
	src, dst := client.Addr().AsSlice(), web.Addr().AsSlice()
	if web.Addr().Is4() {
		icmp := append([]byte{3, 4, 0, 0, 0, 0, byte(mtu >> 8), byte(mtu)}, about...)
		binary.BigEndian.PutUint16(icmp[2:], checksum.Internet(icmp))
		ip := []byte{0x45, 0, 0, byte(20 + len(icmp)), 0, 0, 0, 0, 64, unix.IPPROTO_ICMP, 0, 0}
		ip = append(append(ip, src...), dst...)
		binary.BigEndian.PutUint16(ip[10:], checksum.Internet(ip))
		return append(ip, icmp...)
	}
	icmp := append([]byte{2, 0, 0, 0, 0, 0, byte(mtu >> 8), byte(mtu)}, about...)
	pseudo := append(append(append([]byte(nil), src...), dst...), 0, byte(len(icmp)), 0, unix.IPPROTO_ICMPV6)
	binary.BigEndian.PutUint16(icmp[2:], checksum.Internet(append(pseudo, icmp...)))
	ip := []byte{0x60, 0, 0, 0, 0, byte(len(icmp)), unix.IPPROTO_ICMPV6, 64}
	return append(append(append(ip, src...), dst...), icmp...)
}

// nextSeq returns the sequence number that the connection expects next. It uses TCP_REPAIR, by which the
// kernel can move connections.
func nextSeq(t *testing.T, c *net.TCPConn) (seq uint32) {
	t.Helper()
	const receiveQueue = 1
	withFD(t, c, func(fd int) error {
		if err := unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR, 1); err != nil {
			return err
		}
		defer unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR, -1) // off, without a probe
		if err := unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR_QUEUE, receiveQueue); err != nil {
			return err
		}
		value, err := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_QUEUE_SEQ)
		seq = uint32(value)
		return err
	})
	return seq
}

// pathMTU returns the path MTU that the connection assumes.
func pathMTU(t *testing.T, c *net.TCPConn) (mtu int) {
	t.Helper()
	withFD(t, c, func(fd int) (err error) {
		level, option := unix.IPPROTO_IP, unix.IP_MTU
		if addrPort(c.RemoteAddr()).Addr().Is6() {
			level, option = unix.IPPROTO_IPV6, unix.IPV6_MTU
		}
		mtu, err = unix.GetsockoptInt(fd, level, option)
		return err
	})
	return mtu
}

func withFD(t *testing.T, c *net.TCPConn, f func(fd int) error) {
	t.Helper()
	raw, err := c.SyscallConn()
	check(t, err)
	var inner error
	check(t, raw.Control(func(fd uintptr) { inner = f(int(fd)) }))
	check(t, inner)
}

// flows lists a node's connections, and counts the sockets that the kernel's filter selected.
func flows(t *testing.T, n node, vips ...netip.Addr) (found map[handover.Flow]int, sockets int) {
	t.Helper()
	found = make(map[handover.Flow]int)
	check(t, n.Do(func() (err error) {
		sockets, err = handover.ListFlows(vips, func(w handover.Flow) { found[w]++ })
		return err
	}))
	return found, sockets
}

func TestConnectionsToTheVIPsAreListed(t *testing.T) {
	bed := newTestbed(t)
	bed.dial(netip.AddrPortFrom(bed.a.own[0], 80)).wantServer(bed.a) // not to a VIP
	want := map[handover.Flow]bool{}
	for _, web := range append(webs, netip.AddrPortFrom(other4, 80)) {
		for range 3 {
			k := bed.dial(web)
			k.wantServer(bed.a)
			want[handover.Flow{Client: addrPort(k.LocalAddr()), Server: web}] = true
		}
	}
	for _, c := range []struct {
		vips []netip.Addr
		most int
	}{
		{vips, 9},
		{[]netip.Addr{vip4}, 3},
		{[]netip.Addr{vip6}, 3},
		{[]netip.Addr{netip.MustParseAddr("192.168.42.99"), other4, vip6}, 6},
		{[]netip.Addr{netip.MustParseAddr("192.168.42.99")}, 0},
	} {
		found, sockets := flows(t, bed.a, c.vips...)
		for w, times := range found {
			if !want[w] || times != 1 {
				t.Errorf("%v: %+v is listed %d times", c.vips, w, times)
			}
		}
		if len(found) != c.most {
			t.Errorf("%v: %d connections, want %d", c.vips, len(found), c.most)
		}
		if sockets != c.most {
			t.Errorf("%v: the kernel's filter let %d sockets through, want %d", c.vips, sockets, c.most)
		}
	}
}

func TestThousandsOfConnectionsAreSeeded(t *testing.T) {
	bed := newTestbed(t)
	var more []handover.Flow
	for i := range 2500 {
		port := uint16(1000 + i)
		more = append(more,
			handover.Flow{Client: netip.AddrPortFrom(bed.client.own[0], port), Server: web4},
			handover.Flow{Client: netip.AddrPortFrom(bed.client.own[1], port), Server: web6})
	}
	var table *handover.Table
	began := time.Now()
	check(t, bed.b.Do(func() (err error) {
		table, err = handover.OpenWith(context.Background(), bed.config(bed.a), handover.Step{More: more})
		return err
	}))
	defer table.Close()
	t.Logf("opened with %d connections in %v", len(more), time.Since(began))
	if st := stats(t, table); st.Seeded != len(more) {
		t.Errorf("%+v; want %d seeded", st, len(more))
	}
	resets := counter(t, bed.b, "snmp", "Tcp", "OutRsts")
	for _, w := range []handover.Flow{more[0], more[1], more[len(more)-2], more[len(more)-1]} {
		bed.frame(bed.b.MAC(), segment.Build(w.Client, w.Server, segment.ACK, 1, 2))
	}
	testenv.Until(t, "B keeps them, and resets what it does not have", func() bool {
		return counter(t, bed.b, "snmp", "Tcp", "OutRsts") == resets+4
	})
	if st := stats(t, table); st.Forwarded != 0 {
		t.Errorf("%+v; want nothing forwarded", st)
	}
}

// HTTP/3 packets reach the node that their connection id names. Packets that begin a connection stay where they
// arrive.
func TestHTTP3ReachesWhoHasTheConnection(t *testing.T) {
	bed := newTestbed(t)
	first, second := [4]byte{1, 2, 3, 4}, [4]byte{5, 6, 7, 8}
	for _, n := range []node{bed.a, bed.b} {
		for _, vip := range []netip.Addr{vip4, vip6} {
			var c *net.UDPConn
			check(t, n.Do(func() (err error) {
				c, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(vip, 443)))
				return err
			}))
			t.Cleanup(func() { c.Close() })
			go func() {
				buf := make([]byte, 2048)
				for {
					_, from, err := c.ReadFromUDPAddrPort(buf)
					if err != nil {
						return
					}
					c.WriteToUDPAddrPort([]byte(n.Name()), from)
				}
			}()
		}
	}
	var table *handover.Table
	check(t, bed.b.Do(func() (err error) {
		cfg := bed.config(bed.a)
		cfg.HTTP3 = &handover.HTTP3{Ports: []uint16{443}, Node: second}
		table, err = handover.Open(t.Context(), cfg)
		return err
	}))
	t.Cleanup(func() { table.Close() })
	bed.point(bed.b)
	long := func(kind byte, id [4]byte) []byte {
		return append(append([]byte{kind, 0, 0, 0, 1, 16}, id[:]...), make([]byte, 40)...)
	}
	short := func(id [4]byte) []byte { return append(append([]byte{0x40}, id[:]...), make([]byte, 40)...) }
	for _, vip := range []netip.Addr{vip4, vip6} {
		var c *net.UDPConn
		check(t, bed.client.Do(func() (err error) {
			c, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(vip, 443)))
			return err
		}))
		defer c.Close()
		for _, p := range []struct {
			what   string
			packet []byte
			want   node
		}{
			{"initial", long(0xc0, first), bed.b},
			{"handshake with the old node", long(0xe0, first), bed.a},
			{"handshake with the new node", long(0xe0, second), bed.b},
			{"data of the old node", short(first), bed.a},
			{"data of the new node", short(second), bed.b},
		} {
			buf := make([]byte, 100)
			c.SetDeadline(time.Now().Add(testenv.Patience))
			_, err := c.Write(p.packet)
			check(t, err)
			n, err := c.Read(buf)
			check(t, err)
			if got := string(buf[:n]); got != p.want.Name() {
				t.Errorf("%v: %s: %s has it, want %s", vip, p.what, got, p.want.Name())
			}
		}
	}
	if st := stats(t, table); st.Forwarded != 4 {
		t.Errorf("%+v", st)
	}
}
