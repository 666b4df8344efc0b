package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// BareCheck is a backend whose check connects, and sends nothing.
type BareCheck struct {
	Pool string
	Host string // an address or a name
	Port uint16
}

// MySQLServer is a backend with a bare check that greets like MySQL.
type MySQLServer struct {
	BareCheck
	Blocked bool // it refuses this host because of max_connect_errors
}

const (
	maxGreetings = 64 // backends that are tried
	greetingTime = 2 * time.Second
)

// mysqlServers finds the backends that greet like MySQL. It completes their handshake, so that they count no error for
// it. Other servers are sent nothing.
func mysqlServers(ctx context.Context, backends []BareCheck) []MySQLServer {
	backends = backends[:min(len(backends), maxGreetings)]
	ctx, cancel := context.WithTimeout(ctx, greetingTime)
	defer cancel()
	asker, _ := check.New(check.Question{Kind: check.MySQL})
	found := make([]MySQLServer, len(backends))
	var wg sync.WaitGroup
	for i, b := range backends {
		wg.Go(func() {
			addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", b.Host) // also accepts an address
			for _, addr := range addrs {
				err := asker.Ask(ctx, netip.AddrPortFrom(addr.Unmap(), b.Port), nil)
				var code check.MySQLError
				if err == nil || errors.As(err, &code) {
					found[i] = MySQLServer{b, code == check.MySQLHostBlocked}
					return
				}
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(found, func(s MySQLServer) bool { return s.Host == "" })
}

func bareChecks(f Facts) (all []Finding) {
	for _, s := range f.MySQL {
		backend := fmt.Sprintf("the backend %s of the pool %s", net.JoinHostPort(s.Host, fmt.Sprint(s.Port)), s.Pool)
		fix := fmt.Sprintf("write mysql = true in [pool.%s.check]", s.Pool)
		if s.Blocked {
			all = append(all, Finding{
				ID: "mysql-blocked", Level: Error, What: backend + " has blocked this host (MySQL error 1129), and its check does not log in",
				Why: "the server refuses every connection from this host", Fix: fix + ", reload, and run mysqladmin flush-hosts on the server",
			})
			continue
		}
		all = append(all, Finding{
			ID: "mysql-bare-check", Level: Warning, What: backend + " greets like MySQL, and its check does not log in",
			Why: "if this host's address has a name, the server counts connections without a login, and blocks the host at max_connect_errors; this check neither prevents nor sees that", Fix: fix,
		})
	}
	return all
}
