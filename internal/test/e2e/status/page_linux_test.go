package status

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// The page of the backup, open in a browser, shows how the active dies and the other node takes
// over, without a reload. Metrics and 'tandem status' of the same node show the same.
func TestTheStatusPageOfABackupShowsAFailoverAsItHappens(t *testing.T) {
	s := rig.NewSite(t)
	if *rig.Shots != "" { // the pictures show a pair with keys and the default timing
		gossip, balancer := filepath.Join(t.TempDir(), "gossip.key"), filepath.Join(t.TempDir(), "balancer.key")
		s.Run("client", "keygen", gossip, balancer)
		s.Conf = rig.PairConf(fmt.Sprintf("advert_interval = \"20ms\"\ngossip_key_file = %q\nbalancer_key_file = %q", gossip, balancer))
		s.Agent = []string{"--gossip-key-file", gossip}
	}
	active := s.Pair()
	backup := rig.Other(active)
	url := rig.PageOf(backup)
	for lb, state := range map[string]string{active: "active", backup: "backup"} {
		s.Until("metrics tell who is active", func() (bool, string) {
			text := s.Fetch(rig.PageOf(lb) + "/metrics")
			return strings.Contains(text, fmt.Sprintf("tandem_vip_state{group=\"default\",state=%q} 1\n", state)) &&
				strings.Contains(text, `tandem_pool_backends{pool="web",state="up"} 2`+"\n"), text
		})
	}

	b := s.NewBrowser(url)
	b.Until(s, "#vips .who", active+" is active")
	b.Until(s, "#vips .node", backup)
	b.Until(s, "#link", "live")
	b.Until(s, "#pools td", "web1")
	b.Until(s, "#timeline li", "backup → active")
	failover := func() {
		b.HasText("window.mark = 'kept'") // a reloaded document would have lost this mark
		s.Power(active, false)
		b.Until(s, "#vips .who", backup+" is active")
		b.Until(s, "#vips .why", active+" was active and fell silent")
		b.Until(s, "#vips .node.unknown", "unknown (was active)")
		if b.HasText("String(window.mark)") != "kept" {
			t.Error("the page was loaded again")
		}
	}
	if *rig.Shots == "" {
		failover()
	} else {
		s.Load(func() {
			time.Sleep(150 * time.Second)
			failover()
			time.Sleep(40 * time.Second)
			b.Screenshot("status-light", 1200, 1100, "light", false)
			b.Screenshot("status-dark", 1200, 1100, "dark", false)
			b.Screenshot("status-phone", 390, 1300, "light", false)
			b.Screenshot("whole-phone", 390, 844, "dark", true)
		})
	}
	rig.Called(b, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: 390, Height: 844, DeviceScaleFactor: 1, Mobile: true})
	if width, _ := b.Size(); width > 390 {
		t.Errorf("on a phone of 390 pixels the page is %d wide", width)
	}
	checkPageShowsFailure(s, backup, active)

	b.Mu.Lock()
	defer b.Mu.Unlock()
	if len(b.Wrong) > 0 {
		t.Errorf("the browser complains: %q", b.Wrong)
	}
	for _, r := range b.Requests {
		if !strings.HasPrefix(r, url+"/") {
			t.Errorf("the page asks elsewhere: %s", r)
		}
	}
}

// checkPageShowsFailure checks what 'tandem status' of lb says about a dead node.
func checkPageShowsFailure(s *rig.Site, lb, dead string) {
	s.T.Helper()
	out, err := s.Tandem(lb, "status", "--cluster", "--json")
	if err != nil {
		s.T.Fatal(err)
	}
	var c struct {
		Node  string
		Nodes []struct {
			Node   string
			Age    time.Duration
			Status *rig.Status
		}
	}
	if err := json.Unmarshal([]byte(out), &c); err != nil {
		s.T.Fatal(err)
	}
	for _, n := range c.Nodes {
		if n.Node == dead && (n.Status == nil || n.Status.Groups[0].State != "active" || n.Age < time.Second) {
			s.T.Errorf("of %s it says %+v", dead, n)
		}
	}
	if c.Node != lb || len(c.Nodes) != 2 {
		s.T.Errorf("%s answers for %d balancers", c.Node, len(c.Nodes))
	}
	text, err := s.Tandem(lb, "top")
	if err != nil || !strings.Contains(text, "unknown (was active)") || !strings.Contains(text, "POOL, BACKEND") {
		s.T.Errorf("tandem top: %v\n%s", err, text)
	}
}

// adminConf is the configuration of a pair whose status page accepts commands.
const adminConf = `
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
balancer_key_file = %q
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
[control]
status = ":1936"
admin_token_file = %q
`

