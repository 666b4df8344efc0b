package pools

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
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// Both balancers stay with one backup after the first server has returned, until failback = "all" ends its sessions.
func TestFailback(t *testing.T) {
	rig.Tagged(t, rig.Short)
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := rig.NewSite(t)
			file := filepath.Join(t.TempDir(), "tandem.toml")
			configure := func(failback string) {
				pool := `backends = ["192.168.42.21:7000", "192.168.42.22:7000 backup", "192.168.42.23:7000 backup"]` + "\nfailback = '" + failback + "'"
				rig.Write(t, file, strings.Replace(rig.TranslationConf("", "", pool), `"nat"`, `"`+mode+`"`, 1))
			}
			untilAnswers := func(backend string) {
				t.Helper()
				s.Until(backend+" answers", func() (bool, string) { by, err := s.AskWho(7); return by == backend, fmt.Sprint(by, err) })
			}
			configure("never")
			s.ServeWho("web2")
			s.ServeWho("web3")
			s.Start("lb1", "lb", "--config", file)
			s.UntilOwnedBy("lb1")
			const present = "192.168.42.22"
			s.UntilPresent("lb1", present, 2)
			untilAnswers("web2")
			sessions := s.OpenWho("tcp", rig.VIP, 8)

			s.ServeWho("web1")
			s.UntilPresent("lb1", present, 3)
			s.Start("lb2", "lb", "--config", file)
			s.UntilPresent("lb2", present, 3)
			s.Until("lb1 hands over", func() (bool, string) {
				out, err := s.Tandem("lb1", "handover", "--to", "lb2")
				return err == nil, out
			})
			s.UntilOwnedBy("lb2")
			sessions = append(sessions, s.OpenWho("tcp", rig.VIP, 8)...)
			s.CheckWho("after a handover", sessions)
			for _, c := range sessions {
				if c.Backend != "web2" {
					t.Fatalf("a session is with %s", c.Backend)
				}
			}

			configure("all")
			s.Run("lb2", "reload") // lb1, which drains, must follow
			s.UntilPresent("lb1", "192.168.42.21", 3)
			untilAnswers("web1")
			for _, c := range sessions {
				if mode == "nat" {
					if by, _, err := c.Ask(testenv.Patience); err == nil {
						t.Fatalf("%s still takes writes beside web1", by)
					}
				}
				s.Until("a session with the backup ends", func() (bool, string) { by, _, err := c.Ask(testenv.Patience); return err != nil, by })
			}
		})
	}
}

// A backend in maintenance has not left its pool, so close_on_down lets its sessions finish.
func TestMaintenanceEndsNoSession(t *testing.T) {
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := rig.NewSite(t)
			s.ServeWho("web1")
			const backend = "192.168.42.21:7000"
			s.Conf = strings.ReplaceAll(rig.TranslationConf("", "", "backends = ['"+backend+"']\nclose_on_down = true"), `"nat"`, `"`+mode+`"`)
			s.StartLB("lb1")
			s.UntilOwnedBy("lb1")
			answers := func(want bool) {
				s.Until(fmt.Sprint("new clients are served: ", want), func() (bool, string) { _, err := s.AskWho(7); return (err == nil) == want, fmt.Sprint(err) })
			}
			answers(true)
			sessions := s.OpenWho("tcp", rig.VIP, 4)
			for _, command := range []string{"maint", "ready"} {
				if out, err := s.Tandem("lb1", command, backend); err != nil {
					t.Fatalf("%s: %v\n%s", command, err, out)
				}
				answers(command == "ready")
				s.CheckWho("after "+command, sessions)
				if mode == "nat" && command == "maint" {
					s.UntilSays("lb1", "backends --json", `"current": 4`)
				}
			}
		})
	}
}

