package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"golang.org/x/sys/unix"
)

// The hidden commands that this program runs in the proxies' host.
const (
	pinArg     = "proxy-pin"     // CPU,… PROGRAM ARG…
	loadArg    = "proxy-load"    // scenario, pid, duration
	backendArg = "proxy-backend" //
	bareArg    = "proxy-bare"    //
)

// proxyMissing names the peers' programs that are not installed, and how to install them.
func proxyMissing(o options) error {
	var missing, paths []string
	for _, p := range o.peers {
		paths = append(paths, map[string]string{"haproxy": haproxyPath, "nginx": nginxPath, "caddy": caddyPath, bareRelay: "/proc/self/exe", beforeProxy: o.before}[p])
	}
	if slices.ContainsFunc(scenariosNamed(o.scenarios), func(s scenario) bool { return s.h2 > 0 }) {
		paths = append(paths, h2loadPath)
	}
	if slices.ContainsFunc(scenariosNamed(o.scenarios), func(s scenario) bool { return s.mode == loadPage }) {
		paths = append(paths, chromiumPath)
	}
	isLatency := func(s scenario) bool { return s.mode == loadLatency }
	if slices.Contains(o.peers, "haproxy") && slices.ContainsFunc(scenariosNamed(o.scenarios), isLatency) {
		paths = append(paths, keepalivedPath)
	}
	for _, path := range paths {
		if _, err := os.Stat(path); err != nil {
			missing = append(missing, path)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("no %s here; %s", strings.Join(missing, ", no "), proxyRemedy)
}

// A proxyUnderTest is a proxy under test.
type proxyUnderTest struct {
	name string
	args func(dir string, s scenario) ([]string, error) // program and arguments
}

// supports reports whether the proxy can do this work. Debian's nginx-light cannot pass bytes on. The bare relay can
// only copy small messages on kept connections. Neither has threads. Of the peers only Caddy speaks HTTP/3.
func (p proxyUnderTest) supports(s scenario) bool {
	if s.large {
		return p.name == ourProxy || p.name == beforeProxy
	}
	switch p.name {
	case "caddy":
		return s.h3 > 0 || s.line != nil
	case "haproxy":
		return s.h3 == 0
	case controlProxy:
		return s.mode == loadLatency
	case "nginx":
		if s.capped && s.mode == loadUpload {
			return false // it stores the whole body on the disk first
		}
		return s.h3 == 0 && !s.tcp && s.loops == 0 && !s.h2Pool
	case bareRelay:
		return s.loops == 0 && !s.tls && !s.site && !s.capped && s.mode != loadBig && s.mode != loadClose
	}
	return true
}

func tandemUnderTest(name, binary string) proxyUnderTest {
	return proxyUnderTest{name, func(dir string, s scenario) ([]string, error) {
		file := filepath.Join(dir, "tandem.toml")
		switch {
		case s.large:
			return []string{binary, "lb", "--config", file}, writeLargeConf(dir, 0)
		case !s.tls && !s.tcp && !s.site && !s.capped && s.loops == 0:
			return append([]string{binary}, tandemProxyArgs()...), nil
		}
		return []string{binary, "lb", "--config", file}, os.WriteFile(file, []byte(tandemProxyConf(dir, s)), 0o644)
	}}
}

func haproxyArgs(dir string, s scenario) ([]string, error) {
	file := filepath.Join(dir, "haproxy.cfg")
	argv := []string{haproxyPath, "-q", "-db", "-f", file}
	if s.site || s.shared {
		argv = []string{"/bin/sh", "-c", "exec \"$@\" >" + accessLogPath(dir), "sh", haproxyPath, "-q", "-db", "-f", file}
	}
	return argv, os.WriteFile(file, []byte(haproxyProxyConf(dir, s)), 0o644)
}

func proxiesUnderTest(o options) []proxyUnderTest {
	out := []proxyUnderTest{tandemUnderTest(ourProxy, tandemPath())}
	for _, p := range o.peers {
		switch p {
		case beforeProxy:
			out = append(out, tandemUnderTest(p, o.before))
		case bareRelay:
			out = append(out, proxyUnderTest{p, func(string, scenario) ([]string, error) { return []string{"/proc/self/exe", bareArg}, nil }})
		case "haproxy":
			out = append(out, proxyUnderTest{p, haproxyArgs}, proxyUnderTest{controlProxy, haproxyArgs})
		case "caddy":
			out = append(out, proxyUnderTest{p, func(dir string, s scenario) ([]string, error) {
				file := filepath.Join(dir, "Caddyfile")
				argv := []string{"/usr/bin/env", "XDG_CONFIG_HOME=" + dir, "XDG_DATA_HOME=" + dir, caddyPath, "run", "--config", file}
				return argv, os.WriteFile(file, []byte(caddyProxyConf(dir, s)), 0o644)
			}})
		case "nginx":
			out = append(out, proxyUnderTest{p, func(dir string, s scenario) ([]string, error) {
				file := filepath.Join(dir, "nginx.conf")
				return []string{nginxPath, "-p", dir, "-c", file}, os.WriteFile(file, []byte(nginxProxyConf(dir, s)), 0o644)
			}})
		}
	}
	return out
}

// runProxies measures all proxies in every scenario, again and again. Each repetition starts with another
// proxy. If something ends the run early, there is still a report.
func runProxies(ctx context.Context, o options, out, progress io.Writer) error {
	cpus, err := twoCPUs()
	if err != nil {
		return err
	}
	if o.cpus == 2 {
		cpus[0] += "," + cpus[1]
	}
	began := time.Now()
	r := aboutProxies(o.peers)
	r.Began = began
	all := proxiesUnderTest(o)
	for _, s := range scenariosNamed(o.scenarios) {
		for _, p := range all {
			if !p.supports(s) {
				continue
			}
			r.Results = append(r.Results, ProxyResult{Scenario: s.name, Proxy: p.name, Unit: s.unit})
		}
	}
	for rep := range o.n {
		latencies := map[string]ProxyTrial{} // by proxy: all percentiles are of the same requests
		for _, s := range scenariosNamed(o.scenarios) {
			for i := range all {
				p := all[(rep+i)%len(all)]
				if ctx.Err() != nil {
					break
				}
				if !p.supports(s) {
					continue
				}
				t, measured := latencies[p.name]
				if !measured || s.mode != loadLatency {
					if t, err = proxyTrial(ctx, p, s, o.duration, cpus, o.full); err != nil {
						t.Error = err.Error()
					}
				}
				if s.mode == loadLatency {
					latencies[p.name] = t
				}
				t = r.find(s.name, p.name).add(s, t)
				fmt.Fprintf(progress, "%d/%d %s %s: %.3g %s, %.0f/s, failed %d %s\n", rep+1, o.n, s.name, p.name, t.Value, s.unit, t.PerS, t.Failed, t.Error)
			}
		}
	}
	r.Took, r.Load = seconds(time.Since(began)), loadAverages()
	r.sum()
	switch {
	case o.json:
		err = writeJSON(out, r)
	case o.table:
		_, err = io.WriteString(out, r.markdown(o.peers))
	default:
		err = r.writeTable(out)
	}
	for _, x := range r.Results {
		if x.Broken > 0 {
			err = errors.Join(err, fmt.Errorf("%s, %s: %d repetitions could not be carried out", x.Scenario, x.Proxy, x.Broken))
		}
	}
	return err
}

// proxyTrial measures one proxy in one scenario, with fresh processes in a fresh host.
func proxyTrial(ctx context.Context, p proxyUnderTest, s scenario, d time.Duration, cpus [2]string, full bool) (t ProxyTrial, err error) {
	dir, err := os.MkdirTemp(os.Getenv(workVar), "proxy-")
	if err != nil {
		return t, err
	}
	defer os.RemoveAll(dir)
	l, err := lab.New(lab.Config{Cabled: []string{"far"}})
	if err != nil {
		return t, err
	}
	defer func() { err = errors.Join(err, l.Close()) }() // ends all processes
	h, err := l.Host("proxy", proxyHost)
	if err != nil {
		return t, err
	}
	if s.tls {
		if err := writeCertificate(dir); err != nil {
			return t, err
		}
	}
	argv, err := p.args(dir, s)
	if err != nil {
		return t, err
	}
	if s.line != nil {
		return measureFar(ctx, l, h, s, dir, argv)
	}
	if s.capped {
		return measureCapped(ctx, l, h, s, argv)
	}
	if s.loops > 0 {
		cpus[0] += "," + cpus[1]
	}
	if full {
		for range 2 {
			if _, err = h.Start(lab.Command{Args: []string{pinArg, cpus[0], "/proc/self/exe", spinArg}}); err != nil {
				return t, err
			}
		}
		if err := sleep(ctx, spinAfter); err != nil {
			return t, err
		}
	}
	output := new(site.Tail)
	var result strings.Builder
	start := func(args ...string) (*lab.Process, error) {
		return h.Start(lab.Command{Args: append([]string{pinArg, cpus[1], "/proc/self/exe"}, args...), Stdout: &result, Stderr: output})
	}
	var load *lab.Process
	if s.mode == loadLatency { // this generator is the backend too, and needs no process id
		load, err = start(loadArg, s.name, "0", d.String())
	} else {
		_, err = start(backendArg)
	}
	if err == nil {
		err = untilAnswered(ctx, h, backendPort) // or the proxy's first check would fail
	}
	if err != nil {
		return t, fmt.Errorf("%w: %s", err, output)
	}
	var proxy *lab.Process
	if p.pairs(s) {
		pair := proxyPair{active: h, dir: dir, argv: argv, tandem: argv[0] != haproxyPath, output: output}
		proxy, err = pair.start(ctx, l, cpus)
		defer func() { err = errors.Join(err, pair.checkActive()) }()
	} else {
		proxy, err = h.Start(lab.Command{Args: append([]string{pinArg, cpus[0]}, argv...), Stdout: output, Stderr: output})
	}
	if err == nil && load == nil {
		load, err = start(loadArg, s.name, strconv.Itoa(proxy.HostPid()), d.String())
	}
	if err != nil {
		return t, err
	}
	select {
	case <-load.Done():
	case <-proxy.Done():
		return t, fmt.Errorf("%s ended: %w: %s", p.name, proxy.Wait(), output)
	case <-ctx.Done():
		return t, ctx.Err()
	}
	if err := load.Wait(); err != nil {
		return t, fmt.Errorf("%w: %s", err, output)
	}
	return t, json.Unmarshal([]byte(result.String()), &t)
}

// proxyChild runs a hidden command, if the command line has one.
func proxyChild(args []string) bool {
	var err error
	switch {
	case len(args) > 2 && args[0] == pinArg:
		err = pin(args[1], args[2:])
	case len(args) == 1 && args[0] == bareArg:
		err = serveBare(proxyPort, proxyHost.Addr().As4())
	case len(args) == 1 && args[0] == backendArg:
		err = serveBackend(fmt.Sprint(":", backendPort))
	case len(args) == 4 && args[0] == loadArg:
		err = loadFor(args[1], args[2], args[3])
	default:
		return false
	}
	os.Exit(exitWith(err))
	return true
}

// loadFor is the generator's process. It writes its result to standard output.
func loadFor(name, pid, d string) error {
	id, err := strconv.Atoi(pid)
	if err != nil {
		return err
	}
	took, err := time.ParseDuration(d)
	if err != nil {
		return err
	}
	for _, s := range scenarios {
		if s.name == name {
			l := &loadGenerator{scenario: s, addr: proxyAddr(proxyPort), pid: id, warm: took / 4, time: took}
			t, err := l.run()
			if err != nil {
				return err
			}
			return json.NewEncoder(os.Stdout).Encode(t)
		}
	}
	return fmt.Errorf("no scenario is called %q", name)
}

// pin replaces this process by a program that may use only some processors. That includes all its threads and
// children.
func pin(cpus string, argv []string) error {
	runtime.LockOSThread()
	set, err := cpuSet(cpus)
	if err != nil {
		return err
	}
	if err := unix.SchedSetaffinity(0, &set); err != nil {
		return fmt.Errorf("pin to processor %s: %w", cpus, err)
	}
	return unix.Exec(argv[0], argv, os.Environ())
}

// cpuSet parses a list of processors, such as "0,1".
func cpuSet(cpus string) (set unix.CPUSet, err error) {
	for cpu := range strings.SplitSeq(cpus, ",") {
		n, err := strconv.Atoi(cpu)
		if err != nil {
			return set, err
		}
		set.Set(n)
	}
	return set, nil
}

// twoCPUs returns the proxy's processor, and the one of generator and backend.
func twoCPUs() (cpus [2]string, err error) {
	var set unix.CPUSet
	if err := unix.SchedGetaffinity(0, &set); err != nil {
		return cpus, err
	}
	found := 0
	for n := range 1024 {
		if set.IsSet(n) && found < len(cpus) {
			cpus[found] = strconv.Itoa(n)
			found++
		}
	}
	if found < len(cpus) {
		return cpus, errors.New("two processors are needed: one for the proxy, one for generator and backend")
	}
	return cpus, nil
}

// aboutProxies fills in what is needed to judge the figures.
func aboutProxies(peers []string) *ProxyReport {
	r := &ProxyReport{
		Command: strings.Join(append([]string{"go run ./internal/test/bench"}, os.Args[1:]...), " "),
		Commit:  commit(), CPUs: runtime.NumCPU(), CPU: cpu(), Kernel: kernel(), Go: runtime.Version(),
		Versions: map[string]string{},
	}
	for _, p := range peers {
		switch p {
		case "haproxy":
			r.Versions["HAProxy"] = version(haproxyPath, "-v")
		case "caddy":
			r.Versions["Caddy"] = version(caddyPath, "version")
		case "nginx":
			text, _ := exec.Command(nginxPath, "-v").CombinedOutput()
			r.Versions["nginx"] = versionNumber.FindString(string(text))
		}
	}
	return r
}

// A loadGenerator is the generator. It has one goroutine for each connection, on one processor.
type loadGenerator struct {
	scenario
	addr  string
	pid   int           // of the proxy, or of the parent of its processes
	warm  time.Duration // before the measurement
	time  time.Duration
	stop  atomic.Bool
	tasks sync.WaitGroup

	done, failed atomic.Int64
	resumed      atomic.Int64
	sessions     tls.ClientSessionCache // nil: no session is resumed

	mu      sync.Mutex // protects what follows
	waits   []time.Duration
	lastErr error
	open    []net.Conn
}

// readyMax is how long a proxy may take until its first response.
const readyMax = 20 * time.Second

// run does one measurement.
func (l *loadGenerator) run() (ProxyTrial, error) {
	if l.mode == loadLatency {
		return measureLatency(l.scenario, netip.MustParseAddrPort(l.addr), netip.AddrPortFrom(proxyHost.Addr(), backendPort), l.ready, latencyWarm, l.time)
	}
	if err := l.ready(); err != nil {
		return ProxyTrial{}, err
	}
	switch {
	case l.mode == loadIdle:
		return l.idle()
	case l.mode == loadUnread:
		return l.unread()
	case l.h2 > 0:
		return l.h2load()
	case l.again:
		l.sessions = tls.NewLRUClientSessionCache(0)
	}
	for i := range l.conns {
		if l.h3 > 0 {
			l.startStreams()
			continue
		}
		l.tasks.Go(func() { l.work(i) })
	}
	reloading := new(reloading)
	if l.loads {
		l.tasks.Go(func() { reloading.run(filepath.Dir(site.Args(l.pid)[3]), &l.stop) })
	}
	time.Sleep(l.warm)
	l.mu.Lock()
	l.waits = l.waits[:0]
	l.mu.Unlock()
	before, n, began := usageOfTree(l.pid), l.done.Load(), time.Now()
	time.Sleep(l.time)
	after, m, took := usageOfTree(l.pid), l.done.Load(), time.Since(began)
	l.stop.Store(true)
	l.tasks.Wait()
	if reloading.err != nil {
		return ProxyTrial{}, reloading.err
	}
	t := ProxyTrial{Requests: int(m - n), Failed: int(l.failed.Load()), PerS: float64(m-n) / took.Seconds()}
	if t.Requests == 0 {
		return t, fmt.Errorf("nothing was answered: %w", l.lastErr)
	}
	if l.again && l.resumed.Load() < m/2 {
		return t, fmt.Errorf("%d of %d sessions were resumed", l.resumed.Load(), m)
	}
	one, all := before.cpuTo(after)
	per := float64(time.Microsecond) * float64(t.Requests)
	switch l.mode {
	case loadBig:
		per = float64(time.Second) * float64(t.Requests) * bigBody / 1e9
	case loadRate:
		t.Value = float64(quantile(l.waits, 0.99)) / float64(time.Microsecond)
		t.Whole = t.Value
		return t, nil
	}
	t.Value, t.Whole = float64(one)/per, float64(all)/per
	return t, nil
}

// ready waits until the proxy answers.
func (l *loadGenerator) ready() error {
	var err error
	for end := time.Now().Add(readyMax); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		c, e := l.dial()
		if err = e; err != nil {
			continue
		}
		err = roundTrip(c, request("/", true), make([]byte, 4096))
		c.Close()
		if err == nil {
			return nil
		}
	}
	return fmt.Errorf("the proxy does not answer: %w", err)
}

// dial opens a connection that cannot outlive the measurement by much.
func (l *loadGenerator) dial() (net.Conn, error) {
	c, err := net.Dial("tcp", l.addr)
	if err != nil {
		return nil, err
	}
	if err := c.SetDeadline(time.Now().Add(readyMax + l.warm + l.time)); err != nil || !l.tls {
		return c, err
	}
	cfg := &tls.Config{InsecureSkipVerify: true, ServerName: "bench.example", MinVersion: tls.VersionTLS13, ClientSessionCache: l.sessions}
	if l.mode == loadClose && !l.hybrid { // OpenSSL before 3.5 has no ML-KEM, and all must do the same work
		cfg.CurvePreferences = []tls.CurveID{tls.X25519}
	}
	t := tls.Client(c, cfg)
	if err := t.Handshake(); err != nil {
		c.Close()
		return nil, err
	}
	if t.ConnectionState().DidResume {
		l.resumed.Add(1)
	}
	return t, nil
}

// siteRequest is the request of a browser with some cookies to an app.
func siteRequest() []byte {
	var b strings.Builder
	b.WriteString("GET " + sitePath + " HTTP/1.1\r\nHost: bench.example\r\nUser-Agent: Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0\r\n" +
		"Accept: application/json\r\nAccept-Language: en-GB,en;q=0.7\r\nCookie: session=0123456789abcdef0123456789abcdef; theme=dark\r\n")
	for i := range 25 {
		fmt.Fprintf(&b, "X-Field-%d: a value of some length\r\n", i)
	}
	b.WriteString("\r\n")
	return []byte(b.String())
}

// siteResponse is the backend's response to it.
func siteResponse() []byte {
	item := `{"id":1234,"name":"an item of the list","price":"12.34","tags":["one","two","three"]},`
	chunk := strings.Repeat(item, 12)
	return fmt.Appendf(nil, "HTTP/1.1 200 OK\r\nServer: app\r\nDate: Mon, 01 Jan 2024 00:00:00 GMT\r\nContent-Type: application/json\r\n"+
		"Transfer-Encoding: chunked\r\nCache-Control: no-store\r\nVary: Accept, Accept-Encoding\r\nX-Request-Id: 0123456789abcdef\r\n"+
		"\r\n%x\r\n[%s\r\n%x\r\n%s{}]\r\n0\r\n\r\n", len(chunk)+1, chunk, len(chunk)+3, chunk)
}

// request returns the request of a small client.
func request(path string, closes bool) []byte {
	tail := "\r\n\r\n"
	if closes {
		tail = "\r\nConnection: close\r\n\r\n"
	}
	return []byte("GET " + path + " HTTP/1.1\r\nHost: bench.example\r\nUser-Agent: bench\r\nAccept: */*" + tail)
}

// work sends requests until it is told to stop.
func (l *loadGenerator) work(i int) {
	path := "/"
	size := 16 << 10
	if l.mode == loadBig {
		path, size = "/big", 256<<10
	}
	text, buf := request(path, l.mode == loadClose), make([]byte, size)
	if l.site {
		text = siteRequest()
	}
	var c net.Conn
	gap := time.Duration(0)
	if l.rate > 0 {
		gap = time.Second * time.Duration(l.conns) / time.Duration(l.rate)
	}
	due := time.Now().Add(gap * time.Duration(i) / time.Duration(l.conns))
	for !l.stop.Load() {
		began := time.Now()
		if gap > 0 {
			time.Sleep(time.Until(due))
			began, due = due, due.Add(gap) // a late request counts from when it was due
		}
		if c == nil {
			var err error
			if c, err = l.dial(); err != nil {
				l.fail(err)
				continue
			}
		}
		err := roundTrip(c, text, buf)
		if err == nil && l.mode == loadClose {
			_, _ = c.Read(buf) // the proxy closes first, so the TIME_WAIT is on its side
		}
		if err != nil {
			l.fail(err)
		} else {
			l.done.Add(1)
		}
		if gap > 0 && err == nil {
			l.mu.Lock()
			l.waits = append(l.waits, time.Since(began))
			l.mu.Unlock()
		}
		if err != nil || l.mode == loadClose {
			c.Close()
			c = nil
		}
	}
	if c != nil {
		c.Close()
	}
}

func (l *loadGenerator) fail(err error) {
	l.failed.Add(1)
	l.mu.Lock()
	l.lastErr = err
	l.mu.Unlock()
	time.Sleep(time.Millisecond)
}

var (
	headEnd    = []byte("\r\n\r\n")
	lengthName = []byte("ontent-Length: ")
	chunksName = []byte("ransfer-encoding: chunked")
	lastChunk  = []byte("\r\n0\r\n\r\n")
	okLine     = []byte("HTTP/1.1 200 ")
)

// roundTrip sends a request, and reads its whole response.
func roundTrip(c net.Conn, text, buf []byte) error {
	if _, err := c.Write(text); err != nil {
		return err
	}
	n := 0
	for {
		k, err := c.Read(buf[n:])
		if err != nil {
			return err
		}
		n += k
		head, body, found := bytes.Cut(buf[:n], headEnd)
		switch {
		case !found && n == len(buf):
			return errors.New("the answer's head is long")
		case !found:
			continue
		case !bytes.HasPrefix(head, okLine):
			return fmt.Errorf("answered %q", head[:min(len(head), 40)])
		}
		if inChunks(head) {
			for !bytes.HasSuffix(buf[:n], lastChunk) {
				if k, err = c.Read(buf[n:]); err != nil {
					return err
				}
				n += k
			}
			return nil
		}
		length, err := lengthOf(head)
		if err != nil {
			return err
		}
		for left := length - len(body); left > 0; left -= k {
			if k, err = c.Read(buf[:min(left, len(buf))]); err != nil {
				return err
			}
		}
		return nil
	}
}

// lengthOf finds Content-Length, in upper or lower case.
func lengthOf(head []byte) (int, error) {
	i := indexFold(head, lengthName)
	if i < 0 {
		return 0, errors.New("the answer has no length")
	}
	digits, _, _ := bytes.Cut(head[i+len(lengthName):], []byte("\r"))
	return strconv.Atoi(string(digits))
}

func inChunks(head []byte) bool { return indexFold(head, chunksName) >= 0 }

// indexFold finds a field. name lacks its first letter, which proxies write in upper or lower case.
func indexFold(head, name []byte) int {
	for from := 0; ; {
		i := bytes.IndexByte(head[from:], name[0])
		if i < 0 || from+i+len(name) > len(head) {
			return -1
		}
		if from += i; bytes.EqualFold(head[from:from+len(name)], name) {
			return from
		}
		from++
	}
}

// idle opens all connections, sends one request on each, and compares the proxy's memory before and after.
func (l *loadGenerator) idle() (ProxyTrial, error) {
	for range 200 { // first use up what the proxy allocates only once
		c, err := l.dial()
		if err != nil {
			return ProxyTrial{}, err
		}
		err = roundTrip(c, request("/", true), make([]byte, 4096))
		c.Close()
		if err != nil {
			return ProxyTrial{}, err
		}
	}
	before := usageOfTree(l.pid)
	var next atomic.Int64
	for range 64 {
		l.tasks.Go(func() {
			buf := make([]byte, 4096)
			for int(next.Add(1)) <= l.conns && !l.stop.Load() {
				c, err := l.dial()
				if err == nil {
					l.mu.Lock()
					l.open = append(l.open, c)
					l.mu.Unlock()
					err = roundTrip(c, request("/", false), buf)
				}
				if err != nil {
					l.fail(err)
					l.stop.Store(true)
				}
			}
		})
	}
	l.tasks.Wait()
	time.Sleep(l.warm)
	one, all := before.memoryTo(usageOfTree(l.pid))
	for _, c := range l.open {
		c.Close()
	}
	t := ProxyTrial{Requests: len(l.open), Failed: int(l.failed.Load()), Value: one, Whole: all}
	if t.Failed > 0 {
		return t, fmt.Errorf("after %d connections: %w", len(l.open), l.lastErr)
	}
	return t, nil
}

// A resourceUsage has what a process and each of its descendants have used so far.
type resourceUsage map[int]struct {
	cpu time.Duration // of all threads, including those that have ended
	mem float64       // resident, in MB of 10^6 bytes
}

// tick is the unit of /proc/PID/stat: USER_HZ is 100 wherever Linux runs Go.
const tick = 10 * time.Millisecond

// usageOfTree reads the process pid and all of its descendants.
func usageOfTree(pid int) resourceUsage {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil
	}
	parents, all := map[int]int{}, resourceUsage{}
	for _, e := range entries {
		id, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		f := statFields(id)
		if len(f) < 22 {
			continue
		}
		number := func(i int) float64 { n, _ := strconv.ParseFloat(f[i], 64); return n }
		parents[id] = int(number(1))
		u := all[id]
		u.cpu = time.Duration(number(11)+number(12)) * tick
		u.mem = number(21) * float64(os.Getpagesize()) / 1e6
		all[id] = u
	}
	for id := range all {
		for up := id; up != pid; up = parents[up] {
			if up == 0 {
				delete(all, id)
				break
			}
		}
	}
	return all
}

