// Package lbcore is a reverse proxy and load balancer for HTTP and TCP, with health checks and retries. It needs Linux;
// elsewhere it compiles, and [New] returns an error.
//
// # Use
//
// Make a [Proxy], give it pools, their backends and frontends, and run it. The package's example is a whole program.
//
//	listener, err := net.Listen("tcp", ":8080")
//	proxy, err := lbcore.New(lbcore.Config{})
//	err = proxy.SetPools([]lbcore.PoolConfig{{Name: "web"}})
//	err = proxy.Pool("web").Set([]lbcore.BackendConfig{{ID: "app1", Addr: addr}})
//	err = proxy.SetFrontends([]lbcore.FrontendConfig{{Name: "http", NetListeners: []net.Listener{listener}, Pool: "web"}})
//	err = proxy.Run(ctx) // until ctx ends
//
// Each of the three setters replaces the whole set, and may be called at any time and from any goroutine. A pool,
// backend or frontend that stays in the set keeps its state. One that is left out first finishes its requests. A
// backend gets requests once it has passed its first health check.
//
// A zero field means its default. The defaults of [PoolConfig] differ from those of the tandem command: requests do not
// wait for an app that restarts, and no budget limits the retries. The documentation of PoolConfig names the values
// that the command uses.
//
// Ending ctx cuts the open connections. To stop without loss, first call [Proxy.Drain], and wait until the total of
// [Proxy.Connections] is 0 or your deadline has passed.
//
// # Terms
//
//   - A frontend accepts clients on its listeners. Its rules choose a pool for each request, and its filters may refuse
//     or change the request. Package [route] declares both.
//   - A pool is a named set of backends, with one balancing policy and one health check. Package [check] declares what a
//     check asks.
//   - A backend is one running app. It is up or down as its checks say, and suspect while an answer is overdue.
//   - An attempt sends a request to one backend. A retry is a further attempt.
//   - A tunnel is a connection whose bytes pass unchanged: a WebSocket, or any connection of [ModeTCP].
//   - To drain is to take no new work, and let the work under way finish.
//   - A source is a client's address, or its IPv6 network, as rate and connection limits count it.
//   - A loop is a thread that serves connections. A Proxy has [Config].Loops of them.
//   - The selected backend ("Present" in the API) is the only one that gets connections, if a pool's [Failback] asks for that.
//
// # Methods by task
//
// Most programs need only these methods of [Proxy]:
//
//   - Configure: [Proxy.SetPools], [Proxy.Pool] with [Pool.Set], [Proxy.SetFrontends], [Proxy.Validate].
//   - Serve: [Proxy.Run].
//   - Observe: [Proxy.Snapshot], [Proxy.Changes], [Proxy.Connections], [Proxy.SetAccessLog], [Proxy.CopyAccessLog].
//   - Stop without loss: [Proxy.Drain], [Proxy.Resume].
//
// The others serve a proxy that is one of several, as in the tandem command:
//
//   - Move an address to another host: [Proxy.DrainTo], [Proxy.ProbeClients], [Proxy.PingClients], [Proxy.CloseHTTP3],
//     [Proxy.Recheck], and [Config].IdleChanges.
//   - Pass the listeners to another process: [Proxy.StopAccepting], [Proxy.StartAccepting], [Proxy.UncheckedBackend].
//   - Share the counts of rate and connection limits: [Proxy.CollectSpent], [Proxy.CollectBuckets],
//     [Proxy.LowerBuckets], [Proxy.CollectOpen], [Proxy.SetOpenElsewhere], [Proxy.SourceLimitIDs].
//   - Agree on the selected backend: [Pool.SetPeerView], [Pool.Succeed].
//   - Observe often, or thousands of backends: [Proxy.Summary] with [Pool.Backends], or for thousands of pools
//     [Proxy.SnapshotWithoutPools] with [Proxy.Pools] and [Pool.Summary]; [Proxy.Answered],
//     [Proxy.DrainingRequests], [Proxy.MemoryLow], [Proxy.FilesLow], [Proxy.FilesExhausted], [Proxy.Shortage].
//   - Carry out an operator's commands: [Proxy.SetMaxConn], [Proxy.CheckNow], [Pool.SetMaintenance], [Pool.KeepShare].
//
// [Pool.Acquire] picks a backend for traffic that the caller carries itself, such as UDP.
//
// # Guarantees
//
//   - A request is sent again only if no backend can have acted upon it, or if it only reads (RFC 9110, 9.2.1).
//   - Queued requests go on in the order of their arrival, unless one must wait for a particular backend.
//   - A backend connection on which bytes may be left over serves no other client.
//   - A drain breaks nothing. It ends each connection after a response that says so, and never closes an idle one,
//     since the client's next request may be on its way.
//   - A request that two parsers could read differently is refused, and its connection is closed. An untidy message
//     with only one meaning goes on in clean form.
//   - What a client says about itself in Forwarded or X-Forwarded-* is removed, unless it is a proxy in
//     [FrontendConfig].Trusted. A PROXY header is read only from the networks in AcceptProxy.
//   - Rules, limits, counters and timeouts are the same for HTTP/1.1, 2 and 3.
//   - Time is bounded. Each phase of a connection has its timeout, and a client must keep up a lowest rate.
//   - Memory is bounded. An idle connection holds no buffer. Bodies of any size are streamed both ways, and the faster
//     side waits for the slower one. [Config].Memory sets a budget for all connections together.
//   - In steady state, a request allocates nothing and takes no contended lock. Limits by source and a backend's MaxConn
//     are the exceptions, since they hold for all loops together.
//   - If a loop is stuck, the others accept its new clients within about a tenth of a second.
//
// Each loop occupies a thread, so Run raises GOMAXPROCS to Loops+1 if it is lower.
//
// # Details of the protocols
//
//   - Expect: 100-continue is forwarded to the backend, and its interim responses (every 1xx except 101) to the
//     client: only the backend knows whether it wants the body. A backend that ignores Expect gets the body
//     when the client stops waiting and sends it anyway (RFC 9110, 10.1.1).
//   - A backend is suspected quickly, and declared down slowly. A backend that is down gets no new
//     requests, but keeps those that it has acknowledged for as long as its host lives.
//   - Upgrade is forwarded, but never to HTTP/2 (h2c): requests inside it would bypass every rule. A tunnel
//     begins when the backend has the whole request and responds 101 with a protocol that was asked for; any
//     other 101 becomes a 502. Each direction ends by itself; a reset on one side resets the other.
//   - A client may close its sending side while it waits, as tools such as `nc` do. It then waits for at most
//     [FrontendTimeouts].HalfClose. After that, its request counts as aborted, and the backend's connection is
//     closed. A reset aborts at once. If the backend has a limit, the request keeps its place until the backend is done.
//   - A client or backend may end its TLS connection without close_notify. This is an orderly end, as without TLS,
//     also of a body that has no length. A reset, or an end in the middle of a TLS record, is not.
//   - A backend with TLS 1.2 may renegotiate, except with HTTP/2. A client may not.
//   - Trailers of a response are passed on, and those of a request to a backend that speaks HTTP/2. They are dropped
//     if the client speaks HTTP/1.0, or if it speaks HTTP/1.1 and the response has a Content-Length. A body that ends
//     with the backend's connection is framed as chunked for HTTP/1.1 clients.
package lbcore

