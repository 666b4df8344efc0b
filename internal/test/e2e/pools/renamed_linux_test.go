package pools

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The second server is in use, and the third is drained. Neither new names nor maintenance make a second writer, or end a session.
func TestOneWriterThroughNewNamesAndMaintenance(t *testing.T) {
	rig.Tagged(t, rig.Short)
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := rig.NewSite(t)
			p := rig.NewApplyPair(s)
			conf := rig.TranslationConf("", "", "backends = ['192.168.42.21:7000', '192.168.42.22:7000', '192.168.42.23:7000']\nfailback = 'never'")
			conf = strings.NewReplacer(`"nat"`, `"`+mode+`"`, "[cluster]", "[cluster]\nbalancer_key_file = 'balancer.key'\napply = true").Replace(conf)
			for _, lb := range rig.Balancers {
				p.Put(p.File(lb), conf)
				p.Put(p.Dirs[lb]+"/hosts", "192.168.42.22 two.test\n192.168.42.23 three.test\n")
				s.Must(os.Chmod(p.Dirs[lb]+"/hosts", 0o644))
				s.Command(lb, "/bin/mount", "--bind", p.Dirs[lb]+"/hosts", "/etc/hosts")
			}
			s.ServeWho("web2")
			p.Boot(rig.Balancers...)
			present := "192.168.42.22"
			s.UntilPresent(s.UntilOwnedBy(""), present, 1)
			s.ServeWho("web1")
			s.ServeWho("web3")
			s.UntilPresent("lb1", present, 3)
			s.Run("lb1", "drain", "192.168.42.23:7000")
			stays := func(up int) {
				t.Helper()
				for _, lb := range rig.Balancers {
					s.UntilPresent(lb, present, up)
				}
				s.Until(fmt.Sprint("new clients are served: ", up > 0), func() (bool, string) {
					by, err := s.AskWho(7)
					if err == nil && by != "web2" {
						t.Fatalf("%s answers", by)
					}
					return (err == nil) == (up > 0), fmt.Sprint(err)
				})
			}
			apply := func(oldNew ...string) {
				t.Helper()
				conf = strings.NewReplacer(oldNew...).Replace(conf)
				p.Put(p.File("lb1"), conf)
				p.Run("lb1", "is in effect on lb1, lb2", "apply")
				stays(2)
			}
			stays(2)
			s.UntilLinked(s.UntilOwnedBy(""))
			if mode == "tcp" { // with a restart
				present = "two.test:7000/192.168.42.22"
				apply("echo", "first", "192.168.42.22", "two.test", "[[frontend]]", rig.SecondVIP+"[[frontend]]")
			}

			sessions := s.OpenWho("tcp", rig.VIP, 4)
			present = "192.168.42.22"
			apply("echo", "db", "first", "db", "two.test", present)
			s.CheckWho("after the pool was renamed", sessions)
			if mode == "tcp" {
				s.Until("the renamed pool counts the open sessions", func() (bool, string) {
					var st struct {
						Pools []struct{ Backends []struct{ Current int } }
					}
					err := s.GetJSON(s.Net.Owner(), "/v1/status", &st)
					open := 0
					for _, pool := range st.Pools {
						for _, b := range pool.Backends {
							open += b.Current
						}
					}
					return open == len(sessions), fmt.Sprint(open, err)
				})
			}
			present = "two.test:7000/192.168.42.22"
			apply("192.168.42.22", "two.test", "192.168.42.23", "three.test")
			s.CheckWho("after the servers got host names", sessions)

			for _, step := range []struct {
				command, target string
				up              int
			}{{"maint", "db", 0}, {"ready", "db", 2}, {"maint", "192.168.42.21:7000", 1}, {"maint", "192.168.42.22:7000", 0}} {
				s.Run("lb1", step.command, step.target)
				stays(step.up)
				s.CheckWho(fmt.Sprint("after ", step), sessions)
			}
			s.Run("lb1", "ready", "192.168.42.21:7000")
			for _, c := range sessions {
				s.Until("a session with the former writer ends", func() (bool, string) { by, _, err := c.Ask(testenv.Patience); return err != nil, by })
			}
		})
	}
}