// It would take no new session, and once alone it would end the open ones.
func TestABackupThatDoesNotReachThePresentServerIsNoSpare(t *testing.T) {
	s := rig.NewSite(t)
	const present = "192.168.42.21"
	conf := rig.TranslationConf("", "", "backends = ['192.168.42.21:7000', '192.168.42.22:7000 backup']\nfailback = 'never'")
	s.Conf = strings.Replace(conf, `timeout = "3s"`, "timeout = '2s'\nfall = 2", 1)
	s.ServeWho("web1")
	s.StartLB(rig.Balancers...)
	active := s.UntilOwnedBy("")
	s.UntilPresent(active, present, 1)
	s.ServeWho("web2")
	s.UntilPresent(rig.Other(active), present, 2)

	s.Must(s.Hosts[rig.Other(active)].CutLink(s.Hosts["web1"]))
	s.UntilSays(active, "status", "No spare", rig.Other(active)+" cannot serve")
	s.Until("a handover is refused", func() (bool, string) {
		_, err := s.Tandem(active, "handover")
		return err != nil && strings.Contains(err.Error(), "cannot serve"), fmt.Sprint(err)
	})
}

// The active balancer's port to the servers is dead, with its link up. The other balancer sees them, so no session ends.
func TestSessionsOutliveADeadBackPort(t *testing.T) {
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := rig.NewSiteOn(t, lab.Config{Segments: []string{"lan", "back"}})
			for _, h := range []string{"lb1", "lb2", "web1"} {
				s.Must(s.Hosts[h].Attach("back", netip.MustParsePrefix(fmt.Sprintf("10.1.0.%d/24", rig.Numbers[h]))))
			}
			s.IP("web1", "link set eth0 down")
			s.ServeWho("web1")
			conf := rig.TranslationConf("[[vip]]\naddress = \"10.1.0.1\"", "", "backends = ['10.1.0.21:7000']\nclose_on_down = true")
			s.Conf = strings.NewReplacer(`"nat"`, `"`+mode+`"`, `timeout = "3s"`, "timeout = '2s'\nfall = 2").Replace(conf)
			s.StartLB(rig.Balancers...)
			active := s.UntilOwnedBy("")
			for _, lb := range rig.Balancers {
				s.UntilPresent(lb, "", 1)
			}
			s.UntilLinked(active)
			s.Until("web1 answers", func() (bool, string) { _, err := s.AskWho(7); return err == nil, fmt.Sprint(err) })
			sessions := s.OpenWho("tcp", rig.VIP, 16)
			if mode == "nat" {
				s.UntilCopiedFrom(active, rig.Other(active))
			}

			s.Must(s.Hosts[active].CutOff("back"))
			s.UntilPresent(active, "", 0)
			s.UntilOwnedBy(rig.Other(active))
			if mode == "nat" { // in tcp mode they go through the former active's proxy, and wait for its port
				s.CheckWho("while the port is dead", sessions)
			}
			s.Must(s.Hosts[active].Reattach("back"))
			s.CheckWho("after the port's return", sessions)
		})
	}
}

// With failback = "never", the choice of the backup outlives each process that has made it, and a split.
func TestThePresentServerStays(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	conf := rig.TranslationConf("", "", "backends = ['192.168.42.21:7000', '192.168.42.22:7000 backup']\nfailback = 'never'")
	s.Conf = strings.Replace(conf, `"nat"`, `"tcp"`, 1)
	s.ServeWho("web2")
	s.StartLB(rig.Balancers...)
	active := s.UntilOwnedBy("")
	const present = "192.168.42.22"
	s.UntilPresent(active, present, 1)
	s.ServeWho("web1")
	stays := func(when string) {
		t.Helper()
		t.Log(when)
		for _, lb := range rig.Balancers {
			s.UntilPresent(lb, present, 2)
		}
		s.Until("a server answers", func() (bool, string) {
			by, err := s.AskWho(7)
			if err == nil && by != "web2" {
				t.Fatalf("%s: %s answers", when, by)
			}
			return err == nil, fmt.Sprint(err)
		})
	}
	stays("after the first server's return")
	s.UntilSays(active, "status", "present server "+present)
	s.UntilSays(active, "backends", "the present server is "+present)
	s.UntilSays(active, "why "+present+":7000", "it is the present server")
	s.UntilSays(active, "why echo/192.168.42.21", "the present one is "+present, "tandem drain")

	sessions := s.OpenWho("tcp", rig.VIP, 4)
	s.Run(active, "reload", "--proxy")
	stays("after a new proxy")
	s.CheckWho("after a new proxy", sessions)
	for _, c := range sessions {
		c.Close()
	}

	for _, lb := range rig.Balancers {
		s.OnlyProxy(lb)
	}
	for _, lb := range rig.Balancers {
		s.Kill(s.Process(lb, "proxy"))
	}
	for _, lb := range rig.Balancers {
		s.UntilRestarted(lb, "proxy", 1)
	}
	stays("after the death of both proxies")

	s.Must(s.Hosts["lb1"].CutLink(s.Hosts["lb2"]))
	for _, lb := range rig.Balancers {
		s.UntilState(lb, "active")
	}
	stays("in a split")
	s.Must(s.Hosts["lb1"].HealLink(s.Hosts["lb2"]))
	s.UntilOwnedBy("")
	stays("after the split")

	if out := s.Run("lb1", "drain", "echo/"+present+":7000"); !strings.Contains(out, "its sessions end") {
		t.Errorf("the drain of the present server says: %s", out)
	}
	s.UntilPresent("lb1", "192.168.42.21", 1)
	s.Run("lb1", "ready", "echo/"+present+":7000")
	for _, lb := range rig.Balancers {
		s.UntilPresent(lb, "192.168.42.21", 2)
	}
}

