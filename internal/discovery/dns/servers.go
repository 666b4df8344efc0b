package dns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
)

// The servers are asked in their order, since a later one may not know the site's own names. But each has only a head
// start: then the next is asked as well.
const (
	headStart       = 400 * time.Millisecond
	silentHeadStart = 50 * time.Millisecond // of a server that counts as silent
	patience        = 2 * time.Second       // a server that takes longer counts as silent, until it answers in time
	resendAfter     = time.Second           // a datagram is sent a second time
	recheckTimeout  = time.Second           // for asking by TCP whether an answer was whole
	defaultTimeout  = 5 * time.Second
)

var errSilent = errors.New("does not answer")

// stragglers limits the queries that go on after another server has answered, to learn whether theirs is silent.
var stragglers = make(chan struct{}, 64)

func readResolvConf() (*dns.ClientConfig, error) { return dns.ClientConfigFromFile("/etc/resolv.conf") }

// systemServers returns the name servers of the system. Go's resolver names only one at a time, which is offered. That
// is its default if the system has none.
func (l *lookup) systemServers(offered string) (servers []string) {
	if config, err := l.system(); err == nil {
		for _, s := range config.Servers {
			if _, err := netip.ParseAddr(s); err == nil {
				servers = append(servers, net.JoinHostPort(s, config.Port))
			}
		}
	}
	if len(servers) == 0 {
		return []string{offered}
	}
	return servers
}

// transport says how a query reaches the name servers.
type transport struct {
	servers []string
	network string        // "udp" or "tcp"
	timeout time.Duration // for each server; 0: defaultTimeout
}

// reply is what has come from one of the servers.
type reply struct {
	server int // its index
	msg    *dns.Msg
	err    error

	overtook bool // it counts though a server before it may still answer
}

// ask returns the answer of the first server that is not silent. The error is errSilent only if all servers are.
func (t transport) ask(ctx context.Context, query *dns.Msg) (*dns.Msg, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	queryCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	defer func() { go endQueries(&running, cancel) }()
	came, replies := make(chan reply, len(t.servers)), make([]*reply, 0, len(t.servers))
	asked, next := query.Question[0], time.NewTimer(0)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			cancel()
			return nil, ctx.Err()
		case r := <-came:
			if replies[r.server] = &r; r.err != nil && r.server == len(replies)-1 {
				next.Reset(0)
			}
		case <-next.C:
			next.Reset(headStart) // also to notice that a server has become silent
			if i := len(replies); i < len(t.servers) && !slices.ContainsFunc(replies, answered) {
				replies = append(replies, nil)
				query := query.Copy()
				running.Go(func() {
					msg, err := t.askOne(queryCtx, t.servers[i], query)
					came <- reply{server: i, msg: msg, err: err}
				})
				if is, _ := silent.about(t.servers[i], asked); is {
					next.Reset(silentHeadStart)
				}
			}
		}
		if r := t.choose(replies, asked); r != nil {
			return t.finish(ctx, query, r)
		}
	}
}

// finish returns the whole answer of the reply that counts.
func (t transport) finish(ctx context.Context, query *dns.Msg, r *reply) (*dns.Msg, error) {
	a := r.msg
	if r.err == nil && t.network == "udp" && mayBeCut(a) {
		a = recheck(ctx, t.servers[r.server], query, a)
	}
	if r.overtook {
		for _, rr := range a.Answer {
			rr.Header().Ttl = 0
		}
	}
	return a, r.err
}

func answered(r *reply) bool { return r != nil && r.err == nil }

// choose returns the reply that counts, or nil if it may still come. replies has a place for each server that was asked.
//
// An answer waits for the servers before it, since these may have other addresses for the name. But a start must not wait
// for a server that is down. So records overtake a server that is unknown so far, and then expire at once.
func (t transport) choose(replies []*reply, asked dns.Question) *reply {
	var failure *reply
	awaited, unknown := false, false
	for i, r := range replies {
		switch {
		case r == nil:
			is, known := silent.about(t.servers[i], asked)
			awaited, unknown = awaited || known && !is, unknown || !known
		case r.err == nil && !awaited && (!unknown || !denies(r.msg)):
			r.overtook = unknown
			return r
		case r.err != nil && (failure == nil || errors.Is(failure.err, errSilent)):
			failure = r
		}
	}
	if len(replies) < len(t.servers) || slices.Contains(replies, nil) {
		return nil
	}
	return failure
}

