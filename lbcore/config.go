package lbcore

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/lbcore/check"
	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/internal/proxyproto"
	"github.com/tandem-lb/tandem/lbcore/option"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// Bounds and defaults of the configuration.
const (
	MaxLoops       = 64
	MaxWeight      = 256
	DefaultWeight  = 100
	DefaultRetries = 3   // for programs that leave PoolConfig.Retries nil; Tandem always sets it
	DefaultMinRate = 128 // bytes per second
)

// Config is the part of a Proxy's configuration that cannot change later.
type Config struct {
	// Loops is the number of event loops, 1 to MaxLoops. 0 means one per CPU.
	Loops int
	// Progress, if not nil, has one word for each loop, possibly in shared memory. Each loop increments its
	// word atomically at least every 200 ms, even if it is idle. So a stuck loop can be told from an idle one.
	Progress []uint64
	// MaxConns bounds the client connections of one loop. Further ones wait in the kernel's accept queue. 0
	// means 50,000.
	MaxConns int
	// TotalMaxConns bounds the connections of all loops together, in the same way. 0 means that only MaxConns
	// bounds them. Loops that accept at the same moment may exceed it, by one each.
	TotalMaxConns int
	// Memory, if not nil, gives the process a memory budget. It is called up to 50 times a second. Near the budget, the
	// Proxy reads less ahead, compresses nothing, and forces garbage collections. If that is not enough, it closes slow
	// connections that have a backlog. If other connections still fill the budget, it refuses new connections.
	Memory func() MemoryLimits
	// IdleChanges, if not nil, receives a report when an HTTP connection has been idle for 0.1 s, and when it
	// ceases to be idle. The channel must be buffered. At most 2,560 changes are reported in a second, and none while
	// the channel is full. There are no reports for listeners with Multipath TCP, which net.Listen enables by default.
	IdleChanges chan<- []IdleChange
	// Log receives what an operator should know. nil means slog.Default().
	Log *slog.Logger
}

