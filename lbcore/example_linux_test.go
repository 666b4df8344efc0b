package lbcore_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/check"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// A proxy passes a request on to a backend.
func Example() {
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, r.URL.Path, "for", r.Header.Get("X-Forwarded-For"))
	}))
	defer app.Close()
	backend := lbcore.BackendConfig{ID: "app", Addr: netip.MustParseAddrPort(app.Listener.Addr().String())}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	exitOn(err)
	proxy, err := lbcore.New(lbcore.Config{Loops: 1})
	exitOn(err)
	exitOn(proxy.SetPools([]lbcore.PoolConfig{{Name: "web"}}))
	exitOn(proxy.Pool("web").Set([]lbcore.BackendConfig{backend}))
	exitOn(proxy.SetFrontends([]lbcore.FrontendConfig{{Name: "http", NetListeners: []net.Listener{listener}, Pool: "web"}}))
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- proxy.Run(ctx) }()
	defer func() { stop(); <-ended }()

	for proxy.Snapshot().Pools[0].Up == 0 { // until the first check has passed
		<-proxy.Changes()
	}
	printResponse(http.Get("http://" + listener.Addr().String() + "/hello"))
	// Output: /hello for 127.0.0.1
}

// This pool has the defaults of the tandem command, and an HTTP check.
func ExamplePoolConfig() {
	pool := lbcore.PoolConfig{
		Name:        "web",
		Retries:     new(2),
		RetryBudget: &lbcore.RetryBudget{Percent: 20, PerSecond: 10},
		RestartWait: 3 * time.Second,
		Check:       lbcore.CheckConfig{Jitter: 10, Question: check.Question{Kind: check.HTTP, Path: "/healthz"}},
	}
	_, addr, stop := serveExample(lbcore.FrontendConfig{Name: "http", Pool: "web"}, pool)
	defer stop()
	printResponse(http.Get("http://" + addr + "/hello"))
	// Output: web got /hello
}

// The first rule that fits a request decides. A request that fits none goes to the frontend's Pool.
func ExampleFrontendConfig_rules() {
	frontend := lbcore.FrontendConfig{Name: "http", Pool: "web", Rules: []route.Rule{
		{Name: "api", Prefixes: []string{"/api"}, Pool: "api", ReplacePrefix: "/"},
		{Name: "closed", Prefixes: []string{"/admin"}, Status: http.StatusForbidden},
	}}
	_, addr, stop := serveExample(frontend, lbcore.PoolConfig{Name: "web"}, lbcore.PoolConfig{Name: "api"})
	defer stop()
	for _, path := range []string{"/api/items", "/admin", "/about"} {
		printResponse(http.Get("http://" + addr + path))
	}
	// Output:
	// api got /items
	// 403 Forbidden
	// web got /about
}

// A frontend ends TLS, and offers HTTP/2. A real program gets its certificate from [tls.LoadX509KeyPair].
func ExampleTLSConfig() {
	issuer := httptest.NewUnstartedServer(nil) // it has a certificate, and a client that trusts it
	issuer.EnableHTTP2 = true
	issuer.StartTLS()
	defer issuer.Close()

	frontend := lbcore.FrontendConfig{
		Name: "https", Pool: "web",
		TLS:   &lbcore.TLSConfig{Certificates: []tls.Certificate{issuer.TLS.Certificates[0]}},
		HTTP2: lbcore.HTTP2Config{TLS: true},
	}
	_, addr, stop := serveExample(frontend, lbcore.PoolConfig{Name: "web"})
	defer stop()
	response, err := issuer.Client().Get("https://" + addr + "/hello")
	printResponse(response, err)
	fmt.Println(response.Proto)
	// Output:
	// web got /hello
	// HTTP/2.0
}

// A program stops without breaking a request. An idle client may keep its connection for long, so the wait has a limit.
func ExampleProxy_Drain() {
	proxy, addr, stop := serveExample(lbcore.FrontendConfig{Name: "http", Pool: "web"}, lbcore.PoolConfig{Name: "web"})
	printResponse(http.Get("http://" + addr + "/before")) // the client keeps its connection

	proxy.Drain()
	printResponse(http.Get("http://" + addr + "/during")) // this response closes it
	for limit := time.Now().Add(time.Minute); proxy.Connections().Total > 0 && time.Now().Before(limit); {
		time.Sleep(10 * time.Millisecond)
	}
	fmt.Println("connections:", proxy.Connections().Total)
	stop() // it ends the context of Run
	// Output:
	// web got /before
	// web got /during
	// connections: 0
}

// serveExample does what the package's example does, with one app for each pool.
func serveExample(f lbcore.FrontendConfig, pools ...lbcore.PoolConfig) (_ *lbcore.Proxy, addr string, stop func()) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	exitOn(err)
	f.NetListeners = []net.Listener{listener}
	proxy, err := lbcore.New(lbcore.Config{Loops: 1})
	exitOn(err)
	exitOn(proxy.SetPools(pools))
	exitOn(proxy.SetFrontends([]lbcore.FrontendConfig{f}))
	ctx, cancel := context.WithCancel(context.Background())
	for _, pool := range pools {
		app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintln(w, pool.Name, "got", r.URL.Path)
		}))
		context.AfterFunc(ctx, app.Close)
		backend := lbcore.BackendConfig{ID: "app", Addr: netip.MustParseAddrPort(app.Listener.Addr().String())}
		exitOn(proxy.Pool(pool.Name).Set([]lbcore.BackendConfig{backend}))
	}
	ended := make(chan error)
	go func() { ended <- proxy.Run(ctx) }()
	for proxy.UncheckedBackend() != "" {
		<-proxy.Changes()
	}
	return proxy, listener.Addr().String(), func() { cancel(); exitOn(<-ended) }
}

func printResponse(response *http.Response, err error) {
	exitOn(err)
	defer response.Body.Close()
	_, err = io.Copy(os.Stdout, response.Body)
	exitOn(err)
}

func exitOn(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