// denies reports whether an answer suggests that the name is unknown. Most names have no IPv6 address.
func denies(a *dns.Msg) bool {
	return a.Rcode == dns.RcodeNameError || len(a.Answer) == 0 && a.Question[0].Qtype != dns.TypeAAAA
}

// endQueries lets the queries that are still running end by themselves, if there is room for that.
func endQueries(running *sync.WaitGroup, cancel context.CancelFunc) {
	defer cancel()
	select {
	case stragglers <- struct{}{}:
		running.Wait()
		<-stragglers
	default:
	}
}

// askOne asks one server, and records whether it is silent. An answer that is no error has a question.
func (t transport) askOne(ctx context.Context, server string, query *dns.Msg) (*dns.Msg, error) {
	timeout, asked := cmp.Or(t.timeout, defaultTimeout), query.Question[0]
	late := time.AfterFunc(min(patience, timeout*9/10), func() { silent.record(server, asked, true) })
	// A short timeout only makes the next server count sooner. A late answer is still better than none.
	timeout = max(timeout, patience)
	a, err := exchange(ctx, t.network, server, query, timeout)
	if late.Stop() && a != nil {
		silent.record(server, asked, false)
	}
	if err == nil && a.Rcode == dns.RcodeFormatError { // it may not know EDNS (RFC 6891, 7)
		query.Extra = nil
		a, err = exchange(ctx, t.network, server, query, timeout)
	}
	if a != nil && a.Truncated && t.network == "udp" { // its end may be unreadable
		a, err = exchange(ctx, "tcp", server, query, timeout)
	}
	if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() {
		return nil, fmt.Errorf("the name server %s %w", server, errSilent)
	}
	if err == nil {
		err = check(server, query, a)
	}
	return a, err
}

// check returns an error if an answer says neither what the records are, nor that there are none.
func check(server string, query, a *dns.Msg) error {
	asked := query.Question[0]
	refers := slices.ContainsFunc(a.Ns, func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeNS })
	switch {
	case a.Rcode != dns.RcodeSuccess && a.Rcode != dns.RcodeNameError:
		return fmt.Errorf("the name server %s answers %s for %s", server, dns.RcodeToString[a.Rcode], asked.Name)
	case len(a.Question) != 1 || a.Question[0].Qtype != asked.Qtype || !strings.EqualFold(a.Question[0].Name, asked.Name):
		return fmt.Errorf("the name server %s answers another question than that for %s", server, asked.Name)
	case a.Rcode == dns.RcodeSuccess && len(a.Answer) == 0 && refers && !a.Authoritative && !a.RecursionAvailable:
		return fmt.Errorf("the name server %s only refers to other servers for %s", server, asked.Name)
	}
	return nil
}

// mayBeCut reports whether a server may have left records out without saying so, as Consul does by default. It fills a
// datagram, and may measure it without compression. Without EDNS it sends three records.
func mayBeCut(a *dns.Msg) bool {
	return len(a.Answer) > 0 && a.Len() > dns.MinMsgSize || len(a.Answer) >= 3 && a.IsEdns0() == nil
}

// recheck asks again by TCP. It returns first if that brings no better answer, since many networks allow only UDP.
func recheck(ctx context.Context, server string, query, first *dns.Msg) *dns.Msg {
	a, err := exchange(ctx, "tcp", server, query, recheckTimeout)
	if err != nil || check(server, query, a) != nil || len(a.Answer) < len(first.Answer) {
		return first
	}
	return a
}

// exchange sends a query, and waits for its answer.
func exchange(ctx context.Context, network, server string, query *dns.Msg, timeout time.Duration) (*dns.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	client := dns.Client{Net: network, Timeout: timeout}
	conn, err := client.DialContext(ctx, server)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })() // the client heeds only the deadline of ctx
	if packed, err := query.Pack(); err == nil && network == "udp" {
		defer time.AfterFunc(resendAfter, func() { _, _ = conn.Conn.Write(packed) }).Stop()
	}
	a, _, err := client.ExchangeWithConnContext(ctx, query, conn)
	return a, err
}