// FrontendConfig is one address to which clients connect.
type FrontendConfig struct {
	// Name identifies the frontend across SetFrontends.
	Name string
	// Listeners are descriptors of TCP sockets that already listen, usually one for each loop. Listener i is served by
	// loop i % Loops. If there are several, they must be made with SO_REUSEPORT. The Proxy makes none itself. It owns
	// them from the moment SetFrontends succeeds, and sets O_NONBLOCK and TCP_NODELAY. When a later SetFrontends leaves
	// a listener out, the Proxy accepts the connections that are queued on it, and closes it.
	//
	// Do not pass the Fd of an os.File, which the garbage collector closes. Use NetListeners instead.
	Listeners []int
	// NetListeners are further listeners, as net.Listen returns them for TCP. When SetFrontends succeeds, the Proxy
	// takes over their sockets, and the caller's net.Listener values are closed. To keep listening on a socket, pass
	// the same value to each later SetFrontends.
	NetListeners []net.Listener `json:"-"`
	// Pool names the pool that serves the requests. If there is no such pool, they are answered with 503.
	Pool     string
	Limits   Limits
	Timeouts FrontendTimeouts
	// Forwarded says which header fields tell backends the client's address: "x-forwarded" (the default), "forwarded",
	// "both" or "none". Whatever the setting, the values that a client itself sends in these fields are dropped.
	Forwarded string
	// Trusted are the networks of proxies in front of this one, at most route.MaxNetworks. The client addresses that
	// those proxies send in X-Forwarded-For or Forwarded are passed on, followed by this proxy's own entry.
	Trusted []netip.Prefix
	// Via is the pseudonym that requests get in the field Via (RFC 9110, 7.6.3), at most MaxVia bytes of visible ASCII.
	// If it is empty, no such field is added. Some servers do not compress their responses to requests with a Via
	// field.
	Via string
	// Mode is ModeHTTP (the default) or ModeTCP. A TCP connection is a tunnel: see Timeouts.Tunnel. If no
	// backend is up, it is reset.
	Mode Mode
	// SNI chooses a connection's pool by the server name in its TLS ClientHello. It applies to ModeTCP frontends that
	// do not terminate TLS. A connection that matches no route goes to Pool. At most MaxSNIRoutes.
	SNI []SNIRoute
	// PlainPool gets the connections that do not begin with a TLS handshake, and those that stay silent for
	// Timeouts.Header. It applies to ModeTCP frontends that do not terminate TLS. If PlainPool is empty, such
	// connections go to Pool, unless SNI has routes: then they are reset.
	PlainPool string
	// AcceptProxy are the networks of proxies whose connections must begin with a header of the PROXY protocol,
	// version 1 or 2. No other connection may begin with one. At most MaxAcceptProxy.
	AcceptProxy []netip.Prefix
	// MaxConn bounds the open connections of all loops together. Further ones wait in the kernel's accept
	// queue. 0 means that only Config.MaxConns bounds them. At most MaxMaxConn. Loops that accept at the same
	// moment may exceed it, by one each.
	MaxConn int
	// Sources limits the connections and requests of each source, which is a client's address or IPv6 network.
	Sources SourceLimits
	// TLS makes the frontend terminate TLS, in ModeHTTP or ModeTCP. With nil, it does not.
	TLS *TLSConfig
	// HTTP2 is for HTTP/2 with clients of ModeHTTP.
	HTTP2 HTTP2Config
	// HTTP3 is for HTTP/3 with clients, in addition to the other protocols; nil: there is none.
	HTTP3 *HTTP3Config
	// Tracing records requests of ModeHTTP as spans; nil: none are recorded.
	Tracing *Tracing
	// Proofs are the responses to the ACME challenges of certificate authorities; nil: the frontend answers no
	// challenges.
	Proofs *Proofs
	// Compression says which responses of ModeHTTP are compressed; nil: none.
	Compression *CompressionConfig
	// RedirectHTTPS, if not 0, answers every request with a redirect to the same URL over TLS, on this port. A request
	// that has reached a proxy in Trusted or AcceptProxy over TLS is served instead.
	RedirectHTTPS int
	// Rules say which requests go to another pool, are changed, redirected or answered: see package route. A request
	// that matches no rule goes to Pool, or is answered with 404 if Pool is "". At most route.MaxRules. Rules need
	// ModeHTTP, and are not allowed if RedirectHTTPS redirects every request.
	Rules []route.Rule
	// Filters protect and change requests. Every filter whose conditions match applies, whichever rule routes the
	// request. At most route.MaxRules. Filters need ModeHTTP, and are not allowed if RedirectHTTPS redirects every
	// request.
	Filters []route.Filter
	// KeySecret salts the hashes under which route.Filter.KeyRate counts requests per key. The salt keeps anyone who
	// sees such a hash in a SourceCount from guessing the key. Proxies that share their counts need the same secret.
	KeySecret []byte
	// Auth has the users whose passwords rules can ask for.
	Auth []Auth
	// TrustedHeader is the header in which the proxies in Trusted name their client; the last address in it counts. If
	// it is empty, X-Forwarded-For or Forwarded is used, and the addresses of trusted proxies in it are skipped.
	TrustedHeader string
	// AccessLog says what is written about requests and TCP connections.
	AccessLog AccessLog
	// ErrorPages are bodies for responses that the proxy gives itself, by status, 400 to 599.
	ErrorPages map[int]ErrorPage
	// ClientAddressHeader is a header field that tells backends the client's address, and replaces what the
	// client has sent there; empty: none. If the client is a proxy in Trusted, it is the address of that
	// proxy's client.
	ClientAddressHeader string
	// RequestIDHeader is a header field that tells backends 32 random hexadecimal digits, new ones for each
	// request. It replaces what the client has sent there; empty: none.
	RequestIDHeader string
	// HostHeader is a header field, such as X-Forwarded-Host, that tells backends the host that the client has
	// asked for. It replaces what the client has sent there; empty: none.
	HostHeader string
	// RawPaths makes Rules match a path exactly as the client has sent it. No path is then refused as ambiguous; see
	// route.CompileFrontend.
	RawPaths bool
	// ResponseHeaders are set on every final response, and replace the backend's fields of the same name. At most
	// 64. Fields that frame a message or belong to a connection are not allowed.
	ResponseHeaders [][2]string
}

