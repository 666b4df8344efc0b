package e2e

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

var shots = flag.String("shots", "", "directory for pictures of the status page; three minutes more")

// pageOf returns the URL of a balancer's status page for the client.
func pageOf(lb string) string {
	return fmt.Sprintf("http://192.168.42.%d:1936", numbers[lb])
}

// browser is a page in a browser, and the errors in it.
type browser struct {
	ctx context.Context
	t   testing.TB

	mu       sync.Mutex // protects what follows
	wrong    []string
	requests []string
}

// newBrowser opens url in Debian's chromium, on the client.
func (s *site) newBrowser(url string, flags ...chromedp.ExecAllocatorOption) *browser {
	t := s.t
	t.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil {
		testenv.Missing(t, "chromium: apt-get install chromium")
	}
	// Chromium's own sandbox needs rights that a test may lack. The browser loads only our page.
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.NoSandbox, chromedp.Flag("disable-gpu", true),
		chromedp.UserDataDir(t.TempDir()), chromedp.ModifyCmdFunc(s.onTheClient))
	ctx, cancel := chromedp.NewExecAllocator(context.Background(), append(options, flags...)...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	ctx, cancel = context.WithTimeout(ctx, 6*patience+3*time.Minute)
	t.Cleanup(cancel)
	b := &browser{ctx: ctx, t: t}
	if err := chromedp.Listen(ctx, b.handleEvent); err != nil {
		t.Fatal(err)
	}
	called(b, network.Enable, network.EnableParams{})
	called(b, log.Enable, cdp.Empty{})
	b.run(chromedp.Navigate(url))
	return b
}

// onTheClient makes a command run in the client's network.
func (s *site) onTheClient(cmd *exec.Cmd) {
	there, err := s.client.Start(lab.Command{Path: "/bin/sleep", Args: []string{"600"}}) // ends with the lab
	if err != nil {
		s.t.Fatal(err)
	}
	enter, err := exec.LookPath("nsenter")
	if err != nil {
		testenv.Missing(s.t, "nsenter: apt-get install util-linux")
	}
	cmd.Args = append([]string{enter, fmt.Sprintf("--net=/proc/%d/ns/net", there.Pid()), cmd.Path}, cmd.Args[1:]...)
	cmd.Path = enter
}

// handleEvent notes an event that the browser reports.
func (b *browser) handleEvent(ev any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch ev := ev.(type) {
	case *runtime.EventExceptionThrown:
		b.wrong = append(b.wrong, ev.ExceptionDetails.Text)
		if o := ev.ExceptionDetails.Exception; o != nil {
			b.wrong = append(b.wrong, o.Description)
		}
	case *log.EventEntryAdded:
		if ev.Entry.Level == "error" {
			b.wrong = append(b.wrong, ev.Entry.Text+" "+ev.Entry.URL)
		}
	case *network.EventRequestWillBeSent:
		b.requests = append(b.requests, ev.Request.URL)
	}
}

func (b *browser) run(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	if err := chromedp.Do(b.ctx, steps...); err != nil {
		b.t.Fatalf("browser: %v; it said: %q", err, b.consoleErrors())
	}
}

// called sends the browser a command of its protocol, and returns the result.
func called[P, R any](b *browser, command cdp.Command[P, R], params P) R {
	b.t.Helper()
	r, err := chromedp.Call(b.ctx, command, params)
	if err != nil {
		b.t.Fatalf("browser: %v; it said: %q", err, b.consoleErrors())
	}
	return r
}

func (b *browser) consoleErrors() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.wrong)
}

// hasText runs a script in the page, and returns its result, a text.
func (b *browser) hasText(script string) string {
	b.t.Helper()
	text, err := chromedp.Run(b.ctx, chromedp.Evaluate[string](script))
	if err != nil {
		b.t.Fatalf("browser: %v; it said: %q", err, b.consoleErrors())
	}
	return text
}

// reads returns the text of the elements that selector matches.
func (b *browser) reads(selector string) string {
	b.t.Helper()
	return b.hasText(fmt.Sprintf("[...document.querySelectorAll(%q)].map((e) => e.textContent).join('|')", selector))
}

func (b *browser) until(s *site, selector, want string) {
	s.t.Helper()
	s.until(fmt.Sprintf("the page shows %q", want), func() (bool, string) {
		got := b.reads(selector)
		return strings.Contains(got, want), got
	})
}

// screenshot saves a screenshot for a screen of this size, or of the whole page if whole is set.
func (b *browser) screenshot(name string, width, height int64, scheme string, whole bool) {
	b.t.Helper()
	called(b, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: width, Height: height, DeviceScaleFactor: 1, Mobile: width < 600})
	called(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{
		{Name: "prefers-color-scheme", Value: scheme}, {Name: "prefers-reduced-motion", Value: "reduce"},
	}})
	if whole {
		_, tall := b.size()
		called(b, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: width, Height: tall, DeviceScaleFactor: 1, Mobile: width < 600})
	}
	b.run(chromedp.Sleep(1500 * time.Millisecond)) // until the next event has been drawn at this size
	png := called(b, page.CaptureScreenshot, page.CaptureScreenshotParams{}).Data
	if err := os.WriteFile(filepath.Join(*shots, name+".png"), png, 0o644); err != nil {
		b.t.Fatal(err)
	}
}

