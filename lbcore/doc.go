// Package lbcore is the proxy core. It takes HTTP requests and TCP connections from listening sockets that the
// caller has made, picks a backend, and streams the response back.
//
// # What it promises
//
//   - Run to completion. Each of the [Config].Loops is one locked OS thread with its own epoll, listeners,
//     client and backend sockets, buffers, timers and counters. Loops share nothing that is written for each
//     request. In steady state, a request takes no contended lock and allocates nothing. Limits by source and a
//     backend's MaxConn are the exceptions, since they hold for all loops together.
//
//   - A stuck loop gets no new clients: within about a tenth of a second, the others accept from its listeners
//     too. The clients that it has must wait until it goes on or ends.
//
//   - Bounded memory. An idle connection holds no buffer. A stalled one holds at most 72 KiB per direction, and
//     64 KiB of requests sent ahead. Bodies of any size are streamed both ways; a side that writes faster than
//     the other reads has to wait. Bodies with a length are spliced from 32 KiB on, in at most 64 pipes of 1
//     MiB per loop; further ones are copied.
//
//   - Bounded time. Each phase of a connection has its timeout. There is also a lowest rate at which a client
//     may send a body or take a response.
//
//   - Strict HTTP (RFC 9112, RFC 9113). A message that two parsers could read differently is refused (400, 413,
//     414, 431, 501, 505), and the connection is closed.
//
//   - What a client says about itself in Forwarded or X-Forwarded-* is removed, unless it is a proxy in
//     [FrontendConfig].Trusted.
//
//   - [SourceLimits] and rules can limit what a source may do. The counts are in tables of fixed size, which
//     forget the source that has asked least: see internal/limit.
//
//   - A request is sent again only when no backend can have acted upon it, or when it may be repeated (RFC
//     9110, 9.2.2): see retry.go.
//
//   - A drain breaks nothing. [Proxy.Drain] ends each connection after a response that says so. It never closes
//     an idle one, since the client's next request may be on its way.
//
//   - A set is complete. [Proxy.SetFrontends], [Proxy.SetPools] and [Pool.Set] take everything that there is to
//     be. What stays keeps its state, and what is left out first ends its requests in flight. Each may be
//     called at any time, also before Run.
//
//   - TLS with clients and backends is crypto/tls, which runs on the loops. Only the handshake runs in a
//     goroutine, at most 1000 per loop for clients. Encrypted bytes that the socket does not take stay below 64
//     KiB per direction. Sessions can be resumed on each balancer with the same secret: see tls.go.
//
//   - HTTP/2 with clients and backends (RFC 9113). On the inside, each stream is an HTTP/1.1 connection with
//     one request, so that every rule, limit, counter and timeout is the same. A client's windows bound how
//     much of its bodies the proxy holds. A client that causes too much work is disconnected. See internal/h2.
//
//   - HTTP/3 is spoken by quic-go, in goroutines. Each connection becomes an HTTP/2 connection inside the
//     process. See internal/h3.
//
//   - A TCP frontend passes bytes on as they are, and the server may speak first. It may route by the server
//     name in a TLS ClientHello without terminating TLS.
//
//   - A PROXY header is read only from trusted networks.
//
// # How to use it
//
//	p, err := lbcore.New(lbcore.Config{Log: log})
//	err = p.SetPools([]lbcore.PoolConfig{{Name: "web"}})
//	err = p.SetFrontends([]lbcore.FrontendConfig{{Name: "http", NetListeners: []net.Listener{listener}, Pool: "web"}})
//	p.Pool("web").Set([]lbcore.BackendConfig{{ID: "s1", Addr: addr}})
//	err = p.Run(ctx) // until ctx ends
//
// GOMAXPROCS must be at least Loops+1, since each loop occupies a thread; Run raises it if it is lower.
//
// # Ownership
//
// [Proxy.Run] starts one goroutine per loop and one checker, and returns when all have ended. A loop owns its
// connections, and learns everything else by messages. The checker owns the health of all backends; loops only
// report to it. What a loop reads about a pool is an immutable view behind one atomic pointer.
//
// # Map of the files
//
// The names below omit "_linux.go" and ".go". Where both files exist, the portable one has the settings and decisions,
// and the Linux one has the code that runs on a loop. A request passes these files in order:
//
//	listener            accepts the connection
//	client, transport   read and write it, with TLS or without
//	exchange, request   hold the state of one request, and prepare its head for the backend
//	filter, filter_*    route it, and may refuse or answer it
//	policy, queue       pick a backend, or wait until one has room
//	attempt, upstream   send it on a new or a kept connection
//	retry               decides what follows a failed attempt
//	response, relay     pass the response and the bodies on
//	tunnel              carries TCP and upgraded connections
//	outcome, accesslog  count and log the result
//
// The other files, by subject:
//
//	public API          proxy, config, frontend, netlistener, snapshot
//	event loops         engine, engine_other, stop
//	pools               pool, backend, servers, sticky, failback, retry_budget, prefork
//	health of backends  health, check, checker, checkshared, checksockets, outlier, silence
//	HTTP/2 and HTTP/3   protocols, http2client, http2upstream, http3
//	TLS                 tls, tlshosts, tlsname, tlslog, acme
//	filters' settings   filters, rules, cors, compress
//	authentication      auth, forwardauth, subrequest
//	limits on clients   sources, keyrate, counts
//	headers             fields, forwarded, format, tracing
//	memory              memory, readahead, sweep
//	slow or lost peers  delivery, keepalive
//
// # Filters
//
// Before a backend sees a request, it passes a list of filters, which is built for each rule when the frontend is
// configured. A filter lets the request proceed, responds itself, or suspends it until a result is there. The first
// filter that responds decides. filter_linux.go lists them in their order.
//
// # Choices
//
//   - Expect: 100-continue is forwarded to the backend, and its interim responses (every 1xx except 101) to the
//     client: only the backend knows whether it wants the body. If a backend never answers it, it gets the body
//     when the client sends that anyway (RFC 9110, 10.1.1).
//   - A backend is suspected quickly, and condemned slowly: see health.go. A backend that is down gets no new
//     requests, but keeps those that it has acknowledged for as long as its host lives.
//   - Upgrade is forwarded, but never to HTTP/2 (h2c): requests inside it would bypass every rule. A tunnel
//     begins when the backend has the whole request and responds 101 with a protocol that was asked for; any
//     other 101 becomes a 502. Each direction ends by itself; a reset on one side resets the other.
//   - A client may close its sending side while it waits, as tools such as `nc` do. It then waits for at most
//     [FrontendTimeouts].HalfClose. After that, its request counts as aborted, and the backend's connection is
//     closed. A reset aborts at once.
//   - A client or backend may end its TLS connection without close_notify. In a tunnel, or if the framing shows
//     that the message is whole, this is an orderly end. A body that ends with the backend's connection counts
//     as cut off then (RFC 9112, 9.8).
//   - Trailers of a response are passed on, and those of a request to a backend that speaks HTTP/2. They are dropped
//     if the message has a Content-Length, or the client speaks HTTP/1.0. A body that ends with the backend's
//     connection is framed as chunked for HTTP/1.1 clients.
//
// The engine needs Linux. Elsewhere the package compiles, its pure parts work, and [New] returns an error.
package lbcore
