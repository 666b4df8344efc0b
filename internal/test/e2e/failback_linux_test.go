package e2e

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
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
			untilPresent := func(lb, addr string, up int) {
				t.Helper()
				s.until(fmt.Sprintf("%s uses %s, with %d up", lb, addr, up), func() (bool, string) {
					var st struct {
						Pools []struct {
							Present  string
							Backends []struct{ State string }
						}
					}
					out, _ := s.tandem(lb, "status", "--json")
					if err := json.NewDecoder(strings.NewReader(out)).Decode(&st); err != nil || len(st.Pools) == 0 {
						return false, fmt.Sprint(err)
					}
					p, n := st.Pools[0], 0
					for _, b := range p.Backends {
						if b.State == "up" {
							n++
						}
					}
					return p.Present == "static "+addr+":7000" && n == up, fmt.Sprint(p)
				})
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
			untilPresent("lb1", present, 2)
			untilAnswers("web2")
			sessions := s.openWho("tcp", vip, 8)

			s.serveWho("web1")
			untilPresent("lb1", present, 3)
			s.start("lb2", "lb", "--config", file)
			untilPresent("lb2", present, 3)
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
			untilPresent("lb1", "192.168.42.21", 3)
			untilAnswers("web1")
			for _, c := range sessions {
				s.until("a session with the backup ends", func() (bool, string) { by, _, err := c.ask(patience); return err != nil, by })
			}
		})
	}
}