// Without a token, the page has nothing to click. With the token, the user drains a backend on both
// balancers, after a confirmation, and the timeline tells where the command came from.
func TestTheStatusPageRunsCommandsWithTheToken(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	dir := t.TempDir()
	file, key := filepath.Join(dir, "admin.token"), filepath.Join(dir, "balancer.key")
	if out, err := s.Tandem("client", "keygen", file, key); err != nil {
		t.Fatal(out, err)
	}
	token, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	conf, path := rig.SlowAdverts(fmt.Sprintf(adminConf, key, file)), filepath.Join(dir, "tandem.toml")
	rig.Write(t, path, conf)
	for _, lb := range rig.Balancers {
		s.Start(lb, "lb", "--config", path)
	}
	s.Settled()

	b := s.NewBrowser(rig.PageOf("lb1"))
	b.Until(s, "#pools td", "web1-3000")
	b.Until(s, "#sign-in", "Sign in")
	if got := b.HasText(`getComputedStyle(document.querySelector("#pools button.steer")).display`); got != "none" {
		t.Errorf("a button to steer is %q for whoever has not signed in", got)
	}
	click := func(selector, label string) {
		t.Helper()
		s.Until("there is "+label+" to click", func() (bool, string) {
			got := b.HasText(fmt.Sprintf(`(() => { const e = [...document.querySelectorAll(%q)].find((e) => e.textContent === %q || e.getAttribute("aria-label") === %q); if (!e) return document.querySelector("dialog").textContent; e.click(); return ""; })()`, selector, label, label))
			return got == "", got
		})
	}
	click("#sign-in", "Sign in")
	b.HasText(fmt.Sprintf(`document.querySelector("dialog input").value = %q`, strings.TrimSpace(string(token))))
	click("dialog button", "Sign in")
	b.Until(s, "#sign-in", "Sign out")
	click("#pools button", "Steer web1-3000")
	click("dialog button", "Drain")
	b.Until(s, "dialog h3", "web/web1-3000: drain?")
	click("dialog button", "Yes, do it")
	b.Until(s, "#done", "web1-3000 in web drains")
	b.Until(s, "#pools .badge.warn", "drain")
	b.Until(s, "#timeline li", "status page, from 192.168.42.100")
	s.UntilServedBy("web2")
	s.UntilPrints("lb2", "lb2 drains it as well", "drained by hand, by status page, from 192.168.42.100 on lb1", "why", "web1")

	// An app that fails its check is down, and the page says why. One that has left is not missed.
	s.Signal("web2", syscall.SIGTERM)
	s.Must(s.Ended("web2"))
	s.Start("web2", "agent", "--pool", "web", "--port", "3001", "--join", rig.VIP.String())
	b.Until(s, "#pools td", "its check fails: no connection")
	if shown := b.Reads("#outside"); strings.Contains(shown, "web2-3000") {
		t.Errorf("an app that has left is reported: %s", shown)
	}

	for _, log := range []string{s.Logs["lb1"].String(), s.Logs["lb2"].String(), b.Reads("body")} {
		if strings.Contains(log, strings.TrimSpace(string(token))) {
			t.Error("the token stands in a log, or in the page")
		}
	}
	if wrong := b.ConsoleErrors(); len(wrong) > 0 {
		t.Errorf("the browser complains: %q", wrong)
	}
	ordersFor(s, "lb2", "lb1")
	rig.Write(t, path, conf+"[[frontend]]\nlisten = ':81'\npool = 'web'\n")
	s.Run("lb1", "reload", "--node", "all")
	s.Until("the reload of both is one event", func() (bool, string) {
		got := b.Reads("#timeline li")
		return b.Reads("#timeline .reload .node-name") == "lb1, lb2" && !strings.Contains(got, "reload: "), got
	})

	active := s.UntilOwnedBy("")
	click("#vips button", "Steer "+active)
	click("dialog button", "Hand the VIP over to another balancer")
	click("dialog button", "Yes, do it")
	s.UntilOwnedBy(rig.Other(active))
}

// ordersFor sends commands at one balancer that another one runs, and looks for them in that
// one's timeline.
func ordersFor(s *rig.Site, at, node string) {
	s.T.Helper()
	for _, o := range []struct{ order, says string }{
		{"maint on --node " + node, node + " is in maintenance"},
		{"maint off --node " + node, "in service again"},
		{"reload --dry-run --node " + node, "says what is in effect already"},
		{"reload --node all", node + ": "},
	} {
		out, err := s.Tandem(at, strings.Fields(o.order)...)
		if err != nil || !strings.Contains(out, o.says) {
			s.T.Errorf("%s on %s: %q, %v; want %q", o.order, at, out, err, o.says)
		}
	}
	if out, err := s.Tandem(at, "reload", "--node", "lb9"); err == nil || !strings.Contains(err.Error(), "no balancer is called") {
		s.T.Errorf("an order for nobody: %q, %v", out, err)
	}
	orders := map[string]int{}
	for _, e := range s.Timeline(node, "--kind", "order") {
		if strings.HasPrefix(e.Who, "uid ") && strings.HasSuffix(e.Who, " on "+at) {
			orders[e.Subject+" "+e.To]++
		}
	}
	for _, want := range []string{"maint on asked", "maint on done", "maint off asked", "maint off done", "reload asked", "reload done"} {
		if orders[want] != 1 {
			s.T.Errorf("in the timeline of %s %q stands %d times by somebody on %s, want once: %v", node, want, orders[want], at, orders)
		}
	}
}