// statFields returns the fields of /proc/PID/stat after the name: state, parent …
func statFields(pid int) []string {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return nil
	}
	return strings.Fields(string(text)[strings.LastIndexByte(string(text), ')')+1:])
}

// cpuTo returns the processor time from one moment to a later one: that of the process that used most, and that
// of all.
func (u resourceUsage) cpuTo(later resourceUsage) (one, all time.Duration) {
	for id, x := range later {
		d := x.cpu - u[id].cpu
		one, all = max(one, d), all+d
	}
	return one, all
}

// memoryTo returns how much memory grew: that of the process that grew most, and that of all.
func (u resourceUsage) memoryTo(later resourceUsage) (one, all float64) {
	for id, x := range later {
		d := x.mem - u[id].mem
		one, all = max(one, d), all+d
	}
	return one, all
}

const (
	bigBody   = 1 << 20
	smallBody = "ok"
)

var smallResponse = []byte("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Type: text/plain\r\n\r\n" + smallBody)

// serveBackend answers requests, and parses no more than it needs. "/big" gets 1 MiB, everything else two
// bytes. A path that ends in "close" gets the last response on its connection.
func serveBackend(addr string) error {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	site := siteResponse()
	big := append([]byte("HTTP/1.1 200 OK\r\nContent-Length: "+strconv.Itoa(bigBody)+"\r\n\r\n"), make([]byte, bigBody)...)
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		go serveConn(c, smallResponse, big, site)
	}
}

