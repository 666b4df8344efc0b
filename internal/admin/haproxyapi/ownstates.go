package haproxyapi

import (
	"sync"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
)

// ownStates remembers which state this balancer's socket was last told for each server that is out of service.
//
// Two HAProxies have a state each, and Tandem's balancers share one. A playbook tells each balancer to drain a server, waits
// for DRAIN without sessions, and then sets MAINT. The backup has no sessions, and is done first. The active must go on
// showing DRAIN, or its task would wait for ever. Both states keep new clients away, so nothing is hidden that matters.
type ownStates struct {
	mu   sync.Mutex
	told map[string]status.BackendState // by POOL/ID
}

func (o *ownStates) set(id string, state status.BackendState) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.told == nil {
		o.told = map[string]status.BackendState{}
	}
	delete(o.told, id)
	if state == api.StickyDrain || state == status.BackendMaint {
		o.told[id] = state
	}
}

// view returns the status as this socket shows it. It forgets the servers that no socket keeps out of service any more.
func (o *ownStates) view(read func() status.Status) status.Status {
	o.mu.Lock()
	defer o.mu.Unlock()
	s, kept := read(), map[string]status.BackendState{}
	for _, p := range s.Pools {
		for i := range p.Backends {
			b := &p.Backends[i]
			if b.Override == nil || b.Override.State == "" || b.Override.Who != api.RuntimeSocket {
				continue
			}
			id := p.Name + "/" + b.ID
			if told, ok := o.told[id]; ok {
				kept[id] = told
				switch told {
				case b.Override.State:
				case api.StickyDrain:
					b.State = status.BackendDrain
				default:
					b.State = told
				}
			}
		}
	}
	o.told = kept
	return s
}
