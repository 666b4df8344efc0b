package e2e

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// firstEvent returns the first report of a balancer's event stream.
func firstEvent(s *site, lb string, headers ...string) string {
	s.t.Helper()
	addr := netip.MustParseAddrPort(strings.TrimPrefix(pageOf(lb), "http://"))
	c, err := s.client.Dial(context.Background(), "tcp", addr)
	s.must(err)
	defer c.Close()
	s.must(c.SetDeadline(time.Now().Add(patience)))
	fmt.Fprintf(c, "GET /events HTTP/1.0\r\nHost: %s\r\n%s\r\n", addr, strings.Join(append(headers, ""), "\r\n"))
	for r := bufio.NewReader(c); ; {
		line, err := r.ReadString('\n')
		if s.must(err); strings.HasPrefix(line, "data:") && strings.Contains(line, `"nodes"`) {
			return line
		}
	}
}

func TestNoSecretOfTheConfigurationShowsWithoutTheControlSocket(t *testing.T) {
	s := newSite(t)
	const secret = "s3cret"
	conf := func(header string) []byte {
		return []byte(pairConf("") + fmt.Sprintf(`backends = ["192.168.42.21:3000", "192.168.42.22:3000"]
check = { http = "/nowhere?token=%s", headers = [%q] }
[[frontend]]
listen = ":8404"
pool = "@stats"
`, secret, header))
	}
	file := filepath.Join(t.TempDir(), "tandem.toml")
	s.must(os.WriteFile(file, conf("Authorization: Bearer "+secret), 0o600))
	s.start("web1", "webapp", "--listen", ":3000")
	s.start("lb1", "lb", "--config", file)
	s.untilOwnedBy("lb1")
	s.untilPrints("lb1", "the check has got an answer", "404", "backends")
	s.must(os.WriteFile(file, conf("Authorization Bearer "+secret), 0o600))
	if out, err := s.tandem("lb1", "reload"); err == nil {
		t.Fatalf("a header without a colon is accepted: %s", out)
	}
	var events string
	s.until("the page shows the refused reload", func() (bool, string) {
		events = firstEvent(s, "lb1")
		return strings.Contains(events, `"to":"refused"`), events
	})
	csv := s.fetch("http://192.168.42.42:8404/;csv")
	if !strings.Contains(csv, "404") || !strings.Contains(events, "No keys on lb1") {
		t.Errorf("the statistics lack the result of the check, or the page does not say that keys are missing:\n%s\n%s", csv, events)
	}
	for where, text := range map[string]string{
		"/events": events, ";csv": csv, "the statistics page": s.fetch("http://192.168.42.42:8404/"),
		"/metrics":                         s.fetch(pageOf("lb1") + "/metrics"),
		"the log":                          strings.Join(s.logs["lb1"].Last(1000), "\n"),
		"the status, which gossip carries": s.run("lb1", "status", "--json"), "the timeline": s.run("lb1", "timeline", "--json"),
	} {
		if i := strings.Index(text, secret); i >= 0 {
			t.Errorf("%s shows the secret: %s", where, text[max(0, i-150):i+len(secret)])
		}
	}
}

// The client has a private address, as every client has behind a router that masquerades.
func TestThePageShowsWhatMayBeSecretOnlyWithTheToken(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.conf += `check = { command = ["/bin/sh", "-c", "echo private-check; exit 1"] }
[control]
admin_token_file = "admin.token"
[track.link]
command = ["/bin/sh", "-c", "echo private-track; exit 1"]
weight = 1
[[frontend]]
listen = ":8404"
pool = "@stats"
`
	for _, lb := range balancers {
		p.put(filepath.Join(p.dirs[lb], "admin.token"), key('t'))
		p.put(p.file(lb), p.conf)
	}
	p.boot(balancers...)
	p.untilSelfTested()
	p.put(p.file("lb1"), p.conf+plainWeb(81)+"[[frontend.rule]]\npath_prefix = [\"/private-path\"]\nstatus = 404\n")
	if ok, out := p.shell("lb1", "SUDO_USER=private-user "+p.exe("lb1")+" apply"); !ok {
		t.Fatal(out)
	}

	for _, lb := range balancers { // each page has the reports of both
		for _, secret := range []string{"private-check", "private-track", "private-user"} {
			p.until(lb+" shows "+secret+" with the token", func() (bool, string) {
				events := firstEvent(p.site, lb, "Tandem-Token: "+strings.TrimSpace(key('t')))
				return strings.Contains(events, secret), events
			})
		}
		events := firstEvent(p.site, lb)
		if !strings.Contains(events, "No backend of pool web is up") {
			t.Errorf("the page of %s does not name the trouble:\n%s", lb, events)
		}
		route, err := httpFrom(p.client, patience).Get(pageOf(lb) + "/route?url=http://example.com:81/")
		p.must(err)
		if route.Body.Close(); route.StatusCode != http.StatusForbidden {
			t.Errorf("/route of %s answers a visitor with %s", lb, route.Status)
		}
		for where, text := range map[string]string{
			"/events":  events,
			"/metrics": p.fetch(pageOf(lb) + "/metrics"),
			";csv":     p.fetch("http://192.168.42.42:8404/;csv"),
		} {
			if i := strings.Index(text, "private-"); i >= 0 {
				t.Errorf("%s of %s shows a visitor: %s", where, lb, text[max(0, i-150):min(len(text), i+20)])
			}
		}
	}
}