// Limits bound one request. The zero value means the defaults.
type Limits = option.Limits

// FrontendTimeouts bound the phases of a client connection. Zero means the default.
type FrontendTimeouts = option.FrontendTimeouts

// BackendConfig is one running app.
type BackendConfig struct {
	// ID identifies the backend across Pool.Set: with the same ID, it keeps health and counters. A new Addr
	// under the same ID is a new app, which is checked first.
	ID   string
	Addr netip.AddrPort
	// Name is the backend's name in custom log lines and formatted headers. If it is empty, ID is used.
	Name string
	// Socket is the path of a Unix socket on this host, instead of Addr.
	Socket string
	// Host is the host name that was resolved to Addr, if any: see BackendTLS.ServerName. A backend whose Host changes
	// counts as a new app.
	Host string
	// Weight is its share of the requests, 1 to MaxWeight. 0 means DefaultWeight.
	Weight int
	// MaxConn replaces the pool's MaxConn for this backend, unless it is 0.
	MaxConn int
	// Backup means that the backend gets requests only while no other one of the pool is up.
	Backup bool
	// Drain lets requests in flight end, and gives the backend no new ones.
	Drain bool
	// KeepSticky lets a draining backend still get the requests whose sticky cookie names it (PoolConfig.Sticky).
	KeepSticky bool
	// StickyOnly means that the backend gets only requests that stick to it by their cookie
	// (PoolConfig.Sticky).
	StickyOnly bool
	// KeepShare says that StickyOnly is temporary. With the policy "hash", the backend then keeps its share of its host's
	// keys as in a drain, so that the keys of the host's other backends stay where they are.
	KeepShare bool
	// Cookie is the value of the sticky cookie for this backend, in place of a computed MAC (message authentication
	// code), so that another program can share the cookie. Clients can read the value, and so choose their backend. If
	// several backends that get requests have the same value, the cookie leads to the first of them. The value must
	// pass [option.IsCookieValue]. If it is empty, the MAC is used.
	Cookie string
	// Unchecked means that the backend counts as up without a check.
	Unchecked bool
	// OwnFrontend means that Addr is a frontend of this proxy, or of one like it. The pool then adds the header Tandem-Pass
	// to its requests, and answers with 508 if one of them comes back again and again.
	OwnFrontend bool
	// CheckPort is the port for checks; 0: Addr's port.
	CheckPort uint16
	// Closed counts the commands to close the backend's connections. Whenever the number grows, the connections are
	// closed, together with the requests on them.
	Closed uint64
	// Unreachable means that the caller has lost contact with the agent that reports this backend. The backend is then
	// down without a check, like a backend that does not answer.
	Unreachable bool
	// Failing says why the check of the backend's agent fails. Unless it is empty, the backend is down without a check.
	Failing string
}

// downBecause returns why the backend is down without a check, or nil.
func (c *BackendConfig) downBecause() *string {
	switch {
	case c.Failing != "":
		return new(c.Failing)
	case c.Unreachable:
		return new("the contact with its agent is lost")
	}
	return nil
}

func (c Config) withDefaults() (Config, error) {
	if c.Loops == 0 {
		c.Loops = min(runtime.NumCPU(), MaxLoops)
	}
	if c.MaxConns == 0 {
		c.MaxConns = 50_000
	}
	if c.Log == nil {
		c.Log = slog.Default()
	}
	var errs []error
	if c.Loops < 1 || c.Loops > MaxLoops {
		errs = append(errs, fmt.Errorf("loops %d: want 1 to %d", c.Loops, MaxLoops))
	}
	if c.Progress != nil && len(c.Progress) < c.Loops {
		errs = append(errs, fmt.Errorf("progress has %d words: want one for each of %d loops", len(c.Progress), c.Loops))
	}
	if c.MaxConns < 1 {
		errs = append(errs, fmt.Errorf("maxconns %d: want 1 or more", c.MaxConns))
	}
	if c.TotalMaxConns < 0 {
		errs = append(errs, fmt.Errorf("maxconns of all loops %d: want 1 or more, or 0 for no bound", c.TotalMaxConns))
	}
	return c, errors.Join(errs...)
}

