// Package dns finds backends by host name or SRV record.
//
// Go's resolver reads the system's files, and decides which names to ask for. This package adds what that lacks for a
// balancer: times to live, a pool's own name servers, and the difference between "no address" and "no answer" (lookup.go);
// a short wait for a silent server, and whole answers from a server that cuts them (servers.go).
package dns

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/discovery"
)

// Resolver looks up names as the system does. Changes of the system's files need no restart.
type Resolver struct {
	// Servers replace those of the system, each as "ADDRESS:PORT". With them, a name gets no search domain.
	Servers []string
}

// lookups limits the names of this process that are looked up at the same time.
var lookups = make(chan struct{}, 8)

// targetsAtOnce limits the targets of one name's SRV records that are looked up at the same time.
const targetsAtOnce = 16

// Watch implements [discovery.Source]. Name servers may follow the name, as in "app.internal@10.0.0.2:53,10.0.0.3:53".
func (r Resolver) Watch(ctx context.Context, name string, report func(discovery.Answer, error)) {
	if host, servers, own := strings.Cut(name, "@"); own {
		name, r.Servers = host, strings.Split(servers, ",")
	}
	var known string
	discovery.Poll(ctx, func() (discovery.Answer, error) {
		lookups <- struct{}{}
		defer func() { <-lookups }()
		return r.follow(ctx, name, &known)
	}, report)
}

// follow finds the addresses of a name. For a name that begins with "_", such as _http._tcp.app.internal, it reads the
// SRV records. It keeps in known the full name that has had records last.
func (r Resolver) follow(ctx context.Context, name string, known *string) (discovery.Answer, error) {
	l := r.newLookup(ctx, name)
	l.known = *known
	defer func() { *known = l.knownNow() }()
	if strings.HasPrefix(name, "_") {
		return r.services(ctx, l)
	}
	return l.addresses()
}

// LookupHost finds the addresses of a host name.
func (r Resolver) LookupHost(ctx context.Context, name string) (discovery.Answer, error) {
	return r.newLookup(ctx, name).addresses()
}

// failed says whether a lookup has failed, and not just found that there is no address.
func failed(err error) bool { return err != nil && !errors.Is(err, discovery.ErrNone) }

// services reads SRV records (RFC 2782). The targets of all priorities after the first that has an address are backups.
func (r Resolver) services(ctx context.Context, l *lookup) (a discovery.Answer, err error) {
	records, ttl, err := l.services()
	if err != nil {
		return a, err
	}
	records = slices.DeleteFunc(records, func(s *net.SRV) bool { return s.Target == "." })
	a.TTL = ttl
	for len(records) > 0 && len(a.Targets) < discovery.MaxAddrs {
		n := 1
		for n < len(records) && records[n].Priority == records[0].Priority {
			n++
		}
		if err := r.addPriority(ctx, &a, records[:n]); err != nil {
			return a, err
		}
		records = records[n:]
	}
	return a, nil
}

// addPriority adds the targets of the records of one priority to a.
func (r Resolver) addPriority(ctx context.Context, a *discovery.Answer, records []*net.SRV) error {
	// Go shuffles the records, and the same ones must be left out each time.
	slices.SortFunc(records, func(x, y *net.SRV) int { return strings.Compare(x.Target, y.Target) })
	records = records[:min(len(records), discovery.MaxAddrs)]
	backup, weight := len(a.Targets) > 0, weights(records)
	hosts, errs := make([]discovery.Answer, len(records)), make([]error, len(records))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(targetsAtOnce)
	for i, s := range records {
		group.Go(func() error {
			if hosts[i], errs[i] = r.LookupHost(ctx, s.Target); failed(errs[i]) && !backup {
				return errs[i] // otherwise a server's failure would take this target away
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	for i, h := range hosts {
		if errs[i] != nil {
			a.NoBackups = a.NoBackups || failed(errs[i])
			continue
		}
		a.TTL, a.No4, a.No6 = min(a.TTL, h.TTL), a.No4 || h.No4, a.No6 || h.No6
		for _, t := range h.Targets {
			a.Targets = append(a.Targets, discovery.Target{Addr: t.Addr, Port: records[i].Port, Weight: weight[i], Backup: backup})
		}
	}
	return nil
}

// maxWeight is the largest weight of a backend.
const maxWeight = 256

// weights returns the backends' weights for the records of one priority. If one is out of a backend's range, all are
// scaled so that the heaviest has maxWeight. So a weight of 0 gets the very small share that RFC 2782 asks for.
func weights(records []*net.SRV) []int {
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
