package main

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
)

// ourProxy is this build's name among the proxies, and beforeProxy that of another build. bareRelay is a
// program that only copies bytes: see serveBare. controlProxy is HAProxy once more: the two differ only by chance.
const (
	ourProxy     = "tandem"
	beforeProxy  = "before"
	bareRelay    = "bare"
	controlProxy = "control"
)

// proxyRemedy names the Debian packages of the peers.
const proxyRemedy = "apt-get install haproxy keepalived nginx-light nghttp2-client caddy chromium"

// A scenario is one kind of load on a proxy.
type scenario struct {
	name  string
	what  string // for the table of docs/about/measured.md
	unit  string // of its figure; less is better, except for Mbit/s and steadyTransfers
	mode  loadMode
	conns int
	rate  int  // requests/s; 0: as many as possible
	tls   bool // clients speak TLS 1.3, with AES-128-GCM
	h2    int  // requests in flight on each connection, by HTTP/2 over TLS; 0: HTTP/1.1
	h3    int  // the same by HTTP/3
	again bool // with loadClose and tls: each connection resumes the session of another
	tcp   bool // the proxy only passes bytes on
	site  bool // many rules and backends: see siteRules
	large bool // with a large file: see writeLargeConf
	loads bool // the large file changes every second, and is reloaded

	hybrid   bool    // with loadClose and tls: clients offer X25519MLKEM768 as well, as browsers do; else only X25519
	quantile float64 // with loadLatency: the one that is the figure
	loops    int     // event loops or threads, which may use both processors; 0: one, on a processor of its own
	shared   bool    // with loops: they share leastconn, limits and a log; see sharedBackends

	line    *lab.Quality // between the client and the proxy; nil: they share a host
	farPool bool         // the line is between the proxy and the backend instead
	h2Pool  bool         // these two speak HTTP/2

	capped bool // the proxy has little memory: see memoryCap
}

// backend returns the address of the only backend.
func (s scenario) backend() string {
	if s.farPool || s.capped {
		return netip.AddrPortFrom(farHost.Addr(), backendPort).String()
	}
	return proxyAddr(backendPort)
}

// forH2Pool returns the text if the backend speaks HTTP/2.
func (s scenario) forH2Pool(text string) string {
	if s.h2Pool {
		return text
	}
	return ""
}

// loadMode is what the generator does.
type loadMode string

const (
	loadKeep  loadMode = "keep"  // small requests on kept connections
	loadClose loadMode = "close" // a connection for each small request
	loadBig   loadMode = "big"   // bodies of 1 MiB on kept connections
	loadIdle  loadMode = "idle"  // connections that have sent one request and are silent now
	loadRate  loadMode = "rate"  // small requests on kept connections; their times are measured

	loadLatency loadMode = "latency" // as loadRate, but exact to microseconds: see latencyGenerator
	loadUnread  loadMode = "unread"  // streams whose bodies of 1 MiB are not read
)

var scenarios = slices.Concat(nearScenarios, farScenarios, cappedScenarios)

