package e2e

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
)

// ipSays returns what the ip command prints in a host.
func ipSays(s *site, host, args string) string {
	s.t.Helper()
	var out bytes.Buffer
	p, err := s.hosts[host].Start(lab.Command{Path: requireProgram(s.t, "ip", "iproute2"), Args: strings.Fields(args), Stdout: &out, Stderr: &out})
	if err == nil {
		err = p.Wait()
	}
	if err != nil {
		s.t.Fatalf("ip %s in %s: %v: %s", args, host, err, &out)
	}
	return out.String()
}

// reloadWith gives both balancers, which run with this file, another configuration.
func reloadWith(s *site, file, text string) {
	s.t.Helper()
	write(s.t, file, text)
	for _, lb := range balancers {
		s.run(lb, "reload")
	}
}

// preferringLB1 makes a configuration in which the VIP returns to lb1, also if a stalled machine has moved it. It has no
// frontend.
func preferringLB1(cluster, vip string) string {
	return slowAdverts("[cluster]\n" + cluster + "\n[node.lb1]\npriority = 150\n[[vip]]\naddress = \"192.168.42.42\"\npreempt = true\n" + vip + "\n")
}

const joinBoth = `join = ["192.168.42.11", "192.168.42.12"]`

func TestRoutesMoveWithTheVIP(t *testing.T) {
	s := newSite(t)
	routes := []string{
		"10.8.0.0/16 via 192.168.42.21 dev eth0", "default via 192.168.42.22 dev eth0", "10.9.0.0/24 dev eth0 table 100",
		"blackhole 10.7.0.0/24", "fd08::/64 via fd42::15 dev eth0", "10.6.0.0/24 via 10.5.5.5 dev eth0",
	}
	written := slices.Clone(routes)
	written[0] += " src 192.168.42.42 metric 7"
	written[5] += " onlink"
	conf := func(routes ...string) string {
		return preferringLB1(joinBoth, `routes = ["`+strings.Join(routes, `", "`)+`"]`)
	}
	file := filepath.Join(t.TempDir(), "tandem.toml")
	write(t, file, conf(written...))
	start := func(lb string) { s.start(lb, "lb", "--config", file) }
	only := func(lb string) {
		t.Helper()
		s.untilRoutes(lb, routes...)
		s.untilRoutes(other(lb))
	}
	s.ip("lb1", "route replace default via 192.168.42.23")
	start("lb1")
	s.untilOwnedBy("lb1")
	start("lb2")
	s.untilState("lb2", "backup")
	only("lb1")
	if way := ipSays(s, "lb1", "route get 198.51.100.1"); !strings.Contains(way, "via 192.168.42.22") {
		t.Errorf("the default route of the VIP is not used: %s", way)
	}

	t.Log("a route that is removed comes back")
	s.ip("lb1", "route flush proto 79")
	only("lb1")

	t.Log("a reload changes them, and one that the kernel refuses is reported")
	routes[3], written[3] = "prohibit 10.4.0.0/24", "prohibit 10.4.0.0/24"
	reloadWith(s, file, conf(append(written, "10.3.0.0/24 dev absent0")...))
	only("lb1")
	s.untilPrints("lb2", "the peer names the route", "The kernel of lb1 refuses the route 10.3.0.0/24 dev absent0: no such device", "status")
	reloadWith(s, file, conf(written...))

	t.Log("a handover")
	s.run("lb1", "maint", "on")
	only("lb2")
	if way := ipSays(s, "lb1", "route get 198.51.100.1"); !strings.Contains(way, "via 192.168.42.23") {
		t.Errorf("the host's own default route is not used again: %s", way)
	}

	t.Log("a takeover, after which the next keeper cleans up")
	s.run("lb1", "maint", "off")
	s.kill(s.process("lb2", "keeper"))
	_ = s.ended("lb2") // it was killed
	s.untilRoutes("lb1", routes...)
	start("lb2")
	s.untilState("lb2", "backup")
	only("lb1")

	t.Log("an orderly end, and a crash without a next keeper")
	s.signal("lb2", syscall.SIGTERM)
	s.must(s.ended("lb2"))
	only("lb1")
	s.kill(s.process("lb1", "keeper"))
	_ = s.ended("lb1")
	if did := s.run("lb1", "release", vip.String()); !strings.Contains(did, "removed the route to fd08::/64") {
		t.Errorf("release says: %s", did)
	}
	s.untilRoutes("lb1")
	start("lb1")
	only("lb1")
	s.signal("lb1", syscall.SIGTERM)
	s.must(s.ended("lb1"))
	s.untilRoutes("lb1")
}

