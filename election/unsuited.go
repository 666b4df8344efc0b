package election

// Unsuited names the peers that are fit, but would not serve all of this node's clients (E16, suitability), each with
// the reason as a clause that begins with its name. It replaces the last such event. The machine keeps the map.
type Unsuited struct{ Why map[string]string }

func (Unsuited) event() {}

// forceText is Message.Text in the Ask and the Offer of a forced handover. Versions that refuse none ignore it.
const forceText = "force"

// NeedsForce reports whether the handover was refused because the other node is [Unsuited].
func (h HandedOver) NeedsForce() bool { return h.Refusal.Kind == RefusedUnsuited }

// Forced reports whether this node is active because an operator has forced a handover to it, although it was [Unsuited].
func (m *Machine) Forced() bool { return m.state == Active && m.active.forced }

// plannedSuccessor returns the candidate that should get the VIP by a planned move, or nil: the best one, unless it is unsuited and
// a suited one can serve as well.
func (m *Machine) plannedSuccessor() *peer {
	best := m.peers.successor(m.now)
	if best == nil || m.unsuited[best.Node] == "" {
		return best
	}
	var suited peers
	for _, p := range m.peers {
		if m.unsuited[p.Node] == "" && p.grade == best.grade {
			suited = append(suited, p)
		}
	}
	if p := suited.successor(m.now); p != nil {
		return p
	}
	return best
}

// holdsBack reports whether a move must not go to p because p is unsuited. Moves for a fault are never held back.
func (m *Machine) holdsBack(w handoverPlan, p *peer) bool {
	optional := !w.must && (w.why == WhyHandover || w.why == WhyPreempted)
	return m.unsuited[p.Node] != "" && optional && !w.force
}
