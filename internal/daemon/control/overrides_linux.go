package control

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// setBackend runs an operator's command about one backend.
func (p *Process) setBackend(ctx context.Context, o api.BackendCommand) (api.Done, error) {
	return p.audited(ctx, describeCommand(o)+" "+o.Backend, "", func() (api.Done, error) {
		if o.Dismiss {
			return p.dismiss(ctx, o.Backend)
		}
		done, changed, err := p.changeBackend(o, api.Caller(ctx))
		if err != nil {
			return api.Done{}, err
		}
		return api.Done{Message: done + p.pushOverride(ctx, changed).String()}, nil
	})
}

// describeCommand names a command for the timeline.
func describeCommand(o api.BackendCommand) string {
	if o.Dismiss {
		return "dismiss"
	}
	var words []string
	if o.Weight != nil {
		words = append(words, fmt.Sprintf("weight %d", *o.Weight))
	}
	if o.MaxConn != nil {
		words = append(words, fmt.Sprintf("maxconn %d", *o.MaxConn))
	}
	if o.Addr != nil {
		words = append(words, "move to "+o.Addr.String())
	}
	if o.State != "" {
		words = append(words, o.State)
	}
	if o.Close {
		words = append(words, "close the connections to")
	}
	return cmp.Or(strings.Join(words, ", "), "weight")
}

func (p *Process) changeBackend(o api.BackendCommand, who string) (did string, changed override, err error) {
	known, pool, b, err := p.pools.find(o.Backend)
	if err != nil {
		return "", override{}, err
	}
	changed, err = p.overrides.update(pool, b.ID, func(h *override) error {
		if h.State == "" || o.State != "" { // otherwise it stays known who has taken the backend out
			h.Who, h.Node = who, p.initial.Node
		}
		if b.ID == wholePool {
			did, err = h.changePool(o)
			return err
		}
		changes, err := h.change(o, b)
		did = fmt.Sprintf("%s in %s %s", o.Backend, pool, strings.Join(changes, ", and "))
		return err
	})
	if err != nil {
		return "", override{}, err
	}
	wasPresent := p.observed.snapshot().isPresent(pool, b.ID)
	wake(p.listsStale)
	switch {
	case b.ID == wholePool:
		return did, changed, nil
	case p.overrides.inMaintenance(pool):
		return fmt.Sprintf("%s; the whole pool is in maintenance until 'tandem ready %s'", did, pool), changed, nil
	}
	if o.State != "" && changed.State != "" && wasPresent {
		did += "; it was the present server, so its sessions end as soon as another server is up to take over"
	}
	for _, l := range known.Pools {
		if changed.State != "" && l.Name == pool && !p.overrides.anyServes(l) {
			did += "; no backend of this pool is left that gets requests"
		}
	}
	return did, changed, nil
}

// changePool runs a command about a whole pool.
func (h *override) changePool(o api.BackendCommand) (did string, err error) {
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
	return "", &api.Error{Message: "only maint and ready apply to a whole pool", Remedy: "name a backend, as in 'tandem status'"}
}

// change runs a command about the backend b, and says what is new about b.
func (h *override) change(o api.BackendCommand, b ipc.Backend) (changes []string, err error) {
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
		case at.IsValid() && !usable(*at):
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