// With default settings, a pool of one server and two backups never has sessions with two of them.
func TestOneWriterByDefault(t *testing.T) {
	rig.Tagged(t, rig.Short)
	for mode, networks := range map[string][]string{"tcp": {"tcp"}, "udp": {"udp"}, "nat": {"tcp", "udp"}, "forward": {"tcp"}} {
		t.Run(mode, func(t *testing.T) {
			s := rig.NewSite(t)
			conf := rig.TranslationConf("", "", `backends = ["192.168.42.21:7000", "192.168.42.22:7000 backup", "192.168.42.23:7000 backup"]`)
			s.Conf = strings.NewReplacer(`"nat"`, `"`+mode+`"`, `":7"`, `":7000"`).Replace(conf)
			if mode == "forward" {
				s.Conf = strings.Replace(s.Conf, rig.AllowAll, "", 1)
			}
			serve := func(host string) {
				if mode == "forward" {
					s.NetSysctl(host, "ipv4/conf/all/arp_ignore", "1")
					s.NetSysctl(host, "ipv4/conf/all/arp_announce", "2")
					s.IP(host, "address add "+rig.VIP.String()+"/32 dev lo")
				}
				s.ServeWho(host)
			}
			dial := func(network string) *rig.WhoClient {
				conn, err := s.Client.Dial(t.Context(), network, netip.AddrPortFrom(rig.VIP, 7000))
				s.Must(err)
				t.Cleanup(func() { conn.Close() })
				return &rig.WhoClient{Conn: conn}
			}
			serve("web2")
			s.StartLB("lb1")
			s.UntilOwnedBy("lb1")
			s.UntilPresent("lb1", "192.168.42.22", 1)
			serve("web3")
			s.UntilPresent("lb1", "192.168.42.22", 2)
			var sessions []*rig.WhoClient
			for _, network := range networks {
				for range 6 {
					c := dial(network)
					if by, _, err := c.Ask(testenv.Patience); by != "web2" {
						t.Fatalf("%q answers over %s, and not the first backup: %v", by, network, err)
					}
					sessions = append(sessions, c)
				}
			}

			serve("web1")
			s.UntilPresent("lb1", "192.168.42.21", 3)
			for _, c := range sessions {
				s.Until("a session leaves the backup", func() (bool, string) { by, _, _ := c.Ask(testenv.Patience); return by != "web2", by })
			}
			if by, _, err := dial(networks[0]).Ask(testenv.Patience); by != "web1" {
				t.Errorf("%q answers a new session: %v", by, err)
			}
		})
	}
}

