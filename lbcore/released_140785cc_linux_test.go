package lbcore_test

import (
	"iter"
	"log/slog"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/check"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// What release 140785cc exports beyond the earlier releases, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	_ = lbcore.AccessLog{Format: *new(lbcore.LogFormat), Line: *new(string), Sample: *new(int)}
	_ = lbcore.BackendConfig{ID: *new(string), Addr: *new(netip.AddrPort), Name: *new(string), Socket: *new(string), Host: *new(string), Weight: *new(int), MaxConn: *new(int), Backup: *new(bool), Drain: *new(bool), StickyOnly: *new(bool), Unchecked: *new(bool), CheckPort: *new(uint16), Closed: *new(uint64)}
	_ = lbcore.CheckConfig{Question: *new(check.Question), TLS: *new(*lbcore.BackendTLS), Plain: *new(bool), Interval: *new(time.Duration), FastInterval: *new(time.Duration), DownInterval: *new(time.Duration), Jitter: *new(int), Timeout: *new(time.Duration), Rise: *new(int), Fall: *new(int), Checker: *new(lbcore.Checker)}
	_ = lbcore.Config{Loops: *new(int), Progress: *new([]uint64), MaxConns: *new(int), TotalMaxConns: *new(int), Memory: *new(func() lbcore.MemoryLimits), Log: *new(*slog.Logger)}
	var _ error = lbcore.ErrNotChecked
	_ = lbcore.FrontendConfig{Name: *new(string), Listeners: *new([]int), Pool: *new(string), Limits: *new(lbcore.Limits), Timeouts: *new(lbcore.FrontendTimeouts), Forwarded: *new(string), Trusted: *new([]netip.Prefix), Via: *new(string), Mode: *new(lbcore.Mode), SNI: *new([]lbcore.SNIRoute), PlainPool: *new(string), AcceptProxy: *new([]netip.Prefix), MaxConn: *new(int), Sources: *new(lbcore.SourceLimits), TLS: *new(*lbcore.TLSConfig), HTTP2: *new(lbcore.HTTP2Config), HTTP3: *new(*lbcore.HTTP3Config), Tracing: *new(*lbcore.Tracing), Proofs: *new(*lbcore.Proofs), Compression: *new(*lbcore.CompressionConfig), RedirectHTTPS: *new(int), Rules: *new([]route.Rule), Filters: *new([]route.Filter), Auth: *new([]lbcore.Auth), TrustedHeader: *new(string), AccessLog: *new(lbcore.AccessLog), ErrorPages: *new(map[int]lbcore.ErrorPage), ClientAddressHeader: *new(string), RequestIDHeader: *new(string), HostHeader: *new(string), RawPaths: *new(bool), ResponseHeaders: *new([][2]string)}
	_ = lbcore.Limits{Head: *new(int), Body: *new(int64), MinRate: *new(int), Fields: *new(int)}
	_ = lbcore.MemoryLimits{Budget: *new(int64), Available: *new(int64)}
	_ = lbcore.MemorySnapshot{Budget: *new(int64), Used: *new(int64), Low: *new(bool), Shed: *new(uint64)}
	var _ func(*lbcore.Pool) iter.Seq[*lbcore.BackendSnapshot] = (*lbcore.Pool).Backends
	_ = lbcore.PoolConfig{Name: *new(string), Policy: *new(string), Hash: *new(lbcore.HashConfig), Check: *new(lbcore.CheckConfig), Timeouts: *new(lbcore.PoolTimeouts), Sticky: *new(*lbcore.StickyConfig), SlowStart: *new(time.Duration), MaxConn: *new(int), Queue: *new(*int), QueueTimeout: *new(time.Duration), PanicThreshold: *new(int), Retries: *new(*int), RetryBudget: *new(*lbcore.RetryBudget), RetryDelay: *new(time.Duration), Outlier: *new(lbcore.OutlierConfig), OneBackup: *new(bool), CloseOnDown: *new(bool), ErrorPages: *new(map[int]lbcore.ErrorPage), SendProxy: *new(int), Protocol: *new(lbcore.Protocol), TLS: *new(*lbcore.BackendTLS), MaxIdle: *new(int)}
	_ = lbcore.PoolSnapshot{Name: *new(string), Policy: *new(string), Check: *new(string), Up: *new(int), Waiting: *new(int64), OnBackup: *new(bool), Panic: *new(bool), Backends: *new([]lbcore.BackendSnapshot), Counters: *new(lbcore.PoolCounters)}
	var _ func(*lbcore.Proxy, int) []lbcore.SourceCount = (*lbcore.Proxy).CollectBuckets
	var _ func(*lbcore.Proxy, int) []lbcore.SourceCount = (*lbcore.Proxy).CollectOpen
	var _ func(*lbcore.Proxy, int) []lbcore.SourceCount = (*lbcore.Proxy).CollectSpent
	var _ func(*lbcore.Proxy, func([]byte)) = (*lbcore.Proxy).CopyAccessLog
	var _ func(*lbcore.Proxy, []lbcore.SourceCount) = (*lbcore.Proxy).LowerBuckets
	var _ func(*lbcore.Proxy) bool = (*lbcore.Proxy).MemoryLow
	var _ func(*lbcore.Proxy, []lbcore.SourceCount) = (*lbcore.Proxy).SetOpenElsewhere
	var _ func(*lbcore.Proxy) []uint64 = (*lbcore.Proxy).SourceLimitIDs
	var _ func(*lbcore.Proxy) lbcore.Snapshot = (*lbcore.Proxy).Summary
	var _ func(*lbcore.Proxy) string = (*lbcore.Proxy).UncheckedBackend
	_ = lbcore.Snapshot{Frontends: *new([]lbcore.FrontendSnapshot), Pools: *new([]lbcore.PoolSnapshot), AccessLog: *new(lbcore.AccessLogCounters), Memory: *new(lbcore.MemorySnapshot)}
	_ = lbcore.SourceCount{Limit: *new(uint64), Source: *new([16]byte), Value: *new(int64)}
	_ = lbcore.StickyConfig{Cookie: *new(string), Secrets: *new([][]byte), MaxAge: *new(time.Duration), SameSite: *new(string), Secure: *new(string), Domain: *new(string), Scripts: *new(bool)}
}