func (c FrontendConfig) withDefaults() (FrontendConfig, error) {
	var errs []error
	bad := func(format string, a ...any) {
		errs = append(errs, fmt.Errorf("frontend %q: "+format, append([]any{c.Name}, a...)...))
	}
	if c.Name == "" {
		bad("has no name")
	}
	if len(c.Listeners)+len(c.NetListeners) == 0 {
		bad("has no listener")
	}
	for _, l := range c.NetListeners {
		if _, ok := l.(*net.TCPListener); !ok { // the loops read the socket itself, and would bypass a wrapper
			bad("listener of type %T: want a *net.TCPListener", l)
		}
	}
	option.SetDefaults(&c.Limits)
	if c.Limits.Head < 1<<10 || c.Limits.Head > 1<<16-1 {
		bad("head limit %d: want 1024 to 65535 bytes", c.Limits.Head)
	}
	if c.Limits.Fields < 0 || c.Limits.Fields > 1000 {
		bad("limit of %d header fields: want 1 to 1000, or 0 for the default", c.Limits.Fields)
	}
	if c.Limits.Body < 0 {
		bad("body limit %d is negative", c.Limits.Body)
	}
	if c.Limits.MinRate == 0 {
		c.Limits.MinRate = DefaultMinRate
	}
	if c.Limits.MinRate < -1 || c.Limits.MinRate > 1<<20 {
		bad("minimum rate %d: want 1 to 1048576 bytes per second, or -1", c.Limits.MinRate)
	}
	c.checkForwarded(bad)
	t := &c.Timeouts
	orDefault(&t.Handshake, 10*time.Second)
	option.SetDefaults(t)
	if min(t.Handshake, t.Header, t.Idle, t.Client, t.HalfClose, t.Tunnel) < 0 {
		bad("a timeout is negative: %+v", *t)
	}
	if c.TLS != nil {
		c.TLS.check(bad)
	}
	c.checkMode(bad)
	c.checkRules(bad)
	c.checkFilters(bad)
	c.checkAuth(bad)
	c.checkSources(bad)
	c.HTTP2.check(bad)
	c.checkHTTP3(bad)
	if _, err := c.Compression.rule(); err != nil {
		bad("%v", err)
	}
	c.AccessLog.check(bad)
	c.Tracing.check(bad)
	checkPages(c.ErrorPages, bad)
	if c.RedirectHTTPS < 0 || c.RedirectHTTPS > 65535 {
		bad("redirect to port %d: want 1 to 65535", c.RedirectHTTPS)
	}
	if h := c.ClientAddressHeader; h != "" {
		if _, err := http1.NewEdit(http1.Edit{Remove: []string{h}}, true); err != nil {
			bad("header of the client's address: %v", err)
		}
	}
	if h := c.RequestIDHeader; h != "" {
		if _, err := http1.NewEdit(http1.Edit{Remove: []string{h}}, true); err != nil {
			bad("header of the request's id: %v", err)
		}
	}
	if h := c.HostHeader; h != "" {
		if _, err := http1.NewEdit(http1.Edit{Remove: []string{h}}, true); err != nil {
			bad("header of the host: %v", err)
		}
	}
	if _, err := http1.NewFields(c.ResponseHeaders); err != nil {
		bad("%v", err)
	}
	return c, errors.Join(errs...)
}