// With default settings, a server that has closed its port finishes its sessions while the backup takes the new ones.
func TestAStoppingServerFinishesItsSessions(t *testing.T) {
	rig.Tagged(t, rig.Short)
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := rig.NewSite(t)
			conf := rig.TranslationConf("", "", `backends = ["192.168.42.21:7000", "192.168.42.22:7000 backup"]`)
			s.Conf = strings.Replace(conf, `"nat"`, `"`+mode+`"`, 1)
			first := s.ServeWho("web1")
			s.ServeWho("web2")
			s.StartLB(rig.Balancers...)
			active := s.UntilOwnedBy("")
			untilUsed := func(addr, host string, up int) {
				t.Helper()
				for _, lb := range rig.Balancers {
					s.UntilPresent(lb, addr, up)
				}
				s.Until(host+" answers", func() (bool, string) { by, err := s.AskWho(7); return by == host, fmt.Sprint(by, err) })
			}
			untilUsed("192.168.42.21", "web1", 2)
			sessions := s.OpenWho("tcp", rig.VIP, 8)

			s.Must(first.Listener.Close())
			untilUsed("192.168.42.22", "web2", 1)
			s.CheckWho("after the backup has taken over", sessions)
			s.Run(active, "reload", "--proxy")
			untilUsed("192.168.42.22", "web2", 1)
			s.CheckWho("after a new proxy", sessions)
			s.Run(active, "maint", "echo/192.168.42.21:7000")
			s.UntilSays(active, "backends", "maint")
			untilUsed("192.168.42.22", "web2", 1)
			s.CheckWho("in maintenance", sessions)
		})
	}
}

// With default settings, a silent server loses its sessions to the backup, since it may still take writes.
func TestASilentServerLosesItsSessionsByDefault(t *testing.T) {
	rig.Tagged(t, rig.Short)
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := rig.NewSite(t)
			conf := rig.TranslationConf("", "", `backends = ["192.168.42.21:7000", "192.168.42.22:7000 backup"]`)
			s.Conf = strings.NewReplacer(`"nat"`, `"`+mode+`"`, `timeout = "3s"`, "timeout = '2s'\nfall = 2").Replace(conf)
			s.ServeWho("web1")
			s.ServeWho("web2")
			s.StartLB("lb1")
			s.UntilOwnedBy("lb1")
			s.UntilPresent("lb1", "192.168.42.21", 2)
			s.Until("web1 answers", func() (bool, string) { by, err := s.AskWho(7); return by == "web1", fmt.Sprint(by, err) })
			sessions := s.OpenWho("tcp", rig.VIP, 4)

			s.Must(s.Hosts["lb1"].CutLink(s.Hosts["web1"]))
			s.UntilPresent("lb1", "192.168.42.22", 1)
			for _, c := range sessions {
				if by, _, err := c.Ask(testenv.Patience); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
					t.Fatalf("a session outlives the takeover: %q, %v", by, err)
				}
			}
		})
	}
}

// With default settings, balancers that have servers of their own do not follow each other's choice.
func TestBalancersWithServersOfTheirOwn(t *testing.T) {
	conf := func(first string) string {
		return strings.Replace(rig.TranslationConf("", "", `backends = ["`+first+`:7000", "192.168.42.23:7000 backup"]`), `"nat"`, `"tcp"`, 1)
	}
	t.Run("a handover ends no session", func(t *testing.T) {
		s := rig.NewSite(t)
		for _, host := range []string{"web1", "web2", "web3"} {
			s.ServeWho(host)
		}
		s.Configured("lb1", conf("192.168.42.21"))
		s.UntilOwnedBy("lb1")
		s.UntilPresent("lb1", "192.168.42.21", 2)
		sessions := s.OpenWho("tcp", rig.VIP, 8)
		s.Configured("lb2", conf("192.168.42.22"))
		s.Until("lb1 hands over", func() (bool, string) {
			out, err := s.Tandem("lb1", "handover", "--to", "lb2")
			return err == nil, fmt.Sprint(out, err)
		})
		s.UntilOwnedBy("lb2")
		s.Until("web2 answers", func() (bool, string) { by, err := s.AskWho(7); return by == "web2", fmt.Sprint(by, err) })
		// The keeper passes on what it has heard of lb2 before the proxy can notice this fault.
		s.Must(s.Hosts["lb1"].CutLink(s.Hosts["web3"]))
		s.UntilPresent("lb1", "192.168.42.21", 1)
		s.CheckWho("after the handover", sessions)
	})
	t.Run("the backup replaces a server on loopback", func(t *testing.T) {
		s := rig.NewSite(t)
		s.Conf = conf("127.0.0.1")
		local := map[string]*rig.WhoServer{"lb1": s.ServeWho("lb1"), "lb2": s.ServeWho("lb2")}
		s.ServeWho("web3")
		s.StartLB(rig.Balancers...)
		active := s.UntilOwnedBy("")
		s.UntilBothServe()
		for _, lb := range rig.Balancers {
			s.UntilPresent(lb, "127.0.0.1", 2)
		}
		s.Must(local[active].Listener.Close())
		s.UntilPresent(active, "192.168.42.23", 1)
		s.UntilPresent(rig.Other(active), "127.0.0.1", 2)
	})
}

