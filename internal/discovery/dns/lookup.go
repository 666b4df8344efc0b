package dns

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/tandem-lb/tandem/internal/discovery"
)

// hostsTTL is the time to live of an address from the hosts file.
const hostsTTL = 10 * time.Second

// datagramSize is the longest answer by UDP. It fits into one packet on every path.
const datagramSize = 1232

// A lookup is one call of Go's resolver. It stands between that and the name servers, and so sees what the resolver
// does not report.
type lookup struct {
	ctx     context.Context
	name    string
	exact   bool     // the name gets no search domain
	servers []string // nil: those of the system

	system func() (*dns.ClientConfig, error) // reads resolv.conf, once for all queries of the lookup

	// known is the full name that had records in an earlier lookup; "": there is none. What the servers say about it
	// counts more than a failure for another search domain, and no later domain replaces it while its own lookup fails.
	known string

	mu        sync.Mutex  // protects what follows
	questions []*question // in the order in which they were first asked
}

// question is what has become of a question to the name servers.
type question struct {
	dns.Question
	tries  int
	err    error         // of the last try; nil: a server has answered
	noName bool          // the name does not exist
	found  bool          // the answer has a record of this type
	ttl    time.Duration // the shortest in the answer

	byAddress []*net.SRV // the SRV records whose target is an IP address
}

func (r Resolver) newLookup(ctx context.Context, name string) *lookup {
	// With its dot, Go would not find a name of one label in the hosts file.
	name, rooted := strings.CutSuffix(name, ".")
	return &lookup{ctx: ctx, name: name, exact: rooted || len(r.Servers) > 0, servers: r.Servers, system: sync.OnceValues(readResolvConf)}
}

func (l *lookup) resolver() *net.Resolver { return &net.Resolver{PreferGo: true, Dial: l.dial} }

// addresses looks up IPv4 and IPv6 addresses; one kind is enough.
func (l *lookup) addresses() (a discovery.Answer, _ error) {
	addrs, err := l.resolver().LookupNetIP(l.ctx, "ip", l.name)
	if err != nil && !l.hasAsked() {
		addrs, err = l.askDirectly()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		return a, l.whyNone(err)
	}
	for _, addr := range addrs {
		a.Targets = append(a.Targets, discovery.Target{Addr: addr.Unmap().WithZone("")})
	}
	name, ttl := l.found()
	a.TTL, a.No4, a.No6 = ttl, l.failure(name, dns.TypeA) != nil, l.failure(name, dns.TypeAAAA) != nil
	return a, nil
}

func (l *lookup) hasAsked() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.questions) > 0
}

// askDirectly asks the name servers for addresses. Go's resolver does not if nsswitch.conf says "hosts: files".
func (l *lookup) askDirectly() (addrs []netip.Addr, _ error) {
	how, names := l.transport("udp", "127.0.0.1:53", 0), []string{l.name + "."}
	if config, err := l.system(); err == nil && !l.exact {
		names = config.NameList(l.name)
	}
	for _, name := range names {
		if _, valid := dns.IsDomainName(name); !valid { // "search ." yields a name with two dots at its end
			continue
		}
		for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
			if a, err := l.answer(new(dns.Msg).SetQuestion(name, kind).SetEdns0(datagramSize, false), how); err == nil {
				addrs = append(addrs, addressesIn(a)...)
			}
		}
		if len(addrs) > 0 {
			return addrs, nil
		}
	}
	return nil, discovery.ErrNone // whyNone knows which questions have failed
}

