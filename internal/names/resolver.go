// Package names looks up the addresses of backends that the configuration gives by name.
//
// [Table] decides, and is pure: its caller tells it the time and the answers. It says which names to look up now and
// which addresses each name has. [Resolver] does the lookups: first in the hosts file, then with the system's name
// servers.
//
// A failing name server must not take a backend away. Hence these rules:
//
//   - An answer is valid for its time to live, but at least MinTTL and at most MaxTTL.
//   - If a name server fails or does not answer, nothing changes, however long that lasts.
//     Health checks find out which of the known addresses serve.
//   - If only the IPv4 or only the IPv6 addresses can be looked up, those of the other kind stay as they were.
//   - If a name server says that a name does not exist or has no address, the name keeps its
//     addresses until that answer has been the same for Forget.
//   - A name that stands for one address keeps it while the answers contain it.
package names

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/miekg/dns"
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

// askTime bounds one query to one server.
const askTime = 2 * time.Second

// Lookup finds the addresses of a name. For a name that begins with "_", such as _http._tcp.app.internal, it reads the
// SRV records.
func (r Resolver) Lookup(ctx context.Context, name string) (Answer, error) {
	if strings.HasPrefix(name, "_") {
		return r.services(ctx, name)
	}
	if a := r.fromHosts(name); len(a.Targets) > 0 {
		return a, nil
	}
	return r.addresses(ctx, name)
}

func (r Resolver) fromHosts(name string) (a Answer) {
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
				a.Targets = append(a.Targets, Target{Addr: addr.WithZone("")})
			}
		}
	}
	return a
}

// addresses looks up IPv4 and IPv6 addresses; one kind is enough.
func (r Resolver) addresses(ctx context.Context, name string) (a Answer, err error) {
	config, err := r.config()
	if err != nil {
		return a, err
	}
	for _, full := range config.NameList(name) { // with the search domains
		a, err = r.both(ctx, config, full)
		if err == nil || !errors.Is(err, ErrNone) {
			return a, err
		}
	}
	return a, err
}

func (r Resolver) both(ctx context.Context, config *dns.ClientConfig, name string) (a Answer, err error) {
	four, err4 := exchange(ctx, config, name, dns.TypeA)
	six, err6 := exchange(ctx, config, name, dns.TypeAAAA)
	if err4 != nil && err6 != nil {
		return a, err4
	}
	a.TTL = MaxTTL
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
			a.Targets = append(a.Targets, Target{Addr: addr.Unmap()})
		}
	}
	if len(a.Targets) == 0 {
		return a, cmp.Or(err4, err6, ErrNone) // half an answer does not prove that there is no address
	}
	a.No4, a.No6 = failed(err4), failed(err6)
	return a, nil
}

// failed says whether a lookup has failed, and not just found that there is no address.
func failed(err error) bool { return err != nil && !errors.Is(err, ErrNone) }

// services reads the SRV records of the lowest priority value only, as RFC 2782 says.
func (r Resolver) services(ctx context.Context, name string) (a Answer, err error) {
	config, err := r.config()
	if err != nil {
		return a, err
	}
	records, err := exchange(ctx, config, dns.Fqdn(name), dns.TypeSRV)
	if err != nil {
		return a, err
	}
	best := uint16(1<<16 - 1)
	for _, rr := range records {
		if s, ok := rr.(*dns.SRV); ok {
			best = min(best, s.Priority)
		}
	}
	a.TTL = MaxTTL
	for _, rr := range records {
		s, ok := rr.(*dns.SRV)
		if !ok || s.Priority != best || s.Target == "." || len(a.Targets) >= MaxAddrs {
			continue
		}
		a.TTL = min(a.TTL, time.Duration(s.Hdr.Ttl)*time.Second)
		hosts, err := r.Lookup(ctx, s.Target)
		if err != nil {
			if errors.Is(err, ErrNone) {
				continue
			}
			return a, err // fail, otherwise a server's failure would take this target away
		}
		a.TTL, a.No4, a.No6 = min(a.TTL, hosts.TTL), a.No4 || hosts.No4, a.No6 || hosts.No6
		for _, h := range hosts.Targets {
			a.Targets = append(a.Targets, Target{Addr: h.Addr, Port: s.Port, Weight: weightOf(s.Weight)})
		}
	}
	return a, nil
}

// weightOf limits a weight from an SRV record (0 to 65535) to the range of a backend's weight (1 to 256).
func weightOf(w uint16) int { return min(max(int(w), 1), 256) }

func (r Resolver) config() (*dns.ClientConfig, error) {
	file := r.Config
	if file == "" {
		file = "/etc/resolv.conf"
	}
	config, err := dns.ClientConfigFromFile(file)
	if err != nil && len(r.Servers) == 0 {
		return nil, fmt.Errorf("which name servers there are: %w", err)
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
			c := dns.Client{Timeout: askTime, UDPSize: 1232}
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
				return nil, ErrNone
			default:
				err = fmt.Errorf("the name server %s answers %s for %s", server, dns.RcodeToString[a.Rcode], name)
			}
		}
	}
	return nil, err
}