var nearScenarios = []scenario{
	{name: "keepalive-64", what: "small request, 64 kept connections", unit: "µs/request", mode: loadKeep, conns: 64},
	{name: "keepalive-512", what: "small request, 512 kept connections", unit: "µs/request", mode: loadKeep, conns: 512},
	{name: "keepalive-1", what: "small request, one connection", unit: "µs/request", mode: loadKeep, conns: 1},
	{name: "rate-8000", what: "small request, 8,000 a second", unit: "µs/request", mode: loadKeep, conns: 64, rate: 8000},
	{name: "close", what: "a new connection for each", unit: "µs/request", mode: loadClose, conns: 64},
	{name: "site", what: "30 header fields, JSON in chunks, 50 rules, 120 backends, a log", unit: "µs/request", mode: loadKeep, conns: 64, site: true},
	{name: "1MiB", what: "answers of 1 MiB", unit: "s/GB", mode: loadBig, conns: 16},
	{name: "idle-10000", what: "memory of 10,000 idle connections", unit: "MB", mode: loadIdle, conns: 10_000},
	{name: "tls-keepalive-64", what: "TLS, small request", unit: "µs/request", mode: loadKeep, conns: 64, tls: true},
	{name: "tls-1MiB", what: "TLS, answers of 1 MiB", unit: "s/GB", mode: loadBig, conns: 16, tls: true},
	{name: "tls-idle-2000", what: "TLS, memory of 2,000 idle connections", unit: "MB", mode: loadIdle, conns: 2000, tls: true},
	{name: "tls-new", what: "TLS, a new session for each request", unit: "µs/request", mode: loadClose, conns: 64, tls: true},
	{name: "tls-resumed", what: "TLS, a resumed session for each request", unit: "µs/request", mode: loadClose, conns: 64, tls: true, again: true},
	{name: "tls-new-hybrid", what: "TLS, a new session; Tandem alone makes a post-quantum key exchange", unit: "µs/request", mode: loadClose, conns: 64, tls: true, hybrid: true},
	{name: "h2-keepalive", what: "HTTP/2, small request, 8 connections of 10 streams", unit: "µs/request", mode: loadKeep, conns: 8, tls: true, h2: 10},
	{name: "h2-1MiB", what: "HTTP/2, answers of 1 MiB", unit: "s/GB", mode: loadBig, conns: 4, tls: true, h2: 4},
	{name: "h2-unread", what: "HTTP/2, memory of 1,000 streams that are not read", unit: "MB", mode: loadUnread, conns: 10, tls: true, h2: 100},
	{name: "h3-keepalive", what: "HTTP/3, small request, 8 connections of 10 streams", unit: "µs/request", mode: loadKeep, conns: 8, tls: true, h3: 10},
	{name: "h3-1MiB", what: "HTTP/3, answers of 1 MiB", unit: "s/GB", mode: loadBig, conns: 4, tls: true, h3: 4},
	{name: "h3-unread", what: "HTTP/3, memory of 1,000 streams that are not read", unit: "MB", mode: loadUnread, conns: 10, tls: true, h3: 100},
	{name: "tcp", what: "small request, passed on as bytes", unit: "µs/request", mode: loadKeep, conns: 64, tcp: true},
	{name: "latency-50", what: "median at 5,000 requests a second", unit: "µs p50", mode: loadLatency, conns: 64, rate: 5000, quantile: 0.5},
	{name: "latency", what: "99th percentile at 5,000 requests a second", unit: "µs p99", mode: loadLatency, conns: 64, rate: 5000, quantile: 0.99},
	{name: "latency-99.9", what: "99.9th percentile at 5,000 requests a second", unit: "µs p99.9", mode: loadLatency, conns: 64, rate: 5000, quantile: 0.999},
	{name: "loops-1", what: "small request, one loop or thread", unit: "µs/request", mode: loadKeep, conns: 256, loops: 1},
	{name: "loops-2", what: "small request, two loops or threads", unit: "µs/request", mode: loadKeep, conns: 256, loops: 2},
	{name: "shared-1", what: "leastconn, limits and a log, one loop or thread", unit: "µs/request", mode: loadKeep, conns: 256, loops: 1, shared: true},
	{name: "shared-2", what: "leastconn, limits and a log, two loops or threads", unit: "µs/request", mode: loadKeep, conns: 256, loops: 2, shared: true},
	{name: "large", what: "99th percentile at 1,000 requests a second, with 2,000 backends and 500 rules", unit: "µs p99", mode: loadRate, conns: 64, rate: 1000, large: true},
	{name: "reload", what: "the same, while the file changes and is reloaded each second", unit: "µs p99", mode: loadRate, conns: 64, rate: 1000, large: true, loads: true},
}

func scenariosNamed(names []string) (out []scenario) {
	for _, name := range names {
		out = append(out, scenarios[slices.Index(scenarioNames(), name)])
	}
	return out
}

