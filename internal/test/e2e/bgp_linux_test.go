package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
)

// neighbour is what a balancer reports about a router.
type neighbour struct {
	Up       bool
	Error    string
	Routes   int
	Sessions int
}

// routedSite returns a site whose client is behind a router that learns by BGP where the VIP is. conf is added to the
// balancers' [bgp].
func routedSite(t *testing.T, conf string) *site {
	s := newSiteOn(t, lab.Config{Segments: []string{"lan", "world"}})
	for name, addrs := range map[string][2]string{"router": {"192.168.42.1/24", "10.7.0.1/24"}, "far": {"169.254.7.2/32", "10.7.0.2/24"}} {
		h, err := s.net.Lab.Host(name, netip.MustParsePrefix(addrs[0]))
		if err == nil {
			err = h.Attach("world", netip.MustParsePrefix(addrs[1]))
		}
		if err != nil {
			t.Fatal(err)
		}
		s.hosts[name] = h
	}
	s.must(s.hosts["router"].Do(func() error {
		return errors.Join(os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0),
			os.WriteFile("/proc/sys/net/ipv4/fib_multipath_hash_policy", []byte("1"), 0)) // ports count, too
	}))
	s.ip("far", "route add 192.168.42.0/24 via 10.7.0.1")
	for _, lb := range []string{"lb1", "lb2", "web3"} {
		s.ip(lb, "route add 10.7.0.0/24 via 192.168.42.1")
	}
	s.conf = pairConf("") + "[bgp]\nhold_time = \"3s\"\n" + conf
	return s
}

// documentedRouter returns the block of docs/failover/networks.md that begins with these words.
func documentedRouter(t testing.TB, begins string) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/failover/networks.md")
	_, rest, ok := strings.Cut(string(page), "\n    "+begins)
	if !ok {
		t.Fatalf("docs/failover/networks.md has no block that begins with %q: %v", begins, err)
	}
	block, _, _ := strings.Cut(rest, "\n\n")
	return begins + strings.ReplaceAll(block, "\n    ", "\n") + "\n"
}

// bird starts the router's daemon with the documented configuration, and web3 as a third balancer. more takes the
// place of the line with the password.
func (s *site) bird(more string) *lab.Process {
	s.t.Helper()
	return birdWith(s, strings.Replace(documentedRouter(s.t, "router id"), `password "a secret";`, more, 1)+
		"protocol bgp web3 from tandem { neighbor 192.168.42.23 as 65001; }\n")
}

func birdWith(s *site, text string) *lab.Process {
	s.t.Helper()
	path := requireProgram(s.t, "bird", "bird2")
	dir := s.t.TempDir()
	text = "log stderr all;\n" + text
	conf := filepath.Join(dir, "bird.conf")
	s.must(os.WriteFile(conf, []byte(text), 0o600))
	log := s.logs["router"]
	if log == nil {
		log = new(testsite.Tail)
		s.logs["router"] = log
	}
	p, err := s.hosts["router"].Start(lab.Command{Path: path, Args: []string{"-f", "-c", conf, "-s", filepath.Join(dir, "ctl")}, Stdout: log, Stderr: log})
	s.must(err)
	return p
}

// untilRouted waits until the router sends packets for the VIP to exactly these balancers.
func untilRouted(s *site, lbs ...string) {
	s.t.Helper()
	s.until(fmt.Sprintf("the VIP's route leads to %v", lbs), func() (bool, string) {
		log := new(testsite.Tail)
		p, err := s.hosts["router"].Start(lab.Command{Path: requireProgram(s.t, "ip", "iproute2"), Args: []string{"route", "show", vip.String()}, Stdout: log, Stderr: log})
		if err == nil {
			err = p.Wait()
		}
		route := log.String()
		for _, lb := range []string{"lb1", "lb2", "web3"} {
			leads := slices.Contains(strings.Fields(route), fmt.Sprintf("192.168.42.%d", numbers[lb]))
			if err != nil || leads != slices.Contains(lbs, lb) {
				return false, fmt.Sprint(route, err)
			}
		}
		return true, ""
	})
}

