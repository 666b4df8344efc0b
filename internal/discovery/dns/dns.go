// Package dns finds backends by host name or SRV record: first in the hosts file, then with the system's name servers.
package dns

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/tandem-lb/tandem/internal/discovery"
)

// Resolver looks up names as the system does: first in the hosts file, then with the name servers. It reads both files
// for each lookup, so that changes need no restart.
type Resolver struct {
	Hosts   string   // default: /etc/hosts
	Config  string   // default: /etc/resolv.conf
	Servers []string // "ADDRESS:PORT", instead of the servers in Config
}

// hostsTTL is the time to live of an address from the hosts file.
const hostsTTL = 10 * time.Second

// queryTimeout bounds one query to one server.
const queryTimeout = 2 * time.Second

// lookups limits the lookups of this process that run at the same time.
var lookups = make(chan struct{}, 8)

// Watch implements [discovery.Source]. Name servers may follow the name, as in "app.internal@10.0.0.2:53,10.0.0.3:53".
func (r Resolver) Watch(ctx context.Context, name string, report func(discovery.Answer, error)) {
	if host, servers, own := strings.Cut(name, "@"); own {
		name, r.Servers = host, strings.Split(servers, ",")
	}
	discovery.Poll(ctx, func() (discovery.Answer, error) {
		lookups <- struct{}{}
		defer func() { <-lookups }()
		return r.Lookup(ctx, name)
	}, report)
}

// Lookup finds the addresses of a name. For a name that begins with "_", such as _http._tcp.app.internal, it reads the
// SRV records.
func (r Resolver) Lookup(ctx context.Context, name string) (discovery.Answer, error) {
	if strings.HasPrefix(name, "_") {
		return r.services(ctx, name)
	}
	return r.LookupHost(ctx, name)
}

// LookupHost finds the addresses of a host name.
func (r Resolver) LookupHost(ctx context.Context, name string) (discovery.Answer, error) {
	if a := r.fromHosts(name); len(a.Targets) > 0 {
		return a, nil
	}
	return r.addresses(ctx, name)
}

func (r Resolver) fromHosts(name string) (a discovery.Answer) {
	file := r.Hosts
	if file == "" {
		file = "/etc/hosts"
	}
	data, err := os.ReadFile(file)
	if err != nil {
		return a // ignore errors: a system works without a hosts file
	}
	a.TTL = hostsTTL
	for s := bufio.NewScanner(bytes.NewReader(data)); s.Scan(); {
		line, _, _ := strings.Cut(s.Text(), "#")
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}
		addr, err := netip.ParseAddr(words[0])
		for _, w := range words[1:] {
			if err == nil && strings.EqualFold(strings.TrimSuffix(w, "."), strings.TrimSuffix(name, ".")) {
				a.Targets = append(a.Targets, discovery.Target{Addr: addr.WithZone("")})
			}
		}
	}
	return a
}

// addresses looks up IPv4 and IPv6 addresses; one kind is enough.
func (r Resolver) addresses(ctx context.Context, name string) (a discovery.Answer, err error) {
	config, err := r.config()
	if err != nil {
		return a, err
	}
	for _, full := range config.NameList(name) { // with the search domains
		a, err = r.both(ctx, config, full)
		if err == nil || !errors.Is(err, discovery.ErrNone) {
			return a, err
		}
	}
	return a, err
}

func (r Resolver) both(ctx context.Context, config *dns.ClientConfig, name string) (a discovery.Answer, err error) {
	four, err4 := exchange(ctx, config, name, dns.TypeA)
	six, err6 := exchange(ctx, config, name, dns.TypeAAAA)
	if err4 != nil && err6 != nil {
		return a, err4
	}
	a.TTL = discovery.MaxTTL
	for _, rr := range append(four, six...) {
		var ip net.IP
		switch x := rr.(type) {
		case *dns.A:
			ip = x.A
		case *dns.AAAA:
			ip = x.AAAA
		case *dns.CNAME: // the answer also contains the address records
		default:
			continue
		}
		a.TTL = min(a.TTL, time.Duration(rr.Header().Ttl)*time.Second)
		if addr, ok := netip.AddrFromSlice(ip); ok {
			a.Targets = append(a.Targets, discovery.Target{Addr: addr.Unmap()})
		}
	}
	if len(a.Targets) == 0 {
		return a, cmp.Or(err4, err6, discovery.ErrNone) // half an answer does not prove that there is no address
	}
	a.No4, a.No6 = failed(err4), failed(err6)
	return a, nil
}

