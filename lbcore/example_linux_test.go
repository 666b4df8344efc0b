package lbcore_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"

	"github.com/tandem-lb/tandem/lbcore"
)

// A proxy passes a request on to a backend.
func Example() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, r.URL.Path, "for", r.Header.Get("X-Forwarded-For"))
	}))
	defer app.Close()

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	proxy, err := lbcore.New(lbcore.Config{Loops: 1})
	check(err)
	check(proxy.SetPools([]lbcore.PoolConfig{{Name: "web"}}))
	check(proxy.Pool("web").Set([]lbcore.BackendConfig{{ID: "app", Addr: netip.MustParseAddrPort(app.Listener.Addr().String())}}))
	check(proxy.SetFrontends([]lbcore.FrontendConfig{{Name: "http", NetListeners: []net.Listener{listener}, Pool: "web"}}))
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- proxy.Run(ctx) }()
	defer func() { stop(); <-ended }()

	for proxy.Snapshot().Pools[0].Backends[0].State != lbcore.StateUp { // until its first check has passed
		<-proxy.Changes()
	}
	response, err := http.Get("http://" + listener.Addr().String() + "/hello")
	check(err)
	defer response.Body.Close()
	io.Copy(os.Stdout, response.Body)
	// Output: /hello for 127.0.0.1
}
