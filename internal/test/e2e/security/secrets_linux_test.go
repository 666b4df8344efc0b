package security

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

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// firstEvent returns the first report of a balancer's event stream.
func firstEvent(s *rig.Site, lb string, headers ...string) string {
	s.T.Helper()
	addr := netip.MustParseAddrPort(strings.TrimPrefix(rig.PageOf(lb), "http://"))
	c, err := s.Client.Dial(context.Background(), "tcp", addr)
	s.Must(err)
	defer c.Close()
	s.Must(c.SetDeadline(time.Now().Add(testenv.Patience)))
	fmt.Fprintf(c, "GET /events HTTP/1.0\r\nHost: %s\r\n%s\r\n", addr, strings.Join(append(headers, ""), "\r\n"))
	for r := bufio.NewReader(c); ; {
		line, err := r.ReadString('\n')
		if s.Must(err); strings.HasPrefix(line, "data:") && strings.Contains(line, `"nodes"`) {
			return line
		}
	}
}

func TestNoSecretOfTheConfigurationShowsWithoutTheControlSocket(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	const secret = "s3cret"
	conf := func(header string) []byte {
		return []byte(rig.PairConf("") + fmt.Sprintf(`backends = ["192.168.42.21:3000", "192.168.42.22:3000"]
check = { http = "/nowhere?token=%s", headers = [%q] }
[[frontend]]
listen = ":8404"
pool = "@stats"
`, secret, header))
	}
	file := filepath.Join(t.TempDir(), "tandem.toml")
	s.Must(os.WriteFile(file, conf("Authorization: Bearer "+secret), 0o600))
	s.Start("web1", "webapp", "--listen", ":3000")
	s.Start("lb1", "lb", "--config", file)
	s.UntilOwnedBy("lb1")
	s.UntilPrints("lb1", "the check has got an answer", "404", "backends")
	s.Must(os.WriteFile(file, conf("Authorization Bearer "+secret), 0o600))
	if out, err := s.Tandem("lb1", "reload"); err == nil {
		t.Fatalf("a header without a colon is accepted: %s", out)
	}
	var events string
	s.Until("the page shows the refused reload", func() (bool, string) {
		events = firstEvent(s, "lb1")
		return strings.Contains(events, `"to":"refused"`), events
	})
	csv := s.Fetch("http://192.168.42.42:8404/;csv")
	if !strings.Contains(csv, "404") || !strings.Contains(events, "No keys on lb1") {
		t.Errorf("the statistics lack the result of the check, or the page does not say that keys are missing:\n%s\n%s", csv, events)
	}
	for where, text := range map[string]string{
		"/events": events, ";csv": csv, "the statistics page": s.Fetch("http://192.168.42.42:8404/"),
		"/metrics":                         s.Fetch(rig.PageOf("lb1") + "/metrics"),
		"the log":                          strings.Join(s.Logs["lb1"].Last(1000), "\n"),
		"the status, which gossip carries": s.Run("lb1", "status", "--json"), "the timeline": s.Run("lb1", "timeline", "--json"),
	} {
		if i := strings.Index(text, secret); i >= 0 {
			t.Errorf("%s shows the secret: %s", where, text[max(0, i-150):i+len(secret)])
		}
	}
}

// The client has a private address, as every client has behind a router that masquerades.
func TestThePageShowsWhatMayBeSecretOnlyWithTheToken(t *testing.T) {
	rig.Tagged(t, rig.Short)
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Conf += `check = { command = ["/bin/sh", "-c", "echo private-check; exit 1"] }
[control]
status = ":1936"
admin_token_file = "admin.token"
[track.link]
command = ["/bin/sh", "-c", "echo private-track; exit 1"]
weight = 1
[[frontend]]
listen = ":8404"
pool = "@stats"
`
	for _, lb := range rig.Balancers {
		p.Put(filepath.Join(p.Dirs[lb], "admin.token"), rig.Key('t'))
		p.Put(p.File(lb), p.Conf)
	}
	p.Boot(rig.Balancers...)
	p.UntilSelfTested()
	p.Put(p.File("lb1"), p.Conf+rig.PlainWeb(81)+"[[frontend.rule]]\npath_prefix = [\"/private-path\"]\nstatus = 404\n")
	if ok, out := p.Shell("lb1", "SUDO_USER=private-user "+p.Exe("lb1")+" apply"); !ok {
		t.Fatal(out)
	}

	for _, lb := range rig.Balancers { // each page has the reports of both
		for _, secret := range []string{"private-check", "private-track", "private-user"} {
			p.Until(lb+" shows "+secret+" with the token", func() (bool, string) {
				events := firstEvent(p.Site, lb, "Tandem-Token: "+strings.TrimSpace(rig.Key('t')))
				return strings.Contains(events, secret), events
			})
		}
		events := firstEvent(p.Site, lb)
		if !strings.Contains(events, "No backend of pool web is up") {
			t.Errorf("the page of %s does not name the trouble:\n%s", lb, events)
		}
		route, err := rig.HTTPFrom(p.Client, testenv.Patience).Get(rig.PageOf(lb) + "/route?url=http://example.com:81/")
		p.Must(err)
		if route.Body.Close(); route.StatusCode != http.StatusForbidden {
			t.Errorf("/route of %s answers a visitor with %s", lb, route.Status)
		}
		for where, text := range map[string]string{
			"/events":  events,
			"/metrics": p.Fetch(rig.PageOf(lb) + "/metrics"),
			";csv":     p.Fetch("http://192.168.42.42:8404/;csv"),
		} {
			if i := strings.Index(text, "private-"); i >= 0 {
				t.Errorf("%s of %s shows a visitor: %s", where, lb, text[max(0, i-150):min(len(text), i+20)])
			}
		}
	}
}
