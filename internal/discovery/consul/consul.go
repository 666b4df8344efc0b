// Package consul finds the backends of a pool in a Consul catalog, as package dns finds them by DNS.
//
// It uses blocking queries: Consul answers as soon as a service changes. This needs a single documented GET request,
// while HashiCorp's client would add a dozen modules. Consul's server is no longer open source. So the tests use a
// stand-in that follows the documented API, and no real Consul server was tried.
package consul

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/discovery"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
)

const (
	// wait is how long Consul holds a query while nothing changes. Consul adds up to a sixteenth.
	wait            = time.Minute
	minWait         = 5 * time.Second // if host names must be looked up again sooner
	responseTimeout = 10 * time.Second
	maxAnswer       = 32 << 20 // bytes
)

// By default Consul allows an address 200 connections (http_max_conns_per_client), which other programs of this host
// share. With HTTP/1.1, each query that it holds takes one. So the services beyond maxHeld are polled.
const (
	maxHeld      = 150
	maxConns     = maxHeld + 10
	pollInterval = 2 * time.Second
)

// Catalog asks one Consul agent or server.
type Catalog struct {
	// LookupHost finds the addresses of an instance that is registered with a host name. Set it before the first watch.
	LookupHost func(ctx context.Context, host string) (discovery.Answer, error)

	config func() settings.Consul // read for each query
	held   chan struct{}          // has an item for each connection on which Consul holds a query

	mu     sync.Mutex // protects what follows
	client *http.Client
	cas    []byte            // the authorities that client trusts
	system *x509.CertPool    // or else these
	errs   map[*watch]string // of watches whose last query has failed, or has left instances out
	status status.Consul
}

// New returns a Catalog that has not sent any query. Each query uses the current result of config.
func New(config func() settings.Consul) *Catalog {
	return &Catalog{config: config, held: make(chan struct{}, maxHeld), errs: map[*watch]string{}}
}

// http returns a client that trusts the authorities in cfg, or else those of the system.
func (c *Catalog) http(cfg settings.Consul) *http.Client {
	cas := cfg.CAs
	var system *x509.CertPool
	if cfg.UsesSystemRoots() {
		system = certchain.SystemRoots()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.client != nil && bytes.Equal(cas, c.cas) && system == c.system {
		return c.client
	}
	if c.client != nil {
		c.client.CloseIdleConnections()
	}
	t := &http.Transport{MaxConnsPerHost: maxConns, MaxIdleConnsPerHost: maxConns, IdleConnTimeout: responseTimeout, ForceAttemptHTTP2: true}
	t.HTTP2 = &http.HTTP2Config{SendPingTimeout: responseTimeout} // a dead connection would otherwise keep getting all queries
	if len(cas) > 0 {
		pool := x509.NewCertPool()
		pool.AppendCertsFromPEM(cas) // the configuration has checked them
		t.TLSClientConfig = &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}
	} else {
		t.TLSClientConfig = &tls.Config{RootCAs: system}
	}
	// A redirect would take the token elsewhere.
	c.client = &http.Client{Transport: t, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	c.cas, c.system = cas, system
	return c.client
}

// Status returns the counters, or nil if no query has ended yet. A nil Catalog returns nil.
func (c *Catalog) Status() *status.Consul {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.status.Answers+c.status.Failures == 0 {
		return nil
	}
	s := c.status
	for _, err := range c.errs {
		s.Error = max(s.Error, err) // any of them, but always the same
	}
	return &s
}

// Watch implements [discovery.Source], for a name such as "consul:web,prod" (see [settings.ConsulPrefix]).
func (c *Catalog) Watch(ctx context.Context, name string, report func(discovery.Answer, error)) {
	w := &watch{Catalog: c, name: name}
	discovery.Poll(ctx, func() (discovery.Answer, error) { return w.next(ctx) }, report)
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.errs, w)
}

