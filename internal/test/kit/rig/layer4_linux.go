package rig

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
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The part of a site that deals with clients and backends of the modes forward and nat.

// StartDirect starts apps that get the VIP's packets as they are. Their agents add the VIP to their hosts.
func (s *Site) StartDirect(hosts ...string) {
	s.T.Helper()
	for _, h := range hosts {
		file := s.T.TempDir() + "/agent.toml"
		Write(s.T, file, fmt.Sprintf("[agent]\nvips = [\"192.168.42.42\"]\n[cluster]\njoin = [\"192.168.42.11\", \"192.168.42.12\"]\n[[app]]\npool = \"whole\"\nport = 3000\nprocess = \"app\"\n[process.app]\ncommand = [%q, \"webapp\", \"--listen\", \":3000\", \"--name\", %q]\n", s.Exe(h), h))
		s.Start(h, "agent", "--config", file)
	}
}

// OpenForwarded opens connections to apps without a proxy in between.
func (s *Site) OpenForwarded(n int) []*HTTPConn { return s.KeepAlivesAt(3000, n) }

// CheckForwarded fails unless each connection is still answered by the same app.
func (s *Site) CheckForwarded(all []*HTTPConn) {
	s.T.Helper()
	for _, k := range all {
		if r, err := k.Get("/"); err != nil || r.By != k.By {
			s.T.Errorf("%v: %s has answered before, and then %q, %v", k.LocalAddr(), k.By, r.By, err)
		}
	}
}

// UntilForwarded waits until both balancers forward packets to this many apps.
func (s *Site) UntilForwarded(n int) {
	s.T.Helper()
	for _, lb := range Balancers {
		s.Until(fmt.Sprintf("%s forwards to %d apps", lb, n), func() (bool, string) {
			st, err := s.Status(lb)
			if err != nil || len(st.Groups) == 0 || len(st.Groups[0].Forwards) != 1 {
				return false, fmt.Sprint(err)
			}
			return len(st.Groups[0].Forwards[0].Backends) == n, fmt.Sprintf("%+v", st.Groups[0].Forwards)
		})
	}
}

// UntilFlowsKnown waits until a balancer's kernel knows the flows to web1. Its table no longer assigns new flows to web1.
func (s *Site) UntilFlowsKnown(lb string, all []*HTTPConn) {
	s.T.Helper()
	s.Until(lb+" knows the connections to web1", func() (bool, string) {
		rules := s.RunNft(lb, "list", "ruleset")
		for _, k := range all {
			if port := k.LocalAddr().(*net.TCPAddr).Port; k.By == "web1" && !strings.Contains(rules, fmt.Sprintf(" . %d . %v", port, VIP)) {
				return false, fmt.Sprint("not that from port ", port)
			}
		}
		return true, ""
	})
}

// Translated returns their states.
func (s *Site) Translated(lb string) map[conntrack.Flow]conntrack.State {
	s.T.Helper()
	states := map[conntrack.Flow]conntrack.State{}
	for _, e := range s.Entries(lb) {
		states[e.Flow] = e.State
	}
	return states
}

// UntilCopiedFrom waits until the standbys have the TCP connections that the active has now, unless those end. One that is
// younger than its copy does not survive a takeover if only its server speaks.
func (s *Site) UntilCopiedFrom(active string, standbys ...string) {
	s.T.Helper()
	open := s.Translated(active)
	for _, lb := range standbys {
		s.Until(lb+" has copied the open connections", func() (bool, string) {
			copies, originals := s.Translated(lb), s.Translated(active)
			for flow := range open {
				if originals[flow] == conntrack.Established && copies[flow] != conntrack.Established {
					return false, fmt.Sprintf("it lacks %+v", flow)
				}
			}
			return true, ""
		})
	}
}

// WhoServer answers each line and each datagram at port 7000 with its host's name and the source address that it sees.
type WhoServer struct {
	Listener net.Listener
	Resets   chan struct{} // a token for each connection that was reset
}

func (s *Site) ServeWho(host string) *WhoServer {
	s.T.Helper()
	at := netip.AddrPortFrom(netip.IPv6Unspecified(), 7000)
	l, err := s.Hosts[host].Listen("tcp", at)
	s.Must(err)
	datagrams, err := s.Hosts[host].ListenPacket("udp", at)
	s.Must(err)
	s.T.Cleanup(func() { l.Close(); datagrams.Close() })
	answer := func(from net.Addr) []byte {
		return fmt.Appendln(nil, host, netip.MustParseAddrPort(from.String()).Addr())
	}
	server := &WhoServer{l, make(chan struct{}, 1000)}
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
					server.Resets <- struct{}{}
				}
			}()
		}
	}()
	return server
}

// WhoClient is a connection or a flow of datagrams to a WhoServer.
type WhoClient struct {
	net.Conn
	Backend, Source string // of the first answer
}

