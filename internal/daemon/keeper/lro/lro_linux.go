package lro

import (
	"log/slog"
	"slices"

	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/nat"
)

// Disable prepares a device for forwarding. A card that refuses also shows in the result of the self-test.
func Disable(device string, log *slog.Logger) {
	changed, err := handover.DisableLRO(device)
	if len(changed) > 0 {
		log.Info("turned off LRO, since the packets that it merges cannot be forwarded", "interfaces", changed)
	}
	if err != nil {
		log.Warn("LRO could not be turned off; forwarded packets may be lost", "err", err)
	}
}

type withoutLRO struct {
	forward.Translator
	log  *slog.Logger
	done []nat.Interface
}

// Before returns next, changed so that it turns LRO off on each interface of a plan before it applies the plan. The kernel
// does that itself only if forwarding is turned on through /proc/sys.
func Before(next forward.Translator, log *slog.Logger) forward.Translator {
	return &withoutLRO{Translator: next, log: log}
}

func (t *withoutLRO) Apply(p *nat.Plan, active bool) error {
	if p != nil {
		for _, ifi := range p.Interfaces {
			if !slices.Contains(t.done, ifi) {
				Disable(ifi.Name, t.log)
			}
		}
		t.done = p.Interfaces
	}
	return t.Translator.Apply(p, active)
}
