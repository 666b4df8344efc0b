package proxy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/ipc"
	"github.com/tandem-lb/tandem/internal/proxy/otlp"
	"github.com/tandem-lb/tandem/internal/settings"
	"github.com/tandem-lb/tandem/internal/status"
	"github.com/tandem-lb/tandem/lbcore"
)

func poolConfigs(pools []settings.Pool) ([]lbcore.PoolConfig, error) {
	out := make([]lbcore.PoolConfig, 0, len(pools))
	for _, p := range pools {
		t, err := backendTLS(p.TLS)
		if err != nil {
			return nil, fmt.Errorf("pool %s: %w", p.Name, err)
		}
		checkTLS, err := backendTLS(p.Check.TLS)
		if err != nil {
			return nil, fmt.Errorf("check of pool %s: %w", p.Name, err)
		}
		out = append(out, lbcore.PoolConfig{
			SendProxy:   p.SendProxy,
			Protocol:    lbcore.Protocol(p.Protocol),
			TLS:         t,
			Name:        p.Name,
			Policy:      p.Policy,
			OneBackup:   p.OneBackup,
			CloseOnDown: p.CloseOnDown,
			Hash:        lbcore.HashConfig{On: lbcore.HashOn(p.Hash.On), Header: p.Hash.Header, BalanceFactor: p.Hash.BalanceFactor},
			RetryBudget: (*lbcore.RetryBudget)(p.RetryBudget), Outlier: lbcore.OutlierConfig(p.Outlier),
			Sticky: stickyConfig(p.Sticky), SlowStart: p.SlowStart, PanicThreshold: p.PanicThreshold,
			MaxConn: p.MaxConn, Queue: new(p.Queue), QueueTimeout: p.QueueTimeout,
			Timeouts: lbcore.PoolTimeouts{Connect: p.ConnectTimeout, Server: p.ServerTimeout, Idle: p.IdleTimeout},
			Retries:  new(p.Retries),
			MaxIdle:  p.MaxIdle,
			Check: lbcore.CheckConfig{
				Question: p.Check.Question, TLS: checkTLS, Plain: p.Check.Plain,
				Interval: p.Check.Interval, Jitter: p.Check.Jitter, Timeout: p.Check.Timeout, Rise: p.Check.Rise, Fall: p.Check.Fall,
			},
		})
	}
	return out, nil
}

// frontendConfigs gives each frontend its listening sockets, one for each loop.
func frontendConfigs(frontends []settings.Frontend, listeners []int, loops int) ([]lbcore.FrontendConfig, error) {
	out := make([]lbcore.FrontendConfig, 0, len(frontends))
	for i, f := range frontends {
		if !f.Connects() { // relays or the keeper serve it
			continue
		}
		t, err := tlsConfig(f.TLS)
		if err != nil {
			return nil, fmt.Errorf("frontend %s: %w", f.Name, err)
		}
		out = append(out, lbcore.FrontendConfig{
			Name:      f.Name,
			Pool:      f.Pool,
			Listeners: listeners[i*loops : (i+1)*loops],
			Limits:    lbcore.Limits{Head: f.MaxHead, Body: f.MaxBody, MinRate: minRate(f.MinRate)},
			Timeouts: lbcore.FrontendTimeouts{
				Handshake: handshakeTimeout(f.TLS), Header: f.HeaderTimeout, Idle: f.IdleTimeout, Client: f.ClientTimeout, HalfClose: f.HalfClose, Tunnel: f.TunnelTimeout,
			},
			Forwarded:           f.Forwarded,
			Trusted:             f.Trusted,
			Via:                 f.Via,
			ClientAddressHeader: f.ClientHeader,
			RequestIDHeader:     f.RequestID,
			HostHeader:          f.HostHeader,
			Mode:                lbcore.Mode(f.Mode), SNI: sniRoutes(f.SNI), AcceptProxy: f.AcceptProxy,
			HTTP2: http2Config(f.HTTP2), Compression: compressionConfig(f.Compression),
			HTTP3: http3Config(&f, frontends, listeners, loops),
			TLS:   t, RedirectHTTPS: f.RedirectHTTPS, ResponseHeaders: f.ResponseHeaders, Rules: f.Rules,
			Auth:      auths(f.Auth),
			AccessLog: lbcore.AccessLog{Format: lbcore.LogFormat(f.LogFormat), Sample: f.LogSample}, ErrorPages: errorPages(f.ErrorPages),
			MaxConn: f.MaxConn,
			Sources: lbcore.SourceLimits{
				Allow: f.Sources.Allow, Deny: f.Sources.Deny, Rate: f.Sources.Rate, MaxConn: f.Sources.MaxConn,
				Prefix6: f.Sources.Prefix6, Remembered: f.Sources.Table,
			},
		})
	}
	return out, nil
}