func scenarioNames() []string {
	var out []string
	for _, s := range scenarios {
		out = append(out, s.name)
	}
	return out
}

// A ProxyReport is the result of a run of proxy, and the form of its --json.
type ProxyReport struct {
	Began    time.Time         `json:"began"`
	Took     float64           `json:"took_s"`
	Command  string            `json:"command"`
	Commit   string            `json:"commit"`
	Versions map[string]string `json:"versions"`
	CPUs     int               `json:"cpus"`
	CPU      string            `json:"cpu"`
	Kernel   string            `json:"kernel"`
	Go       string            `json:"go"`
	Load     string            `json:"load"`
	Results  []ProxyResult     `json:"results"`
}

// A ProxyResult is the cost of a scenario for one proxy.
type ProxyResult struct {
	Scenario string `json:"scenario"`
	Proxy    string `json:"proxy"`
	Unit     string `json:"unit"`
	N        int    `json:"n"`
	Broken   int    `json:"broken"`
	// Value is the figure, in Unit, of the process that carries the traffic.
	Value Range `json:"value"`
	// Whole is the same for all processes of the product together.
	Whole Range `json:"whole"`
	// PerS is the number of requests per second that were answered. It is limited by the generator as often as
	// by the proxy.
	PerS Range `json:"per_s"`
	// Ratio is Tandem's Value divided by this one's, each time of the same repetition.
	Ratio  *Range       `json:"ratio,omitempty"`
	Trials []ProxyTrial `json:"trials"`
	// Pooled is a percentile of the requests of all repetitions together. It leaves out those during which the generator
	// lost its processor.
	Pooled  float64 `json:"pooled,omitempty"`
	LeftOut int     `json:"left_out,omitempty"`
	// PerSecond describes that percentile in each second by itself. A disturbance of the machine spoils a whole repetition,
	// but only a few seconds.
	PerSecond *Range `json:"per_second,omitempty"`

	waits     []time.Duration
	perSecond []float64
}

// add records a repetition, and returns it as recorded.
func (x *ProxyResult) add(s scenario, t ProxyTrial) ProxyTrial {
	if len(t.Waits) > 0 {
		x.waits = append(x.waits, t.Waits...)
		x.LeftOut += t.Requests - len(t.Waits)
		percentile := func(waits []time.Duration) float64 {
			return float64(quantile(waits, s.quantile)) / float64(time.Microsecond)
		}
		for second := range slices.Chunk(t.Waits, s.rate) {
			if len(second) > s.rate/2 {
				x.perSecond = append(x.perSecond, percentile(second))
			}
		}
		x.Pooled, x.PerSecond, t.Value = percentile(x.waits), new(rangeOf(x.perSecond)), percentile(t.Waits)
		t.Whole, t.Waits = t.Value, nil
	}
	x.Trials = append(x.Trials, t)
	return t
}

// quantile returns the nearest rank: the smallest value that a share q of all values do not exceed.
func quantile(set []time.Duration, q float64) time.Duration {
	if len(set) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(set))[min(int(q*float64(len(set))), len(set)-1)]
}

// A ProxyTrial is one repetition.
type ProxyTrial struct {
	Value    float64 `json:"value"`
	Whole    float64 `json:"whole"`
	PerS     float64 `json:"per_s"`
	Requests int     `json:"requests"`
	Failed   int     `json:"failed"`
	Error    string  `json:"error,omitempty"`
	// Waits come from the generator with loadLatency. A report has only their percentiles.
	Waits []time.Duration `json:"waits,omitempty"`
}

// A Range describes a set of figures.
type Range struct {
	Min    float64 `json:"min"`
	Median float64 `json:"median"` // for an even number, the mean of the middle two
	Max    float64 `json:"max"`
	N      int     `json:"n"`
}

