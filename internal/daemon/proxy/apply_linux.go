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
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/proxy/otlp"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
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
			KeepPresent: p.KeepPresent,
			Failback:    lbcore.Failback(p.Failback),
			ErrorPages:  errorPages(p.ErrorPages),
			Hash:        lbcore.HashConfig{On: lbcore.HashOn(p.Hash.On), Header: p.Hash.Header, BalanceFactor: p.Hash.BalanceFactor, RandomFallback: p.Hash.RandomFallback, Strict: p.Hash.Strict},
			RetryBudget: (*lbcore.RetryBudget)(p.RetryBudget), Outlier: lbcore.OutlierConfig(p.Outlier),
			RetryDelay: p.RetryDelay, RestartWait: p.RestartWait,
			Sticky: stickyConfig(p.Sticky), SlowStart: p.SlowStart, PanicThreshold: p.PanicThreshold,
			MaxConn: p.MaxConn, Queue: new(p.Queue), QueueTimeout: p.QueueTimeout,
			Timeouts: lbcore.PoolTimeouts(p.PoolTimeouts),
			Retries:  new(p.Retries),
			MaxIdle:  p.MaxIdle, CloseAfterResponse: p.CloseAfterResponse,
			Check: lbcore.CheckConfig{
				Question: p.Check.Question, TLS: checkTLS, Plain: p.Check.Plain,
				Interval: p.Check.Interval, Jitter: p.Check.Jitter, Timeout: p.Check.Timeout, Rise: p.Check.Rise, Fall: p.Check.Fall,
				FastInterval: p.Check.FastInterval, DownInterval: p.Check.DownInterval,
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
		if f.TLS != nil {
			f.Handshake = f.TLS.HandshakeTimeout
		}
		if f.MinRate == 0 {
			f.MinRate = -1 // there is no limit, whereas lbcore's 0 means its default
		}
		out = append(out, lbcore.FrontendConfig{
			Name:                f.Name,
			Pool:                f.Pool,
			Listeners:           listeners[i*loops : (i+1)*loops],
			Limits:              lbcore.Limits(f.Limits),
			Timeouts:            lbcore.FrontendTimeouts(f.FrontendTimeouts),
			Forwarded:           f.Forwarded,
			Trusted:             f.Trusted,
			TrustedHeader:       f.TrustedHeader,
			Via:                 f.Via,
			ClientAddressHeader: f.ClientHeader,
			RequestIDHeader:     f.RequestID,
			RawPaths:            f.RawPaths,
			HostHeader:          f.HostHeader,
			Mode:                lbcore.Mode(f.Mode), SNI: sniRoutes(f.SNI), PlainPool: f.PlainPool, AcceptProxy: f.AcceptProxy,
			HTTP2: http2Config(f.HTTP2), Compression: compressionConfig(f.Compression),
			HTTP3: http3Config(&f, frontends, listeners, loops),
			TLS:   t, RedirectHTTPS: f.RedirectHTTPS, ResponseHeaders: f.ResponseHeaders, Rules: f.Rules, Filters: f.Filters,
			Auth:      auths(f.Auth),
			AccessLog: lbcore.AccessLog{Format: lbcore.LogFormat(f.LogFormat), Line: f.LogLine, Sample: f.LogSample}, ErrorPages: errorPages(f.ErrorPages),
			MaxConn: f.MaxConn, KeySecret: f.KeySecret,
			Sources: lbcore.SourceLimits{
				Allow: f.Sources.Allow, Deny: f.Sources.Deny, Rate: f.Sources.Rate, MaxConn: f.Sources.Conns,
				Prefix6: f.Sources.Prefix6, Remembered: f.Sources.Table, ConnectFrom: f.Sources.ConnectFrom,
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

func backendConfigs(backends []ipc.Backend) []lbcore.BackendConfig {
	out := make([]lbcore.BackendConfig, 0, len(backends))
	for _, b := range backends {
		out = append(out, lbcore.BackendConfig{
			ID: b.ID, Name: b.Name, Addr: b.Addr, Socket: b.Socket, Host: b.Host, Weight: b.Weight, Drain: b.Drain, Backup: b.Backup, MaxConn: b.MaxConn, StickyOnly: b.StickyOnly, Unchecked: b.Unchecked, CheckPort: b.CheckPort, Closed: b.Closed,
			Unreachable: b.Unreachable, Failing: b.Failing, Cookie: b.Cookie, KeepSticky: b.KeepSticky, KeepShare: b.KeepShare,
			OwnFrontend: b.OwnFrontend,
		})
	}
	return out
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
	c.ClientCertHosts, c.ALPN = t.ClientCertHosts, t.ALPN
	for i, pair := range t.Certificates {
		cert, err := parseKeyPair(pair)
		if err != nil {
			return nil, fmt.Errorf("certificate %d: %w", i+1, err)
		}
		c.Certificates = append(c.Certificates, cert)
	}
	if len(t.ClientCAs) > 0 {
		a, err := parseClientAuthorities(t.ClientCAs)
		if err != nil {
			return nil, err
		}
		if c.ClientCAs = a.pool; a.revoked != nil {
			c.CheckClient = a.check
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
	c := &lbcore.BackendTLS{
		ServerName: t.ServerName, MinVersion: t.MinVersion, CipherSuites: t.CipherSuites,
		Unverified: !t.Verify, AnyName: t.AnyName, SNIFromHost: lbcore.SNIFromHost(t.SNIFromHost),
	}
	if len(t.CAs) > 0 {
		var err error
		if c.RootCAs, err = parseCAs(t.CAs, "backends"); err != nil {
			return nil, err
		}
	} else if t.Verify {
		c.RootCAs = certchain.SystemRoots()
	}
	if t.Certificate != nil {
		cert, err := parseKeyPair(*t.Certificate)
		if err != nil {
			return nil, fmt.Errorf("client certificate for backends: %w", err)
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

// tlsState is nil for a frontend without TLS.
func tlsState(c lbcore.TLSCounters) *status.TLS {
	if c.Handshakes == 0 && c.Failed.Total() == 0 {
		return nil
	}
	return tlsCounts(c)
}

func tlsCounts(c lbcore.TLSCounters) *status.TLS {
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
	out := lbcore.HTTP2Config{TLS: c.Enabled, H2C: c.H2C, MaxStreams: c.MaxStreams}
	// A window that is left out grows.
	if c.StreamWindowSet {
		out.StreamWindow = c.StreamWindow
	}
	if c.WindowSet || out.StreamWindow != 0 {
		out.Window = c.Window
	}
	return out
}

// http2State returns nil if the frontend has had no such connection.
func http2State(c lbcore.HTTP2Counters) *status.HTTP2 {
	if c.Connections == 0 {
		return nil
	}
	return http2Counts(c)
}

func http2Counts(c lbcore.HTTP2Counters) *status.HTTP2 {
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
		Cookie: s.Cookie, Secrets: s.Secrets, MaxAge: s.MaxAge, Secure: s.Secure, Domain: s.Domain, Scripts: s.Scripts,
		SameSite: map[string]string{"lax": "Lax", "strict": "Strict", "none": "None", "unset": "Unset"}[s.SameSite],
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
	all, err := p.withLabelledRoutes(start)
	if err != nil {
		return nil, err
	}
	ordered := false
	for i, f := range all {
		if f.TLS == nil || len(f.TLS.Names) == 0 {
			continue
		}
		ordered = true
		var err error
		if all[i].TLS, err = withIssued(*f.TLS, start.Issued.Certificates); err != nil {
			return nil, err
		}
	}
	out, err := frontendConfigs(all, listeners, start.Loops)
	if ordered {
		for i := range out {
			out[i].Proofs = &p.proofs
		}
		p.setChallenges(&start.Issued)
	}
	if e := p.exporter.Load(); e != nil && start.Tracing == p.tracing {
		for i := range out {
			out[i].Tracing = &lbcore.Tracing{Sample: start.Tracing.Sample, Spans: e.Spans}
		}
	}
	return out, err
}

func (p *Process) setChallenges(issued *settings.Issued) {
	var proofs []lbcore.Proof
	for _, proof := range issued.Proofs {
		proofs = append(proofs, lbcore.Proof(proof))
	}
	if err := p.proofs.Set(proofs); err != nil {
		p.log.Error("cannot serve the ACME challenge", "err", err)
	}
}

// setCertificates takes in the certificates that there are now.
func (p *Process) setCertificates(m *ipc.Issue) {
	start := *p.start // a copy, since others may be reading the old one
	start.Issued = m.Issued
	same := reflect.DeepEqual(p.start.Issued.Certificates, m.Issued.Certificates)
	p.start = &start
	p.setChallenges(&m.Issued)
	if !same && p.serving && p.files != nil {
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
	p.sendKeeper(&ipc.IssueAck{ID: m.ID})
}

// placeholderCert makes a certificate for a name that has none yet. Clients refuse it, and its subject tells people
// why.
func placeholderCert(name string) (c settings.Certificate, err error) {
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
		next = otlp.Start(t.Endpoint, t.Node, t.Headers, p.log)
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
