package handover_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/mdlayher/packet"
	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/segment"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// report returns what a's proxy would say of a connection now.
func (bed *testbed) report(c *clientConn) handover.Idle {
	bed.t.Helper()
	const sendQueue = 2 // TCP_SEND_QUEUE
	raw, err := c.SyscallConn()
	check(bed.t, err)
	var next int
	check(bed.t, raw.Control(func(fd uintptr) {
		set := func(option, value int) { check(bed.t, unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, option, value)) }
		set(unix.TCP_REPAIR, unix.TCP_REPAIR_ON)
		set(unix.TCP_REPAIR_QUEUE, sendQueue)
		next, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUEUE_SEQ)
		set(unix.TCP_REPAIR, unix.TCP_REPAIR_OFF_NO_WP)
	}))
	check(bed.t, err)
	return handover.Idle{Client: addrPort(c.LocalAddr()), Server: addrPort(c.RemoteAddr()), Next: uint32(next)}
}

// takeOver sends the client to b, which resets the connections that are idle.
func (bed *testbed) takeOver(idle ...handover.Idle) (table *handover.IdleTable) {
	bed.t.Helper()
	check(bed.t, bed.b.Do(func() (err error) {
		table, err = handover.OpenIdle("eth0", idle)
		return err
	}))
	bed.t.Cleanup(func() { table.Close() })
	bed.point(bed.b)
	return table
}

func (bed *testbed) tickleFromB(reports ...handover.Idle) {
	bed.t.Helper()
	check(bed.t, bed.b.Do(func() error {
		tickler, err := handover.NewTickler(handover.TicklerConfig{Device: "eth0", SYNOnly: true})
		if err != nil {
			return err
		}
		defer tickler.Close()
		for _, c := range reports {
			if _, err := tickler.Fire(bed.t.Context(), []handover.Flow{c.Flow}, func() bool { return true }); err != nil {
				return err
			}
		}
		return nil
	}))
}

func TestOnlyAClientThatHasSentNothingSinceTheReportIsReset(t *testing.T) {
	for _, server := range []netip.AddrPort{web4, web6} {
		for _, timestamps := range []int{0, 1} {
			t.Run(fmt.Sprint(server, " timestamps=", timestamps), func(t *testing.T) {
				bed := newTestbed(t)
				check(t, bed.client.Do(func() error {
					return os.WriteFile("/proc/sys/net/ipv4/tcp_timestamps", fmt.Append(nil, timestamps), 0)
				}))
				idle, used, late := bed.dial(server), bed.dial(server), bed.dial(server)
				reports := []handover.Idle{bed.report(used), bed.report(idle), bed.report(late)}
				used.wantServer(bed.a)
				bed.forward(bed.b, bed.a)
				table := bed.takeOver(reports...)

				bed.tickleFromB(reports[:2]...)
				idle.SetDeadline(time.Now().Add(testenv.Patience))
				if _, err := idle.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
					t.Errorf("the idle client got %v, want a reset", err)
				}
				used.wantServer(bed.a)

				check(t, table.Stop())
				bed.tickleFromB(reports[2])
				used.wantServer(bed.a) // the answer to the tickle has passed by now
				late.wantServer(bed.a)
			})
		}
	}
}

// capture returns a function that reads the TCP segments which pass a node, up to one from or to the port of last.
func (bed *testbed) capture(n node) (until func(last netip.AddrPort) [][]byte) {
	var conn *packet.Conn
	check(bed.t, n.Do(func() (err error) {
		conn, err = packet.Listen(new(net.Interface), packet.Datagram, unix.ETH_P_ALL, nil)
		return err
	}))
	bed.t.Cleanup(func() { conn.Close() })
	return func(last netip.AddrPort) (all [][]byte) {
		conn.SetDeadline(time.Now().Add(testenv.Patience))
		for {
			ip := make([]byte, 200)
			size, _, err := conn.ReadFrom(ip)
			check(bed.t, err)
			if from, to, _, ok := segment.Parse(ip[:size]); ok && (from == last || to == last) {
				return all
			} else if ok {
				all = append(all, ip[:size])
			}
		}
	}
}

