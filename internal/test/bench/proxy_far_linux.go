package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"image"
	"image/png"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

const (
	chromiumPath = "/usr/bin/chromium"
	// A transfer ends after farBody bytes, or after farTime.
	farBody = 24 << 20
	farTime = 5 * time.Second
	// besideAfter is how long a download has run before the first of besideRequests.
	besideAfter    = 1500 * time.Millisecond
	besideRequests = 3
)

// farPage loads 30 images of 250 kB. After 1.5 s it fetches 100 kB, and reports how long that took.
const farPage = `<!doctype html><body><script>
for (let i = 0; i < 30; i++) document.write('<img fetchpriority=low loading=eager hidden src="/image?' + i + '">');
setTimeout(async () => {
	const began = performance.now();
	await (await fetch("/bytes/100000", {priority: "high"})).arrayBuffer();
	fetch("/took/" + Math.round(performance.now() - began) + "ms");
}, 1500);
</script>`

// A farTrial is the client and the backend of a scenario with a line. Both run in this process.
type farTrial struct {
	scenario
	dir      string
	host     *lab.Host // of the client
	client   http.Client
	zeros    []byte
	uploaded atomic.Int64
	took     chan time.Duration // as the page reports
}

// measureFar starts the proxy in its host, and lays the line to another one.
func measureFar(ctx context.Context, l *lab.Lab, near *lab.Host, s scenario, dir string, argv []string) (t ProxyTrial, err error) {
	far, err := l.Host("far", farHost)
	if err != nil {
		return t, err
	}
	if err := far.Cable().Set(*s.line); err != nil {
		return t, err
	}
	f := &farTrial{scenario: s, dir: dir, host: far, zeros: make([]byte, farBody), took: make(chan time.Duration, 1)}
	backendHost := near
	if s.farPool {
		f.host, backendHost = near, far
	}
	listener, err := backendHost.Listen("tcp", netip.MustParseAddrPort(s.backend()))
	if err != nil {
		return t, err
	}
	backend := f.newBackend()
	defer backend.Close()
	go backend.Serve(listener)
	output := new(site.Tail)
	if _, err := near.Start(lab.Command{Path: argv[0], Args: argv[1:], Stdout: output, Stderr: output}); err != nil {
		return t, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	f.client.Transport = f.newTransport(ctx)
	value, err := f.measure(ctx)
	if err != nil {
		return t, fmt.Errorf("%w: %s", err, output)
	}
	return ProxyTrial{Value: value, Whole: value, Requests: 1}, nil
}

func (f *farTrial) newBackend() *http.Server {
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, farPage) })
	mux.HandleFunc("/image", func(w http.ResponseWriter, _ *http.Request) {
		(&png.Encoder{CompressionLevel: png.NoCompression}).Encode(w, image.NewGray(image.Rect(0, 0, 500, 500)))
	})
	mux.HandleFunc("/bytes/{n}", func(w http.ResponseWriter, r *http.Request) {
		n, _ := strconv.Atoi(r.PathValue("n"))
		w.Header().Set("Content-Length", strconv.Itoa(n))
		w.Write(f.zeros[:n])
	})
	mux.HandleFunc("/upload", func(_ http.ResponseWriter, r *http.Request) {
		for {
			n, err := io.CopyN(io.Discard, r.Body, 32<<10)
			if f.uploaded.Add(n); err != nil {
				return
			}
		}
	})
	mux.HandleFunc("/took/{time}", func(_ http.ResponseWriter, r *http.Request) {
		d, _ := time.ParseDuration(r.PathValue("time"))
		f.took <- d
	})
	s := &http.Server{Handler: mux, Protocols: new(http.Protocols)}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	return s
}