func auths(all []settings.Auth) (out []lbcore.Auth) {
	for _, a := range all {
		users := make(map[string]string, len(a.Users))
		for _, u := range a.Users {
			users[u.Name] = u.Hash
		}
		out = append(out, lbcore.Auth{Name: a.Name, Realm: a.Realm, Users: users})
	}
	return out
}

func errorPages(pages []settings.ErrorPage) map[int]lbcore.ErrorPage {
	if len(pages) == 0 {
		return nil
	}
	out := make(map[int]lbcore.ErrorPage, len(pages))
	for _, p := range pages {
		out[p.Status] = lbcore.ErrorPage{Type: p.Type, Body: p.Body}
	}
	return out
}

// minRate turns 0 into -1: there is no limit then, but lbcore's 0 means its default.
func minRate(n int) int {
	if n == 0 {
		return -1
	}
	return n
}

func backendConfigs(backends []ipc.Backend) []lbcore.BackendConfig {
	out := make([]lbcore.BackendConfig, 0, len(backends))
	for _, b := range backends {
		out = append(out, lbcore.BackendConfig{
			ID: b.ID, Addr: b.Addr, Socket: b.Socket, Weight: b.Weight, Drain: b.Drain, Backup: b.Backup, MaxConn: b.MaxConn, StickyOnly: b.StickyOnly, Unchecked: b.Unchecked, CheckPort: b.CheckPort, Closed: b.Closed,
		})
	}
	return out
}

// state turns a snapshot into what control shows.
func state(s lbcore.Snapshot) *ipc.ProxyState {
	out := &ipc.ProxyState{LatencyBounds: latencyBounds, LogLines: s.AccessLog.Lines, LogLost: s.AccessLog.Lost}
	for _, f := range s.Frontends {
		c := f.Counters
		var rules []status.Rule
		for _, r := range f.Rules {
			rules = append(rules, status.Rule(r))
		}
		out.Frontends = append(out.Frontends, status.Frontend{
			Name: f.Name, Connections: c.Accepted, Current: c.Current, Requests: c.Requests,
			BytesIn: c.BytesIn, BytesOut: c.BytesOut, Status: classes(c.Responses),
			Tunnels: c.Tunnels, Retries: c.Retries,
			Errors: map[string]uint64{
				"bad_request": c.Errors.BadRequest, "max_body_bytes": c.Errors.LargeBody, "no_rule": c.Errors.NoRule, "no_backend": c.Errors.NoBackend, "bad_gateway": c.Errors.BadGateway,
				"timeout": c.Errors.Timeout, "client_timeout": c.Errors.HeaderTime, "aborted": c.Errors.Aborted, "cut": c.Errors.Cut,
				"bad_proxy_header": c.Errors.BadProxy, "bad_tls_greeting": c.Errors.BadHello,
				"queue_full": c.Errors.QueueFull, "queue_timeout": c.Errors.QueueTime,
				"source_denied": c.Errors.SourceDenied, "source_rate": c.Errors.SourceRate, "source_maxconn": c.Errors.SourceConns, "maxconn": c.Errors.Full,
			},
			Latency: histogram(&c.Latency), TLS: tlsState(c.TLS), HTTP2: http2State(c.HTTP2), HTTP3: http2State(c.HTTP3), Rules: rules, Compression: compressionState(c.Compression),
		})
	}
	for _, p := range s.Pools {
		if p.Name == settings.StatsPool { // the statistics page does not show how well this node serves
			continue
		}
		ps := status.Pool{
			Name: p.Name, Policy: p.Policy, OnBackup: p.OnBackup, Panic: p.Panic,
			Waiting: p.Waiting, Queued: p.Counters.Queued, Queue: map[string]uint64{"full": p.Counters.QueueFull, "timeout": p.Counters.QueueTimeout},
			Sticky:         stickyCounts(p.Counters.Sticky),
			RetriesRefused: p.Counters.RetriesRefused, EjectionsRefused: p.Counters.EjectionsRefused,
			Requests: p.Counters.Requests, Status: classes(p.Counters.Responses),
			NoBackend: p.Counters.NoBackend, Retries: p.Counters.Retries, Latency: histogram(&p.Counters.Latency),
		}
		for _, b := range p.Backends {
			if b.State != lbcore.StateDrain { // a draining backend is not expected to take requests
				out.Total++
			}
			if b.State == lbcore.StateUp {
				out.Up++
			}
			c, e := b.Counters, b.Counters.Errors
			ps.Backends = append(ps.Backends, status.Backend{
				ID: b.ID, Addr: b.Addr, Socket: b.Socket, State: string(b.State), Since: b.Since, Reason: b.Reason, Weight: b.Weight,
				Share: share(b), Backup: b.Backup, MaxConn: b.MaxConn, EjectedUntil: b.EjectedUntil, Ejections: b.Ejections,
				Current: c.Current, Requests: c.Requests, Status: classes(c.Responses),
				Errors:   e.Connect + e.Died + e.Response + e.Timeout,
				ErrorsBy: map[string]uint64{"connect": e.Connect, "died": e.Died, "response": e.Response, "timeout": e.Timeout},
				Conns:    c.Conns, Connects: c.Connects, Reused: c.Reused, BytesIn: c.BytesIn, BytesOut: c.BytesOut,
				CheckedAt: b.CheckedAt, CheckTook: b.CheckTook, Checks: b.Checks, BadChecks: b.BadChecks, LastError: b.LastError, LastAt: b.LastErrorAt,
				Latency: histogram(&c.Latency),
			})
		}
		out.Pools = append(out.Pools, ps)
	}
	return out
}