// sendToB sends a segment of a client, offset bytes after the reported sequence number.
func (bed *testbed) sendToB(c handover.Idle, offset uint32, length int) {
	tcp := binary.BigEndian.AppendUint32(make([]byte, 4), c.Next+offset)
	tcp = append(append(tcp, 0, 0, 0, 1, 5<<4, segment.ACK), make([]byte, 6+length)...)
	bed.frame(bed.b.MAC(), segment.Wrap(c.Client, c.Server, 64, tcp))
}

func TestOnlyAReleasedConnectionReachesThePeerAgain(t *testing.T) {
	for i, server := range []netip.AddrPort{web4, web6} {
		t.Run(server.String(), func(t *testing.T) {
			bed := newTestbed(t)
			client := func(port uint16) handover.Idle {
				return handover.Idle{Client: netip.AddrPortFrom(bed.client.own[i], port), Server: server, Next: 1}
			}
			kept, released, mute := client(1000), client(1001), client(1002)
			bed.forward(bed.b, bed.a)
			table, atPeer := bed.takeOver(kept, released, mute), bed.capture(bed.a)
			reaching := func(length int, last handover.Idle) (clients []netip.AddrPort) {
				for _, c := range []handover.Idle{kept, released, last} {
					bed.sendToB(c, 0, length)
				}
				for _, ip := range atPeer(last.Client) {
					if from, to, _, _ := segment.Parse(ip); to == server {
						clients = append(clients, from)
					}
				}
				return slices.Compact(clients)
			}
			if got := reaching(0, client(2000)); len(got) > 0 {
				t.Errorf("the answers of %v reach the peer", got)
			}
			check(t, table.Stop())
			check(t, table.Release([]handover.Flow{released.Flow, mute.Flow}))
			if got := reaching(10, client(2001)); !slices.Equal(got, []netip.AddrPort{released.Client}) {
				t.Errorf("the requests of %v reach the peer, want that of %v", got, released.Client)
			}
		})
	}
}

// The answer to a tickle and the segments of a request arrive in any order, and some of them twice. The forward table is
// replaced meanwhile. Either the client is reset, or the request's first byte reaches the peer, and never both.
func TestNoRequestOfAClientThatIsResetReachesThePeer(t *testing.T) {
	bed := newTestbed(t)
	seed := rand.Uint64()
	t.Log("seed", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	const clients, data = 40, 12 // an answer with timestamps is as long as a segment with this much data
	var reports []handover.Idle
	for i := range clients {
		flow := handover.Flow{Client: netip.AddrPortFrom(bed.client.own[i%2], uint16(1000+i)), Server: []netip.AddrPort{web4, web6}[i%2]}
		reports = append(reports, handover.Idle{Flow: flow, Next: rng.Uint32()})
	}
	table := bed.forward(bed.b, bed.a)
	bed.takeOver(reports...)
	atPeer, atB := bed.capture(bed.a), bed.capture(bed.b)
	send := bed.sendToB
	outcomes := map[bool]int{}
	for i, c := range reports {
		segments := []func(){
			func() { send(c, 0, 0) }, func() { send(c, 0, 0) },
			func() { send(c, 0, data) }, func() { send(c, data, data) },
			func() { older := table; table = bed.forward(bed.b, bed.a); older.Close() },
		}
		rng.Shuffle(len(segments), func(i, j int) { segments[i], segments[j] = segments[j], segments[i] })
		for _, arrive := range segments {
			arrive()
		}
		last := c
		last.Client = netip.AddrPortFrom(c.Client.Addr(), uint16(2000+i))
		send(last, 0, 0)

		reached := slices.ContainsFunc(atPeer(last.Client), func(ip []byte) bool {
			from, _, flags, _ := segment.Parse(ip)
			tcp := ip[len(ip)-min(len(ip), 20+data):]
			return from == c.Client && flags == segment.ACK && binary.BigEndian.Uint32(tcp[4:]) == c.Next
		})
		reset := slices.ContainsFunc(atB(last.Client), func(ip []byte) bool {
			_, to, flags, _ := segment.Parse(ip)
			return to == c.Client && flags&segment.RST != 0
		})
		if outcomes[reset]++; reached == reset {
			t.Errorf("%v: its request has reached the peer: %v; it was reset: %v; want exactly one of the two", c.Client, reached, reset)
		}
	}
	if len(outcomes) != 2 {
		t.Errorf("all orders have had the same outcome: %v", outcomes)
	}
}