// rangeOf returns the range of a set, all zero of an empty one.
func rangeOf(set []float64) Range {
	n := len(set)
	if n == 0 {
		return Range{}
	}
	s := slices.Sorted(slices.Values(set))
	return Range{s[0], (s[(n-1)/2] + s[n/2]) / 2, s[n-1], n}
}

// sum fills in the ranges of all results, and Tandem's ratios to them.
func (r *ProxyReport) sum() {
	for i := range r.Results {
		x := &r.Results[i]
		of := func(measure func(ProxyTrial) float64) Range {
			var set []float64
			for _, t := range x.Trials {
				if t.Error == "" {
					set = append(set, measure(t))
				}
			}
			return rangeOf(set)
		}
		x.Value = of(func(t ProxyTrial) float64 { return t.Value })
		x.Whole = of(func(t ProxyTrial) float64 { return t.Whole })
		x.PerS = of(func(t ProxyTrial) float64 { return t.PerS })
		x.N, x.Broken = x.Value.N, len(x.Trials)-x.Value.N
		if ours := r.find(x.Scenario, ourProxy); ours != nil && ours != x {
			ratio := ratioOf(ours.Trials, x.Trials)
			x.Ratio = &ratio
		}
	}
}

func (r *ProxyReport) find(scenario, proxy string) *ProxyResult {
	for i := range r.Results {
		if x := &r.Results[i]; x.Scenario == scenario && x.Proxy == proxy {
			return x
		}
	}
	return nil
}

// ratioOf compares repetition with repetition, since other work on the machine affected both alike.
func ratioOf(ours, theirs []ProxyTrial) Range {
	var set []float64
	for i := range min(len(ours), len(theirs)) {
		if a, b := ours[i], theirs[i]; a.Error == "" && b.Error == "" && b.Value > 0 {
			set = append(set, a.Value/b.Value)
		}
	}
	return rangeOf(set)
}

// writeTable prints the report for people.
func (r *ProxyReport) writeTable(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "scenario\tproxy\tn\tmedian\t(min..max)\tunit\tall its processes\trequests/s\tTandem to it\t(min..max)\t")
	for i, x := range r.Results {
		name := x.Scenario
		if i > 0 && r.Results[i-1].Scenario == name {
			name = ""
		}
		ratio, bounds := "", ""
		if x.Ratio != nil && x.Ratio.N > 0 {
			ratio, bounds = fmt.Sprintf("%.2f", x.Ratio.Median), fmt.Sprintf("(%.2f..%.2f)", x.Ratio.Min, x.Ratio.Max)
		}
		fmt.Fprintf(t, "%s\t%s\t%d\t%.3g\t(%.3g..%.3g)\t%s\t%.3g\t%.0f\t%s\t%s\t\n",
			name, x.Proxy, x.N, x.Value.Median, x.Value.Min, x.Value.Max, x.Unit, x.Whole.Median, x.PerS.Median, ratio, bounds)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	for _, x := range r.Results {
		if x.Pooled > 0 {
			fmt.Fprintf(w, "%s, %s: %.0f %s of all %d requests together, %.0f in the median of %d seconds; %d more are left out\n",
				x.Scenario, x.Proxy, x.Pooled, x.Unit, len(x.waits), x.PerSecond.Median, x.PerSecond.N, x.LeftOut)
		}
		if x.Broken == 0 {
			continue
		}
		i := slices.IndexFunc(x.Trials, func(t ProxyTrial) bool { return t.Error != "" })
		fmt.Fprintf(w, "%s, %s: %d repetitions could not be carried out: %s\n", x.Scenario, x.Proxy, x.Broken, x.Trials[i].Error)
	}
	_, err := fmt.Fprintf(w, "%d CPUs (%s), Linux %s, load %s, %.0f s\n", r.CPUs, cmp.Or(r.CPU, "?"), r.Kernel, r.Load, r.Took)
	return err
}

