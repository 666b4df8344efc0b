package e2e

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

// The part of a site that deals with clients and backends of the modes forward and nat.

// startDirect starts apps that get the VIP's packets as they are. Their agents add the VIP to their hosts.
func (s *site) startDirect(hosts ...string) {
	s.t.Helper()
	for _, h := range hosts {
		file := s.t.TempDir() + "/agent.toml"
		write(s.t, file, fmt.Sprintf("[agent]\nvips = [\"192.168.42.42\"]\n[cluster]\njoin = [\"192.168.42.11\", \"192.168.42.12\"]\n[[app]]\npool = \"whole\"\nport = 3000\nprocess = \"app\"\n[process.app]\ncommand = [%q, \"webapp\", \"--listen\", \":3000\", \"--name\", %q]\n", s.exe(h), h))
		s.start(h, "agent", "--config", file)
	}
}

// openForwarded opens connections to apps without a proxy in between.
func (s *site) openForwarded(n int) []*conn { return s.keepAlivesAt(3000, n) }

// checkForwarded fails unless each connection is still answered by the same app.
func (s *site) checkForwarded(all []*conn) {
	s.t.Helper()
	for _, k := range all {
		if r, err := k.get("/"); err != nil || r.by != k.by {
			s.t.Errorf("%v: %s has answered before, and then %q, %v", k.LocalAddr(), k.by, r.by, err)
		}
	}
}

// untilForwarded waits until both balancers forward packets to this many apps.
func (s *site) untilForwarded(n int) {
	s.t.Helper()
	for _, lb := range balancers {
		s.until(fmt.Sprintf("%s forwards to %d apps", lb, n), func() (bool, string) {
			st, err := s.status(lb)
			if err != nil || len(st.Groups) == 0 || len(st.Groups[0].Forwards) != 1 {
				return false, fmt.Sprint(err)
			}
			return len(st.Groups[0].Forwards[0].Backends) == n, fmt.Sprintf("%+v", st.Groups[0].Forwards)
		})
	}
}

// untilFlowsKnown waits until a balancer's kernel knows the flows to web1. Its table no longer assigns new flows to web1.
func (s *site) untilFlowsKnown(lb string, all []*conn) {
	s.t.Helper()
	s.until(lb+" knows the connections to web1", func() (bool, string) {
		rules := s.runNft(lb, "list", "ruleset")
		for _, k := range all {
			if port := k.LocalAddr().(*net.TCPAddr).Port; k.by == "web1" && !strings.Contains(rules, fmt.Sprintf(" . %d . %v", port, vip)) {
				return false, fmt.Sprint("not that from port ", port)
			}
		}
		return true, ""
	})
}

// translated returns their states.
func (s *site) translated(lb string) map[conntrack.Flow]conntrack.State {
	s.t.Helper()
	states := map[conntrack.Flow]conntrack.State{}
	for _, e := range s.entries(lb) {
		states[e.Flow] = e.State
	}
	return states
}

// untilCopiedFrom waits until the standbys have the TCP connections that the active has now, unless those end. One that is
// younger than its copy does not survive a takeover if only its server speaks.
func (s *site) untilCopiedFrom(active string, standbys ...string) {
	s.t.Helper()
	open := s.translated(active)
	for _, lb := range standbys {
		s.until(lb+" has copied the open connections", func() (bool, string) {
			copies, originals := s.translated(lb), s.translated(active)
			for flow := range open {
				if originals[flow] == conntrack.Established && copies[flow] != conntrack.Established {
					return false, fmt.Sprintf("it lacks %+v", flow)
				}
			}
			return true, ""
		})
	}
}

// whoServer answers each line and each datagram at port 7000 with its host's name and the source address that it sees.
type whoServer struct {
	listener net.Listener
	resets   chan struct{} // a token for each connection that was reset
}

func (s *site) serveWho(host string) *whoServer {
	s.t.Helper()
	at := netip.AddrPortFrom(netip.IPv6Unspecified(), 7000)
	l, err := s.hosts[host].Listen("tcp", at)
	s.must(err)
	datagrams, err := s.hosts[host].ListenPacket("udp", at)
	s.must(err)
	s.t.Cleanup(func() { l.Close(); datagrams.Close() })
	answer := func(from net.Addr) []byte {
		return fmt.Appendln(nil, host, netip.MustParseAddrPort(from.String()).Addr())
	}
	server := &whoServer{l, make(chan struct{}, 1000)}
	go func() {
		for buf := make([]byte, 100); ; {
			_, from, err := datagrams.ReadFrom(buf)
			if err != nil {
				return
			}
			datagrams.WriteTo(answer(from), from)
		}
	}()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				lines, spoke := bufio.NewScanner(c), false
				for ; lines.Scan(); spoke = true {
					c.Write(answer(c.RemoteAddr()))
				}
				if spoke && errors.Is(lines.Err(), syscall.ECONNRESET) {
					server.resets <- struct{}{}
				}
			}()
		}
	}()
	return server
}