// watch follows one service.
type watch struct {
	*Catalog
	name  string
	index uint64                  // of the last answer; 0: Consul answers at once
	hosts map[string][]netip.Addr // of the host names in the last answer
	ttl   time.Duration           // the shortest time to live of these; 0: there are none

	multiplexed bool // the last answer came by HTTP/2, where a query needs no connection of its own
}

// listing is an answer of Consul.
type listing struct {
	entries  []entry // the healthy instances
	index    uint64
	filtered bool // the token may not read all instances
	http2    bool
}

// entry is a healthy instance. Its Target has no address yet.
type entry struct {
	discovery.Target
	host string // an address or a host name
}

// next returns the backends: at once in the first call, later when something has changed, or after about a minute.
func (w *watch) next(ctx context.Context) (discovery.Answer, error) {
	cfg := w.config()
	l, pause, err := w.await(ctx, cfg)
	var (
		targets    []discovery.Target
		incomplete error
	)
	if err == nil {
		targets, incomplete = w.resolve(ctx, l.entries)
	}
	if ctx.Err() != nil {
		return discovery.Answer{}, ctx.Err()
	}
	if l.filtered {
		incomplete = fmt.Errorf("consul hides instances of %s: the token in [consul] token_file needs service:read and node:read", strings.TrimPrefix(w.name, settings.ConsulPrefix))
	}
	if err == nil && len(targets) == 0 && !errors.Is(incomplete, discovery.ErrNone) {
		err = incomplete // this does not prove that there is no instance
	}
	if err != nil || l.index < w.index { // if Consul's index went back, start from 0, as its documentation asks
		l.index = 0
	}
	w.index = l.index
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.errs, w)
	if problem := cmp.Or(err, incomplete); problem != nil {
		w.errs[w] = problem.Error()
	}
	if err != nil {
		w.status.Failures++
		return discovery.Answer{}, err
	}
	w.status.Answers++
	if len(targets) == 0 && cfg.Token == "" { // without a token, Consul does not say that it hides instances
		err = fmt.Errorf("%w; if Consul uses ACLs, set [consul] token_file", discovery.ErrNone)
	}
	return discovery.Answer{Targets: targets, TTL: pause}, err
}

// await lets Consul hold a query, if a connection is free for that. Otherwise it asks for an answer at once. It also
// returns the pause before the next query.
func (w *watch) await(ctx context.Context, cfg settings.Consul) (l listing, pause time.Duration, err error) {
	index, hold, pause := w.index, cmp.Or(w.ttl, wait), discovery.MinTTL
	if index != 0 && !w.multiplexed {
		select {
		case w.held <- struct{}{}:
			defer func() { <-w.held }()
		default:
			index, pause = 0, pollInterval
		}
	}
	l, err = w.query(ctx, cfg, w.name, index, hold)
	w.multiplexed = l.http2
	return l, pause, err
}

// resolve returns the addresses of instances, and the first error of a lookup. A host name keeps its addresses while
// its lookup fails.
func (w *watch) resolve(ctx context.Context, entries []entry) (targets []discovery.Target, first error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	known := w.hosts
	w.hosts, w.ttl = map[string][]netip.Addr{}, 0
	for _, e := range entries {
		addrs, seen := w.hosts[e.host]
		if addr, err := netip.ParseAddr(e.host); err == nil {
			addrs = []netip.Addr{addr.Unmap()}
		} else if !seen {
			a, err := w.LookupHost(ctx, e.host)
			for _, t := range a.Targets {
				addrs = append(addrs, t.Addr)
			}
			for _, old := range known[e.host] {
				if err != nil && !errors.Is(err, discovery.ErrNone) || a.No4 && old.Is4() || a.No6 && old.Is6() {
					addrs = append(addrs, old)
				}
			}
			if err != nil {
				first = cmp.Or(first, fmt.Errorf("consul lists an instance at %.255q: %w", e.host, err))
			}
			w.hosts[e.host], w.ttl = addrs, min(cmp.Or(w.ttl, wait), max(a.TTL, minWait))
		}
		for _, e.Addr = range addrs {
			targets = append(targets, e.Target)
		}
	}
	slices.SortStableFunc(targets, func(a, b discovery.Target) int { return a.Addr.Compare(b.Addr) })
	return targets, first
}

