package e2e

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
)

// Both balancers stay with one backup after the first server has returned, until failback = "all" ends its sessions.
func TestFailback(t *testing.T) {
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := newSite(t)
			file := filepath.Join(t.TempDir(), "tandem.toml")
			configure := func(failback string) {
				pool := `backends = ["192.168.42.21:7000", "192.168.42.22:7000 backup", "192.168.42.23:7000 backup"]` + "\nfailback = '" + failback + "'"
				write(t, file, strings.Replace(translationConf("", "", pool), `"nat"`, `"`+mode+`"`, 1))
			}
			untilAnswers := func(backend string) {
				t.Helper()
				s.until(backend+" answers", func() (bool, string) { by, err := s.askWho(7); return by == backend, fmt.Sprint(by, err) })
			}
			configure("never")
			s.serveWho("web2")
			s.serveWho("web3")
			s.start("lb1", "lb", "--config", file)
			s.untilOwnedBy("lb1")
			const present = "192.168.42.22"
			s.untilPresent("lb1", present, 2)
			untilAnswers("web2")
			sessions := s.openWho("tcp", vip, 8)

			s.serveWho("web1")
			s.untilPresent("lb1", present, 3)
			s.start("lb2", "lb", "--config", file)
			s.untilPresent("lb2", present, 3)
			s.until("lb1 hands over", func() (bool, string) {
				out, err := s.tandem("lb1", "handover", "--to", "lb2")
				return err == nil, out
			})
			s.untilOwnedBy("lb2")
			sessions = append(sessions, s.openWho("tcp", vip, 8)...)
			s.checkWho("after a handover", sessions)
			for _, c := range sessions {
				if c.backend != "web2" {
					t.Fatalf("a session is with %s", c.backend)
				}
			}

			configure("all")
			s.run("lb2", "reload") // lb1, which drains, must follow
			s.untilPresent("lb1", "192.168.42.21", 3)
			untilAnswers("web1")
			for _, c := range sessions {
				if mode == "nat" {
					if by, _, err := c.ask(patience); err == nil {
						t.Fatalf("%s still takes writes beside web1", by)
					}
				}
				s.until("a session with the backup ends", func() (bool, string) { by, _, err := c.ask(patience); return err != nil, by })
			}
		})
	}
}

// A backend in maintenance has not left its pool, so close_on_down lets its sessions finish.
func TestMaintenanceEndsNoSession(t *testing.T) {
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := newSite(t)
			s.serveWho("web1")
			const backend = "192.168.42.21:7000"
			s.conf = strings.ReplaceAll(translationConf("", "", "backends = ['"+backend+"']\nclose_on_down = true"), `"nat"`, `"`+mode+`"`)
			s.startLB("lb1")
			s.untilOwnedBy("lb1")
			answers := func(want bool) {
				s.until(fmt.Sprint("new clients are served: ", want), func() (bool, string) { _, err := s.askWho(7); return (err == nil) == want, fmt.Sprint(err) })
			}
			answers(true)
			sessions := s.openWho("tcp", vip, 4)
			for _, command := range []string{"maint", "ready"} {
				if out, err := s.tandem("lb1", command, backend); err != nil {
					t.Fatalf("%s: %v\n%s", command, err, out)
				}
				answers(command == "ready")
				s.checkWho("after "+command, sessions)
				if mode == "nat" && command == "maint" {
					s.untilSays("lb1", "backends --json", `"current": 4`)
				}
			}
		})
	}
}

