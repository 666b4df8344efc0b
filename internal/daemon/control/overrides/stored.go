package overrides

import (
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/api"
)

// service says how far operators have taken a backend out of service.
type service struct {
	State      string // drain, sticky-drain or maint; "": no manual state
	ZeroWeight bool
	Who        string
}

// The stored form and the messages between balancers have no state for a sticky drain or for the weight 0. Both are written as
// a drain, and these endings of the author tell them apart.
const (
	onlyZeroWeight = ", by weight 0"
	alsoZeroWeight = ", also by weight 0"
	exceptSticky   = ", except for sticky clients" // the runtime socket's drains are sticky without it
)

// service reads the fields State and Who.
func (h Override) service() service {
	who, only := strings.CutSuffix(h.Who, onlyZeroWeight)
	who, also := strings.CutSuffix(who, alsoZeroWeight)
	who, sticky := strings.CutSuffix(who, exceptSticky)
	s := service{State: h.State, ZeroWeight: h.State != "" && (only || also), Who: who}
	switch {
	case h.State != stateDrain:
	case only:
		s.State = ""
	case sticky || who == api.RuntimeSocket:
		s.State = api.StickyDrain
	}
	return s
}

// setService writes the fields State and Who.
func (h *Override) setService(s service) {
	ending := ""
	if h.State = s.State; s.State == api.StickyDrain {
		if h.State = stateDrain; s.Who != api.RuntimeSocket {
			ending = exceptSticky
		}
	}
	switch {
	case s.ZeroWeight && s.State == "":
		h.State, ending = stateDrain, onlyZeroWeight
	case s.ZeroWeight:
		ending += alsoZeroWeight
	}
	h.Who = strings.ToValidUTF8(s.Who[:min(len(s.Who), maxNameLen-len(ending))], "") + ending
}
