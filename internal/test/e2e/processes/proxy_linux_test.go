package processes

import (
	"crypto/tls"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestTheProxyIsReplacedUnderLoadAndNothingIsLost(t *testing.T) {
	rig.Tagged(t, rig.Smoke, rig.Rights)
	s, active := rig.NewPair(t)
	epoch := s.Epoch(active)
	c := s.StartBackgroundClients()
	c.Keep(10, "/", 20*time.Millisecond)
	c.Keep(20, "/slow?ms=1500", 0)
	c.UnderWay()
	first := s.Process(active, "proxy")
	tally := s.Load(func() {
		for range rig.Times(6, 20) {
			time.Sleep(100 * time.Millisecond) // so that each proxy has connections of each kind
			if out, err := s.Tandem(active, "reload", "--proxy"); err != nil {
				t.Fatalf("reload --proxy: %q, %v", out, err)
			}
		}
		s.Until("the old proxies have ended", func() (bool, string) {
			p := s.Proxies(active)
			return len(p["serving"]) == 1 && len(p["draining"]) == 0, fmt.Sprint(p)
		})
	})
	c.End()
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
	if c.Moved < 10 {
		t.Errorf("%d kept connections were ended behind an answer, want each of 30 several times: nothing was replaced", c.Moved)
	}
	if args := testsite.Args(first); len(args) != 0 {
		t.Error("the first proxy still runs")
	}
	if now := s.Epoch(active); now != epoch || s.UntilOwnedBy("") != active {
		t.Errorf("the VIP moved: epoch %d, was %d", now, epoch)
	}
}

// slowCheck makes a new proxy warm up for some time.
var slowCheck = []string{"--check", "/slow?ms=400"}

// A proxy that cannot do its work must not replace one that can.
func TestAReplacementThatDiesChangesNothing(t *testing.T) {
	s := rig.NewSite(t)
	s.Extra = slowCheck
	s.StartLB("lb1")
	s.StartApp("web1", "web2")
	s.UntilServedBy("web1", "web2")
	old := s.Process("lb1", "proxy")
	c := s.StartBackgroundClients()
	c.Keep(5, "/", 20*time.Millisecond)
	tally := s.Load(func() {
		for range rig.Times(2, 5) {
			said := make(chan string, 1)
			go func() {
				out, err := s.Tandem("lb1", "reload", "--proxy")
				said <- fmt.Sprint(out, err)
			}()
			s.Kill(s.Beside(old))
			if out := <-said; !strings.Contains(out, "the old one serves on") {
				t.Fatalf("the operator was told %q", out)
			}
		}
	})
	c.End()
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
}

// A process dies at any moment of a replacement. Soon one proxy serves, and no other is left.
func TestADeathAtAnyMomentOfAReplacementLeavesOneProxy(t *testing.T) {
	t.Parallel()
	for _, victim := range []string{"old", "new", "keeper"} {
		t.Run(victim, func(t *testing.T) {
			s := rig.NewSite(t)
			s.StartLB("lb1")
			s.StartApp("web1")
			s.UntilServedBy("web1")
			proxy := s.Process("lb1", "proxy")
			for moment := range rig.Times(5, 12) {
				said := make(chan string, 1)
				go func() {
					out, err := s.Tandem("lb1", "reload", "--proxy")
					said <- fmt.Sprint(out, err)
				}()
				var next int
				s.Until("the replacement runs", func() (bool, string) {
					next = s.Another(proxy)
					return next != 0 || len(said) > 0, "it does not"
				})
				time.Sleep(time.Duration(moment) * time.Millisecond) // it may be any moment
				switch {
				case victim == "old":
					syscall.Kill(proxy, syscall.SIGKILL)
				case victim == "new" && next != 0:
					syscall.Kill(next, syscall.SIGKILL)
				case victim == "keeper":
					s.Kill(s.Process("lb1", "keeper"))
					s.Ended("lb1")
					s.StartLB("lb1")
				}
				<-said
				s.UntilServedBy("web1")
				proxy = s.OnlyProxy("lb1")
			}
			s.UntilOwnedBy("lb1")
		})
	}
}

// The serving proxy dies while its successor warms up. The successor then serves.
func TestAProxyThatDiesWhileItIsReplacedIsSucceeded(t *testing.T) {
	s := rig.NewSite(t)
	s.Extra = slowCheck
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	for range rig.Times(2, 5) {
		old := s.Process("lb1", "proxy")
		said := make(chan error, 1)
		go func() {
			_, err := s.Tandem("lb1", "reload", "--proxy")
			said <- err
		}()
		s.Beside(old)
		s.Kill(old)
		if err := <-said; err != nil {
			t.Errorf("reload --proxy, whose old proxy died meanwhile: %v", err)
		}
		s.UntilServedBy("web1")
		s.Until("there is one proxy", func() (bool, string) {
			p := s.Proxies("lb1")
			return len(p["serving"]) == 1 && len(p["draining"]) == 0 && len(p["warming up"]) == 0, fmt.Sprint(p)
		})
	}
	s.UntilOwnedBy("lb1")
}

// reloadConf returns a configuration that differs from each of the two before it. A frontend comes
// and goes, and the one under load changes its pool, timeouts and check.
func reloadConf(i int) string {
	other := ""
	if i%2 == 1 {
		other = "[[frontend]]\nlisten = \":81\"\npool = \"static\"\n"
	}
	return rig.SlowAdverts(fmt.Sprintf(`
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = %q
idle_timeout = "%ds"
%s
[pool.web]
policy = %q
server_timeout = "%ds"
check = { http = "/whoami", interval = "%dms", timeout = "30s", jitter = 20, host = "check.example", headers = ["X-Forwarded-For: check"], status = "200-299,304", expect = '"host":"check.example"', expect_regex = '"forwarded_for":"[a-z]+"' }
[pool.static]
backends = ["192.168.42.2%d:3000"]
[node.lb1]
priority = %d
`, []string{"web", "static", "web"}[i%3], 30+i, other, []string{"roundrobin", "leastconn"}[i%2], 10+i, 100+i, 1+i/3%2, 100+i%5))
}

// logTo returns the configuration that writes the access log to a file.
func logTo(file string) string { return fmt.Sprintf("[access_log]\nfile = %q\n", file) }

func TestReloadsUnderLoadCostNoRequestAndWhatCannotBeIsRefusedByName(t *testing.T) {
	rig.Tagged(t, rig.Short)
	reloads := rig.Times(12, 50)
	s := rig.NewSite(t)
	dir := t.TempDir()
	file, log := filepath.Join(dir, "tandem.toml"), filepath.Join(dir, "access.log")
	rig.Write(t, file, reloadConf(0)+logTo(log))
	s.Start("lb1", "webapp", "--listen", ":9000", "--name", "neighbour")
	s.Start("lb1", "lb", "--config", file)
	s.StartApp("web1", "web2")
	s.UntilServedBy("web1", "web2")
	keeper, proxy, epoch := s.Process("lb1", "keeper"), s.Process("lb1", "proxy"), s.Epoch("lb1")

	c := s.StartBackgroundClients()
	c.Keep(5, "/", 20*time.Millisecond)
	c.Keep(5, "/slow?ms=1000", 0)
	c.UnderWay()
	tally := s.Load(func() {
		for i := 1; i <= reloads; i++ {
			rig.Write(t, file, reloadConf(i)+logTo(log))
			if out, err := s.Tandem("lb1", "reload"); err != nil || !strings.Contains(out, "in effect") {
				t.Fatalf("reload %d: %q, %v", i, out, err)
			}
		}
		rig.Write(t, file, reloadConf(reloads+1)+logTo(log))
		s.Signal("lb1", syscall.SIGHUP)
		s.Until("the signal has reloaded it", func() (bool, string) {
			said := s.Logs["lb1"].String()
			n := strings.Count(said, "configuration reloaded")
			return strings.Contains(said, fmt.Sprintf("idle_timeout = \"%ds\"", 30+reloads+1)) || n > reloads, fmt.Sprint(n, " reloads")
		})
	})
	c.End()
	if tally.Failed != 0 {
		t.Errorf("%d of %d GETs failed: %v; want none", tally.Failed, tally.Requests, tally.Kinds)
	}
	if k, p := s.Process("lb1", "keeper"), s.Process("lb1", "proxy"); k != keeper || p != proxy || s.Epoch("lb1") != epoch {
		t.Errorf("something was started anew, or the VIP moved: keeper %d was %d, proxy %d was %d", k, keeper, p, proxy)
	}

	rotate(s, "lb1", log)

	// A refused configuration changes nothing, and the refusal names the reason. A dry run shows the
	// changes.
	good := reloadConf(reloads+1) + logTo(log)
	for text, want := range map[string]string{
		strings.Replace(good, "[[vip]]", "advert_port = 7999\n[[vip]]", 1):       "cluster.advert_port",
		strings.Replace(good, "192.168.42.42", "192.168.42.43", 1):               "vip.192.168.42.43",
		strings.Replace(good, "idle_timeout", "idle_tmeout", 1):                  `did you mean "idle_timeout"`,
		good + "[[frontend]]\nlisten = \"192.168.42.11:9000\"\npool = \"web\"\n": "something else has this port",
	} {
		rig.Write(t, file, text)
		if out, err := s.Tandem("lb1", "reload"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want a refusal that says %q, got %q, %v", want, out, err)
		}
	}
	rig.Write(t, file, strings.Replace(good, ":81", ":82", 1))
	out, err := s.Tandem("lb1", "reload", "--dry-run")
	if err != nil || !strings.Contains(out, "+ frontend.:82\n- frontend.:81\n") {
		t.Errorf("--dry-run: %q, %v", out, err)
	}
	if out, err := s.Tandem("lb1", "timeline", "--kind", "reload"); err != nil || strings.Count(out, "\n") < reloads || !strings.Contains(out, "refused") {
		t.Errorf("the timeline of reloads: %q, %v", out, err)
	}

	// If the peer has another file, both balancers show that.
	s.Conf = strings.Replace(good, "[pool.web]", "[pool.web]\nretries = 1", 1)
	s.StartLB("lb2")
	for lb, peer := range map[string]string{"lb1": "lb2", "lb2": "lb1"} {
		s.Until(lb+" says that "+peer+" has another configuration", func() (bool, string) {
			out, err := s.Tandem(lb, "status")
			return err == nil && strings.Contains(out, "differs from that of "+peer), fmt.Sprint(out, err)
		})
	}
	rig.Write(t, file, s.Conf)
	if out, err := s.Tandem("lb1", "reload"); err != nil {
		t.Fatalf("%q, %v", out, err)
	}
	s.Until("both have the same configuration", func() (bool, string) {
		out, err := s.Tandem("lb2", "status")
		return err == nil && !strings.Contains(out, "differs from that of"), fmt.Sprint(out, err)
	})

	// The result of a check is shown in words.
	rig.Write(t, file, strings.Replace(s.Conf, `"host":"check.example"`, "ready", 1))
	if out, err := s.Tandem("lb1", "reload"); err != nil {
		t.Fatalf("%q, %v", out, err)
	}
	const why = `Its check fails: GET /whoami: the body lacks "ready": it is "{\"name\":\"web`
	s.Until("backends, why and the timeline say what the check found", func() (bool, string) {
		var all string
		for _, args := range [][]string{{"backends", "--node", "lb1"}, {"why", "web1"}, {"timeline", "--kind", "backend"}} {
			out, err := s.Tandem("lb1", args...)
			if all += fmt.Sprint(out, err, "\n"); !strings.Contains(out, strings.TrimPrefix(why, "Its check fails: ")) {
				return false, all
			}
		}
		return strings.Contains(all, why), all
	})
}

// rotate does what logrotate does to a balancer's access log, which then continues in a new file.
func rotate(s *rig.Site, lb, log string) {
	s.T.Helper()
	if err := os.Rename(log, log+".1"); err != nil {
		s.T.Fatal(err)
	}
	s.Signal(lb, syscall.SIGUSR1)
	s.Until("the access log is opened anew", func() (bool, string) {
		_, err := os.Stat(log)
		return err == nil, fmt.Sprint(err)
	})
	before, err := os.ReadFile(log + ".1")
	if err != nil || !strings.Contains(string(before), `"status":200`) {
		s.T.Errorf("the old log holds no request: %v", err)
	}
	s.Until("a request is in the new log", func() (bool, string) {
		_, _ = s.Get()
		b, err := os.ReadFile(log)
		return strings.Contains(string(b), `"status":200`), fmt.Sprint(string(b), err)
	})
	after, err := os.ReadFile(log + ".1")
	if lines := strings.Split(string(after), "\n"); err != nil || lines[len(lines)-1] != "" {
		s.T.Errorf("the old log ends in %q, %v", lines[len(lines)-1], err)
	}
}

// TLS at the VIP: a reload brings a renewed certificate and breaks nothing. After a power loss, the
// peer resumes the sessions of the lost node. HTTP/3 survives a new proxy and a handover. There are
// also a frontend that redirects, and one that forwards TCP.
func TestTLSAtTheVIPRenewsItsCertificateAndItsSessionsSurviveATakeover(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	dir := t.TempDir()
	file, cert := filepath.Join(dir, "tandem.toml"), filepath.Join(dir, "www.pem")
	roots := rig.TLSFile(t, cert, 1)
	rig.Write(t, filepath.Join(dir, "balancer.key"), rig.Key('a')+"\n")
	rig.Write(t, file, rig.SlowAdverts(`
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
balancer_key_file = "balancer.key"
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = "web"
[[frontend]]
listen = ":81"
redirect = "https"
[[frontend]]
name = "https"
listen = ":443"
pool = "web"
http3 = true
response_headers = ["Strict-Transport-Security: max-age=31536000"]
[frontend.tls]
certificates = ["www.pem"]
[[frontend]]
listen = ":8080"
pool = "web"
mode = "tcp"
[pool.web]
`))
	s.Start("lb1", "lb", "--config", file)
	s.Start("lb2", "lb", "--config", file)
	active := s.Settled()

	cfg := &tls.Config{RootCAs: roots, ServerName: "www.example", ClientSessionCache: tls.NewLRUClientSessionCache(4)}
	kept, first, err := s.DialTLS(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if resp, err := kept.Get("/"); err != nil || resp.Header.Get("Strict-Transport-Security") == "" {
		t.Fatalf("over TLS: %v, %v", resp, err)
	}
	for port, want := range map[uint16]string{81: "301 Moved Permanently", 8080: "200 OK"} {
		if resp, err := s.FetchOnce(netip.AddrPortFrom(rig.VIP, port), "www.example"); err != nil || resp.Status != want {
			t.Errorf("port %d: %v, %v; want %s", port, resp, err, want)
		}
	}

	renewed := rig.TLSFile(t, cert, 2)
	for _, lb := range []string{"lb1", "lb2"} {
		if out, err := s.Tandem(lb, "reload"); err != nil || !strings.Contains(out, "frontend.https.tls.certificates") {
			t.Fatalf("reload of %s: %q, %v", lb, out, err)
		}
	}
	if resp, err := kept.Get("/"); err != nil || resp.Close {
		t.Errorf("a connection from before the renewal: %v, %v", resp, err)
	}
	cfg = &tls.Config{RootCAs: renewed, ServerName: "www.example", ClientSessionCache: tls.NewLRUClientSessionCache(4)}
	_, second, err := s.DialTLS(cfg)
	if err != nil || second.DidResume || second.PeerCertificates[0].Equal(first.PeerCertificates[0]) {
		t.Fatalf("after the renewal: resumed %v, %v", second.DidResume, err)
	}
	rig.Write(t, cert, "no certificate")
	if out, err := s.Tandem("lb1", "reload"); err == nil || !strings.Contains(err.Error(), "www.pem") {
		t.Errorf("a bad certificate: %q, %v", out, err)
	}

	http3 := s.NewHTTP3Client(renewed)
	if now := s.HTTP3Survives(http3, active); now != active {
		active = now
		if _, _, err := s.DialTLS(cfg); err != nil { // this request gets a session of the new active
			t.Error(err)
		}
	}
	s.HTTP3Ends(s.NewHTTP3Client(renewed), active) // the other client may still be served by the first balancer
	s.Until("a session of the lost node resumes", func() (bool, string) {
		_, state, err := s.DialTLS(cfg)
		return err == nil && state.DidResume, fmt.Sprint(state.DidResume, err)
	})
	s.Until("status counts it", func() (bool, string) { // its data about the proxy is up to a second old
		out, err := s.Tandem(rig.Other(active), "status")
		return err == nil && strings.Contains(out, "of them resumed"), fmt.Sprint(out, err)
	})
}