func addressesIn(a *dns.Msg) (addrs []netip.Addr) {
	for _, rr := range a.Answer {
		var ip net.IP
		switch x := rr.(type) {
		case *dns.A:
			ip = x.A
		case *dns.AAAA:
			ip = x.AAAA
		}
		if addr, ok := netip.AddrFromSlice(ip); ok {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// services looks up SRV records, and returns them by rising priority.
func (l *lookup) services() ([]*net.SRV, time.Duration, error) {
	_, records, err := l.resolver().LookupSRV(l.ctx, "", "", l.name)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(records) == 0 { // otherwise an error only says that invalid targets were left out
		return nil, 0, l.whyNone(err)
	}
	name, ttl := l.found()
	for _, q := range l.questions {
		if q.Name == name {
			records = append(records, q.byAddress...)
		}
	}
	slices.SortFunc(records, func(x, y *net.SRV) int { return cmp.Compare(x.Priority, y.Priority) })
	return records, ttl, nil
}

// takeAddressTargets returns the SRV records whose target is an IP address. RFC 2782 asks for a name, and Go's resolver
// drops such records, but registries publish them. In the answer their target becomes ".", which means none, so the
// resolver still sees that the name has records.
func takeAddressTargets(answer []dns.RR) (records []*net.SRV) {
	for _, rr := range answer {
		s, ok := rr.(*dns.SRV)
		if !ok {
			continue
		}
		// The dots are escaped if the server has sent the address as one label.
		target := strings.Trim(strings.ReplaceAll(s.Target, `\.`, "."), "[].")
		if addr, err := netip.ParseAddr(target); err == nil {
			records = append(records, &net.SRV{Target: addr.String(), Port: s.Port, Priority: s.Priority, Weight: s.Weight})
			s.Target = "."
		}
	}
	return records
}

// knownNow returns known for the next lookup.
func (l *lookup) knownNow() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	name, _ := l.found()
	return cmp.Or(name, l.known)
}

// found returns the full name that has records, and their time to live. The name is "" if they are not from DNS. The
// caller must hold l.mu.
func (l *lookup) found() (name string, ttl time.Duration) {
	ttl = discovery.MaxTTL
	for _, q := range l.questions {
		if q.found {
			name, ttl = q.Name, min(ttl, q.ttl)
		}
	}
	if name == "" {
		ttl = hostsTTL
	}
	return name, ttl
}

// failure returns why a question has no answer, or nil. The caller must hold l.mu.
func (l *lookup) failure(name string, kind uint16) error {
	for _, q := range l.questions {
		if q.Name == name && q.Qtype == kind {
			return q.err
		}
	}
	return nil
}

// whyNone returns the error of a lookup that has found nothing. Go's resolver reports only that of one question, so
// its "no such host" proves nothing by itself. The caller must hold l.mu.
func (l *lookup) whyNone(resolverErr error) error {
	if err := l.ctx.Err(); err != nil {
		return err
	}
	askedKnown := slices.ContainsFunc(l.questions, func(q *question) bool { return q.Name == l.known })
	anyFailed := false
	for _, q := range l.questions {
		if q.err == nil {
			continue
		}
		anyFailed = true
		// Some servers fail for AAAA whatever the name is. Others say "no such name" to AAAA, so only the answer to A is believed.
		noName := slices.ContainsFunc(l.questions, func(o *question) bool { return o.Name == q.Name && o.Qtype == dns.TypeA && o.noName })
		if !noName && (!askedKnown || q.Name == l.known) {
			return q.err
		}
	}
	if e, ok := errors.AsType[*net.DNSError](resolverErr); ok && !e.IsNotFound && !anyFailed {
		return resolverErr // it has refused an answer
	}
	return discovery.ErrNone
}

// maxTries bounds how often a question is asked. Go's resolver repeats it for each server, but each try reaches them all.
const maxTries = 2

// begin returns the record of a question. If the question must not be sent, it returns the reason.
func (l *lookup) begin(asked dns.Question) (*question, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.questions, func(q *question) bool { return q.Question == asked })
	if i < 0 {
		i, l.questions = len(l.questions), append(l.questions, &question{Question: asked})
	}
	q := l.questions[i]
	// Silence ends the search, as with libc. So does a failure for the known name.
	for _, o := range l.questions[:i+1] {
		if o.Qtype == q.Qtype && (errors.Is(o.err, errSilent) || o.err != nil && o.Name == l.known && o != q) {
			q.err = o.err
			return q, q.err
		}
	}
	if q.tries++; q.tries > maxTries {
		return q, q.err
	}
	return q, nil
}

// answer answers a query of Go's resolver.
func (l *lookup) answer(query *dns.Msg, how transport) (*dns.Msg, error) {
	asked := query.Question[0]
	if l.exact && asked.Name != l.name+"." {
		return new(dns.Msg).SetRcode(query, dns.RcodeNameError), nil
	}
	q, err := l.begin(asked)
	if err != nil {
		return nil, err
	}
	a, err := how.ask(l.ctx, query)
	l.mu.Lock()
	defer l.mu.Unlock()
	if q.err = err; err != nil {
		return nil, err
	}
	q.noName, q.ttl = a.Rcode == dns.RcodeNameError, discovery.MaxTTL
	for _, rr := range a.Answer {
		q.found = q.found || rr.Header().Rrtype == q.Qtype && !q.noName
		q.ttl = min(q.ttl, time.Duration(rr.Header().Ttl)*time.Second)
	}
	q.byAddress = takeAddressTargets(a.Answer)
	out := new(dns.Msg).SetRcode(query, a.Rcode)
	out.Answer, out.RecursionAvailable, out.Compress = a.Answer, true, true
	return out, nil
}

// dial is called by Go's resolver for each query. The deadline of ctx is the system's timeout for one.
func (l *lookup) dial(ctx context.Context, network, server string) (net.Conn, error) {
	var timeout time.Duration
	if deadline, ok := ctx.Deadline(); ok {
		timeout = time.Until(deadline)
	}
	how := l.transport(network, server, timeout)
	return &resolverConn{answer: func(query *dns.Msg) (*dns.Msg, error) { return l.answer(query, how) }}, nil
}

// transport takes what the system would use for a query. None of that applies to a pool's own servers.
func (l *lookup) transport(network, server string, timeout time.Duration) transport {
	if len(l.servers) > 0 {
		return transport{servers: l.servers, network: "udp"}
	}
	return transport{servers: l.systemServers(server), network: network, timeout: timeout}
}

// resolverConn is what Go's resolver takes for a TCP connection to a name server. It carries one query.
type resolverConn struct {
	net.Conn // nil: the resolver calls none of its other methods
	answer   func(query *dns.Msg) (*dns.Msg, error)
	out      bytes.Buffer
}

// Write takes the whole query, with its length before it, and waits for the answer.
func (c *resolverConn) Write(p []byte) (int, error) {
	var query dns.Msg
	if err := query.Unpack(p[2:]); err != nil {
		return 0, err
	}
	a, err := c.answer(&query)
	if err != nil {
		return 0, err
	}
	packed, err := a.Pack()
	if err != nil {
		return 0, err
	}
	c.out.Write(binary.BigEndian.AppendUint16(nil, uint16(len(packed))))
	c.out.Write(packed)
	return len(p), nil
}

func (c *resolverConn) Read(p []byte) (int, error) { return c.out.Read(p) }
func (c *resolverConn) Close() error               { return nil }

// SetDeadline does nothing, since each server gets the whole timeout from when it is asked.
func (c *resolverConn) SetDeadline(time.Time) error { return nil }
