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
	Backend ipc.Backend     // its ID may be WholePool
	Present bool            // it is the present server of its pool
	Down    map[string]bool // the IDs of the pool's backends that are not healthy
}

// Change runs a command of the operator who.
func (s *Store) Change(o api.BackendCommand, who string, t Target) (Change, error) {
	var did string
	changed, err := s.update(t.Pool, t.Backend.ID, func(h *Override) (err error) {
		now := h.service()
		setsWeight := o.ZeroWeight || o.Weight != nil
		if o.State != "" || now.State == "" && (setsWeight || !now.ZeroWeight) { // otherwise it stays known who has taken the backend out
			now.Who, h.Node = who, s.node
		}
		h.Place = newAtlas(t.Lists, table{h.key(): *h}).placeOf(h.key())
		if t.Backend.ID == WholePool {
			h.setService(now)
			did, err = h.changePool(o)
			return err
		}
		changes, err := h.change(o, t.Backend, now)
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
	switch {
	case o.State == stateReady:
		text = "; it keeps the weight 0 until you set another"
	case (o.State != "" || o.ZeroWeight) && t.Present:
		text = "; it was the present server, so its sessions end as soon as another server is up to take over"
	}
	for _, l := range t.Lists.Pools {
		if l.Name == t.Pool && !s.anyServes(l, t.Down) {
			text += "; no backend of this pool is left that is up and takes new clients"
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

// change runs a command about the backend b, and says what is new about b. s is h's service with the command's author.
func (h *Override) change(o api.BackendCommand, b ipc.Backend, s service) (changes []string, err error) {
	add := func(format string, args ...any) { changes = append(changes, fmt.Sprintf(format, args...)) }
	if o.ZeroWeight || o.Weight != nil {
		if h.Weight, s.ZeroWeight = 0, o.ZeroWeight; !o.ZeroWeight {
			h.Weight = *o.Weight
		}
		switch {
		case h.Weight < 0 || h.Weight > membership.MaxWeight:
			return nil, &api.Error{Message: fmt.Sprintf("weight %d: want 1 to %d, or 0 for its own", h.Weight, membership.MaxWeight)}
		case s.ZeroWeight || b.StickyOnly && h.Weight == 0:
			add("has weight 0: it gets only requests whose sticky cookie names it")
		default:
			add("has weight %d", cmp.Or(h.Weight, b.Weight))
		}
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
		s.State, h.Until = "", time.Time{}
		add("gets requests again when it is up")
	case stateDrain:
		s.State, h.Until = stateDrain, time.Time{}
		add("drains: it gets no new requests")
	case api.StickyDrain:
		s.State, h.Until = api.StickyDrain, time.Time{}
		add("drains: it gets only requests whose sticky cookie names it")
	case stateMaint:
		s.State, h.Until = stateMaint, time.Time{}
		add("is in maintenance: it gets no new requests and is not checked")
	default:
		if o.State != "" || len(changes) == 0 {
			return nil, &api.Error{Message: fmt.Sprintf("unknown backend state %q: want ready, drain or maint", o.State)}
		}
	}
	if h.setService(s); o.For > 0 && s.State != "" {
		h.Until = time.Now().Add(o.For)
		changes[len(changes)-1] += fmt.Sprintf(", for %v", o.For)
	}
	return changes, nil
}