func (c *WhoClient) Ask(within time.Duration) (backend, source string, err error) {
	c.SetDeadline(time.Now().Add(within))
	if _, err = fmt.Fprintln(c); err == nil {
		_, err = fmt.Fscanln(bufio.NewReader(c), &backend, &source)
	}
	return backend, source, err
}

// OpenWho opens n connections to port 7, each with a first answer.
func (s *Site) OpenWho(network string, to netip.Addr, n int) (all []*WhoClient) {
	s.T.Helper()
	for range n {
		conn, err := s.Client.Dial(s.T.Context(), network, netip.AddrPortFrom(to, 7))
		s.Must(err)
		all = append(all, s.NewWhoClient(conn))
	}
	return all
}

// NewWhoClient gets the first answer on a connection, and closes that when the test ends.
func (s *Site) NewWhoClient(conn net.Conn) *WhoClient {
	s.T.Helper()
	s.T.Cleanup(func() { conn.Close() })
	c := &WhoClient{Conn: conn}
	var err error
	c.Backend, c.Source, err = c.Ask(testenv.Patience)
	s.Must(err)
	return c
}

// AskWho returns the backend that answers a new connection.
func (s *Site) AskWho(port uint16) (backend string, err error) {
	conn, err := s.Client.Dial(s.T.Context(), "tcp", netip.AddrPortFrom(VIP, port))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	backend, _, err = (&WhoClient{Conn: conn}).Ask(testenv.Patience)
	return backend, err
}

// CheckWho fails unless the same backends still answer, and see the same source.
func (s *Site) CheckWho(when string, all []*WhoClient) {
	s.T.Helper()
	for _, c := range all {
		if backend, source, err := c.Ask(testenv.Patience); err != nil || backend != c.Backend || source != c.Source {
			s.T.Fatalf("%s: %v was with %s as %s, and is with %q as %q: %v", when, c.LocalAddr(), c.Backend, c.Source, backend, source, err)
		}
	}
}

// WantWho fails unless exactly these backends have answered, and all have seen this source.
func (s *Site) WantWho(all []*WhoClient, source string, backends ...string) {
	s.T.Helper()
	var seen []string
	for _, c := range all {
		if seen = append(seen, c.Backend); c.Source != source {
			s.T.Fatalf("%s sees %v as %s, want %s", c.Backend, c.LocalAddr(), c.Source, source)
		}
	}
	if slices.Sort(seen); !slices.Equal(slices.Compact(seen), backends) {
		s.T.Fatalf("%v have answered, want %v", seen, backends)
	}
}

// Translation is what a balancer's status says of the frontend.
type Translation struct {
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

func (s *Site) UntilTranslation(lb, what string, ok func(Translation) bool) {
	s.T.Helper()
	s.Until(lb+": "+what, func() (bool, string) {
		var st struct {
			Groups []struct {
				Forwards     []Translation
				Tracking     struct{ Warnings []string }
				ForwardError string `json:"forward_error"`
			}
		}
		if err := s.GetJSON(lb, "/v1/status", &st); err != nil || len(st.Groups) == 0 || len(st.Groups[0].Forwards) == 0 {
			return false, fmt.Sprint(err, st)
		}
		g := st.Groups[0]
		g.Forwards[0].Warnings = strings.Join(g.Tracking.Warnings, "\n")
		return g.ForwardError == "" && ok(g.Forwards[0]), fmt.Sprintf("%+v", g)
	})
}

// UntilTranslates waits until the kernels of these balancers give new clients to exactly n backends.
func (s *Site) UntilTranslates(n int, lbs ...string) {
	s.T.Helper()
	for _, lb := range lbs {
		s.Until(fmt.Sprintf("%s translates to %d backends", lb, n), func() (bool, string) {
			var backends []string
			rules := s.RunNft(lb, "list", "ruleset")
			for _, rest := range strings.Split(rules, " : ")[1:] {
				if addr, _, found := strings.Cut(rest, " . 7000"); found && !strings.ContainsAny(addr, " \n") {
					backends = append(backends, addr)
				}
			}
			slices.Sort(backends)
			backends = slices.Compact(backends)
			return len(backends) == n && strings.Contains(rules, "chain postrouting"), fmt.Sprint(backends)
		})
		s.UntilTranslation(lb, "all is well", func(Translation) bool { return true })
	}
}

// CopiesStatus is what a balancer says of its copies.
type CopiesStatus struct {
	State       string
	CannotServe string `json:"cannot_serve"`
	Copies      struct {
		InStep  bool `json:"in_step"`
		Entries int
		Failed  uint64
	}
}

// CopiesOn asks a balancer about its copies of connections.
func (s *Site) CopiesOn(lb string) (CopiesStatus, error) {
	var st struct{ Groups []CopiesStatus }
	if err := s.GetJSON(lb, "/v1/status", &st); err != nil || len(st.Groups) != 1 {
		return CopiesStatus{}, fmt.Errorf("%+v, %v", st, err)
	}
	return st.Groups[0], nil
}
