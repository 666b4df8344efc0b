package simulation

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
)

// With mode = "forward" the kernel sends a frontend's packets straight to the backends, and remembers their connections.

const (
	directPort = 22
	// flowCopyTime is how long a forwarded connection may be known to only one balancer.
	flowCopyTime = 2 * time.Second
)

// flow is a forwarded connection, as its client and its backend know it.
type flow struct {
	client
	backend netip.Addr
}

func (k *kernel) OpenDirect(dsr.Config) (forward.DirectTable, error) {
	if err := k.err(); err != nil {
		return nil, err
	}
	t := &directTable{k: k, boot: k.n.boot, backends: map[uint16][]dsr.Backend{}, flows: map[netip.AddrPort]directEntry{}}
	if old := k.direct; old != nil && old.boot != t.boot { // of a killed keeper
		t.flows = maps.Clone(old.flows)
	}
	k.direct = t
	return t, nil
}

// directTable follows the rules that package dsr documents.
type directTable struct {
	k        *kernel
	boot     uint64
	backends map[uint16][]dsr.Backend
	flows    map[netip.AddrPort]directEntry

	former      []dsr.Backend // at the takeover
	formerUntil time.Time
}

type directEntry struct {
	backend netip.Addr
	expires time.Time
}

func (t *directTable) Set(port uint16, backends []dsr.Backend) error {
	err := t.k.err()
	if err == nil {
		t.backends[port] = backends
	}
	return err
}

func (t *directTable) SnapshotBackends() error {
	t.former, t.formerUntil = t.backends[directPort], t.k.n.w.now.Add(tunnelTimeout)
	return nil
}

// hashed returns the backend that the hash gives a client.
func hashed(backends []dsr.Backend, client netip.AddrPort) netip.Addr {
	for i := range backends {
		if b := backends[(int(client.Port())+i)%len(backends)]; b.Weight > 0 {
			return b.Addr
		}
	}
	return netip.Addr{}
}

func (t *directTable) knows(client netip.AddrPort) bool {
	return t != nil && t.flows[client].expires.After(t.k.n.w.now)
}

// send returns the backend that gets a client's packet.
func (t *directTable) send(client netip.AddrPort, syn bool) netip.Addr {
	now, backend := t.k.n.w.now, t.flows[client].backend
	switch {
	case t.knows(client):
	case !syn && t.formerUntil.After(now):
		backend = hashed(t.former, client)
	default:
		backend = hashed(t.backends[directPort], client)
	}
	if backend.IsValid() {
		t.flows[client] = directEntry{backend, now.Add(tunnelTimeout)}
	}
	return backend
}

func (t *directTable) Connections() (all []dsr.Flow, _ error) {
	for client, e := range t.flows {
		if t.knows(client) {
			all = append(all, dsr.Flow{Port: directPort, Client: client, Backend: e.backend})
		} else {
			delete(t.flows, client)
		}
	}
	return all, nil
}

func (t *directTable) Exceptions() ([]dsr.Flow, error) {
	all, err := t.Connections()
	return slices.DeleteFunc(all, func(x dsr.Flow) bool { return x.Backend == hashed(t.backends[directPort], x.Client) }), err
}

func (t *directTable) Import(flows []dsr.Flow) (carried []dsr.Flow, _ error) {
	timeout := t.k.n.w.now.Add(tunnelTimeout)
	for _, x := range flows {
		if e := t.flows[x.Client]; t.knows(x.Client) && e.backend == x.Backend && !e.expires.After(timeout) {
			carried = append(carried, x)
		}
		t.flows[x.Client] = directEntry{x.Backend, timeout.Add(dsr.CopyMargin)}
	}
	return carried, nil
}

func (t *directTable) Merge(flows []dsr.Flow) error {
	for _, x := range flows {
		if !t.knows(x.Client) || t.flows[x.Client].backend == x.Backend {
			t.flows[x.Client] = directEntry{x.Backend, t.k.n.w.now.Add(tunnelTimeout)}
		}
	}
	return nil
}

func (t *directTable) Forget(flows []dsr.Flow) error {
	for _, x := range flows {
		delete(t.flows, x.Client)
	}
	return nil
}

func (t *directTable) Close() error {
	if t.k.direct == t {
		t.k.direct = nil
	}
	return nil
}

// forwarder returns the table that a client's packets meet, or nil if they are dropped.
func (w *world) forwarder(c *client) *directTable {
	if n := w.firstHop(c); n != nil && !n.off && !n.fenced() {
		return n.kernel.direct
	}
	return nil
}

// openFlow opens a connection, and closes the oldest busy one of too many.
func (w *world) openFlow() {
	f := &flow{client: w.newClient(silentOnes(w.flows))}
	if t := w.forwarder(&f.client); t != nil {
		if f.backend = t.send(f.addr, true); f.backend.IsValid() {
			w.flows = append(w.flows, f)
		}
	}
	if i := surplus(w.flows); i >= 0 {
		if t := w.forwarder(&w.flows[i].client); t != nil {
			delete(t.flows, w.flows[i].addr)
		}
		w.flows = slices.Delete(w.flows, i, i+1)
	}
}

// mustKeep reports whether a connection must stay with its backend when the backends change. One that a balancer could not
// copy need not.
func (w *world) mustKeep(f *flow) bool {
	uncopied := !w.round.lagSince.IsZero() && w.round.lagSince.Sub(f.since) < flowCopyTime
	return !uncopied && !f.excused && !w.round.wild && w.now.Sub(f.spoke) < tunnelTimeout
}

// excuseOvertaken is called when the VIP moves. It excuses the connections whose backends have changed before they were copied.
func (w *world) excuseOvertaken() {
	for _, f := range w.flows {
		f.excused = f.excused || w.now.Sub(f.since) < flowCopyTime && !w.drainedAt.Before(f.since)
	}
}

// sendOnFlows sends a packet of each busy connection, and with all of the silent ones, too. None may reach another backend.
func (w *world) sendOnFlows(all bool) {
	w.flows = slices.DeleteFunc(w.flows, func(f *flow) bool {
		t := w.forwarder(&f.client)
		if t == nil || f.silent && !all {
			return false
		}
		to := cmp.Or(t.send(f.addr, false), f.backend)
		if to != f.backend && w.mustKeep(f) {
			w.fail("%s sends a forwarded connection that is %v old to another backend", t.k.n.name, w.now.Sub(f.since))
		}
		f.spoke = w.now
		return to != f.backend
	})
}

// checkFlows fails unless the forwarded connections go on, and every balancer knows them.
func (w *world) checkFlows() {
	if w.direct == nil {
		return
	}
	for _, f := range w.flows {
		for _, n := range w.nodes {
			settled := w.now.Sub(f.since) > calmTime && w.mustKeep(f)
			if t := n.kernel.direct; settled && (!t.knows(f.addr) || t.flows[f.addr].backend != f.backend) {
				w.fail("%s does not know the backend of a forwarded connection", n.name)
			}
		}
	}
	w.sendOnFlows(true)
	for _, f := range w.flows {
		f.excused = false
	}
}

func (*directTable) Intact() bool { return true }