// whoClient is a connection or a flow of datagrams to a whoServer.
type whoClient struct {
	net.Conn
	backend, source string // of the first answer
}

func (c *whoClient) ask(within time.Duration) (backend, source string, err error) {
	c.SetDeadline(time.Now().Add(within))
	if _, err = fmt.Fprintln(c); err == nil {
		_, err = fmt.Fscanln(bufio.NewReader(c), &backend, &source)
	}
	return backend, source, err
}

// openWho opens n connections to port 7, each with a first answer.
func (s *site) openWho(network string, to netip.Addr, n int) (all []*whoClient) {
	s.t.Helper()
	for range n {
		conn, err := s.client.Dial(s.t.Context(), network, netip.AddrPortFrom(to, 7))
		s.must(err)
		all = append(all, s.newWhoClient(conn))
	}
	return all
}

// newWhoClient gets the first answer on a connection, and closes that when the test ends.
func (s *site) newWhoClient(conn net.Conn) *whoClient {
	s.t.Helper()
	s.t.Cleanup(func() { conn.Close() })
	c := &whoClient{Conn: conn}
	var err error
	c.backend, c.source, err = c.ask(patience)
	s.must(err)
	return c
}

// askWho returns the backend that answers a new connection.
func (s *site) askWho(port uint16) (backend string, err error) {
	conn, err := s.client.Dial(s.t.Context(), "tcp", netip.AddrPortFrom(vip, port))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	backend, _, err = (&whoClient{Conn: conn}).ask(patience)
	return backend, err
}

// checkWho fails unless the same backends still answer, and see the same source.
func (s *site) checkWho(when string, all []*whoClient) {
	s.t.Helper()
	for _, c := range all {
		if backend, source, err := c.ask(patience); err != nil || backend != c.backend || source != c.source {
			s.t.Fatalf("%s: %v was with %s as %s, and is with %q as %q: %v", when, c.LocalAddr(), c.backend, c.source, backend, source, err)
		}
	}
}

// wantWho fails unless exactly these backends have answered, and all have seen this source.
func (s *site) wantWho(all []*whoClient, source string, backends ...string) {
	s.t.Helper()
	var seen []string
	for _, c := range all {
		if seen = append(seen, c.backend); c.source != source {
			s.t.Fatalf("%s sees %v as %s, want %s", c.backend, c.LocalAddr(), c.source, source)
		}
	}
	if slices.Sort(seen); !slices.Equal(slices.Compact(seen), backends) {
		s.t.Fatalf("%v have answered, want %v", seen, backends)
	}
}

// translation is what a balancer's status says of the frontend.
type translation struct {
	Backends map[string]int
	Problems map[string]string
	NAT      struct {
		Connections, Denied, Open int
		NoBackend                 int `json:"no_backend"`
		BytesIn                   int `json:"bytes_in"`
		BytesOut                  int `json:"bytes_out"`
		Accepting                 []string
	}
	Warnings string `json:"-"`
}

func (s *site) untilTranslation(lb, what string, ok func(translation) bool) {
	s.t.Helper()
	s.until(lb+": "+what, func() (bool, string) {
		var st struct {
			Groups []struct {
				Forwards     []translation
				Tracking     struct{ Warnings []string }
				ForwardError string `json:"forward_error"`
			}
		}
		if err := s.getJSON(lb, "/v1/status", &st); err != nil || len(st.Groups) == 0 || len(st.Groups[0].Forwards) == 0 {
			return false, fmt.Sprint(err, st)
		}
		g := st.Groups[0]
		g.Forwards[0].Warnings = strings.Join(g.Tracking.Warnings, "\n")
		return g.ForwardError == "" && ok(g.Forwards[0]), fmt.Sprintf("%+v", g)
	})
}

// untilTranslates waits until the kernels of these balancers give new clients to exactly n backends.
func (s *site) untilTranslates(n int, lbs ...string) {
	s.t.Helper()
	for _, lb := range lbs {
		s.until(fmt.Sprintf("%s translates to %d backends", lb, n), func() (bool, string) {
			var backends []string
			rules := s.runNft(lb, "list", "ruleset")
			for _, rest := range strings.Split(rules, " : ")[1:] {
				if addr, _, found := strings.Cut(rest, " . 7000"); found && !strings.ContainsAny(addr, " \n") {
					backends = append(backends, addr)
				}
			}
			slices.Sort(backends)
			backends = slices.Compact(backends)
			return len(backends) == n && strings.Contains(rules, "chain postrouting"), fmt.Sprint(backends)
		})
		s.untilTranslation(lb, "all is well", func(translation) bool { return true })
	}
}
