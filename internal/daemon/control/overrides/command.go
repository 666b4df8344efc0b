package overrides

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// Change is the result of an operator's command on this balancer. [Syncer.Push] takes it to the others.
type Change struct {
	did     string
	changed []Override
}

// Target is the backend that a command names.
type Target struct {
	Lists   *ipc.Pools // all pools, before the overrides
	Pool    string
	Backend ipc.Backend // its ID may be WholePool
	Present bool        // it is the present server of its pool
}

// Change runs a command of the operator who.
func (s *Store) Change(o api.BackendCommand, who string, t Target) (Change, error) {
	var did string
	changed, err := s.update(t.Pool, t.Backend.ID, func(h *Override) (err error) {
		if h.State == "" || o.State != "" { // otherwise it stays known who has taken the backend out
			h.Who, h.Node = who, s.node
		}
		h.Place = newAtlas(t.Lists, table{h.key(): *h}).placeOf(h.key())
		if t.Backend.ID == WholePool {
			did, err = h.changePool(o)
			return err
		}
		changes, err := h.change(o, t.Backend)
		did = fmt.Sprintf("%s in %s %s", o.Backend, t.Pool, strings.Join(changes, ", and "))
		return err
	})
	if err != nil {
		return Change{}, err
	}
	return Change{did + s.consequences(o, changed, t), []Override{changed}}, nil
}

// consequences returns the end of the sentence about a command: what the operator may not expect.
func (s *Store) consequences(o api.BackendCommand, changed Override, t Target) (text string) {
	switch {
	case t.Backend.ID == WholePool:
		return ""
	case s.inMaintenance(t.Pool):
		return fmt.Sprintf("; the whole pool is in maintenance until 'tandem ready %s'", t.Pool)
	case changed.State == "":
		return ""
	}
	if o.State != "" && t.Present {
		text = "; it was the present server, so its sessions end as soon as another server is up to take over"
	}
	for _, l := range t.Lists.Pools {
		if l.Name == t.Pool && !s.anyServes(l) {
			text += "; no backend of this pool is left that gets requests"
		}
	}
	return text
}

// changePool runs a command about a whole pool.
func (h *Override) changePool(o api.BackendCommand) (did string, err error) {
	if o == (api.BackendCommand{Backend: o.Backend, State: o.State}) {
		switch o.State {
		case stateMaint:
			h.State = stateMaint
			return fmt.Sprintf("pool %s is in maintenance: new requests get a 503, and new TCP connections are closed", h.Pool), nil
		case stateReady:
			h.State = ""
			return fmt.Sprintf("pool %s is in service again; its backends keep their own settings", h.Pool), nil
		}
	}
	return "", &api.Error{Message: "only maint and ready apply to a whole pool", Remedy: "name a backend, as in 'tandem status --verbose'"}
}

// change runs a command about the backend b, and says what is new about b.
func (h *Override) change(o api.BackendCommand, b ipc.Backend) (changes []string, err error) {
	add := func(format string, args ...any) { changes = append(changes, fmt.Sprintf(format, args...)) }
	if w := o.Weight; w != nil {
		if *w < 0 || *w > membership.MaxWeight {
			return nil, &api.Error{Message: fmt.Sprintf("weight %d: want 1 to %d, or 0 for its own", *w, membership.MaxWeight)}
		}
		h.Weight = *w
		add("has weight %d", cmp.Or(h.Weight, b.Weight))
	}
	if n := o.MaxConn; n != nil {
		if *n < 0 || *n > maxOverrideConns {
			return nil, &api.Error{Message: fmt.Sprintf("maxconn %d: want 1 to %d, or 0 for its own", *n, maxOverrideConns)}
		}
		h.MaxConn = *n
		add("has maxconn %d", *n)
	}
	if at := o.Addr; at != nil {
		switch {
		case b.Socket != "":
			return nil, &api.Error{Message: fmt.Sprintf("%s is at a Unix socket", o.Backend), Remedy: "change the configuration, and reload it"}
		case at.IsValid() && !ipc.UsableAddr(*at):
			return nil, &api.Error{Message: fmt.Sprintf("no backend can be at %v: want an address and a port", *at)}
		case *at == b.Addr: // this is the configured address anyway
			h.Addr = netip.AddrPort{}
		default:
			h.Addr = *at
		}
		add("is at %v", cmp.Or(h.Addr, b.Addr))
	}
	if o.Close {
		h.Closed++
		add("has its connections closed")
	}
	switch o.State {
	case stateReady:
		h.State, h.Until = "", time.Time{}
		add("gets requests again when it is up")
	case stateDrain:
		h.State, h.Until = stateDrain, time.Time{}
		add("drains: it gets no new requests")
	case stateMaint:
		h.State, h.Until = stateMaint, time.Time{}
		add("is in maintenance: it gets no new requests and is not checked")
	default:
		if o.State != "" || len(changes) == 0 {
			return nil, &api.Error{Message: fmt.Sprintf("unknown backend state %q: want ready, drain or maint", o.State)}
		}
	}
	if o.For > 0 && h.State != "" {
		h.Until = time.Now().Add(o.For)
		changes[len(changes)-1] += fmt.Sprintf(", for %v", o.For)
	}
	return changes, nil
}
