package election

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// reloadWith gives both balancers, which run with this file, another configuration.
func reloadWith(s *rig.Site, file, text string) {
	s.T.Helper()
	rig.Write(s.T, file, text)
	for _, lb := range rig.Balancers {
		s.Run(lb, "reload")
	}
}

// preferringLB1 makes a configuration in which the VIP returns to lb1, also if a stalled machine has moved it. It has no
// frontend.
func preferringLB1(cluster, vip string) string {
	return rig.SlowAdverts("[cluster]\n" + cluster + "\n[node.lb1]\npriority = 150\n[[vip]]\naddress = \"192.168.42.42\"\npreempt = true\n" + vip + "\n")
}

const joinBoth = `join = ["192.168.42.11", "192.168.42.12"]`

func TestRoutesMoveWithTheVIP(t *testing.T) {
	s := rig.NewSite(t)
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
	rig.Write(t, file, conf(written...))
	start := func(lb string) { s.Start(lb, "lb", "--config", file) }
	only := func(lb string) {
		t.Helper()
		s.UntilRoutes(lb, routes...)
		s.UntilRoutes(rig.Other(lb))
	}
	s.IP("lb1", "route replace default via 192.168.42.23")
	start("lb1")
	s.UntilOwnedBy("lb1")
	start("lb2")
	s.UntilState("lb2", "backup")
	only("lb1")
	if way := s.IPSays("lb1", "route get 198.51.100.1"); !strings.Contains(way, "via 192.168.42.22") {
		t.Errorf("the default route of the VIP is not used: %s", way)
	}

	t.Log("a route that is removed comes back")
	s.IP("lb1", "route flush proto 79")
	only("lb1")

	t.Log("a reload changes them, and one that the kernel refuses is reported")
	routes[3], written[3] = "prohibit 10.4.0.0/24", "prohibit 10.4.0.0/24"
	reloadWith(s, file, conf(append(written, "10.3.0.0/24 dev absent0")...))
	only("lb1")
	s.UntilPrints("lb2", "the peer names the route", "The kernel of lb1 refuses the route 10.3.0.0/24 dev absent0: no such device", "status")
	reloadWith(s, file, conf(written...))

	t.Log("a handover")
	s.Run("lb1", "maint", "on")
	only("lb2")
	if way := s.IPSays("lb1", "route get 198.51.100.1"); !strings.Contains(way, "via 192.168.42.23") {
		t.Errorf("the host's own default route is not used again: %s", way)
	}

	t.Log("a takeover, after which the next keeper cleans up")
	s.Run("lb1", "maint", "off")
	s.Kill(s.Process("lb2", "keeper"))
	_ = s.Ended("lb2") // it was killed
	s.UntilRoutes("lb1", routes...)
	start("lb2")
	s.UntilState("lb2", "backup")
	only("lb1")

	t.Log("an orderly end, and a crash without a next keeper")
	s.Signal("lb2", syscall.SIGTERM)
	s.Must(s.Ended("lb2"))
	only("lb1")
	s.Kill(s.Process("lb1", "keeper"))
	_ = s.Ended("lb1")
	if did := s.Run("lb1", "release", rig.VIP.String()); !strings.Contains(did, "removed the route to fd08::/64") {
		t.Errorf("release says: %s", did)
	}
	s.UntilRoutes("lb1")
	start("lb1")
	only("lb1")
	s.Signal("lb1", syscall.SIGTERM)
	s.Must(s.Ended("lb1"))
	s.UntilRoutes("lb1")
}

// The clients of the group that stays keep their connections, and do not prolong the drain of the other.
func TestATrackMovesOnlyItsOwnGroup(t *testing.T) {
	s := rig.NewSite(t)
	dir := rig.OpenDir(t)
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
	rig.Write(t, file, conf(`"mail"`))
	s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	for _, lb := range rig.Balancers {
		s.Start(lb, "lb", "--config", file)
	}
	s.UntilStates("active active", "backup backup")
	s.UntilServedBy("web1")
	s.UntilLinked("lb1")
	user := s.KeepAlives(1)[0]
	defer user.Close()
	s.Must(user.Request("/stream?n=1000&ms=200"))

	rig.Write(t, filepath.Join(dir, "lb1"), "")
	s.UntilStates("active backup", "backup active")
	s.UntilPrints("lb1", "the status names the group", "of the fitness for mail", "status")
	user.Close()

	reloadWith(s, file, conf(`"default", "mail"`))
	s.UntilStates("backup backup", "active active")
	s.UntilServedBy("web1")
}

// A third balancer on the segment has other keys, and a group of the same name.
func TestBalancersWithTheSameKeysFindEachOtherWithoutJoin(t *testing.T) {
	for family, addresses := range map[string][2]string{"IPv4": {"192.168.42.42", "192.168.42.43"}, "IPv6": {"fd42::42", "fd42::43"}} {
		t.Run(family, func(t *testing.T) {
			s := rig.NewSite(t)
			conf := func(address string, gossip, balancer byte) string {
				return fmt.Sprintf("[cluster]\ngossip_key_file = %q\nbalancer_key_file = %q\n[[vip]]\naddress = %q\n",
					s.KeyFile("gossip", rig.Key(gossip)), s.KeyFile("balancer", rig.Key(balancer)), address)
			}
			for _, host := range []string{"lb1", "lb2", "web3"} {
				if family == "IPv6" {
					s.IP(host, "-4 address flush dev eth0")
				}
			}
			s.Configured("web3", conf(addresses[1], 'c', 'd'))
			for _, lb := range rig.Balancers {
				s.Configured(lb, conf(addresses[0], 'a', 'b'))
			}
			var active string
			s.Until("one is active, and the other its backup", func() (bool, string) {
				states := s.States("lb1") + " " + s.States("lb2")
				active = map[string]string{"active backup": "lb1", "backup active": "lb2"}[states]
				return active != "", states
			})
			for _, lb := range rig.Balancers {
				s.UntilMembers(lb, map[string]string{"lb1": "alive", "lb2": "alive", "web3": ""})
				if st, err := s.Status(lb); err != nil || len(st.Groups[0].Peers) != 1 {
					t.Errorf("%s has the peers %+v, %v", lb, st.Groups, err)
				}
			}
			s.UntilState("web3", "active")
			s.Power(active, false)
			s.UntilState(rig.Other(active), "active")
		})
	}
}