func untilNeighbour(s *site, lb, what string, ok func(neighbour) bool) {
	s.t.Helper()
	s.until(lb+"'s neighbour: "+what, func() (bool, string) {
		var st struct{ Neighbours []neighbour }
		err := s.getJSON(lb, "/v1/status", &st)
		return err == nil && len(st.Neighbours) == 1 && ok(st.Neighbours[0]), fmt.Sprintf("%+v, %v", st, err)
	})
}

const routerConf = "[[bgp.neighbour]]\naddress = \"192.168.42.1\"\nas = 65000\n"

// A router follows the VIP through a handover, a restart of its own daemon, and the power loss of the active. It
// would keep the route of the lost balancer for the hold time.
func TestARouterLearnsWhereTheVIPIs(t *testing.T) {
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("a secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := routedSite(t, routerConf+fmt.Sprintf("password_file = %q\n", password))
	router := s.bird(`password "a secret";`)
	active := s.pair()
	untilRouted(s, active)
	untilNeighbour(s, active, "one route", func(n neighbour) bool { return n.Up && n.Routes == 1 })
	untilNeighbour(s, other(active), "no route", func(n neighbour) bool { return n.Up && n.Routes == 0 })
	s.client = s.hosts["far"]

	s.untilFit(other(active))
	s.noneFailed(s.load(func() {
		s.crowd(vip, time.Second, func() {
			active = s.move(active)
			untilRouted(s, active)
		})
	}))

	s.must(router.Signal(syscall.SIGKILL))
	_ = router.Wait()
	s.bird(`password "a secret";`)
	untilNeighbour(s, active, "a second session", func(n neighbour) bool { return n.Up && n.Sessions == 2 && n.Routes == 1 })
	untilNeighbour(s, other(active), "a second session", func(n neighbour) bool { return n.Up && n.Sessions == 2 })
	untilRouted(s, active)

	s.untilFit(other(active))
	s.must(s.hosts[active].PowerOff())
	untilRouted(s, other(active))
	s.until("the far client is served again", func() (bool, string) { app, err := s.get(); return app != "", fmt.Sprint(err) })
	active = other(active)
	s.noneFailed(s.load(func() {
		s.until("the router has given the lost balancer up", func() (bool, string) {
			log := s.logs["router"].String()
			return strings.Contains(log, "Hold timer expired"), log
		})
	}))
	s.signal(active, syscall.SIGTERM)
	untilRouted(s)
}

// With announce = "all" the router shares the clients out. A balancer leaves and comes back without the loss of a
// connection, although the router then sends some packets to the balancer that does not have their connection. After
// a power loss, the router uses the balancer's route until the hold time is over.
func TestARouterSharesClientsOut(t *testing.T) {
	s := routedSite(t, "announce = \"all\"\n"+routerConf)
	s.bird("")
	active := s.pair()
	untilRouted(s, "lb1", "lb2")
	s.client = s.hosts["far"]
	far := slices.Repeat([]netip.Addr{netip.MustParseAddr("10.7.0.2")}, 16)
	all := s.openClients(vip, far)
	s.carriers(all)

	for _, leaves := range []string{other(active), active} {
		s.noneFailed(s.load(func() {
			if out, err := s.tandem(leaves, "maint", "on"); err != nil {
				t.Errorf("%q, %v", out, err)
			}
			untilRouted(s, other(leaves))
			s.untilEnded(all, leaves)
			if out, err := s.tandem(leaves, "maint", "off"); err != nil {
				t.Errorf("%q, %v", out, err)
			}
			untilRouted(s, "lb1", "lb2")
		}))
		all = slices.DeleteFunc(all, func(v *clientConn) bool { return v.last })
		s.checkConnections(all, "")
		all = append(all, s.openClients(vip, far)...)
		s.carriers(all)
	}

	s.loadWithin(time.Second, func() {
		s.power(active, false)
		untilRouted(s, other(active))
	})
	s.checkConnections(all, active)
	for _, v := range s.openClients(vip, far) {
		if v.carrier == active {
			t.Errorf("%v is carried by %s, which has no power", v.from, v.carrier)
		}
	}
}

// One of three balancers leaves and comes back, and then the active one loses its power. Each time the router hashes its
// clients again. Packets then reach balancers that do not have the connection, and these must know which one has it.
func TestARouterSharesClientsOutAmongThree(t *testing.T) {
	s := routedSite(t, "announce = \"all\"\n"+routerConf)
	s.bird("")
	active := s.pair()
	s.startLB("web3")
	untilRouted(s, threeBalancers...)
	s.client = s.hosts["far"]
	all := s.openClients(vip, slices.Repeat([]netip.Addr{netip.MustParseAddr("10.7.0.2")}, 24))
	without := func(gone string) []string {
		return slices.DeleteFunc(slices.Clone(threeBalancers), func(lb string) bool { return lb == gone })
	}
	made, broken := comeAndGo(s, func() {
		if out, err := s.tandem("web3", "maint", "on"); err != nil {
			t.Errorf("%q, %v", out, err)
		}
		untilRouted(s, without("web3")...)
		s.untilEnded(all, "web3")
		if out, err := s.tandem("web3", "maint", "off"); err != nil {
			t.Errorf("%q, %v", out, err)
		}
		untilRouted(s, threeBalancers...)
	})
	t.Logf("%d connections of 0.3 s, %d broken", made, broken)
	if broken*200 > made { // on a machine that stands still, the balancers may not have told each other of a few connections
		t.Error("too many have broken")
	}
	all = slices.DeleteFunc(all, func(v *clientConn) bool { return v.last })
	s.checkConnections(all, "")
	s.power(active, false)
	untilRouted(s, without(active)...)
	s.checkConnections(all, active)
}

// comeAndGo runs clients for as long as f runs. Each opens a connection, sends three requests in 0.3 s, and leaves.
func comeAndGo(s *site, f func()) (made, broken int64) {
	var all, failed atomic.Int64
	ctx, stop := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for range 40 {
		clients.Go(func() {
			for ctx.Err() == nil {
				all.Add(1)
				if err := comeOnce(s); err != nil {
					failed.Add(1)
					s.t.Log(err)
				}
			}
		})
	}
	defer clients.Wait()
	defer stop()
	f()
	stop()
	clients.Wait()
	return all.Load(), failed.Load()
}

func comeOnce(s *site) error {
	c, err := dialHTTP(s.client, nil, netip.AddrPortFrom(vip, 80))
	if err != nil {
		return err
	}
	defer c.Close()
	v := clientConn{conn: c}
	for range 3 {
		if _, err := v.get(); err != nil || v.last {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil
}

// A VIP in no subnet, for which no neighbour asks by ARP, can be reached only by its route.
func TestAVIPInNoSubnetIsReachedThroughARouter(t *testing.T) {
	s := routedSite(t, routerConf)
	public := netip.MustParseAddr("203.0.113.7")
	s.conf = strings.Replace(s.conf, `address = "192.168.42.42"`, "address = \"203.0.113.7\"\ninterface = \"eth0\"", 1)
	s.ip("far", "route add 203.0.113.7 via 10.7.0.1")
	s.client = s.hosts["far"]
	s.bird("")
	s.startLB("lb1", "lb2")
	s.startAppJoining("192.168.42.11,192.168.42.12", "web1")
	served := func() (bool, string) { app, err := s.getFrom(public); return app == "web1", fmt.Sprint(app, err) }
	s.until("the far client is served", served)
	var st status
	s.until("lb1 knows the active", func() (ok bool, _ string) {
		var err error
		st, err = s.status("lb1")
		return err == nil && len(st.Groups) > 0 && st.Groups[0].Active != "", fmt.Sprint(err)
	})
	s.must(s.hosts[st.Groups[0].Active].PowerOff())
	s.until("the far client is served by the other balancer", served)
}

// If a session cannot be established, the balancer names the cause.
func TestABalancerSaysWhyARouterDoesNotListen(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, conf, bird, want string }{
		{"the router's AS is another", strings.ReplaceAll(routerConf, "65000", "65009"), "", "it is in AS 65000, and the configuration says 65009"},
		{"the balancers' AS is another", "as = 65002\n" + routerConf, "", "it does not expect AS 65002 here"},
		{"the router wants a password", routerConf, `password "a secret";`, "does it want a password"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := routedSite(t, tc.conf)
			s.bird(tc.bird)
			s.startLB("lb1")
			untilNeighbour(s, "lb1", tc.want, func(n neighbour) bool { return !n.Up && strings.Contains(n.Error, tc.want) })
		})
	}
}

// The documented router takes a balancer back after a power loss. After an orderly stop, even a router does that waits
// long after an error. BIRD heeds the later of two lines, and the long wait outlasts the test.
func TestARouterTakesABalancerBackSoon(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]string{"power loss": "  passive;", "orderly stop": "  ipv4 { import all;"} {
		t.Run(name, func(t *testing.T) {
			s := routedSite(t, routerConf)
			conf := strings.Replace(documentedRouter(t, "router id"), `password "a secret";`, "", 1)
			head, tail, found := strings.Cut(conf, before)
			if !found {
				t.Fatalf("the documented configuration has no line %q", before)
			}
			birdWith(s, head+"error wait time 3600, 3600;"+before+tail)
			s.startLB("lb1")
			untilRouted(s, "lb1")
			if name == "power loss" {
				s.power("lb1", false)
				untilRouted(s) // the hold timer has expired
				s.power("lb1", true)
			} else {
				s.signal("lb1", syscall.SIGTERM)
				s.must(s.ended("lb1"))
				untilRouted(s)
			}
			s.startLB("lb1")
			untilRouted(s, "lb1")
		})
	}
}