// share returns the share of a backend whose weight is reduced now, and 0 for all others.
func share(b lbcore.BackendSnapshot) int {
	if b.State != lbcore.StateUp || b.Share == b.Weight {
		return 0
	}
	return b.Share
}

// classes counts responses by the first digit of their status.
func classes(n [6]uint64) map[string]uint64 {
	return map[string]uint64{"1xx": n[1], "2xx": n[2], "3xx": n[3], "4xx": n[4], "5xx": n[5]}
}

// latencyBounds are the upper bounds of each histogram's buckets. The last bucket has none.
var latencyBounds = func() (bounds []time.Duration) {
	for i := range lbcore.HistogramBuckets - 1 {
		bounds = append(bounds, lbcore.HistogramBound(i))
	}
	return bounds
}()

// histogram leaves out the empty buckets at both ends.
func histogram(h *lbcore.Histogram) status.Histogram {
	from, to := 0, len(h.Counts)
	for from < to && h.Counts[from] == 0 {
		from++
	}
	for to > from && h.Counts[to-1] == 0 {
		to--
	}
	if from == to {
		return status.Histogram{}
	}
	return status.Histogram{From: from, Counts: slices.Clone(h.Counts[from:to]), Sum: h.Sum}
}

// ownTicketSecret is for frontends without a secret shared by all balancers.
var ownTicketSecret = newSecret()

func newSecret() []byte {
	b := make([]byte, 32)
	rand.Read(b) // never fails; see its documentation
	return b
}

// tlsConfig turns the keeper's TLS settings of a frontend into lbcore's; nil stays nil.
func tlsConfig(t *settings.TLS) (*lbcore.TLSConfig, error) {
	if t == nil {
		return nil, nil
	}
	c := &lbcore.TLSConfig{MinVersion: t.MinVersion, StrictSNI: t.StrictSNI, CipherSuites: t.CipherSuites, ClientCerts: lbcore.ClientCerts(t.ClientCerts)}
	for i, pair := range t.Certificates {
		cert, err := tls.X509KeyPair(pair.Chain, pair.Key)
		if err != nil {
			return nil, fmt.Errorf("certificate %d: %w", i+1, err)
		}
		c.Certificates = append(c.Certificates, cert)
	}
	if len(t.ClientCAs) > 0 {
		c.ClientCAs = x509.NewCertPool()
		if !c.ClientCAs.AppendCertsFromPEM(t.ClientCAs) {
			return nil, errors.New("no authority of client certificates can be read")
		}
		sum := sha256.Sum256(t.ClientCAs)
		c.ClientCAsID = hex.EncodeToString(sum[:])
	}
	if t.SessionTickets {
		if c.TicketSecrets = t.TicketSecrets; len(c.TicketSecrets) == 0 {
			c.TicketSecrets = [][]byte{ownTicketSecret}
		}
	}
	return c, nil
}

