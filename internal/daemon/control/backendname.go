package control

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/daemon/control/overrides"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// backendName is what an operator has typed for a backend, without the pool.
type backendName struct {
	text string
	addr netip.AddrPort // zero: text is no address
}

func parseBackendName(text string) backendName {
	addr, _ := netip.ParseAddrPort(text)
	return backendName{text, addr}
}

func (n backendName) matches(b ipc.Backend) bool {
	switch {
	case n.text == b.ID, b.Name != "" && n.text == b.Name:
		return true
	case b.Socket != "":
		return strings.TrimPrefix(n.text, "unix:") == b.Socket
	}
	return n.text == strings.TrimPrefix(b.ID, staticPrefix) || n.addr.IsValid() && n.addr == b.Addr
}

// find returns the backend for a name typed by an operator: its ID, with or without the mark of static ones, or its
// address. The pool's name and a slash may come before it. POOL/* gives the ID overrides.WholePool.
func find(lists *ipc.Pools, name string) (pool string, b ipc.Backend, err error) {
	var found []string
	whole := parseBackendName(name)
	for _, p := range lists.Pools {
		if name == p.Name+"/"+overrides.WholePool {
			return p.Name, ipc.Backend{ID: overrides.WholePool}, nil
		}
		own := []backendName{whole}
		if rest, ok := strings.CutPrefix(name, p.Name+"/"); ok {
			own = append(own, parseBackendName(rest))
		}
		for _, one := range p.Backends {
			if slices.ContainsFunc(own, func(n backendName) bool { return n.matches(one) }) {
				pool, b = p.Name, one
				found = append(found, p.Name+"/"+strings.TrimPrefix(one.ID, staticPrefix))
			}
		}
	}
	switch len(found) {
	case 0:
		return "", b, fmt.Errorf("there is no backend %q", name)
	case 1:
		return pool, b, nil
	}
	return "", b, fmt.Errorf("%q is %s", name, strings.Join(found, " and "))
}
