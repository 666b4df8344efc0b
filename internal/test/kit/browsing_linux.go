package kit

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"regexp"
	"strconv"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// Browsing is a scene in which users keep their connections, and click every 2 to 6 s. Each click is a POST.
type Browsing struct {
	Users            int
	Idle             int // further connections that have had one request
	TLS, HTTP2, IPv6 bool
	Routed           bool          // the users are behind the router, which has a stateful firewall and translates IPv4
	RoundTrip        time.Duration // that is added to theirs
	Chromium         bool          // it is the users, each with a host name of its own
	Scripts          bool          // the users do not call themselves browsers
	Fault            Fault
}

// BrowsingResult is what the users have suffered.
type BrowsingResult struct {
	client.ClickTally     // of the clicks in the first 3 s of the fault
	Repeats           int // clicks at any time whose first attempt has failed; they fail for a client that does not retry
	RanTwice          int
}

const (
	clickPause   = 4 * time.Second
	countedSpan  = 3 * time.Second
	browsingTime = 8 * time.Second // before the fault, and from its beginning
)

// Play runs the scene.
func (b Browsing) Play(ctx context.Context, c Config) (r BrowsingResult, err error) {
	s := &Site{Config: c, Setup: Setup{Backends: 1, Workers: 1, Browsers: true, IPv6: b.IPv6}}
	defer func() { err = errors.Join(err, s.close()) }()
	far, cabled := FarClients(b.RoundTrip), b.Fault.cabled
	if b.RoundTrip > 0 {
		cabled = append(far.cabled, cabled...)
	}
	if err := s.build(cabled); err != nil {
		return r, err
	}
	if err := errors.Join(s.boot(ctx), s.findActive()); err != nil {
		return r, err
	}
	ctx, end := context.WithCancel(ctx)
	defer end()
	if err := b.openIdle(ctx, s); err != nil {
		return r, err
	}
	if b.RoundTrip > 0 {
		if _, err := far.inject(s); err != nil {
			return r, err
		}
	}
	start := b.startUsers
	if b.Chromium {
		start = b.startChromium
	}
	stop, err := start(ctx, s)
	if err != nil {
		return r, err
	}
	phase := time.Duration(rand.New(rand.NewPCG(c.Seed, 0)).Int64N(int64(time.Second))) // within keepalived's advert interval
	began, err := b.undergo(ctx, s, browsingTime+phase)
	clicks := stop()
	r.ClickTally = client.CountClicks(clicks, began, countedSpan)
	r.Repeats = client.CountClicks(clicks, began.Add(-time.Hour), 2*time.Hour).Repeated
	var apps Result
	s.addAppLosses(&apps, false)
	r.RanTwice = apps.POSTsRanTwice
	return r, err
}

// undergo lets the fault happen after a time, and returns when it began.
func (b Browsing) undergo(ctx context.Context, s *Site, after time.Duration) (began time.Time, err error) {
	if err := sleep(ctx, after); err != nil {
		return began, err
	}
	s.logf("%s begins", b.Fault.Name)
	began = time.Now()
	undo, err := b.Fault.inject(s)
	if err == nil {
		err = sleep(ctx, b.Fault.lasts)
	}
	if err == nil && undo != nil {
		err = undo()
	}
	return began, errors.Join(err, sleep(ctx, time.Until(began.Add(browsingTime))))
}

func (b Browsing) host(s *Site) *site.Machine {
	if b.Routed {
		return s.home
	}
	return s.client
}

func (b Browsing) target() netip.AddrPort {
	addr, port := VIP, uint16(browserPort)
	if b.IPv6 {
		addr = vip6
	}
	if b.TLS {
		port = browserTLSPort
	}
	return netip.AddrPortFrom(addr, port)
}

// dial opens a connection without TCP keepalive. A browser's comes only after 45 s.
func (b Browsing) dial(ctx context.Context, s *Site) (net.Conn, error) {
	return b.host(s).DialWith(ctx, net.Dialer{KeepAlive: -1, Timeout: testenv.Patience}, "tcp", b.target())
}