// It would take no new session, and once alone it would end the open ones.
func TestABackupThatDoesNotReachThePresentServerIsNoSpare(t *testing.T) {
	s := newSite(t)
	const present = "192.168.42.21"
	conf := translationConf("", "", "backends = ['192.168.42.21:7000', '192.168.42.22:7000 backup']\nfailback = 'never'")
	s.conf = strings.Replace(conf, `timeout = "3s"`, "timeout = '2s'\nfall = 2", 1)
	s.serveWho("web1")
	s.startLB(balancers...)
	active := s.untilOwnedBy("")
	s.untilPresent(active, present, 1)
	s.serveWho("web2")
	s.untilPresent(other(active), present, 2)

	s.must(s.hosts[other(active)].CutLink(s.hosts["web1"]))
	s.untilSays(active, "status", "No spare", other(active)+" cannot serve")
	s.until("a handover is refused", func() (bool, string) {
		_, err := s.tandem(active, "handover")
		return err != nil && strings.Contains(err.Error(), "cannot serve"), fmt.Sprint(err)
	})
}

// The active balancer's port to the servers is dead, with its link up. The other balancer sees them, so no session ends.
func TestSessionsOutliveADeadBackPort(t *testing.T) {
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := newSiteOn(t, lab.Config{Segments: []string{"lan", "back"}})
			for _, h := range []string{"lb1", "lb2", "web1"} {
				s.must(s.hosts[h].Attach("back", netip.MustParsePrefix(fmt.Sprintf("10.1.0.%d/24", numbers[h]))))
			}
			s.ip("web1", "link set eth0 down")
			s.serveWho("web1")
			conf := translationConf("[[vip]]\naddress = \"10.1.0.1\"", "", "backends = ['10.1.0.21:7000']\nclose_on_down = true")
			s.conf = strings.NewReplacer(`"nat"`, `"`+mode+`"`, `timeout = "3s"`, "timeout = '2s'\nfall = 2").Replace(conf)
			s.startLB(balancers...)
			active := s.untilOwnedBy("")
			for _, lb := range balancers {
				s.untilPresent(lb, "", 1)
			}
			s.untilLinked(active)
			s.until("web1 answers", func() (bool, string) { _, err := s.askWho(7); return err == nil, fmt.Sprint(err) })
			sessions := s.openWho("tcp", vip, 16)
			if mode == "nat" {
				s.untilCopiedFrom(active, other(active))
			}

			s.must(s.hosts[active].CutOff("back"))
			s.untilPresent(active, "", 0)
			s.untilOwnedBy(other(active))
			if mode == "nat" { // in tcp mode they go through the former active's proxy, and wait for its port
				s.checkWho("while the port is dead", sessions)
			}
			s.must(s.hosts[active].Reattach("back"))
			s.checkWho("after the port's return", sessions)
		})
	}
}

// With failback = "never", the choice of the backup outlives each process that has made it, and a split.
func TestThePresentServerStays(t *testing.T) {
	s := newSite(t)
	conf := translationConf("", "", "backends = ['192.168.42.21:7000', '192.168.42.22:7000 backup']\nfailback = 'never'")
	s.conf = strings.Replace(conf, `"nat"`, `"tcp"`, 1)
	s.serveWho("web2")
	s.startLB(balancers...)
	active := s.untilOwnedBy("")
	const present = "192.168.42.22"
	s.untilPresent(active, present, 1)
	s.serveWho("web1")
	stays := func(when string) {
		t.Helper()
		t.Log(when)
		for _, lb := range balancers {
			s.untilPresent(lb, present, 2)
		}
		s.until("a server answers", func() (bool, string) {
			by, err := s.askWho(7)
			if err == nil && by != "web2" {
				t.Fatalf("%s: %s answers", when, by)
			}
			return err == nil, fmt.Sprint(err)
		})
	}
	stays("after the first server's return")
	s.untilSays(active, "status", "present server "+present)
	s.untilSays(active, "backends", "the present server is "+present)
	s.untilSays(active, "why "+present+":7000", "it is the present server")
	s.untilSays(active, "why echo/192.168.42.21", "the present one is "+present, "tandem drain")

	sessions := s.openWho("tcp", vip, 4)
	s.run(active, "reload", "--proxy")
	stays("after a new proxy")
	s.checkWho("after a new proxy", sessions)
	for _, c := range sessions {
		c.Close()
	}

	for _, lb := range balancers {
		s.onlyProxy(lb)
	}
	for _, lb := range balancers {
		s.kill(s.process(lb, "proxy"))
	}
	for _, lb := range balancers {
		s.untilRestarted(lb, "proxy", 1)
	}
	stays("after the death of both proxies")

	s.must(s.hosts["lb1"].CutLink(s.hosts["lb2"]))
	for _, lb := range balancers {
		s.untilState(lb, "active")
	}
	stays("in a split")
	s.must(s.hosts["lb1"].HealLink(s.hosts["lb2"]))
	s.untilOwnedBy("")
	stays("after the split")

	if out := s.run("lb1", "drain", "echo/"+present+":7000"); !strings.Contains(out, "its sessions end") {
		t.Errorf("the drain of the present server says: %s", out)
	}
	s.untilPresent("lb1", "192.168.42.21", 1)
	s.run("lb1", "ready", "echo/"+present+":7000")
	for _, lb := range balancers {
		s.untilPresent(lb, "192.168.42.21", 2)
	}
}

