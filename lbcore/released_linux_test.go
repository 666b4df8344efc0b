package lbcore_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/check"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// This is what the first release exports, with all types. Programs depend on it: add to it, but change nothing.
var _ = func() {
	_ = lbcore.AccessLog{Format: *new(lbcore.LogFormat), Sample: *new(int)}
	_ = lbcore.AccessLogCounters{Lines: *new(uint64), Lost: *new(uint64)}
	_ = lbcore.Backend{}
	var _ func(*lbcore.Backend) netip.AddrPort = (*lbcore.Backend).Addr
	var _ func(*lbcore.Backend) string = (*lbcore.Backend).ID
	var _ func(*lbcore.Backend) lbcore.State = (*lbcore.Backend).State
	var _ func(*lbcore.Backend) int = (*lbcore.Backend).Weight
	_ = lbcore.BackendConfig{ID: *new(string), Addr: *new(netip.AddrPort), Weight: *new(int), MaxConn: *new(int), Backup: *new(bool), Drain: *new(bool)}
	_ = lbcore.BackendCounters{Requests: *new(uint64), Responses: *new([6]uint64), Current: *new(int64), Conns: *new(int64), Connects: *new(uint64), Reused: *new(uint64), BytesIn: *new(uint64), BytesOut: *new(uint64), Latency: *new(lbcore.Histogram), Errors: *new(lbcore.BackendErrors)}
	_ = lbcore.BackendErrors{Connect: *new(uint64), Died: *new(uint64), Response: *new(uint64), Timeout: *new(uint64)}
	_ = lbcore.BackendSnapshot{ID: *new(string), Addr: *new(netip.AddrPort), Weight: *new(int), Share: *new(int), Backup: *new(bool), MaxConn: *new(int), State: *new(lbcore.State), Since: *new(time.Time), Reason: *new(string), CheckedAt: *new(time.Time), Checks: *new(uint64), BadChecks: *new(uint64), CheckTook: *new(time.Duration), LastError: *new(string), EjectedUntil: *new(time.Time), Ejections: *new(uint64), LastErrorAt: *new(time.Time), Counters: *new(lbcore.BackendCounters)}
	_ = lbcore.BackendTLS{RootCAs: *new(*x509.CertPool), ServerName: *new(string), Certificates: *new([]tls.Certificate), MinVersion: *new(uint16), Unverified: *new(bool)}
	_ = lbcore.CheckConfig{Question: *new(check.Question), TLS: *new(*lbcore.BackendTLS), Plain: *new(bool), Interval: *new(time.Duration), Jitter: *new(int), Timeout: *new(time.Duration), Rise: *new(int), Fall: *new(int), Checker: *new(lbcore.Checker)}
	var _ lbcore.Checker
	var _ func(lbcore.Checker, context.Context, netip.AddrPort) error = lbcore.Checker.Check
	_ = lbcore.ClientCerts(*new(string))
	_ = lbcore.Config{Loops: *new(int), Progress: *new([]uint64), MaxConns: *new(int), Log: *new(*slog.Logger)}
	_ = lbcore.ConnCounts{Total: *new(int64), InFlight: *new(int64), Tunnels: *new(int64)}
	_ = lbcore.ErrorPage{Type: *new(string), Body: *new([]byte)}
	_ = lbcore.FrontendConfig{Name: *new(string), Listeners: *new([]int), Pool: *new(string), Limits: *new(lbcore.Limits), Timeouts: *new(lbcore.FrontendTimeouts), Forwarded: *new(string), Trusted: *new([]netip.Prefix), Via: *new(string), Mode: *new(lbcore.Mode), SNI: *new([]lbcore.SNIRoute), AcceptProxy: *new([]netip.Prefix), MaxConn: *new(int), Sources: *new(lbcore.SourceLimits), TLS: *new(*lbcore.TLSConfig), HTTP2: *new(lbcore.HTTP2Config), RedirectHTTPS: *new(int), Rules: *new([]route.Rule), AccessLog: *new(lbcore.AccessLog), ErrorPages: *new(map[int]lbcore.ErrorPage), ResponseHeaders: *new([][2]string)}
	_ = lbcore.FrontendCounters{Accepted: *new(uint64), Current: *new(int64), Tunnels: *new(int64), Requests: *new(uint64), Responses: *new([6]uint64), Retries: *new(uint64), BytesIn: *new(uint64), BytesOut: *new(uint64), Latency: *new(lbcore.Histogram), Errors: *new(lbcore.FrontendErrors), TLS: *new(lbcore.TLSCounters), HTTP2: *new(lbcore.HTTP2Counters)}
	_ = lbcore.FrontendErrors{BadRequest: *new(uint64), LargeBody: *new(uint64), NoRule: *new(uint64), NoBackend: *new(uint64), BadGateway: *new(uint64), Timeout: *new(uint64), HeaderTime: *new(uint64), Aborted: *new(uint64), Cut: *new(uint64), BadProxy: *new(uint64), QueueFull: *new(uint64), QueueTime: *new(uint64), BadHello: *new(uint64), SourceDenied: *new(uint64), SourceRate: *new(uint64), SourceConns: *new(uint64), Full: *new(uint64)}
	_ = lbcore.FrontendSnapshot{Name: *new(string), Pool: *new(string), Counters: *new(lbcore.FrontendCounters), Rules: *new([]lbcore.RuleSnapshot)}
	_ = lbcore.FrontendTimeouts{Handshake: *new(time.Duration), Header: *new(time.Duration), Idle: *new(time.Duration), Client: *new(time.Duration), HalfClose: *new(time.Duration), Tunnel: *new(time.Duration)}
	_ = lbcore.HTTP2Config{TLS: *new(bool), H2C: *new(bool), MaxStreams: *new(int), StreamWindow: *new(int), Window: *new(int)}
	_ = lbcore.HTTP2Counters{Connections: *new(uint64), Current: *new(int64), Streams: *new(uint64), Refused: *new(uint64), ResetsIn: *new(uint64), ResetsOut: *new(uint64), Leaves: *new(uint64), Protocol: *new(uint64), Floods: *new(lbcore.HTTP2Floods)}
	_ = lbcore.HTTP2Floods{Resets: *new(uint64), Frames: *new(uint64), Headers: *new(uint64)}
	_ = lbcore.Hash{}
	var _ func(*lbcore.Hash, []*lbcore.Backend, uint64) *lbcore.Backend = (*lbcore.Hash).Pick
	_ = lbcore.HashConfig{On: *new(lbcore.HashOn), Header: *new(string), BalanceFactor: *new(int)}
	_ = lbcore.HashOn(*new(string))
	_ = lbcore.Histogram{Counts: *new([90]uint64), Sum: *new(time.Duration)}
	var _ func(*lbcore.Histogram, *lbcore.Histogram) = (*lbcore.Histogram).Add
	var _ func(*lbcore.Histogram) uint64 = (*lbcore.Histogram).Count
	var _ func(*lbcore.Histogram, float64) time.Duration = (*lbcore.Histogram).Quantile
	_ = lbcore.Lease{}
	var _ func(*lbcore.Lease) *lbcore.Backend = (*lbcore.Lease).Backend
	var _ func(*lbcore.Lease, error) = (*lbcore.Lease).Done
	_ = lbcore.LeastConn{}
	var _ func(*lbcore.LeastConn, []*lbcore.Backend, uint64) *lbcore.Backend = (*lbcore.LeastConn).Pick
	_ = lbcore.Limits{Head: *new(int), Body: *new(int64), MinRate: *new(int)}
	_ = lbcore.LogFormat(*new(string))
	_ = lbcore.Mode(*new(string))
	_ = lbcore.OutlierConfig{Consecutive5xx: *new(int), ConsecutiveErrors: *new(int), EjectionTime: *new(time.Duration), MaxEjectionTime: *new(time.Duration), MaxEjected: *new(int)}
	var _ lbcore.Policy
	var _ func(lbcore.Policy, []*lbcore.Backend, uint64) *lbcore.Backend = lbcore.Policy.Pick
	_ = lbcore.Pool{}
	var _ func(*lbcore.Pool, uint64, ...*lbcore.Backend) (*lbcore.Lease, error) = (*lbcore.Pool).Acquire
	var _ func(*lbcore.Pool) string = (*lbcore.Pool).Name
	var _ func(*lbcore.Pool, []lbcore.BackendConfig) error = (*lbcore.Pool).Set
	_ = lbcore.PoolConfig{Name: *new(string), Policy: *new(string), Hash: *new(lbcore.HashConfig), Check: *new(lbcore.CheckConfig), Timeouts: *new(lbcore.PoolTimeouts), Sticky: *new(*lbcore.StickyConfig), SlowStart: *new(time.Duration), MaxConn: *new(int), Queue: *new(*int), QueueTimeout: *new(time.Duration), PanicThreshold: *new(int), Retries: *new(*int), RetryBudget: *new(*lbcore.RetryBudget), Outlier: *new(lbcore.OutlierConfig), SendProxy: *new(int), Protocol: *new(lbcore.Protocol), TLS: *new(*lbcore.BackendTLS), MaxIdle: *new(int)}
	_ = lbcore.PoolCounters{Requests: *new(uint64), Responses: *new([6]uint64), NoBackend: *new(uint64), Retries: *new(uint64), RetriesRefused: *new(uint64), EjectionsRefused: *new(uint64), Queued: *new(uint64), QueueFull: *new(uint64), QueueTimeout: *new(uint64), Sticky: *new(lbcore.StickyCounters), Latency: *new(lbcore.Histogram)}
	_ = lbcore.PoolSnapshot{Name: *new(string), Policy: *new(string), Up: *new(int), Waiting: *new(int64), OnBackup: *new(bool), Panic: *new(bool), Backends: *new([]lbcore.BackendSnapshot), Counters: *new(lbcore.PoolCounters)}
	_ = lbcore.PoolTimeouts{Connect: *new(time.Duration), Server: *new(time.Duration), Idle: *new(time.Duration)}
	_ = lbcore.Protocol(*new(string))
	_ = lbcore.Proxy{}
	var _ func(*lbcore.Proxy) uint64 = (*lbcore.Proxy).Answered
	var _ func(*lbcore.Proxy) <-chan struct{} = (*lbcore.Proxy).Changes
	var _ func(*lbcore.Proxy) lbcore.ConnCounts = (*lbcore.Proxy).Connections
	var _ func(*lbcore.Proxy) = (*lbcore.Proxy).Drain
	var _ func(*lbcore.Proxy) int64 = (*lbcore.Proxy).DrainingRequests
	var _ func(*lbcore.Proxy, string) *lbcore.Pool = (*lbcore.Proxy).Pool
	var _ func(*lbcore.Proxy) = (*lbcore.Proxy).Recheck
	var _ func(*lbcore.Proxy) = (*lbcore.Proxy).Resume
	var _ func(*lbcore.Proxy, context.Context) error = (*lbcore.Proxy).Run
	var _ func(*lbcore.Proxy, *os.File) = (*lbcore.Proxy).SetAccessLog
	var _ func(*lbcore.Proxy, []lbcore.FrontendConfig) error = (*lbcore.Proxy).SetFrontends
	var _ func(*lbcore.Proxy, []lbcore.PoolConfig) error = (*lbcore.Proxy).SetPools
	var _ func(*lbcore.Proxy) lbcore.Snapshot = (*lbcore.Proxy).Snapshot
	var _ func(*lbcore.Proxy) = (*lbcore.Proxy).StartAccepting
	var _ func(*lbcore.Proxy) = (*lbcore.Proxy).StopAccepting
	var _ func(*lbcore.Proxy, []lbcore.PoolConfig, []lbcore.FrontendConfig) error = (*lbcore.Proxy).Validate
	_ = lbcore.Random{}
	var _ func(*lbcore.Random, []*lbcore.Backend, uint64) *lbcore.Backend = (*lbcore.Random).Pick
	_ = lbcore.RetryBudget{Percent: *new(int), PerSecond: *new(int)}
	_ = lbcore.RoundRobin{}
	var _ func(*lbcore.RoundRobin, []*lbcore.Backend, uint64) *lbcore.Backend = (*lbcore.RoundRobin).Pick
	_ = lbcore.RuleSnapshot{Name: *new(string), Requests: *new(uint64), Limited: *new(uint64)}
	_ = lbcore.SNIRoute{Names: *new([]string), Pool: *new(string)}
	_ = lbcore.Snapshot{Frontends: *new([]lbcore.FrontendSnapshot), Pools: *new([]lbcore.PoolSnapshot), AccessLog: *new(lbcore.AccessLogCounters)}
	_ = lbcore.SourceLimits{Allow: *new([]netip.Prefix), Deny: *new([]netip.Prefix), Rate: *new(*route.Rate), MaxConn: *new(int), Prefix6: *new(int), Remembered: *new(int)}
	_ = lbcore.State(*new(string))
	_ = lbcore.StickyConfig{Cookie: *new(string), Secrets: *new([][]byte), MaxAge: *new(time.Duration), SameSite: *new(string)}
	_ = lbcore.StickyCounters{Kept: *new(uint64), Lost: *new(uint64), New: *new(uint64)}
	_ = lbcore.TLSConfig{Certificates: *new([]tls.Certificate), StrictSNI: *new(bool), MinVersion: *new(uint16), CipherSuites: *new([]uint16), ClientCerts: *new(lbcore.ClientCerts), ClientCAs: *new(*x509.CertPool), ClientCAsID: *new(string), TicketSecrets: *new([][]byte)}
	_ = lbcore.TLSCounters{Handshakes: *new(uint64), Resumed: *new(uint64), Failed: *new(lbcore.TLSFailures)}
	_ = lbcore.TLSFailures{Timeout: *new(uint64), Gone: *new(uint64), NotTLS: *new(uint64), NoCommon: *new(uint64), UnknownName: *new(uint64), Certificate: *new(uint64), Refused: *new(uint64), Other: *new(uint64)}
	var _ func(*lbcore.TLSFailures) uint64 = (*lbcore.TLSFailures).Total
	var _ func(int) time.Duration = lbcore.HistogramBound
	var _ func(lbcore.Config) (*lbcore.Proxy, error) = lbcore.New
	var _ error = lbcore.ErrNoBackend
	_ = lbcore.ClientCertsNone
	_ = lbcore.ClientCertsOptional
	_ = lbcore.ClientCertsRequired
	_ = lbcore.DefaultH2Stream
	_ = lbcore.DefaultH2Window
	_ = lbcore.DefaultMinRate
	_ = lbcore.DefaultQueue
	_ = lbcore.DefaultRetries
	_ = lbcore.DefaultWeight
	_ = lbcore.ForwardedBoth
	_ = lbcore.ForwardedNone
	_ = lbcore.ForwardedStandard
	_ = lbcore.ForwardedX
	_ = lbcore.HashHeader
	_ = lbcore.HashPath
	_ = lbcore.HashSource
	_ = lbcore.HistogramBuckets
	_ = lbcore.LogHAProxy
	_ = lbcore.LogJSON
	_ = lbcore.LogNone
	_ = lbcore.MaxAcceptProxy
	_ = lbcore.MaxCertificates
	_ = lbcore.MaxErrorPage
	_ = lbcore.MaxH2Streams
	_ = lbcore.MaxH2Window
	_ = lbcore.MaxLoops
	_ = lbcore.MaxMaxConn
	_ = lbcore.MaxNetworks
	_ = lbcore.MaxQueue
	_ = lbcore.MaxRuleFields
	_ = lbcore.MaxSNIRoutes
	_ = lbcore.MaxSample
	_ = lbcore.MaxTrusted
	_ = lbcore.MaxVia
	_ = lbcore.MaxWeight
	_ = lbcore.MinH2Window
	_ = lbcore.ModeHTTP
	_ = lbcore.ModeTCP
	_ = lbcore.ProtocolHTTP1
	_ = lbcore.ProtocolHTTP2
	_ = lbcore.StateDown
	_ = lbcore.StateDrain
	_ = lbcore.StateUp
}

// The first release had a window of 1 MiB and allowed 1000 rules. Both were raised in the second, and users of that
// depend on the higher values.
func TestReleasedLimitsKeepTheirValues(t *testing.T) {
	if lbcore.DefaultH2Window != 8<<20 || route.MaxRules != 10_000 {
		t.Errorf("DefaultH2Window is %d, MaxRules %d", lbcore.DefaultH2Window, route.MaxRules)
	}
}