func (c BackendConfig) withDefaults() (BackendConfig, error) {
	if c.Weight == 0 {
		c.Weight = DefaultWeight
	}
	c.Addr = netip.AddrPortFrom(c.Addr.Addr().Unmap(), c.Addr.Port())
	switch {
	case c.ID == "":
		return c, fmt.Errorf("backend %v has no id", c.Addr)
	case c.Socket != "" && (c.Addr.IsValid() || c.CheckPort != 0):
		return c, fmt.Errorf("backend %q: a Unix socket has neither address nor port", c.ID)
	case len(c.Socket) > check.MaxSocket || c.Socket != "" && c.Socket[0] != '/':
		return c, fmt.Errorf("backend %q: socket %q: want an absolute path of at most %d bytes", c.ID, c.Socket, check.MaxSocket)
	case c.Socket == "" && (!c.Addr.IsValid() || c.Addr.Port() == 0 || c.Addr.Addr().IsUnspecified()):
		return c, fmt.Errorf("backend %q: address %v: want an IP address and a port", c.ID, c.Addr)
	case c.Addr.Addr().Zone() != "":
		return c, fmt.Errorf("backend %q: address %v: want one without a zone; give the app an address that is not link-local", c.ID, c.Addr)
	case c.MaxConn < 0 || c.MaxConn > MaxMaxConn:
		return c, fmt.Errorf("backend %q: maxconn %d: want 1 to %d, or 0 for the pool's", c.ID, c.MaxConn, MaxMaxConn)
	case c.Cookie != "" && !option.IsCookieValue(c.Cookie):
		return c, fmt.Errorf("backend %q: %q cannot be the value of a cookie", c.ID, c.Cookie)
	case c.Weight < 1 || c.Weight > MaxWeight:
		return c, fmt.Errorf("backend %q: weight %d: want 1 to %d", c.ID, c.Weight, MaxWeight)
	}
	return c, nil
}

func orDefault(d *time.Duration, def time.Duration) {
	if *d == 0 {
		*d = def
	}
}

// visible reports whether s has only visible ASCII characters, so that it cannot break out of a request line or header
// field.
func visible(s string) bool {
	for i := range len(s) {
		if s[i] <= ' ' || s[i] >= 0x7f {
			return false
		}
	}
	return true
}

// PoolConfig describes a pool; [Pool.Set] gives it its backends. Only Name is required. For production, also set
// RestartWait and RetryBudget. The tandem command uses a RestartWait of 3 s, and a RetryBudget with Percent 20 and
// PerSecond 10.
type PoolConfig struct {
	// Name identifies the pool across SetPools.
	Name string
	// Policy chooses the backend for each request:
	//   - "roundrobin" (the default): smooth weighted round robin.
	//   - "leastconn": the least loaded backend.
	//   - "random": the better of two randomly chosen backends.
	//   - "hash": the same backend for the same key.
	//   - "first": the first backend that is below its MaxConn.
	Policy   string
	Hash     HashConfig // settings for the policy "hash"
	Check    CheckConfig
	Timeouts PoolTimeouts
	// Sticky makes clients return to the backend that answered them; nil: they do not.
	Sticky *StickyConfig
	// SlowStart is the time, at most 1 h, over which a backend's weight grows evenly from 1 to its full value after the
	// backend has come up. 0 means that it starts with its full weight. With the policy "hash", its share of the keys
	// grows.
	SlowStart time.Duration
	// MaxConn bounds the requests in flight to a backend, on all loops together, up to MaxMaxConn. Tunnels
	// count as long as they last. A request whose client has left counts until the backend answers or closes. With 0, an
	// HTTP/1 backend gets a bound only while requests wait in its listen queue, and none if Queue is 0.
	MaxConn int
	// Queue bounds the requests that wait while every backend has reached MaxConn, on all loops together; 0 to
	// MaxQueue; nil means DefaultQueue. Further requests are answered with 503.
	Queue *int
	// QueueTimeout is how long a request may wait in the queue before it is answered with 503: 10 ms to 10 min, default
	// 5 s. While many clients give up, a request may wait only a third of their patience. Queue and QueueTimeout do not
	// apply to a bound that the Proxy has found by itself.
	QueueTimeout time.Duration
	// PanicThreshold is the percentage of backends that must be up, up to 100. While fewer are up, all of them
	// get requests, whatever their checks say. 0 means that only those that are up ever get requests.
	PanicThreshold int
	// Retries bounds how often one request is sent again, 0 to 10.
	// nil means DefaultRetries.
	Retries *int
	// RetryBudget bounds the retries of all requests together; nil: only Retries bounds them.
	RetryBudget *RetryBudget
	// RetryDelay is how long a request that no backend has accepted waits for its next retry. With 0 it fails instead,
	// unless RestartWait is set.
	RetryDelay time.Duration
	// RestartWait gives an app time to restart. For this long after a backend first refuses a connection, its sticky
	// clients wait for it, and no backup replaces it.
	//
	// A request that no other backend can serve keeps retrying for RestartWait. It goes on beyond that while the
	// backend may still be restarting, but only until it has waited 10 s in total.
	//
	// When the pool's last backend drains or leaves, requests wait for a new backend during the next 2 * RestartWait.
	//
	// RestartWait has no effect if RetryDelay is set, or if Retries is 0.
	RestartWait time.Duration
	// Outlier ejects backends that fail requests.
	Outlier OutlierConfig
	// OneBackup means that only the first backup that is up gets requests, in the order of Pool.Set.
	OneBackup bool
	// CloseOnDown closes the connections to a backend that goes down or leaves the pool, together with the requests on
	// them. It is for databases whose clients must not stay with a server that is no longer the leader. There are two
	// exceptions, in which a backend keeps its connections: it fails checks only because it has too many connections,
	// or it does not answer this balancer while another one sees it up (see PeerView).
	CloseOnDown bool
	// Failback says what happens when a preferred backend returns. Empty means FailbackNew.
	Failback Failback
	// KeepPresent lets the selected backend keep its connections while it is down, until another backend is selected.
	// A backend that has closed its port keeps them even then, since it is stopping and only finishes them. KeepPresent
	// needs FailbackAll.
	KeepPresent bool
	// ErrorPages take precedence over those of the frontend, once a request has been given to this pool.
	ErrorPages map[int]ErrorPage
	// SendProxy is the version of the PROXY protocol header, 1 or 2, with which each connection to a backend begins. 0
	// means no header. With a header, a backend connection serves only one request or TCP connection, unless the client
	// authenticates on it by NTLM or Negotiate. Health checks send a header that names no client. Checks on a separate
	// port send no header.
	SendProxy int
	// Protocol is ProtocolHTTP1 (the default) or ProtocolHTTP2, which gRPC needs. Without TLS, HTTP/2 begins
	// without asking the backend (prior knowledge).
	Protocol Protocol
	// TLS makes connections to backends use TLS, including those of health checks. nil means no TLS.
	TLS *BackendTLS
	// MaxIdle bounds the idle connections kept per loop and backend, 1 to
	// 10,000. 0 means 1000.
	MaxIdle int
	// CloseAfterResponse makes each connection to a backend serve one request only, unless the client authenticates on
	// it by NTLM or Negotiate.
	CloseAfterResponse bool

	hashHeader string // Hash.Header in lower case
}