func serveConn(c net.Conn, small, big, site []byte) {
	defer c.Close()
	end, last, path, app := []byte("\r\n\r\n"), []byte("lose\r\n\r\n"), []byte("GET /big "), []byte("GET /app")
	buf := make([]byte, 4096)
	for n := 0; ; {
		k, err := c.Read(buf[n:])
		if err != nil {
			return
		}
		n += k
		if n == len(buf) {
			return
		}
		if !bytes.HasSuffix(buf[:n], end) {
			continue
		}
		answer := small
		switch {
		case bytes.HasPrefix(buf[:n], path):
			answer = big
		case bytes.HasPrefix(buf[:n], app):
			answer = site
		case bytes.HasPrefix(buf[:n], upgradeRequest):
			answer = upgradeResponse
		}
		if _, err := c.Write(answer); err != nil || bytes.HasSuffix(buf[:n], last) {
			return
		}
		n = 0
	}
}

const h2loadPath = "/usr/bin/h2load"

// Where h2load prints its results: all requests, the failed ones, and those with a good status.
var (
	h2loadRequests = regexp.MustCompile(`(?m)^requests: (\d+) total, .* (\d+) succeeded, (\d+) failed`)
	h2loadGood     = regexp.MustCompile(`(?m)^status codes: (\d+) 2xx`)
)