// With default settings, a pool of one server and two backups never has sessions with two of them.
func TestOneWriterByDefault(t *testing.T) {
	for mode, networks := range map[string][]string{"tcp": {"tcp"}, "udp": {"udp"}, "nat": {"tcp", "udp"}, "forward": {"tcp"}} {
		t.Run(mode, func(t *testing.T) {
			s := newSite(t)
			conf := translationConf("", "", `backends = ["192.168.42.21:7000", "192.168.42.22:7000 backup", "192.168.42.23:7000 backup"]`)
			s.conf = strings.NewReplacer(`"nat"`, `"`+mode+`"`, `":7"`, `":7000"`).Replace(conf)
			serve := func(host string) {
				if mode == "forward" {
					s.netSysctl(host, "ipv4/conf/all/arp_ignore", "1")
					s.netSysctl(host, "ipv4/conf/all/arp_announce", "2")
					s.ip(host, "address add "+vip.String()+"/32 dev lo")
				}
				s.serveWho(host)
			}
			dial := func(network string) *whoClient {
				conn, err := s.client.Dial(t.Context(), network, netip.AddrPortFrom(vip, 7000))
				s.must(err)
				t.Cleanup(func() { conn.Close() })
				return &whoClient{Conn: conn}
			}
			serve("web2")
			s.startLB("lb1")
			s.untilOwnedBy("lb1")
			s.untilPresent("lb1", "192.168.42.22", 1)
			serve("web3")
			s.untilPresent("lb1", "192.168.42.22", 2)
			var sessions []*whoClient
			for _, network := range networks {
				for range 6 {
					c := dial(network)
					if by, _, err := c.ask(patience); by != "web2" {
						t.Fatalf("%q answers over %s, and not the first backup: %v", by, network, err)
					}
					sessions = append(sessions, c)
				}
			}

			serve("web1")
			s.untilPresent("lb1", "192.168.42.21", 3)
			for _, c := range sessions {
				s.until("a session leaves the backup", func() (bool, string) { by, _, _ := c.ask(patience); return by != "web2", by })
			}
			if by, _, err := dial(networks[0]).ask(patience); by != "web1" {
				t.Errorf("%q answers a new session: %v", by, err)
			}
		})
	}
}