// markdown returns the table of docs/about/measured.md: medians, and Tandem's ratios to each peer.
func (r *ProxyReport) markdown(peers []string) string {
	w := new(strings.Builder)
	names := map[string]string{"haproxy": "HAProxy", "nginx": "nginx", "caddy": "Caddy", bareRelay: "a bare relay", beforeProxy: "Tandem before"}
	head, line := "| work | Tandem |", "|---|---|"
	for _, p := range peers {
		head, line = head+" "+names[p]+" |", line+"---|"
	}
	for _, p := range peers {
		head, line = head+" to "+names[p]+" |", line+"---|"
	}
	fmt.Fprintln(w, head)
	fmt.Fprintln(w, line)
	for _, s := range scenarios {
		ours := r.find(s.name, ourProxy)
		if ours == nil {
			continue
		}
		fmt.Fprintf(w, "| %s (`%s`), %s | %g |", s.what, s.name, s.unit, rounded(ours.Value.Median))
		cell := func(p string, value func(*ProxyResult) string) {
			text := "–"
			if x := r.find(s.name, p); x != nil && x.N > 0 {
				text = value(x)
			}
			fmt.Fprintf(w, " %s |", text)
		}
		for _, p := range peers {
			cell(p, func(x *ProxyResult) string { return fmt.Sprint(rounded(x.Value.Median)) })
		}
		for _, p := range peers {
			cell(p, func(x *ProxyResult) string { return fmt.Sprintf("%.2f", x.Ratio.Median) })
		}
		fmt.Fprintln(w)
	}
	return w.String()
}

// rounded keeps three digits.
func rounded(x float64) float64 {
	x, _ = strconv.ParseFloat(fmt.Sprintf("%.3g", x), 64) // it reads what fmt writes
	return x
}

func certificatePath(dir string) string { return filepath.Join(dir, "bench.pem") }

// writeCertificate makes one certificate for all proxies, with a key on P-256.
func writeCertificate(dir string) error {
	return writeCertificateFor("bench.example", certificatePath(dir))
}

func writeCertificateFor(name, file string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), DNSNames: []string{name},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(30 * 24 * time.Hour),
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	out := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	out = append(out, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	return os.WriteFile(file, out, 0o600)
}

// The proxies' host. Generator and backend run there too, and all use its loopback device.
var (
	proxyHost = netip.MustParsePrefix("10.9.0.1/24")
	farHost   = netip.MustParsePrefix("10.9.0.2/24") // at the other end of a scenario's line
	proxyVIP  = netip.MustParseAddr("10.9.0.42")     // Tandem must have one; it gets no requests here
)

const (
	proxyPort   = 8080
	backendPort = 9000
	nginxPath   = "/usr/sbin/nginx"
	caddyPath   = "/usr/bin/caddy"
)

func proxyAddr(port int) string { return fmt.Sprintf("%v:%d", proxyHost.Addr(), port) }

// All three proxies do the same work. They listen on one port, add X-Forwarded-For, keep connections on both
// sides, use one thread, and count. They check the backend once a second if they can (nginx cannot), and log
// nothing.

// tandemProxyArgs returns the flags of `tandem lb`. The number of loops follows the number of processors that
// it may use.
func tandemProxyArgs() []string {
	return []string{
		"lb", "--vip", proxyVIP.String(), "--listen", fmt.Sprint(":", proxyPort), "--pool", "web",
		"--backend", proxyAddr(backendPort), "--check", "/", "--log-level", "warn",
	}
}

// A request as on a real site. It has many header fields. One of the last of siteRules matches its path and
// sends it to a pool of siteBackends. The backend answers with JSON in chunks. All proxies write an access log.
const (
	siteRules    = 50
	siteBackends = 120
	sitePath     = "/app42/items?page=7"
)

// The scenarios with shared use all that the loops of a proxy have in common: leastconn among sharedBackends, a maxconn
// of each of them, the rate of the one source, and an access log. No limit is reached.
const (
	sharedBackends = 16
	sharedMaxConn  = 1000
	sharedRate     = 1_000_000 // requests/s
)

