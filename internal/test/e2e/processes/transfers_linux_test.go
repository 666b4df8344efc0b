package processes

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// transferConf has a frontend for HTTP and one for TCP, before a server that the test plays itself.
const transferConf = `
[[frontend]]
listen = ":7"
mode = "tcp"
pool = "played"
[[frontend]]
listen = ":8"
pool = "played"
[pool.played]
backends = ["192.168.42.21:7000 nocheck"]
`

// transfer is a stream whose end is marked only by the end of its connection.
type transfer struct {
	name     string
	sender   *net.TCPConn
	receiver io.Reader
}

// beginTransfers starts a balancer, and returns one transfer of each kind through it.
func beginTransfers(s *rig.Site) []transfer {
	listener, err := s.Hosts["web1"].Listen("tcp", netip.MustParseAddrPort("192.168.42.21:7000"))
	s.Must(err)
	s.T.Cleanup(func() { listener.Close() })
	s.Conf = rig.PairConf("") + transferConf
	s.StartLB("lb1")
	s.UntilOwnedBy("lb1")
	// connect returns both ends of a connection, each of which has read the other's head.
	connect := func(port uint16, request, response string) (client, server *net.TCPConn) {
		c, err := s.DialVIP(port)
		s.Must(err)
		_, err = io.WriteString(c, request)
		s.Must(err)
		b, err := listener.Accept()
		s.Must(err)
		for _, end := range []net.Conn{c, b} {
			s.T.Cleanup(func() { end.Close() })
			s.Must(end.SetDeadline(time.Now().Add(3 * testenv.Patience)))
		}
		if request != "" {
			_, err = http.ReadRequest(bufio.NewReader(b))
			s.Must(err)
			_, err = io.WriteString(b, response)
			s.Must(err)
			_, err = http.ReadResponse(bufio.NewReader(c), nil)
			s.Must(err)
		}
		return c.(*net.TCPConn), b.(*net.TCPConn)
	}
	const upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n"
	var all []transfer
	for _, kind := range []struct {
		name              string
		port              uint16
		request, response string
		upload            bool
	}{
		{"a download by HTTP/1.0", 8, "GET / HTTP/1.0\r\nHost: x\r\n\r\n", "HTTP/1.0 200 OK\r\n\r\n", false},
		{"a download by TCP", 7, "", "", false},
		{"an upload by TCP", 7, "", "", true},
		{"a download after an upgrade", 8, "GET / HTTP/1.1\r\nHost: x\r\n" + upgrade, "HTTP/1.1 101 Switching Protocols\r\n" + upgrade, false},
		{"an upload after an upgrade", 8, "GET / HTTP/1.1\r\nHost: x\r\n" + upgrade, "HTTP/1.1 101 Switching Protocols\r\n" + upgrade, true},
	} {
		receiver, sender := connect(kind.port, kind.request, kind.response)
		if kind.upload {
			receiver, sender = sender, receiver
		}
		all = append(all, transfer{kind.name, sender, receiver})
	}
	return all
}

func TestAKilledProxyResetsTheTransfersThatItCuts(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	all := beginTransfers(s)
	for _, x := range all {
		_, err := io.WriteString(x.sender, "a part")
		s.Must(err)
		_, err = io.ReadFull(x.receiver, make([]byte, len("a part")))
		s.Must(err)
	}
	s.Kill(s.Process("lb1", "proxy"))
	for _, x := range all {
		if _, err := io.ReadAll(x.receiver); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s ends with %v, want a reset", x.name, err)
		}
	}
}

// The receivers read nothing until the proxy has closed its sockets, so its kernel still holds the last bytes then.
func TestAWholeTransferIsDeliveredAfterTheProxyHasClosedIt(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	for _, host := range []string{"client", "web1"} {
		s.NetSysctl(host, "ipv4/tcp_rmem", "4096 4096 4096")
	}
	all := beginTransfers(s)
	whole := strings.Repeat("x", 12<<10)
	for _, x := range all {
		_, err := io.WriteString(x.sender, whole)
		s.Must(errors.Join(err, x.sender.CloseWrite()))
	}
	s.Until("the proxy has ended each stream, and waits for its receiver", func() (bool, string) {
		var table []byte
		s.Must(s.Hosts["lb1"].Do(func() error {
			for _, name := range []string{"tcp", "tcp6"} {
				part, err := os.ReadFile("/proc/thread-self/net/" + name)
				if table = append(table, part...); err != nil {
					return err
				}
			}
			return nil
		}))
		const finWait1 = " 04 "
		return strings.Count(string(table), finWait1) == len(all), string(table)
	})
	s.Kill(s.Process("lb1", "proxy"))
	s.UntilRestarted("lb1", "proxy", 1)
	for _, x := range all {
		if got, err := io.ReadAll(x.receiver); err != nil || len(got) != len(whole) {
			t.Errorf("%s ends after %d of %d bytes with %v", x.name, len(got), len(whole), err)
		}
	}
}
