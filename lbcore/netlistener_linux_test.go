package lbcore_test

import (
	"crypto/tls"
	"net"
	"net/http"
	"runtime"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

func TestANetListenerServesUntilASetLeavesItOut(t *testing.T) {
	proxy, err := lbcore.New(lbcore.Config{Loops: 1})
	must(t, err)
	ended := make(chan error)
	go func() { ended <- proxy.Run(t.Context()) }()
	t.Cleanup(func() { must(t, <-ended) })
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)

	// A refused set must neither close the listener nor keep a descriptor, which would hold the port at the end.
	for name, c := range map[string]lbcore.FrontendConfig{
		"twice":                   {NetListeners: []net.Listener{l, l}},
		"nil":                     {NetListeners: []net.Listener{l, nil}},
		"wrapped":                 {NetListeners: []net.Listener{tls.NewListener(l, nil)}},
		"beside a bad descriptor": {NetListeners: []net.Listener{l}, Listeners: []int{-1}},
	} {
		c.Name, c.Pool = "http", "web"
		if proxy.SetFrontends([]lbcore.FrontendConfig{c}) == nil {
			t.Fatalf("%s: the set was accepted", name)
		}
	}
	client := http.Client{Timeout: testenv.Patience, Transport: &http.Transport{DisableKeepAlives: true}}
	set := []lbcore.FrontendConfig{{Name: "http", NetListeners: []net.Listener{l}, Pool: "web"}}
	for range 2 {
		must(t, proxy.SetFrontends(set))
		runtime.GC()
		response, err := client.Get("http://" + l.Addr().String())
		must(t, err)
		response.Body.Close()
		if response.StatusCode != http.StatusServiceUnavailable {
			t.Fatalf("got %s, want the proxy's 503", response.Status)
		}
	}
	must(t, proxy.SetFrontends(nil))
	testenv.Until(t, "the port is free", func() bool {
		again, err := net.Listen("tcp", l.Addr().String())
		return err == nil && again.Close() == nil
	})
}