// size returns the size of the whole page.
func (b *browser) size() (width, height int64) {
	b.t.Helper()
	text := b.hasText("`${document.documentElement.scrollWidth} ${document.documentElement.scrollHeight}`")
	if _, err := fmt.Sscan(text, &width, &height); err != nil {
		b.t.Fatal(err)
	}
	return width, height
}

// The page of the backup, open in a browser, shows how the active dies and the other node takes
// over, without a reload. Metrics and 'tandem status' of the same node show the same.
func TestTheStatusPageOfABackupShowsAFailoverAsItHappens(t *testing.T) {
	s := newSite(t)
	if *shots != "" { // the pictures show a pair with keys and the default timing
		gossip, balancer := filepath.Join(t.TempDir(), "gossip.key"), filepath.Join(t.TempDir(), "balancer.key")
		s.run("client", "keygen", gossip, balancer)
		s.conf = pairConf(fmt.Sprintf("advert_interval = \"20ms\"\ngossip_key_file = %q\nbalancer_key_file = %q", gossip, balancer))
		s.agent = []string{"--gossip-key-file", gossip}
	}
	active := s.pair()
	backup := other(active)
	url := pageOf(backup)
	for lb, state := range map[string]string{active: "active", backup: "backup"} {
		s.until("metrics tell who is active", func() (bool, string) {
			text := s.fetch(pageOf(lb) + "/metrics")
			return strings.Contains(text, fmt.Sprintf("tandem_vip_state{group=\"default\",state=%q} 1\n", state)) &&
				strings.Contains(text, `tandem_pool_backends{pool="web",state="up"} 2`+"\n"), text
		})
	}

	b := s.newBrowser(url)
	b.until(s, "#vips .who", active+" is active")
	b.until(s, "#vips .node", backup)
	b.until(s, "#link", "live")
	b.until(s, "#pools td", "web1")
	b.until(s, "#timeline li", "backup → active")
	failover := func() {
		b.hasText("window.mark = 'kept'") // a reloaded document would have lost this mark
		s.power(active, false)
		b.until(s, "#vips .who", backup+" is active")
		b.until(s, "#vips .why", active+" was active and fell silent")
		b.until(s, "#vips .node.unknown", "unknown (was active)")
		if b.hasText("String(window.mark)") != "kept" {
			t.Error("the page was loaded again")
		}
	}
	if *shots == "" {
		failover()
	} else {
		s.load(func() {
			time.Sleep(150 * time.Second)
			failover()
			time.Sleep(40 * time.Second)
			b.screenshot("status-light", 1200, 1100, "light", false)
			b.screenshot("status-dark", 1200, 1100, "dark", false)
			b.screenshot("status-phone", 390, 1300, "light", false)
			b.screenshot("whole-phone", 390, 844, "dark", true)
		})
	}
	called(b, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: 390, Height: 844, DeviceScaleFactor: 1, Mobile: true})
	if width, _ := b.size(); width > 390 {
		t.Errorf("on a phone of 390 pixels the page is %d wide", width)
	}
	checkPageShowsFailure(s, backup, active)

	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.wrong) > 0 {
		t.Errorf("the browser complains: %q", b.wrong)
	}
	for _, r := range b.requests {
		if !strings.HasPrefix(r, url+"/") {
			t.Errorf("the page asks elsewhere: %s", r)
		}
	}
}