// With failback = "never", the choice of the backup outlives a restart of both balancers, even if only one knew it.
func TestThePresentServerOutlivesARestartOfBothBalancers(t *testing.T) {
	rig.Tagged(t, rig.Short)
	for _, first := range rig.Balancers {
		t.Run(first+" starts first", func(t *testing.T) {
			s := rig.NewSite(t)
			conf := rig.TranslationConf("", "", "backends = ['192.168.42.21:7000', '192.168.42.22:7000 backup']\nfailback = 'never'")
			s.Conf = strings.Replace(conf, `"nat"`, `"tcp"`, 1)
			const stale, present = "192.168.42.21", "192.168.42.22"
			state := map[string]string{"lb1": t.TempDir(), "lb2": t.TempDir()}
			start := func(lb string) {
				s.Env = append(os.Environ(), "STATE_DIRECTORY="+state[lb]) // as systemd does
				s.StartLB(lb)
			}
			stop := func(lb string) {
				s.Signal(lb, syscall.SIGTERM)
				s.Must(s.Ended(lb))
			}
			untilStored := func(lb, server string) {
				s.Until(lb+" has stored "+server, func() (bool, string) {
					data, err := os.ReadFile(filepath.Join(state[lb], "present-servers"))
					return strings.Contains(string(data), server), fmt.Sprint(string(data), err)
				})
			}
			s.ServeWho("web1")
			s.ServeWho("web2")
			start("lb1")
			s.UntilOwnedBy("lb1")
			start("lb2")
			untilStored("lb2", stale)
			stop("lb2")
			s.Must(s.Hosts["lb1"].CutLink(s.Hosts["web1"]))
			s.UntilPresent("lb1", present, 1)
			s.Must(s.Hosts["lb1"].HealLink(s.Hosts["web1"]))
			s.UntilPresent("lb1", present, 2)
			stop("lb1")

			start(first)
			s.UntilOwnedBy(first)
			s.UntilPresent(first, map[string]string{"lb1": present, "lb2": stale}[first], 2)
			start(rig.Other(first))
			for _, lb := range rig.Balancers {
				s.UntilPresent(lb, present, 2)
				untilStored(lb, present)
			}
			if by, err := s.AskWho(7); by != "web2" {
				t.Errorf("%q answers: %v", by, err)
			}
		})
	}
}

// The backup stays the present server while a pair is upgraded, and after both balancers have stopped.
func TestThisVersionAndTheReleasedOneAreAPairForThePresentServer(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	released := s.NeedReleased()
	conf := rig.TranslationConf("", "", "backends = ['192.168.42.21:7000', '192.168.42.22:7000 backup']\nfailback = 'never'")
	s.Conf = strings.Replace(conf, `"nat"`, `"tcp"`, 1)
	s.Env = append(os.Environ(), "STATE_DIRECTORY=/run/state") // each host has its own /run
	s.Exes = map[string]string{"lb1": released, "lb2": released}
	const present = "192.168.42.22"
	s.ServeWho("web2")
	s.StartLB(rig.Balancers...)
	active := s.UntilOwnedBy("")
	s.UntilPresent(active, present, 1)
	s.ServeWho("web1")
	s.UntilPresent(active, present, 2)
	for _, lb := range []string{rig.Other(active), active} {
		delete(s.Exes, lb)
		s.Restart(lb)
		for _, lb := range rig.Balancers {
			s.UntilPresent(lb, present, 2)
		}
		s.UntilBothServe()
	}

	for _, lb := range rig.Balancers {
		s.Signal(lb, syscall.SIGTERM)
		s.Must(s.Ended(lb))
	}
	s.StartLB(active)
	s.UntilOwnedBy(active)
	s.UntilPresent(active, present, 2)
}