// The clients of the group that stays keep their connections, and do not prolong the drain of the other.
func TestATrackMovesOnlyItsOwnGroup(t *testing.T) {
	s := newSite(t)
	dir := openDir(t)
	conf := func(groups string) string {
		return preferringLB1(joinBoth, "") + fmt.Sprintf(`
[[vip]]
address = "192.168.42.43"
group = "mail"
preempt = true
[track.mail]
command = ["/bin/sh", "-c", "test ! -e %s/$TANDEM_NODE"]
interval = "200ms"
timeout = "30s"
weight = 255
groups = [%s]
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
backends = ["192.168.42.21:3000 nocheck"]
`, dir, groups)
	}
	file := filepath.Join(dir, "tandem.toml")
	write(t, file, conf(`"mail"`))
	s.start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	for _, lb := range balancers {
		s.start(lb, "lb", "--config", file)
	}
	s.untilStates("active active", "backup backup")
	s.untilServedBy("web1")
	s.untilLinked("lb1")
	user := s.keepAlives(1)[0]
	defer user.Close()
	s.must(user.request("/stream?n=1000&ms=200"))

	write(t, filepath.Join(dir, "lb1"), "")
	s.untilStates("active backup", "backup active")
	s.untilPrints("lb1", "the status names the group", "of the fitness for mail", "status")
	user.Close()

	reloadWith(s, file, conf(`"default", "mail"`))
	s.untilStates("backup backup", "active active")
	s.untilServedBy("web1")
}

// A third balancer on the segment has other keys, and a group of the same name.
func TestBalancersWithTheSameKeysFindEachOtherWithoutJoin(t *testing.T) {
	for family, addresses := range map[string][2]string{"IPv4": {"192.168.42.42", "192.168.42.43"}, "IPv6": {"fd42::42", "fd42::43"}} {
		t.Run(family, func(t *testing.T) {
			s := newSite(t)
			conf := func(address string, gossip, balancer byte) string {
				return fmt.Sprintf("[cluster]\ngossip_key_file = %q\nbalancer_key_file = %q\n[[vip]]\naddress = %q\n",
					s.keyFile("gossip", key(gossip)), s.keyFile("balancer", key(balancer)), address)
			}
			for _, host := range []string{"lb1", "lb2", "web3"} {
				if family == "IPv6" {
					s.ip(host, "-4 address flush dev eth0")
				}
			}
			s.configured("web3", conf(addresses[1], 'c', 'd'))
			for _, lb := range balancers {
				s.configured(lb, conf(addresses[0], 'a', 'b'))
			}
			var active string
			s.until("one is active, and the other its backup", func() (bool, string) {
				states := s.states("lb1") + " " + s.states("lb2")
				active = map[string]string{"active backup": "lb1", "backup active": "lb2"}[states]
				return active != "", states
			})
			for _, lb := range balancers {
				s.untilMembers(lb, map[string]string{"lb1": "alive", "lb2": "alive", "web3": ""})
				if st, err := s.status(lb); err != nil || len(st.Groups[0].Peers) != 1 {
					t.Errorf("%s has the peers %+v, %v", lb, st.Groups, err)
				}
			}
			s.untilState("web3", "active")
			s.power(active, false)
			s.untilState(other(active), "active")
		})
	}
}
