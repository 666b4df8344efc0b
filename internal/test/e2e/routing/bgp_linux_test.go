package routing

import (
	"bufio"
	"context"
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
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// neighbour is what a balancer reports about a router.
type neighbour struct {
	Up       bool
	Error    string
	Routes   int
	Sessions int
}

// documentedRouter returns the block of docs/failover/networks.md that begins with these words.
func documentedRouter(t testing.TB, begins string) string {
	t.Helper()
	page, err := os.ReadFile("../../../../docs/failover/networks.md")
	_, rest, ok := strings.Cut(string(page), "\n    "+begins)
	if !ok {
		t.Fatalf("docs/failover/networks.md has no block that begins with %q: %v", begins, err)
	}
	block, _, _ := strings.Cut(rest, "\n\n")
	return begins + strings.ReplaceAll(block, "\n    ", "\n") + "\n"
}

// bird starts the router's daemon with the documented configuration, and web3 as a third balancer. more takes the
// place of the line with the password.
func bird(s *rig.Site, more string) *lab.Process {
	s.T.Helper()
	return birdWith(s, strings.Replace(documentedRouter(s.T, "router id"), `password "a secret";`, more, 1)+
		"protocol bgp web3 from tandem { neighbor 192.168.42.23 as 65001; }\n")
}

func birdWith(s *rig.Site, text string) *lab.Process {
	s.T.Helper()
	path := rig.RequireProgram(s.T, "bird", "bird2")
	dir := s.T.TempDir()
	text = "log stderr all;\n" + text
	conf := filepath.Join(dir, "bird.conf")
	s.Must(os.WriteFile(conf, []byte(text), 0o600))
	log := s.Logs["router"]
	if log == nil {
		log = new(testsite.Tail)
		s.Logs["router"] = log
	}
	p, err := s.Hosts["router"].Start(lab.Command{Path: path, Args: []string{"-f", "-c", conf, "-s", filepath.Join(dir, "ctl")}, Stdout: log, Stderr: log})
	s.Must(err)
	return p
}

// untilRouted waits until the router sends packets for the VIP to exactly these balancers.
func untilRouted(s *rig.Site, lbs ...string) {
	s.T.Helper()
	s.Until(fmt.Sprintf("the VIP's route leads to %v", lbs), func() (bool, string) {
		log := new(testsite.Tail)
		p, err := s.Hosts["router"].Start(lab.Command{Path: rig.RequireProgram(s.T, "ip", "iproute2"), Args: []string{"route", "show", rig.VIP.String()}, Stdout: log, Stderr: log})
		if err == nil {
			err = p.Wait()
		}
		route := log.String()
		for _, lb := range []string{"lb1", "lb2", "web3"} {
			leads := slices.Contains(strings.Fields(route), fmt.Sprintf("192.168.42.%d", rig.Numbers[lb]))
			if err != nil || leads != slices.Contains(lbs, lb) {
				return false, fmt.Sprint(route, err)
			}
		}
		return true, ""
	})
}

func untilNeighbour(s *rig.Site, lb, what string, ok func(neighbour) bool) {
	s.T.Helper()
	s.Until(lb+"'s neighbour: "+what, func() (bool, string) {
		var st struct{ Neighbours []neighbour }
		err := s.GetJSON(lb, "/v1/status", &st)
		return err == nil && len(st.Neighbours) == 1 && ok(st.Neighbours[0]), fmt.Sprintf("%+v, %v", st, err)
	})
}

const routerConf = "[[bgp.neighbour]]\naddress = \"192.168.42.1\"\nas = 65000\n"

// A router follows the VIP through a handover, a restart of its own daemon, and the power loss of the active. It
// would keep the route of the lost balancer for the hold time.
func TestARouterLearnsWhereTheVIPIs(t *testing.T) {
	rig.Tagged(t, rig.Short)
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("a secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := rig.RoutedSite(t, routerConf+fmt.Sprintf("password_file = %q\n", password))
	router := bird(s, `password "a secret";`)
	active := s.Pair()
	untilRouted(s, active)
	untilNeighbour(s, active, "one route", func(n neighbour) bool { return n.Up && n.Routes == 1 })
	untilNeighbour(s, rig.Other(active), "no route", func(n neighbour) bool { return n.Up && n.Routes == 0 })
	s.Client = s.Hosts["far"]

	s.UntilFit(rig.Other(active))
	s.NoneFailed(s.Load(func() {
		s.Crowd(rig.VIP, time.Second, func() {
			active = s.Move(active)
			untilRouted(s, active)
		})
	}))

	s.Must(router.Signal(syscall.SIGKILL))
	_ = router.Wait()
	bird(s, `password "a secret";`)
	untilNeighbour(s, active, "a second session", func(n neighbour) bool { return n.Up && n.Sessions == 2 && n.Routes == 1 })
	untilNeighbour(s, rig.Other(active), "a second session", func(n neighbour) bool { return n.Up && n.Sessions == 2 })
	untilRouted(s, active)

	s.UntilFit(rig.Other(active))
	s.Must(s.Hosts[active].PowerOff())
	untilRouted(s, rig.Other(active))
	s.Until("the far client is served again", func() (bool, string) { app, err := s.Get(); return app != "", fmt.Sprint(err) })
	active = rig.Other(active)
	s.NoneFailed(s.Load(func() {
		s.Until("the router has given the lost balancer up", func() (bool, string) {
			log := s.Logs["router"].String()
			return strings.Contains(log, "Hold timer expired"), log
		})
	}))
	s.Signal(active, syscall.SIGTERM)
	untilRouted(s)
}

// With announce = "all" the router shares the clients out. A balancer leaves and comes back without the loss of a
// connection, although the router then sends some packets to the balancer that does not have their connection. After
// a power loss, the router uses the balancer's route until the hold time is over.
func TestARouterSharesClientsOut(t *testing.T) {
	s := rig.RoutedSite(t, "announce = \"all\"\n"+routerConf)
	bird(s, "")
	active := s.Pair()
	untilRouted(s, "lb1", "lb2")
	s.Client = s.Hosts["far"]
	far := slices.Repeat([]netip.Addr{netip.MustParseAddr("10.7.0.2")}, 16)
	all := s.OpenClients(rig.VIP, far)
	s.Carriers(all)

	for _, leaves := range []string{rig.Other(active), active} {
		s.NoneFailed(s.Load(func() {
			if out, err := s.Tandem(leaves, "maint", "on"); err != nil {
				t.Errorf("%q, %v", out, err)
			}
			untilRouted(s, rig.Other(leaves))
			s.UntilEnded(all, leaves)
			if out, err := s.Tandem(leaves, "maint", "off"); err != nil {
				t.Errorf("%q, %v", out, err)
			}
			untilRouted(s, "lb1", "lb2")
		}))
		all = slices.DeleteFunc(all, func(v *rig.ClientConn) bool { return v.Last })
		s.CheckConnections(all, "")
		all = append(all, s.OpenClients(rig.VIP, far)...)
		s.Carriers(all)
	}

	s.LoadWithin(time.Second, func() {
		s.Power(active, false)
		untilRouted(s, rig.Other(active))
	})
	s.CheckConnections(all, active)
	for _, v := range s.OpenClients(rig.VIP, far) {
		if v.Carrier == active {
			t.Errorf("%v is carried by %s, which has no power", v.From, v.Carrier)
		}
	}
}

// One of three balancers leaves and comes back, and then the active one loses its power. Each time the router hashes its
// clients again. Packets then reach balancers that do not have the connection, and these must know which one has it.
func TestARouterSharesClientsOutAmongThree(t *testing.T) {
	s := rig.RoutedSite(t, "announce = \"all\"\n"+routerConf)
	bird(s, "")
	active := s.Pair()
	s.StartLB("web3")
	untilRouted(s, rig.ThreeBalancers...)
	s.Client = s.Hosts["far"]
	all := s.OpenClients(rig.VIP, slices.Repeat([]netip.Addr{netip.MustParseAddr("10.7.0.2")}, 24))
	without := func(gone string) []string {
		return slices.DeleteFunc(slices.Clone(rig.ThreeBalancers), func(lb string) bool { return lb == gone })
	}
	made, broken := comeAndGo(s, func() {
		if out, err := s.Tandem("web3", "maint", "on"); err != nil {
			t.Errorf("%q, %v", out, err)
		}
		untilRouted(s, without("web3")...)
		s.UntilEnded(all, "web3")
		if out, err := s.Tandem("web3", "maint", "off"); err != nil {
			t.Errorf("%q, %v", out, err)
		}
		untilRouted(s, rig.ThreeBalancers...)
	})
	t.Logf("%d connections of 0.3 s, %d broken", made, broken)
	if broken*200 > made { // on a machine that stands still, the balancers may not have told each other of a few connections
		t.Error("too many have broken")
	}
	all = slices.DeleteFunc(all, func(v *rig.ClientConn) bool { return v.Last })
	s.CheckConnections(all, "")
	s.Power(active, false)
	untilRouted(s, without(active)...)
	s.CheckConnections(all, active)
}

// comeAndGo runs clients for as long as f runs. Each opens a connection, sends three requests in 0.3 s, and leaves.
func comeAndGo(s *rig.Site, f func()) (made, broken int64) {
	var all, failed atomic.Int64
	ctx, stop := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for range 40 {
		clients.Go(func() {
			for ctx.Err() == nil {
				all.Add(1)
				if err := comeOnce(s); err != nil {
					failed.Add(1)
					s.T.Log(err)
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

func comeOnce(s *rig.Site) error {
	c, err := rig.DialHTTP(s.Client, nil, netip.AddrPortFrom(rig.VIP, 80))
	if err != nil {
		return err
	}
	defer c.Close()
	v := rig.ClientConn{HTTPConn: c}
	for range 3 {
		if _, err := v.Get(); err != nil || v.Last {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil
}

// A VIP in no subnet, for which no neighbour asks by ARP, can be reached only by its route.
func TestAVIPInNoSubnetIsReachedThroughARouter(t *testing.T) {
	s := rig.RoutedSite(t, routerConf)
	public := netip.MustParseAddr("203.0.113.7")
	s.Conf = strings.Replace(s.Conf, `address = "192.168.42.42"`, "address = \"203.0.113.7\"\ninterface = \"eth0\"", 1)
	s.IP("far", "route add 203.0.113.7 via 10.7.0.1")
	s.Client = s.Hosts["far"]
	bird(s, "")
	s.StartLB("lb1", "lb2")
	s.StartAppJoining("192.168.42.11,192.168.42.12", "web1")
	served := func() (bool, string) { app, err := s.GetFrom(public); return app == "web1", fmt.Sprint(app, err) }
	s.Until("the far client is served", served)
	var st rig.Status
	s.Until("lb1 knows the active", func() (ok bool, _ string) {
		var err error
		st, err = s.Status("lb1")
		return err == nil && len(st.Groups) > 0 && st.Groups[0].Active != "", fmt.Sprint(err)
	})
	s.Must(s.Hosts[st.Groups[0].Active].PowerOff())
	s.Until("the far client is served by the other balancer", served)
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
			s := rig.RoutedSite(t, tc.conf)
			bird(s, tc.bird)
			s.StartLB("lb1")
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
			s := rig.RoutedSite(t, routerConf)
			conf := strings.Replace(documentedRouter(t, "router id"), `password "a secret";`, "", 1)
			head, tail, found := strings.Cut(conf, before)
			if !found {
				t.Fatalf("the documented configuration has no line %q", before)
			}
			birdWith(s, head+"error wait time 3600, 3600;"+before+tail)
			s.StartLB("lb1")
			untilRouted(s, "lb1")
			if name == "power loss" {
				s.Power("lb1", false)
				untilRouted(s) // the hold timer has expired
				s.Power("lb1", true)
			} else {
				s.Signal("lb1", syscall.SIGTERM)
				s.Must(s.Ended("lb1"))
				untilRouted(s)
			}
			s.StartLB("lb1")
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
			bgpd, dir := rig.RequireProgram(t, "/usr/lib/frr/bgpd", "frr"), t.TempDir()
			rig.Write(t, dir+"/password", "secret\n")
			s := rig.RoutedSite(t, routerConf+fmt.Sprintf("password_file = %q\n", dir+"/password"))
			conf := documentedRouter(t, "ip prefix-list")
			if name == "no policy" {
				conf = strings.Replace(conf, "neighbor tandem route-map FROM-TANDEM in", "", 1)
			}
			rig.Write(t, dir+"/bgpd.conf", conf)
			log := new(testsite.Tail)
			s.Logs["router"] = log
			_, err := s.Hosts["router"].Start(lab.Command{Path: bgpd, Stdout: log, Stderr: log, Args: []string{
				"--skip_runas", "--no_zebra", "--vty_port", "0", "--log", "stdout", "-f", dir + "/bgpd.conf", "-i", dir + "/pid", "--vty_socket", dir,
			}})
			s.Must(err)
			s.StartLB("lb1")
			untilNeighbour(s, "lb1", "one route", func(n neighbour) bool { return n.Up && n.Routes == 1 })
			s.Until("FRR says: "+want, func() (bool, string) {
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
	rig.Tagged(t, rig.Rights)
	s := rig.RoutedSite(t, strings.Replace(routerConf, "192.168.42.1", "fd42::1", 1))
	s.IP("router", "address add fd42::1/64 dev eth0 nodad")
	birdWith(s, "router id 192.168.42.1; protocol device { }\n"+
		"protocol bgp { local fd42::1 as 65000; neighbor fd42::b as 65001; passive; ipv4 { import all; export none; }; }\n")
	s.StartLB("lb1")
	untilNeighbour(s, "lb1", "down, and why", func(n neighbour) bool { return !n.Up && strings.Contains(n.Error, "does not accept IPv6 routes") })
}