// openIdle opens the idle connections, and keeps them until ctx ends.
func (b Browsing) openIdle(ctx context.Context, s *Site) error {
	for i := range b.Idle {
		conn, err := b.dial(ctx, s)
		if err == nil {
			context.AfterFunc(ctx, func() { conn.Close() })
			conn.SetDeadline(time.Now().Add(testenv.Patience))
			fmt.Fprintf(conn, "HEAD /healthz HTTP/1.1\r\nHost: shop\r\nUser-Agent: %s\r\nAccept-Language: %s\r\n\r\n", client.BrowserAgent, client.BrowserLanguage)
			_, err = conn.Read(make([]byte, 1024))
		}
		if err != nil {
			return fmt.Errorf("idle connection %d: %w", i+1, err)
		}
	}
	return nil
}

// startUsers returns a function that stops them, and returns their clicks.
func (b Browsing) startUsers(ctx context.Context, s *Site) (func() []client.Click, error) {
	scheme := "http"
	if b.TLS {
		scheme = "https"
	}
	users := &client.Browsers{
		Count: b.Users, Pause: clickPause, Seed: s.Seed, Method: "POST", HTTP2: b.HTTP2, Scripts: b.Scripts,
		Dial: func(ctx context.Context) (net.Conn, error) { return b.dial(ctx, s) },
		URL:  func(click int64) string { return fmt.Sprintf("%s://shop.example/%d/0", scheme, click) },
	}
	stop := users.Start(ctx)
	return func() []client.Click { return stop(testenv.Patience) }, nil
}

// clickingPage logs the start and the end of each click, and whether it has failed. Chromium repeats a request by itself.
const clickingPage = `<script>
const sleep = ms => new Promise(done => setTimeout(done, ms))
let serial = 0
async function user(n) {
  for (await sleep(Math.random() * %[2]d); ; await sleep((0.5 + Math.random()) * %[2]d)) {
    const start = Date.now(), url = "http://user" + n + ".example:%[3]d/" + ++serial + "/0"
    const failed = await fetch(url, {method: "POST", mode: "no-cors"}).then(() => 0, () => 1)
    console.log("click", start, Date.now(), failed)
  }
}
for (let n = 0; n < %[1]d; n++) user(n)
</script>`

var loggedClick = regexp.MustCompile(`"click (\d+) (\d+) ([01])"`)

// startChromium is startUsers with a real browser.
func (b Browsing) startChromium(ctx context.Context, s *Site) (func() []client.Click, error) {
	m, to := b.host(s), b.target()
	page := s.path(m, "page.html")
	if err := os.WriteFile(page, fmt.Appendf(nil, clickingPage, b.Users, clickPause.Milliseconds(), to.Port()), 0o644); err != nil {
		return nil, err
	}
	err := s.start(m, "/usr/bin/chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking",
		"--enable-logging=stderr", "--remote-debugging-port=0", "--user-data-dir="+s.path(m, "profile"),
		fmt.Sprintf("--host-resolver-rules=MAP *.example %v, MAP * ~NOTFOUND", to.Addr()), "file://"+page)
	if err != nil {
		return nil, err
	}
	clicks := func() (all []client.Click) {
		for _, match := range loggedClick.FindAllStringSubmatch(m.Log.String(), -1) {
			start, _ := strconv.ParseInt(match[1], 10, 64) // the pattern admits only digits
			end, _ := strconv.ParseInt(match[2], 10, 64)
			all = append(all, client.Click{Start: time.UnixMilli(start), Wait: time.Duration(end-start) * time.Millisecond, Failed: match[3] == "1"})
		}
		return all
	}
	starting, cancel := context.WithTimeout(ctx, testenv.Patience)
	defer cancel()
	if !testenv.Poll(starting, func() bool { return len(clicks()) > 0 }) {
		return nil, fmt.Errorf("no click has come from Chromium: %s", m.Log.String())
	}
	return func() []client.Click {
		_ = sleep(ctx, browsingTime) // the page logs a click when it ends, and the slowest take about this long
		return clicks()
	}, nil
}
