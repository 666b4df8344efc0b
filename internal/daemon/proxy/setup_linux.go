package proxy

import (
	"cmp"
	"net/http"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore"
)

// setup is what a report says of the configuration in effect. It is immutable.
type setup struct {
	maxConn   int
	frontends map[string]*settings.Frontend
	pools     map[string]*settings.Pool
	notHTTP   map[string]bool    // pools
	denies    map[[2]string]bool // by frontend and rule
}

func newSetup(start *ipc.ProxyStart) *setup {
	s := &setup{
		maxConn:   start.MaxConn * start.Loops,
		frontends: map[string]*settings.Frontend{},
		pools:     map[string]*settings.Pool{},
		notHTTP:   map[string]bool{},
		denies:    map[[2]string]bool{},
	}
	if start.TotalConn > 0 {
		s.maxConn = min(s.maxConn, start.TotalConn)
	}
	for i := range start.Pools {
		s.pools[start.Pools[i].Name] = &start.Pools[i]
	}
	for i := range start.Frontends {
		s.addFrontend(&start.Frontends[i])
	}
	return s
}

func (s *setup) addFrontend(f *settings.Frontend) {
	if s.frontends[f.Name] != nil { // f is its socket for HTTP/3
		return
	}
	s.frontends[f.Name] = f
	for _, r := range f.Rules {
		if r.Status == http.StatusForbidden || r.Status == http.StatusTooManyRequests {
			s.denies[[2]string{f.Name, r.Name}] = true
		}
	}
	if modeOf(f) != "http" {
		s.notHTTP[f.Pool], s.notHTTP[f.PlainPool] = true, true
		for _, to := range f.SNI {
			s.notHTTP[to[1]] = true
		}
	}
}

func modeOf(f *settings.Frontend) string { return cmp.Or(f.Mode, "http") }

// addSetup adds modes and limits to a report's frontends.
func (p *Process) addSetup(state *ipc.ProxyState) {
	s := p.setup.Load()
	state.MaxConn = s.maxConn
	for i := range state.Frontends {
		f := &state.Frontends[i]
		if byHand := p.maxConns.Load(); byHand != nil {
			f.MaxConn = (*byHand)[f.Name]
		}
		s.describeFrontend(f)
	}
}

// describeFrontend also starts the counters of each configured feature at 0. Prometheus sees no increase in the first value
// of a series.
func (s *setup) describeFrontend(f *status.Frontend) {
	c := s.frontends[f.Name]
	if c == nil {
		return
	}
	f.Mode, f.MaxConn = modeOf(c), cmp.Or(f.MaxConn, c.MaxConn, s.maxConn)
	for _, r := range f.Rules {
		if s.denies[[2]string{f.Name, r.Name}] {
			f.Denied += r.Requests - min(r.Limited, r.Requests)
		}
	}
	if f.TLS == nil && c.TLS != nil {
		f.TLS = tlsCounts(lbcore.TLSCounters{})
	}
	http2 := c.HTTP2.H2C || c.HTTP2.Enabled && c.TLS != nil
	if f.HTTP2 == nil && http2 && f.Mode == "http" {
		f.HTTP2 = http2Counts(lbcore.HTTP2Counters{})
	}
	if f.HTTP3 == nil && c.HTTP3 != nil {
		f.HTTP3 = http2Counts(lbcore.HTTP2Counters{})
	}
	if f.Compression == nil && c.Compression != nil {
		f.Compression = new(status.Compression)
	}
}

var noStickyClients = map[string]uint64{"kept": 0, "lost": 0, "new": 0}

func (s *setup) describePool(p *status.Pool) {
	p.Mode = "http"
	if s.notHTTP[p.Name] && p.Latency.Count() == 0 { // frontends of both kinds may share a pool
		p.Mode = "tcp"
	}
	if c := s.pools[p.Name]; c != nil {
		p.Rise, p.Fall = c.Check.Rise, c.Check.Fall
		if p.Sticky == nil && c.Sticky != nil {
			p.Sticky = noStickyClients
		}
	}
}
