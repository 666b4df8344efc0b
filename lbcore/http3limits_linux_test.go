package lbcore_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

// endless answers /endless with a body that never ends, and everything else with "ok".
func endless(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/endless" {
		_, _ = io.WriteString(w, "ok")
		return
	}
	for {
		if _, err := w.Write(zeros[:]); err != nil {
			return
		}
	}
}

var zeros [32 << 10]byte

func TestHTTP3ClientThatStopsReadingTimesOut(t *testing.T) {
	var at string
	newTestbed(t, []lbcore.BackendConfig{httpBackend(t, "b", endless)}, withHTTP3(t, &at),
		func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
			f.Timeouts.Client = time.Second
		})
	resp, err := h3Client(t).Get("https://" + at + "/endless")
	must(t, err)
	defer resp.Body.Close()
	handling := func() bool { return goroutinesIn("h3.(*session).ServeHTTP") > 0 }
	testenv.Until(t, "the response is under way", handling)
	testenv.Until(t, "the response is given up", func() bool { return !handling() })
}

// The memory includes that of the client and the backend, which are in this process.
func TestHTTP3StreamsThatAreNotReadHoldLittleMemory(t *testing.T) {
	const conns, streams, maxHeap = 4, 50, 120_000 // bytes for each stream
	var at string
	l := newRealTimeTestbed(t, []lbcore.BackendConfig{httpBackend(t, "b", func(w http.ResponseWriter, _ *http.Request) {
		for range 8 {
			_, _ = w.Write(zeros[:])
		}
	})}, withHTTP3(t, &at))
	before := liveHeap()
	for range conns {
		c := h3Client(t)
		c.Transport.(*http3.Transport).QUICConfig = &quic.Config{InitialStreamReceiveWindow: 1 << 10}
		for range streams {
			resp, err := c.Get("https://" + at)
			must(t, err)
			defer resp.Body.Close()
		}
	}
	var read uint64
	testenv.Until(t, "the proxy reads no more", func() bool {
		last := read
		read = l.poolState().Backends[0].Counters.BytesIn
		return read == last
	})
	each := (liveHeap() - before) / (conns * streams)
	if t.Logf("%d bytes for each stream", each); each > maxHeap {
		t.Errorf("want at most %d", maxHeap)
	}
}

func liveHeap() int64 {
	lbcore.LiveMemory() // collects the garbage
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// deafSocket drops what it receives, as if its address were forged. It counts Retry packets (RFC 9000, 17.2.5).
type deafSocket struct {
	net.PacketConn
	retries *atomic.Int64
}

func (s deafSocket) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		n, _, err := s.PacketConn.ReadFrom(b)
		if err != nil {
			return 0, nil, err
		}
		if n > 0 && b[0]&0xf0 == 0xf0 {
			s.retries.Add(1)
		}
	}
}

func TestHTTP3HandshakeFloodGetsRetry(t *testing.T) {
	var at string
	newTestbed(t, []lbcore.BackendConfig{httpBackend(t, "b", endless)}, withHTTP3(t, &at))
	to, err := net.ResolveUDPAddr("udp", at)
	must(t, err)
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	defer socket.Close()
	var retries atomic.Int64
	flood := &quic.Transport{Conn: deafSocket{socket, &retries}}
	defer flood.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	begin := func(n int) {
		for range n {
			go flood.Dial(ctx, to, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h3"}}, nil)
		}
	}
	get := func() {
		t.Helper()
		resp, err := h3Client(t).Get("https://" + at)
		must(t, err)
		resp.Body.Close()
	}
	for range 70 { // completed handshakes do not count
		get()
	}
	begin(5)
	if get(); retries.Load() > 0 {
		t.Error("a Retry without a flood")
	}
	begin(150)
	testenv.Until(t, "a Retry", func() bool { return retries.Load() > 0 })
	get()
}

func goroutinesIn(function string) int {
	buf := make([]byte, 8<<20)
	return bytes.Count(buf[:runtime.Stack(buf, true)], []byte(function+"("))
}
