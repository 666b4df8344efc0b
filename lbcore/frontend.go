package lbcore

import (
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/logformat"
	"github.com/tandem-lb/tandem/lbcore/internal/compress"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/internal/limit"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// frontend is one configured frontend. It is created by the first SetFrontends that names it. Once a later SetFrontends
// leaves it out, it lives on until its last connection ends.
type frontend struct {
	name    string
	view    atomic.Pointer[frontendView]
	retired atomic.Bool // SetFrontends has left it out, so its responses carry Connection: close
	slots   []frontendSlot
	onRoom  func() // makes the loops accept again

	waiting atomic.Bool  // a loop has stopped accepting because of MaxConn, and waits for notifyRoom
	conns   *limit.Conns // open connections by source

	handshakeLog handshakeLog
	refusalLog   logLimiter

	// The state of the rate limits by source. Proxy.mu guards it.
	buckets    *limit.Buckets // the token buckets; nil if there are none
	tableSize  int            // the configured number of sources to remember
	lastRateID uint32         // the last ID given to the rate limit of a rule or filter
}

// frontendView is the configuration of a frontend in the form that the loops read. It is immutable.
type frontendView struct {
	logLine       *format // AccessLog.Line; nil: there is none
	cfg           FrontendConfig
	limits        http1.Limits
	forwarded     forwardedHeaders
	vouched       vouchedHeaders           // the headers that apps trust because some frontend sets them
	responseEdits *http1.Fields            // set on every final response
	pool          *Pool                    // nil: no such pool
	rules         *ruleset                 // nil: none
	table         *filterTable             // nil: there are no FrontendConfig.Filters
	limiter       *sourceLimiter           // nil: there is no limit by source
	tls           *tlsServer               // nil: no TLS
	byName        map[string]*frontendView // views by server name; nil: there are no such routes

	compress *compress.Rule // nil: responses are not compressed
	filters  filterChain    // the filters for requests that match no rule

	routed *frontendView // what an exchange keeps of this view once it has been routed: see withoutRouting
}

// frontendSlot holds one loop's counters for a frontend.
type frontendSlot struct {
	accepted, requests, retries, bytesIn, bytesOut atomic.Uint64
	responses                                      [6]atomic.Uint64
	current, tunnels                               atomic.Int64
	latency                                        histogram
	outcomes                                       outcomeCounts

	tls        tlsCounts
	http2      http2Counts
	http3      http2Counts
	compressed compressCounts

	badRequest, noRule, noBackend, badGateway, timeout, headerTime, aborted, cut atomic.Uint64
	badProxy, badHello, largeBody                                                atomic.Uint64
	queueFull, queueTimeout, shed                                                atomic.Uint64
	full                                                                         atomic.Uint64
	refused                                                                      [refusals]atomic.Uint64

	_ [64]byte // padding, so that the slots of two loops never share a cache line
}

// newFrontend makes a frontend. The frontend calls room when the loops may accept its connections again.
func newFrontend(name string, slots int, room func(*frontend)) *frontend {
	f := &frontend{name: name, slots: make([]frontendSlot, slots), conns: limit.NewConns()}
	f.onRoom = func() { room(f) }
	return f
}

func (f *frontend) configure(cfg FrontendConfig, pools map[string]*Pool, vouched vouchedHeaders) {
	f.setView(cfg, cfg.compileRules(), pools, vouched)
}

// usePools points the frontend to another set of pools. Its rules need not be compiled again for that.
func (f *frontend) usePools(pools map[string]*Pool) {
	v := f.view.Load()
	var rules *route.Table
	if v.rules != nil {
		rules = v.rules.table
	}
	f.setView(v.cfg, rules, pools, v.vouched)
}

func (f *frontend) setView(cfg FrontendConfig, rules *route.Table, pools map[string]*Pool, vouched vouchedHeaders) {
	v := newView(f.name, cfg, pools)
	v.vouched = vouched
	var was *ruleset
	var oldTable *filterTable
	if old := f.view.Load(); old != nil {
		was, oldTable = old.rules, old.table
		v.tls.inherit(old.tls)
	}
	v.rules = f.newRules(&cfg, rules, pools, was)
	v.table = f.newFilters(&cfg, pools, oldTable)
	v.limiter = f.newSourceLimiter(v)
	v.buildFilters()
	v.routed = v.withoutRouting()
	v.byName = v.routes(pools)
	f.view.Store(v)
	f.notifyRoom() // the limit may be higher now
}

// hasRoom reports whether one more connection is within MaxConn. The limit is not exact: loops that call hasRoom at the
// same time may each take the last free place.
func (f *frontend) hasRoom() bool {
	maximum := f.view.Load().cfg.MaxConn
	return maximum == 0 || f.open() < int64(maximum)
}

// open returns the number of connections on all loops.
func (f *frontend) open() (n int64) {
	for i := range f.slots {
		n += f.slots[i].current.Load()
	}
	return n
}

// notifyRoom wakes the loops that wait for room within MaxConn. Call it AFTER a place has become free. A loop sets
// f.waiting BEFORE its last call of hasRoom, so no wake-up is lost.
func (f *frontend) notifyRoom() {
	if f.waiting.Load() && f.waiting.Swap(false) {
		f.onRoom()
	}
}

// refuse counts a request that was refused as invalid or too large, by the status of the response.
func (n *frontendSlot) refuse(status int) {
	if status == 413 {
		n.largeBody.Add(1)
	} else {
		n.badRequest.Add(1)
	}
}

func (f *frontend) snapshot() FrontendSnapshot {
	v := f.view.Load()
	s := FrontendSnapshot{Name: f.name, Pool: v.cfg.Pool, Rules: v.rules.snapshot()}
	for i := range f.slots {
		s.Counters.add(&f.slots[i])
	}
	return s
}

func (c *FrontendCounters) add(n *frontendSlot) {
	c.Accepted += n.accepted.Load()
	c.Current += n.current.Load()
	c.Tunnels += n.tunnels.Load()
	c.Requests += n.requests.Load()
	c.Retries += n.retries.Load()
	c.BytesIn += n.bytesIn.Load()
	c.BytesOut += n.bytesOut.Load()
	for i := range n.responses {
		c.Responses[i] += n.responses[i].Load()
	}
	n.latency.addTo(&c.Latency)
	c.Outcomes.add(&n.outcomes)
	c.TLS.add(&n.tls)
	c.HTTP2.add(&n.http2)
	c.HTTP3.add(&n.http3)
	c.Compression.add(&n.compressed)
	c.Errors.BadRequest += n.badRequest.Load()
	c.Errors.LargeBody += n.largeBody.Load()
	c.Errors.NoRule += n.noRule.Load()
	c.Errors.NoBackend += n.noBackend.Load()
	c.Errors.BadGateway += n.badGateway.Load()
	c.Errors.Timeout += n.timeout.Load()
	c.Errors.HeaderTime += n.headerTime.Load()
	c.Errors.Aborted += n.aborted.Load()
	c.Errors.Cut += n.cut.Load()
	c.Errors.BadProxy += n.badProxy.Load()
	c.Errors.BadHello += n.badHello.Load()
	c.Errors.QueueFull += n.queueFull.Load()
	c.Errors.QueueTime += n.queueTimeout.Load()
	c.Errors.Shed += n.shed.Load()
	c.Errors.SourceDenied += n.refused[sourceDenied].Load()
	c.Errors.SourceRate += n.refused[sourceRate].Load()
	c.Errors.SourceConns += n.refused[sourceConns].Load()
	c.Errors.Blocked += n.refused[sourceBlocked].Load()
	c.Errors.Full += n.full.Load()
}

// listenerConfig tells the engine which loop serves which descriptor.
type listenerConfig struct {
	fd       int
	loop     int
	frontend *frontend

	serverFirst bool // the client may wait for the server to send first, so accepting must not be deferred
}

// Mode is the protocol of a frontend.
type Mode string

// The modes of a frontend.
const (
	ModeHTTP Mode = "http" // requests (the default)
	ModeTCP  Mode = "tcp"  // each client connection gets its own backend connection; bytes pass both ways
)

// SNIRoute sends connections to a pool by the server name in their TLS ClientHello. TLS is not terminated: the backend
// gets all bytes, including the ClientHello.
type SNIRoute struct {
	// Names are host names. In one that begins with "*.", the star stands for one label; "**." stands for one
	// or more.
	Names []string
	Pool  string
}

// Bounds of FrontendConfig.
const (
	MaxSNIRoutes   = 1000
	MaxAcceptProxy = 100
)

func (c *FrontendConfig) checkMode(bad func(string, ...any)) {
	switch c.Mode {
	case "":
		c.Mode = ModeHTTP
	case ModeHTTP, ModeTCP:
	default:
		bad("mode %q: want %q or %q", c.Mode, ModeHTTP, ModeTCP)
	}
	if c.Mode == ModeTCP && (c.RedirectHTTPS != 0 || len(c.ResponseHeaders) > 0) {
		bad("redirects and response headers cannot be used with mode %q", ModeTCP)
	}
	if c.Mode == ModeTCP && c.TLS != nil && len(c.TLS.ClientCertHosts) > 0 {
		bad("hosts with client certificates cannot be used with mode %q", ModeTCP)
	}
	if c.readsHello() && (c.Mode != ModeTCP || c.TLS != nil) {
		bad("routes by server name need mode %q without TLS termination", ModeTCP)
	}
	if len(c.SNI) > MaxSNIRoutes || len(c.AcceptProxy) > MaxAcceptProxy {
		bad("%d routes by server name and %d networks of proxies: want at most %d and %d", len(c.SNI), len(c.AcceptProxy), MaxSNIRoutes, MaxAcceptProxy)
	}
	seen := make(map[string]bool)
	for _, r := range c.SNI {
		if r.Pool == "" || len(r.Names) == 0 {
			bad("a route by server name needs a name and a pool")
		}
		for _, n := range r.Names {
			n = strings.ToLower(n)
			if strings.Contains(strings.TrimPrefix(strings.TrimPrefix(n, "**."), "*."), "*") || n == "" {
				bad("server name %q: want one such as \"www.example.com\" or \"*.example.com\"", n)
			}
			if seen[n] {
				bad("server name %q is routed twice", n)
			}
			seen[n] = true
		}
	}
}

// serverSpeaksFirst reports whether a client may wait for the server to send first.
func (c *FrontendConfig) serverSpeaksFirst() bool {
	return c.Mode == ModeTCP && c.TLS == nil && (len(c.SNI) == 0 || c.PlainPool != "")
}

// readsHello reports whether the first bytes of a connection choose its pool.
func (c *FrontendConfig) readsHello() bool { return len(c.SNI) > 0 || c.PlainPool != "" }

// withoutTLS is the key in frontendView.byName for FrontendConfig.PlainPool. It cannot collide with a server name,
// since those keys are in lower case.
const withoutTLS = "PLAIN"

// newView makes a frontend's view, except for its routes by name.
func newView(name string, cfg FrontendConfig, pools map[string]*Pool) *frontendView {
	v := &frontendView{
		cfg:       cfg,
		forwarded: newForwardedHeaders(&cfg),
		pool:      pools[cfg.Pool],
		limits: http1.Limits{
			Head:   cfg.Limits.Head,
			Line:   cfg.Limits.Head,
			Fields: cfg.Limits.Fields,
			Body:   cfg.maxBodyLimit(),
		},
	}
	v.responseEdits, _ = http1.NewFields(cfg.ResponseHeaders) // withDefaults has validated the headers
	v.compress, _ = cfg.Compression.rule()                    // withDefaults has validated this, too
	if line := cfg.AccessLog.Line; line != "" {
		v.logLine, _ = newFormat(line, logformat.InLog) // withDefaults has validated the format
	}
	if cfg.TLS != nil {
		v.tls = newTLSServer(name, cfg.TLS, cfg.protocols())
		v.tls.chooseByHello(cfg.Proofs)
	}
	return v
}

// withoutRouting returns the settings that a request needs on its way to a backend and back. It leaves out everything
// that grows with the number of sites, users or networks.
func (v *frontendView) withoutRouting() *frontendView {
	r := &frontendView{cfg: v.cfg, limits: v.limits, forwarded: v.forwarded, logLine: v.logLine}
	r.vouched.everywhere = v.vouched.everywhere
	r.forwarded.trusted = route.Networks{} // the source filter has found the client behind a trusted proxy
	c := &r.cfg
	c.Rules, c.Filters, c.Auth, c.SNI, c.TLS, c.Trusted = nil, nil, nil, nil, nil, nil
	c.Sources = SourceLimits{Prefix6: c.Sources.Prefix6}
	r.routed = r
	return r
}

// maxBodyLimit returns the largest body limit of the frontend and its rules, or 0 for no limit. It applies until the
// request's rule is known.
func (c *FrontendConfig) maxBodyLimit() int64 {
	maximum := c.Limits.Body
	for i := range c.Rules {
		if maximum != 0 {
			maximum = max(maximum, c.Rules[i].BodyLimit)
		}
	}
	return maximum
}

// routes returns a map from each server name in cfg.SNI to a copy of v that uses that name's pool. PlainPool gets such
// a copy, too. routes returns nil if neither is configured.
func (v *frontendView) routes(pools map[string]*Pool) map[string]*frontendView {
	if !v.cfg.readsHello() {
		return nil
	}
	byName := make(map[string]*frontendView)
	if v.cfg.PlainPool != "" {
		other := *v
		other.pool = pools[v.cfg.PlainPool]
		byName[withoutTLS] = &other
	}
	for _, r := range v.cfg.SNI {
		other := *v
		other.pool = pools[r.Pool]
		for _, n := range r.Names {
			byName[strings.ToLower(n)] = &other
		}
	}
	return byName
}

// forServerName returns the view for a server name. An exact name goes before a wildcard, and a longer suffix before a
// shorter one. If there is no view, it returns v itself.
func (v *frontendView) forServerName(name string) *frontendView {
	if r := v.byName[name]; r != nil {
		return r
	}
	if _, rest, ok := strings.Cut(name, "."); ok {
		if r := v.byName["*."+rest]; r != nil {
			return r
		}
	}
	for _, rest, ok := strings.Cut(name, "."); ok; _, rest, ok = strings.Cut(rest, ".") {
		if r := v.byName["**."+rest]; r != nil {
			return r
		}
	}
	return v
}

// expectsProxyHeader reports whether connections from peer must begin with a PROXY header.
func (v *frontendView) expectsProxyHeader(peer netip.Addr) bool {
	return slices.ContainsFunc(v.cfg.AcceptProxy, func(p netip.Prefix) bool { return p.Contains(peer) })
}

// rateMeter enforces Limits.MinRate. The time that the proxy spends waiting for the client adds to a debt, lag. Each
// byte that the client sends or receives pays off the time that a byte takes at the minimum rate. Time spent waiting
// for others does not count. The debt never falls below zero, so a fast client earns no credit for being slow later.
type rateMeter struct {
	lag     time.Duration // the debt; the proxy gives up on the client when lag exceeds Timeouts.Client
	since   time.Duration // when advance was called last
	moved   int           // the bytes sent or received since the last advance
	waiting bool          // the proxy has been waiting for the client since the last advance
}

// advance brings lag up to date. waiting says whether the proxy waits for the client from now on. rate is
// Limits.MinRate; if it is negative, any byte pays off the whole debt.
func (s *rateMeter) advance(now time.Duration, waiting bool, rate int) {
	if s.waiting {
		s.lag += now - s.since
	}
	switch {
	case s.moved == 0:
	case rate < 0:
		s.lag = 0
	default:
		s.lag = max(0, s.lag-time.Duration(s.moved)*(time.Second/time.Duration(rate)))
	}
	s.since, s.waiting, s.moved = now, waiting, 0
}