// PoolTimeouts bound the phases of a backend connection. Zero means the default.
type PoolTimeouts = option.PoolTimeouts

func (c PoolConfig) withDefaults() (PoolConfig, error) {
	var errs []error
	bad := func(format string, a ...any) {
		errs = append(errs, fmt.Errorf("pool %q: "+format, append([]any{c.Name}, a...)...))
	}
	if c.Name == "" {
		bad("has no name")
	}
	checkPages(c.ErrorPages, bad)
	if c.KeepPresent && c.Failback != FailbackAll {
		bad("KeepPresent needs failback %q", FailbackAll)
	}
	if c.Failback.single() {
		c.CloseOnDown = true
	} else if c.Failback != "" && c.Failback != FailbackNew {
		bad("failback %q: want %q, %q or %q", c.Failback, FailbackNew, FailbackAll, FailbackNever)
	}
	if c.Policy == "" {
		c.Policy = "roundrobin"
	}
	if !slices.Contains(policyNames, c.Policy) {
		bad("policy %q: want one of %q", c.Policy, policyNames)
	}
	c.checkHash(bad)
	c.hashHeader = strings.ToLower(c.Hash.Header)
	if c.Retries == nil {
		n := DefaultRetries
		c.Retries = &n
	}
	if *c.Retries < 0 || *c.Retries > 10 {
		bad("retries %d: want 0 to 10", *c.Retries)
	}
	if c.MaxIdle == 0 {
		c.MaxIdle = 1000
	}
	if c.MaxIdle < 1 || c.MaxIdle > 10_000 {
		bad("maxidle %d: want 1 to 10000", c.MaxIdle)
	}
	c.checkMaxConn(bad)
	c.Outlier.check(bad)
	if c.RetryBudget != nil {
		c.RetryBudget.check(bad)
	}
	if c.Sticky != nil {
		s := *c.Sticky
		s.check(bad)
		s.SameSite = cmp.Or(s.SameSite, "Unset")
		c.Sticky = &s
	}
	if c.SlowStart < 0 || c.SlowStart > time.Hour {
		bad("slow start of %v: want 0 to 1h", c.SlowStart)
	}
	if c.PanicThreshold < 0 || c.PanicThreshold > 100 {
		bad("panic threshold of %d percent: want 0 to 100", c.PanicThreshold)
	}
	if c.SendProxy < 0 || c.SendProxy > 2 {
		bad("PROXY protocol of version %d: want 1 or 2, or 0 for none", c.SendProxy)
	}
	if c.TLS != nil {
		c.TLS.check(bad)
	}
	c.checkProtocol(bad)
	t := &c.Timeouts
	option.SetDefaults(t)
	if min(t.Connect, t.Server, t.Idle) < 0 {
		bad("a timeout is negative: %+v", *t)
	}
	if c.SendProxy > 0 && c.Check.Port == 0 { // a server on a separate check port may not expect a PROXY header
		c.Check.Preface = string(proxyproto.Append(nil, c.SendProxy, &proxyproto.Header{Local: true}))
		c.Check.NameAddresses = c.SendProxy == 1
	}
	c.Check = c.Check.withDefaults(bad)
	return c, errors.Join(errs...)
}