// backendTLS turns the keeper's TLS settings for backends into lbcore's; nil stays nil.
func backendTLS(t *settings.PoolTLS) (*lbcore.BackendTLS, error) {
	if t == nil {
		return nil, nil
	}
	c := &lbcore.BackendTLS{ServerName: t.ServerName, MinVersion: t.MinVersion, Unverified: !t.Verify}
	if len(t.CAs) > 0 {
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(t.CAs) {
			return nil, errors.New("no authority of backends can be read")
		}
	}
	if t.Certificate != nil {
		cert, err := tls.X509KeyPair(t.Certificate.Chain, t.Certificate.Key)
		if err != nil {
			return nil, fmt.Errorf("the certificate that is shown to backends: %w", err)
		}
		c.Certificates = []tls.Certificate{cert}
	}
	return c, nil
}

func sniRoutes(routes [][2]string) (out []lbcore.SNIRoute) {
	for _, r := range routes {
		out = append(out, lbcore.SNIRoute{Names: []string{r[0]}, Pool: r[1]})
	}
	return out
}

func handshakeTimeout(t *settings.TLS) time.Duration {
	if t == nil {
		return 0 // lbcore's default, which has no effect without TLS
	}
	return t.HandshakeTimeout
}

// tlsState is nil for a frontend without TLS.
func tlsState(c lbcore.TLSCounters) *status.TLS {
	if c.Handshakes == 0 && c.Failed.Total() == 0 {
		return nil
	}
	f := c.Failed
	return &status.TLS{
		Handshakes: c.Handshakes, Resumed: c.Resumed,
		Failed: map[string]uint64{
			"timeout": f.Timeout, "gone": f.Gone, "not_tls": f.NotTLS, "nothing_common": f.NoCommon,
			"unknown_name": f.UnknownName, "client_certificate": f.Certificate, "refused": f.Refused, "other": f.Other,
		},
	}
}

func http2Config(c settings.HTTP2) lbcore.HTTP2Config {
	return lbcore.HTTP2Config{TLS: c.Enabled, H2C: c.H2C, MaxStreams: c.MaxStreams, StreamWindow: c.StreamWindow, Window: c.Window}
}

// http2State returns nil if the frontend has had no such connection.
func http2State(c lbcore.HTTP2Counters) *status.HTTP2 {
	if c.Connections == 0 {
		return nil
	}
	return &status.HTTP2{
		Connections: c.Connections, Current: c.Current, Streams: c.Streams,
		Resets: map[string]uint64{"client": c.ResetsIn, "refused": c.Refused, "own": c.ResetsOut - c.Refused},
		GoAways: map[string]uint64{
			"leaving": c.Leaves, "protocol": c.Protocol,
			"flood_resets": c.Floods.Resets, "flood_frames": c.Floods.Frames, "flood_headers": c.Floods.Headers,
		},
	}
}

// http3Config finds a frontend's UDP socket for HTTP/3. It returns nil if the frontend does not speak HTTP/3.
func http3Config(f *settings.Frontend, all []settings.Frontend, listeners []int, loops int) *lbcore.HTTP3Config {
	i := slices.IndexFunc(all, func(o settings.Frontend) bool { return f.HTTP3 != nil && o.Listen == f.Beside().Listen })
	if i < 0 {
		return nil
	}
	c := &lbcore.HTTP3Config{Socket: listeners[i*loops], Port: f.Addr().Port(), Node: f.HTTP3.Node, Secret: f.HTTP3.Secret}
	if len(c.Secret) == 0 {
		c.Secret = ownTicketSecret
	}
	return c
}

// compressionConfig turns the keeper's compression settings into lbcore's; nil stays nil.
func compressionConfig(c *settings.Compression) *lbcore.CompressionConfig {
	if c == nil {
		return nil
	}
	return &lbcore.CompressionConfig{Algorithms: c.Algorithms, Types: c.Types, MinSize: c.MinBytes}
}

// compressionState is nil for a frontend that has compressed nothing.
func compressionState(c lbcore.CompressionCounters) *status.Compression {
	if c == (lbcore.CompressionCounters{}) {
		return nil
	}
	return &status.Compression{Answers: c.Answers, Skipped: c.Full, BytesIn: c.BytesIn, BytesOut: c.BytesOut}
}