// siteBackend returns the address of backend n. One process answers at all these addresses.
func siteBackend(n int) string { return fmt.Sprintf("127.0.1.%d:%d", n+1, backendPort) }

// each returns one line for each number below n.
func each(n int, line func(int) string) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(line(i))
	}
	return b.String()
}

func accessLogPath(dir string) string { return filepath.Join(dir, "access.log") }

// haproxyLog writes the access log to standard output, which the caller sends to a file.
const haproxyLog = "\toption httplog\n\tlog stdout format raw local0\n"

// haproxyProxyConf uses settings that help HAProxy: connections are reused for other clients, and large bodies
// are spliced.
func haproxyProxyConf(dir string, s scenario) string {
	more, bind, mode := "", "", "http"
	servers := fmt.Sprintf("\tserver s1 %s check inter 1s%s\n", s.backend(), s.forH2Pool(" proto h2"))
	switch {
	case s.tls:
		bind = " ssl crt " + certificatePath(dir) + " ciphersuites TLS_AES_128_GCM_SHA256"
		if s.h2 > 0 {
			bind += " alpn h2,http/1.1"
		}
	case s.mode == loadBig:
		more = "\toption splice-response\n"
	case s.tcp:
		mode = "tcp"
	case s.shared:
		more = haproxyLog
		servers = "\tbalance leastconn\n" + each(sharedBackends, func(i int) string {
			return fmt.Sprintf("\tserver s%d %s check inter 1s maxconn %d\n", i, siteBackend(i), sharedMaxConn)
		})
	case s.site:
		more = haproxyLog
		servers = each(siteBackends, func(i int) string {
			return fmt.Sprintf("\tserver s%d %s check inter 1s\n", i, siteBackend(i))
		})
	}
	rules := ""
	if s.site {
		rules = each(siteRules, func(i int) string { return fmt.Sprintf("\tuse_backend web if { path_beg /app%d/ }\n", i) })
	}
	if s.shared {
		rules = fmt.Sprintf("\tstick-table type ip size 64k expire 10s store http_req_rate(1s)\n\thttp-request track-sc0 src\n"+
			"\thttp-request deny deny_status 429 if { sc_http_req_rate(0) gt %d }\n", sharedRate)
	}
	text := fmt.Sprintf(`global
	nbthread %d
	no strict-limits
	maxconn 10200
defaults
	mode %s
	timeout connect 5s
	timeout client 60s
	timeout server 60s
	timeout http-keep-alive 60s
	option forwardfor
	http-reuse always
%sfrontend site
	bind :%d%s
%s	default_backend web
backend web
	option httpchk GET /
%s`, max(1, s.loops), mode, more, proxyPort, bind, rules, servers)
	if s.tcp {
		text = strings.NewReplacer("\ttimeout http-keep-alive 60s\n", "", "\toption forwardfor\n", "", "\thttp-reuse always\n", "").Replace(text)
	}
	return text
}