// With default settings, a server that has closed its port finishes its sessions while the backup takes the new ones.
func TestAStoppingServerFinishesItsSessions(t *testing.T) {
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := newSite(t)
			conf := translationConf("", "", `backends = ["192.168.42.21:7000", "192.168.42.22:7000 backup"]`)
			s.conf = strings.Replace(conf, `"nat"`, `"`+mode+`"`, 1)
			first := s.serveWho("web1")
			s.serveWho("web2")
			s.startLB(balancers...)
			active := s.untilOwnedBy("")
			untilUsed := func(addr, host string, up int) {
				t.Helper()
				for _, lb := range balancers {
					s.untilPresent(lb, addr, up)
				}
				s.until(host+" answers", func() (bool, string) { by, err := s.askWho(7); return by == host, fmt.Sprint(by, err) })
			}
			untilUsed("192.168.42.21", "web1", 2)
			sessions := s.openWho("tcp", vip, 8)

			s.must(first.listener.Close())
			untilUsed("192.168.42.22", "web2", 1)
			s.checkWho("after the backup has taken over", sessions)
			s.run(active, "reload", "--proxy")
			untilUsed("192.168.42.22", "web2", 1)
			s.checkWho("after a new proxy", sessions)
			s.run(active, "maint", "echo/192.168.42.21:7000")
			s.untilSays(active, "backends", "maint")
			untilUsed("192.168.42.22", "web2", 1)
			s.checkWho("in maintenance", sessions)
		})
	}
}

// With default settings, a silent server loses its sessions to the backup, since it may still take writes.
func TestASilentServerLosesItsSessionsByDefault(t *testing.T) {
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := newSite(t)
			conf := translationConf("", "", `backends = ["192.168.42.21:7000", "192.168.42.22:7000 backup"]`)
			s.conf = strings.NewReplacer(`"nat"`, `"`+mode+`"`, `timeout = "3s"`, "timeout = '2s'\nfall = 2").Replace(conf)
			s.serveWho("web1")
			s.serveWho("web2")
			s.startLB("lb1")
			s.untilOwnedBy("lb1")
			s.untilPresent("lb1", "192.168.42.21", 2)
			s.until("web1 answers", func() (bool, string) { by, err := s.askWho(7); return by == "web1", fmt.Sprint(by, err) })
			sessions := s.openWho("tcp", vip, 4)

			s.must(s.hosts["lb1"].CutLink(s.hosts["web1"]))
			s.untilPresent("lb1", "192.168.42.22", 1)
			for _, c := range sessions {
				if by, _, err := c.ask(patience); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
					t.Fatalf("a session outlives the takeover: %q, %v", by, err)
				}
			}
		})
	}
}

// With default settings, balancers that have servers of their own do not follow each other's choice.
func TestBalancersWithServersOfTheirOwn(t *testing.T) {
	conf := func(first string) string {
		return strings.Replace(translationConf("", "", `backends = ["`+first+`:7000", "192.168.42.23:7000 backup"]`), `"nat"`, `"tcp"`, 1)
	}
	t.Run("a handover ends no session", func(t *testing.T) {
		s := newSite(t)
		for _, host := range []string{"web1", "web2", "web3"} {
			s.serveWho(host)
		}
		s.configured("lb1", conf("192.168.42.21"))
		s.untilOwnedBy("lb1")
		s.untilPresent("lb1", "192.168.42.21", 2)
		sessions := s.openWho("tcp", vip, 8)
		s.configured("lb2", conf("192.168.42.22"))
		s.until("lb1 hands over", func() (bool, string) {
			out, err := s.tandem("lb1", "handover", "--to", "lb2")
			return err == nil, fmt.Sprint(out, err)
		})
		s.untilOwnedBy("lb2")
		s.until("web2 answers", func() (bool, string) { by, err := s.askWho(7); return by == "web2", fmt.Sprint(by, err) })
		// The keeper passes on what it has heard of lb2 before the proxy can notice this fault.
		s.must(s.hosts["lb1"].CutLink(s.hosts["web3"]))
		s.untilPresent("lb1", "192.168.42.21", 1)
		s.checkWho("after the handover", sessions)
	})
	t.Run("the backup replaces a server on loopback", func(t *testing.T) {
		s := newSite(t)
		s.conf = conf("127.0.0.1")
		local := map[string]*whoServer{"lb1": s.serveWho("lb1"), "lb2": s.serveWho("lb2")}
		s.serveWho("web3")
		s.startLB(balancers...)
		active := s.untilOwnedBy("")
		s.untilBothServe()
		for _, lb := range balancers {
			s.untilPresent(lb, "127.0.0.1", 2)
		}
		s.must(local[active].listener.Close())
		s.untilPresent(active, "192.168.42.23", 1)
		s.untilPresent(other(active), "127.0.0.1", 2)
	})
}