// h2load measures with the program of that name, which comes with nghttp2. The proxy's cost is that of the
// whole run, including its few handshakes.
func (l *loadGenerator) h2load() (ProxyTrial, error) {
	path := "/"
	if l.mode == loadBig {
		path = "/big"
	}
	lasts := max(time.Second, l.time).Round(time.Second)                        // h2load counts in seconds
	ctx, cancel := context.WithTimeout(context.Background(), lasts+time.Minute) // it waits for ever without HTTP/2
	defer cancel()
	before, began := usageOfTree(l.pid), time.Now()
	out, err := exec.CommandContext(ctx, h2loadPath, "-t1", "-c", strconv.Itoa(l.conns), "-m", strconv.Itoa(l.h2),
		"-D", strconv.Itoa(int(lasts/time.Second)), "--tls13-ciphers=TLS_AES_128_GCM_SHA256", "--connect-to="+l.addr,
		"https://"+net.JoinHostPort("bench.example", "443")+path).CombinedOutput()
	after, took := usageOfTree(l.pid), time.Since(began)
	if err != nil {
		return ProxyTrial{}, fmt.Errorf("h2load: %w: %s", err, out)
	}
	all, good := h2loadRequests.FindSubmatch(out), h2loadGood.FindSubmatch(out)
	if all == nil || good == nil {
		return ProxyTrial{}, fmt.Errorf("h2load says %s", out)
	}
	n, failed := number(good[1]), number(all[3])
	bad := max(0, number(all[2])-n) // a response that is still under way at the end has a good status, but has not succeeded
	t := ProxyTrial{Requests: n, Failed: failed + bad, PerS: float64(n) / took.Seconds()}
	if n == 0 {
		return t, fmt.Errorf("nothing was answered: %s", out)
	}
	one, whole := before.cpuTo(after)
	per := float64(time.Microsecond) * float64(n)
	if l.mode == loadBig {
		per = float64(time.Second) * float64(n) * bigBody / 1e9
	}
	t.Value, t.Whole = float64(one)/per, float64(whole)/per
	return t, nil
}

func number(b []byte) int {
	n, _ := strconv.Atoi(string(b)) // the pattern allows only digits
	return n
}
