package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// The second server is in use, and the third is drained. Neither new names nor maintenance make a second writer, or end a session.
func TestOneWriterThroughNewNamesAndMaintenance(t *testing.T) {
	for _, mode := range []string{"tcp", "nat"} {
		t.Run(mode, func(t *testing.T) {
			s := newSite(t)
			p := newApplyPair(s)
			conf := translationConf("", "", "backends = ['192.168.42.21:7000', '192.168.42.22:7000', '192.168.42.23:7000']\nfailback = 'never'")
			conf = strings.NewReplacer(`"nat"`, `"`+mode+`"`, "[cluster]", "[cluster]\nbalancer_key_file = 'balancer.key'\napply = true").Replace(conf)
			for _, lb := range balancers {
				p.put(p.file(lb), conf)
				p.put(p.dirs[lb]+"/hosts", "192.168.42.22 two.test\n192.168.42.23 three.test\n")
				s.must(os.Chmod(p.dirs[lb]+"/hosts", 0o644))
				s.command(lb, "/bin/mount", "--bind", p.dirs[lb]+"/hosts", "/etc/hosts")
			}
			s.serveWho("web2")
			p.boot(balancers...)
			present := "192.168.42.22"
			s.untilPresent(s.untilOwnedBy(""), present, 1)
			s.serveWho("web1")
			s.serveWho("web3")
			s.untilPresent("lb1", present, 3)
			s.run("lb1", "drain", "192.168.42.23:7000")
			stays := func(up int) {
				t.Helper()
				for _, lb := range balancers {
					s.untilPresent(lb, present, up)
				}
				s.until(fmt.Sprint("new clients are served: ", up > 0), func() (bool, string) {
					by, err := s.askWho(7)
					if err == nil && by != "web2" {
						t.Fatalf("%s answers", by)
					}
					return (err == nil) == (up > 0), fmt.Sprint(err)
				})
			}
			apply := func(oldNew ...string) {
				t.Helper()
				conf = strings.NewReplacer(oldNew...).Replace(conf)
				p.put(p.file("lb1"), conf)
				p.run("lb1", "is in effect on lb1, lb2", "apply")
				stays(2)
			}
			stays(2)
			s.untilLinked(s.untilOwnedBy(""))
			if mode == "tcp" { // with a restart
				present = "two.test:7000/192.168.42.22"
				apply("echo", "first", "192.168.42.22", "two.test", "[[frontend]]", secondVIP+"[[frontend]]")
			}

			sessions := s.openWho("tcp", vip, 4)
			present = "192.168.42.22"
			apply("echo", "db", "first", "db", "two.test", present)
			s.checkWho("after the pool was renamed", sessions)
			if mode == "tcp" {
				s.until("the renamed pool counts the open sessions", func() (bool, string) {
					var st struct {
						Pools []struct{ Backends []struct{ Current int } }
					}
					err := s.getJSON(s.net.Owner(), "/v1/status", &st)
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
			s.checkWho("after the servers got host names", sessions)

			for _, step := range []struct {
				command, target string
				up              int
			}{{"maint", "db", 0}, {"ready", "db", 2}, {"maint", "192.168.42.21:7000", 1}, {"maint", "192.168.42.22:7000", 0}} {
				s.run("lb1", step.command, step.target)
				stays(step.up)
				s.checkWho(fmt.Sprint("after ", step), sessions)
			}
			s.run("lb1", "ready", "192.168.42.21:7000")
			for _, c := range sessions {
				s.until("a session with the former writer ends", func() (bool, string) { by, _, err := c.ask(patience); return err != nil, by })
			}
		})
	}
}

// psqlOutlivesANewName keeps one transaction open while its pool is in maintenance, and is renamed meanwhile.
func (r *reader) psqlOutlivesANewName() {
	const psql = "psql -h 192.168.42.42 -U app -d postgres -At"
	r.background("client", `(echo 'begin;'; until [ -e go-on ]; do sleep 0.05; done; echo 'commit;') | HOME=$PWD `+psql+" >session 2>&1")
	r.expect("client$ cat session", "BEGIN")
	r.run("lb1", "maint", "primary")
	r.file = strings.NewReplacer(`"primary"`, `"writer"`, "pool.primary", "pool.writer").Replace(r.file)
	r.apply()
	r.expect("client$ "+psql+" -c 'select 1' >/dev/null 2>&1 || echo closed", "closed")
	r.run("lb2", "ready", "writer")
	r.expect("client$ "+psql+" -c 'select 1'", "1")
	r.expect("client$ touch go-on; cat session", "BEGIN", "COMMIT")
}