// The rest of this file is for those who change the package.
//
// Each loop is one locked thread with its own epoll, listeners, sockets, buffers, timers and counters. A stalled
// connection holds at most 72 KiB per direction, and 64 KiB of requests sent ahead. Bodies with a length are spliced.
//
// TLS is crypto/tls, which runs on the loops. Only a handshake runs in a goroutine. Internally, each HTTP/2 stream is
// translated into an HTTP/1.1 connection with one request (internal/h2), and each HTTP/3 connection into an HTTP/2
// connection (internal/h3).
//
// Ownership
//
// Proxy.Run starts one goroutine per loop and one checker, and returns when all have ended. A loop owns its
// connections, and learns everything else by messages. The checker owns the health of all backends; loops only
// report to it. What a loop reads about a pool is an immutable view behind one atomic pointer.
//
// Map of the files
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
//	reuse               decides whether that connection may serve another client
//	retry               decides what follows a failed attempt
//	response, relay     pass the response and the bodies on
//	tunnel              carries TCP and upgraded connections
//	outcome, accesslog  count and log the result
//	cause, loglimit     explain a failure to the operator
//
// The other files, by subject:
//
//	public API          proxy, config, frontend, netlistener, snapshot
//	event loops         engine, engine_other, stop
//	pools               pool, backend, servers, sticky, failback, finishing, retry_budget, prefork
//	overload            limit, foundlimit, queuelane, queuefair, orphan
//	health of backends  health, check, checker, checkshared, checksockets, outlier, silence
//	HTTP/2 and HTTP/3   protocols, http2client, http2upstream, http3
//	TLS                 tls, tlshosts, tlsname, tlslog, tlscause, acme
//	filters' settings   filters, rules, cors, compress
//	authentication      auth, forwardauth, subrequest
//	limits on clients   sources, keyrate, counts
//	headers             fields, forwarded, format, tracing
//	memory              memory, readahead, sweep
//	slow or lost peers  delivery, keepalive
//
// Filters
//
// Before a backend sees a request, it passes a list of filters, which is built for each rule when the frontend is
// configured. A filter lets the request proceed, responds itself, or suspends it until a result is there. The first
// filter that responds decides. filter_linux.go lists them in their order.