// nginxProxyConf has one worker with a pool of kept connections. Bodies stay in memory: without the first of
// these settings, they would go to the disk.
func nginxProxyConf(dir string, s scenario) string {
	tls := ""
	if s.tls {
		tls = fmt.Sprintf(" ssl;\n\t\tssl_certificate %[1]s;\n\t\tssl_certificate_key %[1]s;\n\t\tssl_protocols TLSv1.2 TLSv1.3;\n\t\tssl_conf_command Ciphersuites TLS_AES_128_GCM_SHA256", certificatePath(dir))
		if s.h2 > 0 {
			tls = " http2" + tls
		}
	}
	log, servers, paths := "off", fmt.Sprintf("\t\tserver %s;\n", s.backend()), []string{"/"}
	if s.site {
		log = accessLogPath(dir) + " combined buffer=64k flush=1s"
		servers = each(siteBackends, func(i int) string { return fmt.Sprintf("\t\tserver %s;\n", siteBackend(i)) })
		for i := range siteRules {
			paths = append(paths, fmt.Sprintf("/app%d/", i))
		}
	}
	buffers := "16 32k"
	if s.capped {
		buffers = "8 4k" // the default, which needs less memory
	}
	locations := each(len(paths), func(i int) string {
		return "\t\tlocation " + paths[i] + ` {
			proxy_pass http://web;
			proxy_http_version 1.1;
			proxy_set_header Connection "";
			proxy_set_header Host $host;
			proxy_set_header X-Forwarded-For $remote_addr;
		}
`
	})
	return fmt.Sprintf(`daemon off;
user root;
pid %[1]s/nginx.pid;
error_log stderr error;
worker_processes 1;
worker_rlimit_nofile 20000;
events { worker_connections 20000; multi_accept on; }
http {
	access_log %[5]s;
	client_body_temp_path %[1]s/body;
	proxy_temp_path %[1]s/proxy;
	fastcgi_temp_path %[1]s/fastcgi;
	uwsgi_temp_path %[1]s/uwsgi;
	scgi_temp_path %[1]s/scgi;
	client_max_body_size 0;
	proxy_max_temp_file_size 0;
	proxy_buffers %[7]s;
	keepalive_timeout 60s;
	keepalive_requests 1000000000;
	upstream web {
%[2]s		keepalive 600;
		keepalive_requests 1000000000;
	}
	server {
		listen %[3]d%[4]s;
%[6]s	}
}
`, dir, servers, proxyPort, tls, log, locations, buffers)
}

// caddyProxyConf keeps as many backend connections as nginx. Caddy asks nobody for or about a certificate.
func caddyProxyConf(dir string, s scenario) string {
	return fmt.Sprintf(`{
	admin off
	auto_https off
	ocsp_stapling off
}
https://:%d {
	tls %[2]s %[2]s
	reverse_proxy %[3]s {
		transport http {
			keepalive_idle_conns_per_host 600
			%[4]s
		}
	}
}
`, proxyPort, certificatePath(dir), s.backend(), s.forH2Pool("versions h2c"))
}

// tandemProxyConf is a configuration file for scenarios that flags cannot express.
func tandemProxyConf(dir string, s scenario) string {
	frontend, rules, more, backends := "", "", s.forH2Pool("protocol = \"h2\"\n"), fmt.Sprintf("%q", s.backend())
	log := fmt.Sprintf("\n[access_log]\nfile = %q\n", accessLogPath(dir))
	list := func(n int) string {
		return strings.TrimSuffix(each(n, func(i int) string { return fmt.Sprintf("%q, ", siteBackend(i)) }), ", ")
	}
	switch {
	case s.shared:
		frontend = fmt.Sprintf("source_rate = \"%d/s\"\n", sharedRate)
		backends, more = list(sharedBackends), fmt.Sprintf("policy = \"leastconn\"\nmaxconn = %d\n", sharedMaxConn)+log
	case s.tls:
		frontend = fmt.Sprintf("\n[frontend.tls]\ncertificates = [%q]\n", certificatePath(dir))
		if s.h3 > 0 {
			frontend = "http3 = true\n" + frontend
		}
	case s.tcp:
		frontend = "mode = \"tcp\"\n"
	case s.site:
		rules = each(siteRules, func(i int) string {
			return fmt.Sprintf("\n[[frontend.rule]]\npath = [\"/app%d/\"]\npool = \"web\"\n", i)
		})
		backends, more = list(siteBackends), log
	}
	if s.loops > 0 {
		more += fmt.Sprintf("\n[proxy]\nloops = %d\n", s.loops)
	}
	return fmt.Sprintf(`[[vip]]
address = %q

[[frontend]]
listen = ":%d"
pool = "web"
%s%s
[pool.web]
backends = [%s]
check = { http = "/" }
%s
[log]
level = "warn"
`, proxyVIP, proxyPort, frontend, rules, backends, more)
}
