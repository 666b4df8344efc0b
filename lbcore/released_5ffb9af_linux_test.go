package lbcore_test

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// What release 5ffb9af exports beyond the first release, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	_ = lbcore.Auth{Name: *new(string), Realm: *new(string), Users: *new(map[string]string)}
	_ = lbcore.BackendConfig{ID: *new(string), Addr: *new(netip.AddrPort), Socket: *new(string), Weight: *new(int), MaxConn: *new(int), Backup: *new(bool), Drain: *new(bool), StickyOnly: *new(bool), Unchecked: *new(bool), CheckPort: *new(uint16), Closed: *new(uint64)}
	_ = lbcore.BackendSnapshot{ID: *new(string), Addr: *new(netip.AddrPort), Socket: *new(string), Weight: *new(int), Share: *new(int), Backup: *new(bool), MaxConn: *new(int), State: *new(lbcore.State), Since: *new(time.Time), Reason: *new(string), CheckedAt: *new(time.Time), Checks: *new(uint64), BadChecks: *new(uint64), CheckTook: *new(time.Duration), LastError: *new(string), EjectedUntil: *new(time.Time), Ejections: *new(uint64), LastErrorAt: *new(time.Time), Counters: *new(lbcore.BackendCounters)}
	var _ lbcore.Checker = interface {
		Check(context.Context, netip.AddrPort) error
	}(nil)
	_ = map[bool]int{false: 0, lbcore.ClientCertsNone == "none": 1}
	_ = map[bool]int{false: 0, lbcore.ClientCertsOptional == "optional": 1}
	_ = map[bool]int{false: 0, lbcore.ClientCertsRequired == "required": 1}
	_ = lbcore.CompressionConfig{Algorithms: *new([]string), Types: *new([]string), MinSize: *new(int64)}
	_ = lbcore.CompressionCounters{Answers: *new(uint64), Full: *new(uint64), BytesIn: *new(uint64), BytesOut: *new(uint64)}
	_ = lbcore.Config{Loops: *new(int), Progress: *new([]uint64), MaxConns: *new(int), TotalMaxConns: *new(int), Log: *new(*slog.Logger)}
	_ = map[bool]int{false: 0, lbcore.DefaultH2Stream == 262144: 1}
	_ = map[bool]int{false: 0, lbcore.DefaultH2Window == 8388608: 1}
	_ = map[bool]int{false: 0, lbcore.DefaultMinRate == 128: 1}
	_ = map[bool]int{false: 0, lbcore.DefaultQueue == 1000: 1}
	_ = map[bool]int{false: 0, lbcore.DefaultRetries == 3: 1}
	_ = map[bool]int{false: 0, lbcore.DefaultWeight == 100: 1}
	_ = lbcore.First{}
	var _ func(*lbcore.First, []*lbcore.Backend, uint64) *lbcore.Backend = (*lbcore.First).Pick
	_ = map[bool]int{false: 0, lbcore.ForwardedBoth == "both": 1}
	_ = map[bool]int{false: 0, lbcore.ForwardedNone == "none": 1}
	_ = map[bool]int{false: 0, lbcore.ForwardedStandard == "forwarded": 1}
	_ = map[bool]int{false: 0, lbcore.ForwardedX == "x-forwarded": 1}
	_ = lbcore.FrontendConfig{Name: *new(string), Listeners: *new([]int), Pool: *new(string), Limits: *new(lbcore.Limits), Timeouts: *new(lbcore.FrontendTimeouts), Forwarded: *new(string), Trusted: *new([]netip.Prefix), Via: *new(string), Mode: *new(lbcore.Mode), SNI: *new([]lbcore.SNIRoute), AcceptProxy: *new([]netip.Prefix), MaxConn: *new(int), Sources: *new(lbcore.SourceLimits), TLS: *new(*lbcore.TLSConfig), HTTP2: *new(lbcore.HTTP2Config), HTTP3: *new(*lbcore.HTTP3Config), Tracing: *new(*lbcore.Tracing), Proofs: *new(*lbcore.Proofs), Compression: *new(*lbcore.CompressionConfig), RedirectHTTPS: *new(int), Rules: *new([]route.Rule), Auth: *new([]lbcore.Auth), AccessLog: *new(lbcore.AccessLog), ErrorPages: *new(map[int]lbcore.ErrorPage), ClientAddressHeader: *new(string), RequestIDHeader: *new(string), HostHeader: *new(string), ResponseHeaders: *new([][2]string)}
	_ = lbcore.FrontendCounters{Accepted: *new(uint64), Current: *new(int64), Tunnels: *new(int64), Requests: *new(uint64), Responses: *new([6]uint64), Retries: *new(uint64), BytesIn: *new(uint64), BytesOut: *new(uint64), Latency: *new(lbcore.Histogram), Errors: *new(lbcore.FrontendErrors), TLS: *new(lbcore.TLSCounters), HTTP2: *new(lbcore.HTTP2Counters), HTTP3: *new(lbcore.HTTP2Counters), Compression: *new(lbcore.CompressionCounters)}
	_ = lbcore.HTTP3Config{Socket: *new(int), Port: *new(uint16), Node: *new([4]byte), Secret: *new([]byte)}
	_ = map[bool]int{false: 0, lbcore.HashHeader == "header": 1}
	_ = map[bool]int{false: 0, lbcore.HashPath == "path": 1}
	_ = map[bool]int{false: 0, lbcore.HashSource == "source": 1}
	_ = map[bool]int{false: 0, lbcore.HistogramBuckets == 90: 1}
	_ = map[bool]int{false: 0, lbcore.LogHAProxy == "haproxy": 1}
	_ = map[bool]int{false: 0, lbcore.LogJSON == "json": 1}
	_ = map[bool]int{false: 0, lbcore.LogNone == "": 1}
	_ = map[bool]int{false: 0, lbcore.MaxAcceptProxy == 100: 1}
	_ = map[bool]int{false: 0, lbcore.MaxCertificates == 1000: 1}
	_ = map[bool]int{false: 0, lbcore.MaxErrorPage == 32768: 1}
	_ = map[bool]int{false: 0, lbcore.MaxH2Streams == 1000: 1}
	_ = map[bool]int{false: 0, lbcore.MaxH2Window == 16777216: 1}
	_ = map[bool]int{false: 0, lbcore.MaxLoops == 64: 1}
	_ = map[bool]int{false: 0, lbcore.MaxMaxConn == 1000000: 1}
	_ = map[bool]int{false: 0, lbcore.MaxNetworks == 1000: 1}
	_ = map[bool]int{false: 0, lbcore.MaxQueue == 100000: 1}
	_ = map[bool]int{false: 0, lbcore.MaxRuleFields == 64: 1}
	_ = map[bool]int{false: 0, lbcore.MaxSNIRoutes == 1000: 1}
	_ = map[bool]int{false: 0, lbcore.MaxSample == 1000000: 1}
	_ = map[bool]int{false: 0, lbcore.MaxTrusted == 100: 1}
	_ = map[bool]int{false: 0, lbcore.MaxUsers == 10000: 1}
	_ = map[bool]int{false: 0, lbcore.MaxVia == 64: 1}
	_ = map[bool]int{false: 0, lbcore.MaxWeight == 256: 1}
	_ = map[bool]int{false: 0, lbcore.MinH2Window == 65535: 1}
	_ = map[bool]int{false: 0, lbcore.ModeHTTP == "http": 1}
	_ = map[bool]int{false: 0, lbcore.ModeTCP == "tcp": 1}
	var _ func(int) *lbcore.Spans = lbcore.NewSpans
	var _ lbcore.Policy = interface {
		Pick([]*lbcore.Backend, uint64) *lbcore.Backend
	}(nil)
	_ = lbcore.PoolConfig{Name: *new(string), Policy: *new(string), Hash: *new(lbcore.HashConfig), Check: *new(lbcore.CheckConfig), Timeouts: *new(lbcore.PoolTimeouts), Sticky: *new(*lbcore.StickyConfig), SlowStart: *new(time.Duration), MaxConn: *new(int), Queue: *new(*int), QueueTimeout: *new(time.Duration), PanicThreshold: *new(int), Retries: *new(*int), RetryBudget: *new(*lbcore.RetryBudget), Outlier: *new(lbcore.OutlierConfig), OneBackup: *new(bool), CloseOnDown: *new(bool), SendProxy: *new(int), Protocol: *new(lbcore.Protocol), TLS: *new(*lbcore.BackendTLS), MaxIdle: *new(int)}
	_ = lbcore.Proof{Name: *new(string), Token: *new(string), Text: *new(string)}
	_ = lbcore.Proofs{}
	var _ func(*lbcore.Proofs, []lbcore.Proof) error = (*lbcore.Proofs).Set
	_ = map[bool]int{false: 0, lbcore.ProtocolHTTP1 == "http1": 1}
	_ = map[bool]int{false: 0, lbcore.ProtocolHTTP2 == "h2": 1}
	var _ func(*lbcore.Proxy, ...netip.Addr) = (*lbcore.Proxy).DrainTo
	var _ func(*lbcore.Proxy, string, int) = (*lbcore.Proxy).SetMaxConn
	_ = lbcore.Span{Trace: *new([16]byte), ID: *new([8]byte), Parent: *new([8]byte), Start: *new(time.Time), Asked: *new(time.Duration), Connected: *new(time.Duration), Answered: *new(time.Duration), Total: *new(time.Duration), Frontend: *new(string), Rule: *new(string), Pool: *new(string), Backend: *new(string), Tried: *new([]string), Client: *new(netip.AddrPort), TLS: *new(bool), HTTP2: *new(bool), HTTP3: *new(bool), Method: *new(string), Host: *new(string), Path: *new(string), Status: *new(int), Reason: *new(string)}
	_ = lbcore.Spans{}
	var _ func(*lbcore.Spans) uint64 = (*lbcore.Spans).Lost
	var _ func(*lbcore.Spans, lbcore.Span) = (*lbcore.Spans).Put
	var _ func(*lbcore.Spans) <-chan lbcore.Span = (*lbcore.Spans).Queue
	_ = map[bool]int{false: 0, lbcore.StateDown == "down": 1}
	_ = map[bool]int{false: 0, lbcore.StateDrain == "drain": 1}
	_ = map[bool]int{false: 0, lbcore.StateUp == "up": 1}
	_ = lbcore.Tracing{Sample: *new(int), Spans: *new(*lbcore.Spans)}
}