// FRR accepts the VIP's route with the documented configuration. Without the route map it discards the route, although
// the session is up.
func TestFRRAcceptsTheRouteWithTheDocumentedPolicy(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{"documented": "1 accepted prefixes", "no policy": "Inbound updates discarded due to missing policy"} {
		t.Run(name, func(t *testing.T) {
			bgpd, dir := requireProgram(t, "/usr/lib/frr/bgpd", "frr"), t.TempDir()
			write(t, dir+"/password", "secret\n")
			s := routedSite(t, routerConf+fmt.Sprintf("password_file = %q\n", dir+"/password"))
			conf := documentedRouter(t, "ip prefix-list")
			if name == "no policy" {
				conf = strings.Replace(conf, "neighbor tandem route-map FROM-TANDEM in", "", 1)
			}
			write(t, dir+"/bgpd.conf", conf)
			log := new(testsite.Tail)
			s.logs["router"] = log
			_, err := s.hosts["router"].Start(lab.Command{Path: bgpd, Stdout: log, Stderr: log, Args: []string{
				"--skip_runas", "--no_zebra", "--vty_port", "0", "--log", "stdout", "-f", dir + "/bgpd.conf", "-i", dir + "/pid", "--vty_socket", dir,
			}})
			s.must(err)
			s.startLB("lb1")
			untilNeighbour(s, "lb1", "one route", func(n neighbour) bool { return n.Up && n.Routes == 1 })
			s.until("FRR says: "+want, func() (bool, string) {
				c, err := net.Dial("unix", dir+"/bgpd.vty")
				if err != nil {
					return false, err.Error()
				}
				defer c.Close()
				fmt.Fprint(c, "show ip bgp neighbors 192.168.42.11\x00")
				out, _ := bufio.NewReader(c).ReadString(0)
				return strings.Contains(out, want), out
			})
		})
	}
}

// A router whose IPv6 session has only an IPv4 channel can learn nothing from it.
func TestAnIPv6SessionWithoutIPv6RoutesIsDown(t *testing.T) {
	tagged(t, rights)
	s := routedSite(t, strings.Replace(routerConf, "192.168.42.1", "fd42::1", 1))
	s.ip("router", "address add fd42::1/64 dev eth0 nodad")
	birdWith(s, "router id 192.168.42.1; protocol device { }\n"+
		"protocol bgp { local fd42::1 as 65000; neighbor fd42::b as 65001; passive; ipv4 { import all; export none; }; }\n")
	s.startLB("lb1")
	untilNeighbour(s, "lb1", "down, and why", func(n neighbour) bool { return !n.Up && strings.Contains(n.Error, "does not accept IPv6 routes") })
}