// newTransport returns one whose connections end with ctx.
func (f *farTrial) newTransport(ctx context.Context) http.RoundTripper {
	to := netip.AddrPortFrom(proxyHost.Addr(), proxyPort)
	cfg := &tls.Config{InsecureSkipVerify: true}
	if f.h3 > 0 {
		return &http3.Transport{TLSClientConfig: cfg, Dial: func(_ context.Context, _ string, t *tls.Config, q *quic.Config) (*quic.Conn, error) {
			c, err := f.host.ListenPacket("udp", netip.AddrPortFrom(farHost.Addr(), 0))
			if err != nil {
				return nil, err
			}
			context.AfterFunc(ctx, func() { c.Close() })
			return quic.Dial(ctx, c, net.UDPAddrFromAddrPort(to), t, q)
		}}
	}
	t := &http.Transport{TLSClientConfig: cfg, Protocols: new(http.Protocols), DialContext: func(context.Context, string, string) (net.Conn, error) {
		c, err := f.host.Dial(ctx, "tcp", to)
		if err == nil {
			context.AfterFunc(ctx, func() { c.Close() })
		}
		return c, err
	}}
	t.Protocols.SetHTTP1(f.h2 == 0)
	t.Protocols.SetHTTP2(f.h2 > 0)
	return t
}

func (s scenario) url(path string) string {
	scheme := "http"
	if s.tls {
		scheme = "https"
	}
	return fmt.Sprintf("%s://bench.example:%d%s", scheme, proxyPort, path)
}

// do returns how many bytes of the response have come.
func (f *farTrial) do(ctx context.Context, method, path string, body []byte) (int64, error) {
	req, err := http.NewRequestWithContext(ctx, method, f.url(path), bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	resp, err := f.client.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("answered %s", resp.Status)
	}
	return io.Copy(io.Discard, resp.Body)
}

func (f *farTrial) get(ctx context.Context, size int) (int64, error) {
	return f.do(ctx, http.MethodGet, fmt.Sprint("/bytes/", size), nil)
}

func (f *farTrial) untilServed(ctx context.Context) error {
	for _, err := f.get(ctx, 1); err != nil; _, err = f.get(ctx, 1) {
		if sleep(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("the proxy does not answer: %w", err)
		}
	}
	return nil
}

func (f *farTrial) measure(ctx context.Context) (float64, error) {
	if err := f.untilServed(ctx); err != nil {
		return 0, err
	}
	switch f.mode {
	case loadBeside:
		return f.beside(ctx)
	case loadPage:
		return f.page(ctx)
	}
	return f.transfer(ctx)
}

// transfer returns Mbit/s, including TCP's or QUIC's slow start.
func (f *farTrial) transfer(ctx context.Context) (rate float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, farTime)
	defer cancel()
	began := time.Now()
	var n int64
	if f.mode == loadUpload {
		_, err = f.do(ctx, http.MethodPost, "/upload", f.zeros)
		n = f.uploaded.Load()
	} else {
		n, err = f.get(ctx, farBody)
	}
	if n > 0 && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = nil
	}
	return float64(8*n) / 1e6 / time.Since(began).Seconds(), err
}

// beside returns the median of the seconds that the small requests take.
func (f *farTrial) beside(ctx context.Context) (float64, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		_, err := f.get(ctx, farBody)
		cancel(errors.Join(errors.New("the download has ended"), err))
	}()
	if err := sleep(ctx, besideAfter); err != nil {
		return 0, err
	}
	var waits []time.Duration
	for range besideRequests {
		began := time.Now()
		if _, err := f.get(ctx, 1000); err != nil {
			return 0, err
		}
		waits = append(waits, time.Since(began))
	}
	return quantile(waits, 0.5).Seconds(), nil
}

// page returns the seconds that farPage reports. Chromium's sandbox needs rights that a lab may lack.
func (f *farTrial) page(ctx context.Context) (float64, error) {
	output := new(site.Tail)
	browser, err := f.host.Start(lab.Command{Path: chromiumPath, Stderr: output, Args: []string{
		"--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--disable-background-networking", "--no-proxy-server",
		"--ignore-certificate-errors", "--remote-debugging-port=0", "--user-data-dir=" + f.dir + "/chromium",
		fmt.Sprintf("--host-resolver-rules=MAP bench.example %v, MAP * ~NOTFOUND", proxyHost.Addr()), f.url("/"),
	}})
	if err != nil {
		return 0, err
	}
	select {
	case d := <-f.took:
		return d.Seconds(), nil
	case <-browser.Done():
	case <-ctx.Done():
	}
	return 0, fmt.Errorf("the page has reported nothing: %s", output)
}