// query sends one query, which Consul holds for at most wait.
func (c *Catalog) query(ctx context.Context, cfg settings.Consul, name string, index uint64, wait time.Duration) (l listing, err error) {
	ctx, cancel := context.WithTimeout(ctx, wait+wait/16+responseTimeout)
	defer cancel()
	address := cmp.Or(cfg.Address, settings.DefaultConsul)
	service, tags, _ := strings.Cut(strings.TrimPrefix(name, settings.ConsulPrefix), ",")
	query := url.Values{"index": {strconv.FormatUint(index, 10)}, "wait": {strconv.Itoa(int(wait/time.Second)) + "s"}}
	if tags != "" {
		query["tag"] = strings.Split(tags, ",")
	}
	if cfg.Datacenter != "" {
		query.Set("dc", cfg.Datacenter)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address+"/v1/health/service/"+url.PathEscape(service)+"?"+query.Encode(), nil)
	if err != nil {
		return l, err
	}
	if cfg.Token != "" {
		req.Header.Set("X-Consul-Token", cfg.Token)
	}
	resp, err := c.http(cfg).Do(req)
	if err != nil {
		return l, fmt.Errorf("consul at %s does not answer: %w", address, errors.Unwrap(err))
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	switch {
	case err != nil:
		return l, fmt.Errorf("consul at %s: %w", address, err)
	case resp.StatusCode == http.StatusForbidden:
		return l, fmt.Errorf("consul at %s does not let this balancer read the service %s: [consul] token_file", address, service)
	case resp.StatusCode != http.StatusOK:
		return l, fmt.Errorf("consul at %s answers %s: %.200q", address, resp.Status, body)
	case len(body) > maxAnswer:
		return l, fmt.Errorf("consul at %s answers with more than %d bytes", address, maxAnswer)
	}
	l.index, _ = strconv.ParseUint(resp.Header.Get("X-Consul-Index"), 10, 64)
	l.index = max(l.index, 1) // Consul answers a query with index 0 at once, which would make a busy loop
	l.filtered = resp.Header.Get("X-Consul-Results-Filtered-By-ACLs") == "true"
	l.http2 = resp.ProtoMajor == 2
	l.entries, err = parse(body)
	return l, err
}

// parse returns the healthy instances. If a check of an instance is in state warning, the instance gets its warning
// weight. If that is 0, it is a backup.
func parse(body []byte) ([]entry, error) {
	var all []struct {
		Node    struct{ Address string }
		Service struct {
			Address string
			Port    int
			Weights struct{ Passing, Warning int }
		}
		Checks []struct{ Status string }
	}
	if err := json.Unmarshal(body, &all); err != nil {
		return nil, fmt.Errorf("consul's answer cannot be read: %w", err)
	}
	var entries []entry
	most := 1
	for _, one := range all {
		weight, critical := one.Service.Weights.Passing, false
		for _, check := range one.Checks {
			switch check.Status {
			case "passing":
			case "warning":
				weight = one.Service.Weights.Warning
			default: // also the state of an instance in maintenance
				critical = true
			}
		}
		host := cmp.Or(one.Service.Address, one.Node.Address)
		if critical || host == "" || one.Service.Port < 1 || one.Service.Port > 65535 {
			continue
		}
		backup := weight == 0 && one.Service.Weights.Passing > 0 // both are 0 if Consul sends no weights
		weight = min(max(weight, 1), 65535)
		most = max(most, weight)
		entries = append(entries, entry{discovery.Target{Port: uint16(one.Service.Port), Weight: weight, Backup: backup}, host})
	}
	for i := range entries { // Consul's default weight is 1; scale the weights so that the heaviest instance has 100
		entries[i].Weight = max(1, (100*entries[i].Weight+most/2)/most)
	}
	return entries, nil
}