// failed says whether a lookup has failed, and not just found that there is no address.
func failed(err error) bool { return err != nil && !errors.Is(err, discovery.ErrNone) }

// services reads SRV records (RFC 2782). The targets of all priorities after the first that has an address are backups.
func (r Resolver) services(ctx context.Context, name string) (a discovery.Answer, err error) {
	config, err := r.config()
	if err != nil {
		return a, err
	}
	records, err := exchange(ctx, config, dns.Fqdn(name), dns.TypeSRV)
	if err != nil {
		return a, err
	}
	priorities := map[uint16][]*dns.SRV{}
	for _, rr := range records {
		if s, ok := rr.(*dns.SRV); ok && s.Target != "." {
			priorities[s.Priority] = append(priorities[s.Priority], s)
		}
	}
	a.TTL = discovery.MaxTTL
	for _, priority := range slices.Sorted(maps.Keys(priorities)) {
		backup, weight := len(a.Targets) > 0, weights(priorities[priority])
		for i, s := range priorities[priority] {
			if len(a.Targets) >= discovery.MaxAddrs {
				break
			}
			a.TTL = min(a.TTL, time.Duration(s.Hdr.Ttl)*time.Second)
			hosts, err := r.LookupHost(ctx, s.Target)
			if failed(err) && !backup {
				return a, err // otherwise a server's failure would take this target away
			}
			if err != nil {
				a.NoBackups = a.NoBackups || failed(err)
				continue
			}
			a.TTL, a.No4, a.No6 = min(a.TTL, hosts.TTL), a.No4 || hosts.No4, a.No6 || hosts.No6
			for _, h := range hosts.Targets {
				a.Targets = append(a.Targets, discovery.Target{Addr: h.Addr, Port: s.Port, Weight: weight[i], Backup: backup})
			}
		}
	}
	return a, nil
}

// maxWeight is the largest weight of a backend.
const maxWeight = 256

// weights returns the backends' weights for the records of one priority. If one is out of a backend's range, all are
// scaled so that the heaviest has maxWeight. So a weight of 0 gets the very small share that RFC 2782 asks for.
func weights(records []*dns.SRV) []int {
	all := make([]int, len(records))
	for i, s := range records {
		all[i] = int(s.Weight)
	}
	least, most := slices.Min(all), slices.Max(all)
	for i, w := range all {
		if most > maxWeight || least == 0 && most > 0 {
			w = (w*maxWeight + most/2) / most
		}
		all[i] = max(w, 1)
	}
	return all
}

func (r Resolver) config() (*dns.ClientConfig, error) {
	file := r.Config
	if file == "" {
		file = "/etc/resolv.conf"
	}
	config, err := dns.ClientConfigFromFile(file)
	if err != nil && len(r.Servers) == 0 {
		return nil, fmt.Errorf("read the list of name servers: %w", err)
	}
	if len(r.Servers) > 0 {
		config = &dns.ClientConfig{Ndots: 1, Attempts: 2, Servers: r.Servers}
	}
	if len(config.Servers) == 0 {
		return nil, fmt.Errorf("%s names no name server", file)
	}
	return config, nil
}

// exchange asks the servers in turn. It uses TCP if the answer is too long for a datagram.
func exchange(ctx context.Context, config *dns.ClientConfig, name string, kind uint16) (records []dns.RR, err error) {
	q := new(dns.Msg).SetQuestion(dns.Fqdn(name), kind)
	q.SetEdns0(1232, false) // fits into one packet on every path (DNS flag day 2020)
	for range max(config.Attempts, 1) {
		for _, server := range config.Servers {
			if _, _, err := net.SplitHostPort(server); err != nil {
				server = net.JoinHostPort(server, config.Port)
			}
			c := dns.Client{Timeout: queryTimeout, UDPSize: 1232}
			a, _, xerr := c.ExchangeContext(ctx, q, server)
			if xerr == nil && a.Truncated {
				c.Net = "tcp"
				a, _, xerr = c.ExchangeContext(ctx, q, server)
			}
			switch {
			case ctx.Err() != nil:
				return nil, ctx.Err()
			case xerr != nil:
				err = xerr
			case a.Rcode == dns.RcodeSuccess:
				return a.Answer, nil
			case a.Rcode == dns.RcodeNameError:
				return nil, discovery.ErrNone
			default:
				err = fmt.Errorf("the name server %s answers %s for %s", server, dns.RcodeToString[a.Rcode], name)
			}
		}
	}
	return nil, err
}