// stickyConfig turns the keeper's settings for sticky sessions of a pool into lbcore's; nil stays nil.
func stickyConfig(s *settings.Sticky) *lbcore.StickyConfig {
	if s == nil {
		return nil
	}
	c := &lbcore.StickyConfig{
		Cookie: s.Cookie, Secrets: s.Secrets, MaxAge: s.MaxAge,
		SameSite: map[string]string{"lax": "Lax", "strict": "Strict", "none": "None"}[s.SameSite],
	}
	if len(c.Secrets) == 0 {
		c.Secrets = [][]byte{ownStickySecret}
	}
	return c
}

// ownStickySecret is for pools without a secret shared by all balancers.
var ownStickySecret = newSecret()

// stickyCounts returns nil if there is nothing to count.
func stickyCounts(c lbcore.StickyCounters) map[string]uint64 {
	if c == (lbcore.StickyCounters{}) {
		return nil
	}
	return map[string]uint64{"kept": c.Kept, "lost": c.Lost, "new": c.New}
}

// frontends adds the issued certificates and tracing to what frontendConfigs returns.
func (p *Process) frontends(start *ipc.ProxyStart, listeners []int) ([]lbcore.FrontendConfig, error) {
	all := slices.Clone(start.Frontends)
	ordered := false
	for i, f := range all {
		if f.TLS == nil || len(f.TLS.Names) == 0 {
			continue
		}
		ordered = true
		t := *f.TLS
		t.Certificates = slices.Clone(t.Certificates)
		for _, name := range t.Names {
			cert, ok := start.Issued.Certificates[name]
			if !ok {
				var err error
				if cert, err = standIn(name); err != nil {
					return nil, err
				}
			}
			t.Certificates = append(t.Certificates, cert)
		}
		all[i].TLS = &t
	}
	out, err := frontendConfigs(all, listeners, start.Loops)
	if ordered {
		for i := range out {
			out[i].Proofs = &p.proofs
		}
		p.prove(&start.Issued)
	}
	if e := p.exporter.Load(); e != nil && start.Tracing == p.tracing {
		for i := range out {
			out[i].Tracing = &lbcore.Tracing{Sample: start.Tracing.Sample, Spans: e.Spans}
		}
	}
	return out, err
}

func (p *Process) prove(issued *settings.Issued) {
	var proofs []lbcore.Proof
	for _, proof := range issued.Proofs {
		proofs = append(proofs, lbcore.Proof(proof))
	}
	if err := p.proofs.Set(proofs); err != nil {
		p.log.Error("the proof for a certificate authority cannot be shown", "err", err)
	}
}

// issue takes in the certificates that there are now.
func (p *Process) issue(m *ipc.Issue) {
	start := *p.start // a copy, since others may be reading the old one
	start.Issued = m.Issued
	same := reflect.DeepEqual(p.start.Issued.Certificates, m.Issued.Certificates)
	p.start = &start
	p.prove(&m.Issued)
	if !same && p.serves && p.files != nil {
		var listeners []int
		for _, f := range start.Frontends {
			listeners = append(listeners, p.listeners[f.Listen]...)
		}
		frontends, err := p.frontends(&start, listeners)
		if err == nil {
			err = p.core.SetFrontends(frontends)
		}
		if err != nil {
			p.log.Error("new certificates cannot be used", "err", err)
		}
	}
	p.tell(&ipc.Took{ID: m.ID})
}

// standIn makes a certificate for a name that has none yet. Clients refuse it, and its subject tells people
// why.
func standIn(name string) (c settings.Certificate, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return c, err
	}
	now := time.Now()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(now.UnixNano()), NotBefore: now.Add(-time.Hour), NotAfter: now.Add(90 * 24 * time.Hour), DNSNames: []string{name},
		Subject: pkix.Name{CommonName: "no certificate yet: see tandem status"},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return c, err
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return c, err
	}
	c.Chain = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	c.Key = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})
	return c, nil
}

// traceTo sends spans as t says from now on. Call it before the frontends are made, since they use the
// exporter.
func (p *Process) traceTo(t settings.Tracing) {
	if t == p.tracing {
		return
	}
	var next *otlp.Exporter
	if t.Endpoint != "" {
		next = otlp.Start(t.Endpoint, t.Node, p.log)
	}
	p.tracing = t
	if old := p.exporter.Swap(next); old != nil {
		go old.Stop() // requests under way may still give it spans, which are lost
	}
}

// endTracing sends the last spans.
func (p *Process) endTracing() {
	if e := p.exporter.Load(); e != nil {
		e.Stop()
	}
}