// With failback = "never", the choice of the backup outlives a restart of both balancers, even if only one knew it.
func TestThePresentServerOutlivesARestartOfBothBalancers(t *testing.T) {
	for _, first := range balancers {
		t.Run(first+" starts first", func(t *testing.T) {
			s := newSite(t)
			conf := translationConf("", "", "backends = ['192.168.42.21:7000', '192.168.42.22:7000 backup']\nfailback = 'never'")
			s.conf = strings.Replace(conf, `"nat"`, `"tcp"`, 1)
			const stale, present = "192.168.42.21", "192.168.42.22"
			state := map[string]string{"lb1": t.TempDir(), "lb2": t.TempDir()}
			start := func(lb string) {
				s.env = append(os.Environ(), "STATE_DIRECTORY="+state[lb]) // as systemd does
				s.startLB(lb)
			}
			stop := func(lb string) {
				s.signal(lb, syscall.SIGTERM)
				s.must(s.ended(lb))
			}
			untilStored := func(lb, server string) {
				s.until(lb+" has stored "+server, func() (bool, string) {
					data, err := os.ReadFile(filepath.Join(state[lb], "present-servers"))
					return strings.Contains(string(data), server), fmt.Sprint(string(data), err)
				})
			}
			s.serveWho("web1")
			s.serveWho("web2")
			start("lb1")
			s.untilOwnedBy("lb1")
			start("lb2")
			untilStored("lb2", stale)
			stop("lb2")
			s.must(s.hosts["lb1"].CutLink(s.hosts["web1"]))
			s.untilPresent("lb1", present, 1)
			s.must(s.hosts["lb1"].HealLink(s.hosts["web1"]))
			s.untilPresent("lb1", present, 2)
			stop("lb1")

			start(first)
			s.untilOwnedBy(first)
			s.untilPresent(first, map[string]string{"lb1": present, "lb2": stale}[first], 2)
			start(other(first))
			for _, lb := range balancers {
				s.untilPresent(lb, present, 2)
				untilStored(lb, present)
			}
			if by, err := s.askWho(7); by != "web2" {
				t.Errorf("%q answers: %v", by, err)
			}
		})
	}
}

// The backup stays the present server while a pair is upgraded, and after both balancers have stopped.
func TestThisVersionAndTheReleasedOneAreAPairForThePresentServer(t *testing.T) {
	s := newSite(t)
	released := s.needReleased()
	conf := translationConf("", "", "backends = ['192.168.42.21:7000', '192.168.42.22:7000 backup']\nfailback = 'never'")
	s.conf = strings.Replace(conf, `"nat"`, `"tcp"`, 1)
	s.env = append(os.Environ(), "STATE_DIRECTORY=/run/state") // each host has its own /run
	s.exes = map[string]string{"lb1": released, "lb2": released}
	const present = "192.168.42.22"
	s.serveWho("web2")
	s.startLB(balancers...)
	active := s.untilOwnedBy("")
	s.untilPresent(active, present, 1)
	s.serveWho("web1")
	s.untilPresent(active, present, 2)
	for _, lb := range []string{other(active), active} {
		delete(s.exes, lb)
		s.restart(lb)
		for _, lb := range balancers {
			s.untilPresent(lb, present, 2)
		}
		s.untilBothServe()
	}

	for _, lb := range balancers {
		s.signal(lb, syscall.SIGTERM)
		s.must(s.ended(lb))
	}
	s.startLB(active)
	s.untilOwnedBy(active)
	s.untilPresent(active, present, 2)
}