// checkPageShowsFailure checks what 'tandem status' of lb says about a dead node.
func checkPageShowsFailure(s *site, lb, dead string) {
	s.t.Helper()
	out, err := s.tandem(lb, "status", "--cluster", "--json")
	if err != nil {
		s.t.Fatal(err)
	}
	var c struct {
		Node  string
		Nodes []struct {
			Node   string
			Age    time.Duration
			Status *status
		}
	}
	if err := json.Unmarshal([]byte(out), &c); err != nil {
		s.t.Fatal(err)
	}
	for _, n := range c.Nodes {
		if n.Node == dead && (n.Status == nil || n.Status.Groups[0].State != "active" || n.Age < time.Second) {
			s.t.Errorf("of %s it says %+v", dead, n)
		}
	}
	if c.Node != lb || len(c.Nodes) != 2 {
		s.t.Errorf("%s answers for %d balancers", c.Node, len(c.Nodes))
	}
	text, err := s.tandem(lb, "top")
	if err != nil || !strings.Contains(text, "unknown (was active)") || !strings.Contains(text, "POOL, BACKEND") {
		s.t.Errorf("tandem top: %v\n%s", err, text)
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
admin_token_file = %q
`

// Without a token, the page has nothing to click. With the token, the user drains a backend on both
// balancers, after a confirmation, and the timeline tells where the command came from.
func TestTheStatusPageRunsCommandsWithTheToken(t *testing.T) {
	s := newSite(t)
	dir := t.TempDir()
	file, key := filepath.Join(dir, "admin.token"), filepath.Join(dir, "balancer.key")
	if out, err := s.tandem("client", "keygen", file, key); err != nil {
		t.Fatal(out, err)
	}
	token, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	conf, path := slowAdverts(fmt.Sprintf(adminConf, key, file)), filepath.Join(dir, "tandem.toml")
	write(t, path, conf)
	for _, lb := range balancers {
		s.start(lb, "lb", "--config", path)
	}
	s.settled()

	b := s.newBrowser(pageOf("lb1"))
	b.until(s, "#pools td", "web1-3000")
	b.until(s, "#sign-in", "Sign in")
	if got := b.hasText(`getComputedStyle(document.querySelector("#pools button.steer")).display`); got != "none" {
		t.Errorf("a button to steer is %q for whoever has not signed in", got)
	}
	click := func(selector, label string) {
		t.Helper()
		s.until("there is "+label+" to click", func() (bool, string) {
			got := b.hasText(fmt.Sprintf(`(() => { const e = [...document.querySelectorAll(%q)].find((e) => e.textContent === %q || e.getAttribute("aria-label") === %q); if (!e) return document.querySelector("dialog").textContent; e.click(); return ""; })()`, selector, label, label))
			return got == "", got
		})
	}
	click("#sign-in", "Sign in")
	b.hasText(fmt.Sprintf(`document.querySelector("dialog input").value = %q`, strings.TrimSpace(string(token))))
	click("dialog button", "Sign in")
	b.until(s, "#sign-in", "Sign out")
	click("#pools button", "Steer web1-3000")
	click("dialog button", "Drain")
	b.until(s, "dialog h3", "web/web1-3000: drain?")
	click("dialog button", "Yes, do it")
	b.until(s, "#done", "web1-3000 in web drains")
	b.until(s, "#pools .badge.warn", "drain")
	b.until(s, "#timeline li", "status page, from 192.168.42.100")
	s.untilServedBy("web2")
	s.untilPrints("lb2", "lb2 drains it as well", "drained by hand, by status page, from 192.168.42.100 on lb1", "why", "web1")

	// An app that fails its check is down, and the page says why. One that has left is not missed.
	s.signal("web2", syscall.SIGTERM)
	s.must(s.ended("web2"))
	s.start("web2", "agent", "--pool", "web", "--port", "3001", "--join", vip.String())
	b.until(s, "#pools td", "its check fails: no connection")
	if shown := b.reads("#outside"); strings.Contains(shown, "web2-3000") {
		t.Errorf("an app that has left is reported: %s", shown)
	}

	for _, log := range []string{s.logs["lb1"].String(), s.logs["lb2"].String(), b.reads("body")} {
		if strings.Contains(log, strings.TrimSpace(string(token))) {
			t.Error("the token stands in a log, or in the page")
		}
	}
	if wrong := b.consoleErrors(); len(wrong) > 0 {
		t.Errorf("the browser complains: %q", wrong)
	}
	ordersFor(s, "lb2", "lb1")
	write(t, path, conf+"[[frontend]]\nlisten = ':81'\npool = 'web'\n")
	s.run("lb1", "reload", "--node", "all")
	s.until("the reload of both is one event", func() (bool, string) {
		got := b.reads("#timeline li")
		return b.reads("#timeline .reload .node-name") == "lb1, lb2" && !strings.Contains(got, "reload: "), got
	})

	active := s.untilOwnedBy("")
	click("#vips button", "Steer "+active)
	click("dialog button", "Hand the VIP over to another balancer")
	click("dialog button", "Yes, do it")
	s.untilOwnedBy(other(active))
}

// ordersFor sends commands at one balancer that another one runs, and looks for them in that
// one's timeline.
func ordersFor(s *site, at, node string) {
	s.t.Helper()
	for _, o := range []struct{ order, says string }{
		{"maint on --node " + node, node + " is in maintenance"},
		{"maint off --node " + node, "in service again"},
		{"reload --dry-run --node " + node, "says what is in effect already"},
		{"reload --node all", node + ": "},
	} {
		out, err := s.tandem(at, strings.Fields(o.order)...)
		if err != nil || !strings.Contains(out, o.says) {
			s.t.Errorf("%s on %s: %q, %v; want %q", o.order, at, out, err, o.says)
		}
	}
	if out, err := s.tandem(at, "reload", "--node", "lb9"); err == nil || !strings.Contains(err.Error(), "no balancer is called") {
		s.t.Errorf("an order for nobody: %q, %v", out, err)
	}
	orders := map[string]int{}
	for _, e := range s.timeline(node, "--kind", "order") {
		if strings.HasPrefix(e.Who, "uid ") && strings.HasSuffix(e.Who, " on "+at) {
			orders[e.Subject+" "+e.To]++
		}
	}
	for _, want := range []string{"maint on asked", "maint on done", "maint off asked", "maint off done", "reload asked", "reload done"} {
		if orders[want] != 1 {
			s.t.Errorf("in the timeline of %s %q stands %d times by somebody on %s, want once: %v", node, want, orders[want], at, orders)
		}
	}
}