// completePools fills in the defaults of a set of pools, and validates it. The pools of a large site mostly differ only
// in their names. So a pool that is like the one before shares its result, with that pool's Name in it.
func completePools(pools []PoolConfig) ([]*PoolConfig, error) {
	var given, last PoolConfig // this pool and the one before, without their names
	var shared *PoolConfig     // the result for last; nil if it cannot be shared
	complete := func(c PoolConfig) (*PoolConfig, error) {
		given = c
		given.Name = ""
		if shared != nil && c.Name != "" && c.canBeShared() && reflect.DeepEqual(&given, &last) {
			return shared, nil
		}
		own, err := c.withDefaults()
		if last, shared = given, nil; err == nil && c.canBeShared() {
			shared = &own
		}
		return &own, err
	}
	return validateSet(pools, complete, func(c PoolConfig) string { return c.Name })
}

// canBeShared reports whether c consists of plain values, none of which depends on its Name as sticky cookies do.
func (c *PoolConfig) canBeShared() bool {
	hasTLS := c.TLS != nil || c.Check.TLS != nil
	return !hasTLS && c.Sticky == nil && c.Check.Checker == nil
}

// Validate reports everything that SetPools and SetFrontends would refuse in these sets, except for the
// system's errors about listeners. It changes nothing.
func (p *Proxy) Validate(pools []PoolConfig, frontends []FrontendConfig) error {
	_, poolsErr := completePools(pools)
	_, frontendsErr := validateSet(frontends, FrontendConfig.withDefaults, func(c FrontendConfig) string { return c.Name })
	if err := errors.Join(poolsErr, frontendsErr); err != nil {
		return fmt.Errorf("lbcore: %w", err)
	}
	return nil
}

// MaxErrorPage bounds the body of an ErrorPage, in bytes.
const MaxErrorPage = 32 << 10

// ErrorPage is the body of a response that the proxy gives itself.
type ErrorPage struct {
	Type string // Content-Type
	Body []byte // 1 to MaxErrorPage bytes
}

func checkPages(pages map[int]ErrorPage, bad func(string, ...any)) {
	for status, p := range pages {
		if status < 400 || status > 599 || len(p.Body) == 0 || len(p.Body) > MaxErrorPage {
			bad("error page of %d bytes for status %d: want 1 to %d, and 400 to 599", len(p.Body), status, MaxErrorPage)
		}
		if _, err := http1.NewFields([][2]string{{"Content-Type", p.Type}}); err != nil || p.Type == "" {
			bad("error page for status %d: type %q cannot be the value of Content-Type", status, p.Type)
		}
	}
}
