// Package httpprobe measures a site as its users see it. It requests one page every 10 ms, each time on a new connection,
// and keeps the results. A rehearsal needs a probe that is not a balancer: a balancer keeps the VIP for a while after
// it was active, and would reach only itself.
package httpprobe

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/reqlog"
)

const (
	Every   = 10 * time.Millisecond // between two requests
	Timeout = 5 * time.Second       // of one request
	maxOpen = 600
	maxKept = 1 << 16 // requests; eleven minutes
)

// Probe requests a page. Its times count from its creation.
type Probe struct {
	url   string
	http  http.Client
	zero  time.Time
	local func() bool // whether the requested address belongs to this host

	mu     sync.Mutex // protects what follows
	all    []reqlog.Request
	lost   int                   // how many older results were dropped from all
	open   map[int]time.Duration // running requests, with the time at which each was due
	paused bool                  // it sends no requests at the moment
}

// New returns a probe for a page. It connects to the address at, and does not look the page's name up.
func New(page *url.URL, at netip.AddrPort) *Probe {
	return &Probe{
		url: page.String(), zero: time.Now(), local: func() bool { return local(at) }, open: make(map[int]time.Duration),
		http: http.Client{
			Timeout:       Timeout,
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
			Transport: &http.Transport{
				DisableKeepAlives: true,
				DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
					return new(net.Dialer).DialContext(ctx, "tcp", at.String())
				},
				// The probe looks for outages. 'tandem check' looks at certificates.
				TLSClientConfig: &tls.Config{InsecureSkipVerify: true, ServerName: page.Hostname()},
			},
		},
	}
}

// Run sends requests until ctx ends, and returns when the last one has ended.
func (v *Probe) Run(ctx context.Context) {
	var under sync.WaitGroup
	defer under.Wait()
	tick := time.NewTicker(Every)
	defer tick.Stop()
	for n := 0; ; n++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		r := reqlog.Request{Due: time.Since(v.zero)}
		if !v.begin(n, r.Due) {
			continue
		}
		under.Go(func() {
			r.Start = time.Since(v.zero)
			elsewhere := !v.local()
			r.Code, r.Fail = v.get(ctx)
			r.End = time.Since(v.zero)
			// When this host takes the address over, its kernel drops answers from the host that had it before. Real
			// clients are on other hosts and get these answers.
			artefact := r.Fail != "" && elsewhere && v.local()
			v.mu.Lock()
			defer v.mu.Unlock()
			delete(v.open, n)
			if ctx.Err() == nil && !artefact {
				v.keep(r)
			}
		})
	}
}

// local reports whether an address belongs to this host. Connecting a UDP socket sends nothing, but shows the source
// address.
func local(at netip.AddrPort) bool {
	c, err := net.Dial("udp", at.String())
	if err != nil {
		return false
	}
	defer c.Close()
	from, ok := c.LocalAddr().(*net.UDPAddr)
	return ok && from.AddrPort().Addr().Unmap() == at.Addr().Unmap()
}

// begin reports whether to send a request now.
func (v *Probe) begin(n int, due time.Duration) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case v.paused:
		return false
	case len(v.open) >= maxOpen:
		v.keep(reqlog.Request{Due: due, End: due, Fail: reqlog.Overrun})
		return false
	}
	v.open[n] = due
	return true
}

func (v *Probe) keep(r reqlog.Request) {
	if v.all = append(v.all, r); len(v.all) > 2*maxKept {
		v.all = slices.Clone(v.all[maxKept:])
		v.lost += maxKept
	}
}

// Pause pauses the requests, or resumes them.
func (v *Probe) Pause(on bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.paused = on
}

// get sends one request. Any status below 500 counts as an answer, since the site is there.
func (v *Probe) get(ctx context.Context) (code int, fail reqlog.Kind) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, v.url, nil)
	if err != nil {
		return 0, reqlog.Local
	}
	req.Header.Set("User-Agent", "tandem-rehearse")
	resp, err := v.http.Do(req)
	if err == nil {
		defer resp.Body.Close()
		_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, 1<<20))
	}
	var slow net.Error
	switch {
	case err == nil && resp.StatusCode >= 500:
		return resp.StatusCode, reqlog.Status
	case err == nil:
		return resp.StatusCode, ""
	case errors.As(err, &slow) && slow.Timeout():
		return 0, reqlog.Timeout
	}
	if kind := reqlog.KindOf(err); kind != reqlog.Local {
		return 0, kind
	}
	return 0, reqlog.Truncated
}

// Results holds the requests that ended since an earlier call.
type Results struct {
	Requests []reqlog.Request
	Next     int           // argument of the next call
	Now      time.Duration // by the probe's clock
	Settled  time.Duration // all requests due before this time have ended
}

// Since skips the first after results and returns the next ones, at most most.
func (v *Probe) Since(after, most int) Results {
	v.mu.Lock()
	defer v.mu.Unlock()
	n := Results{Now: time.Since(v.zero)}
	n.Settled = n.Now
	for _, due := range v.open {
		n.Settled = min(n.Settled, due)
	}
	from := min(max(after-v.lost, 0), len(v.all))
	to := min(from+most, len(v.all))
	n.Requests, n.Next = slices.Clone(v.all[from:to]), v.lost+to
	return n
}
