package election

// Rule E16 (suitability) keeps an optional move from losing clients. The caller may know that a fit peer would not
// serve all of this node's clients, for example because its configuration is incomplete. Such a peer cannot preempt by
// priority, an operator's handover to it must be forced, and planned moves prefer other peers. It still takes over from
// an active that fails, shuts down, cannot serve, or is clearly less fit.

// Unsuited reports the peers that are fit, but would not serve all of this node's clients (rule E16). The field Why
// maps each peer's name to a human-readable reason that begins with that name. The event replaces the previous one. The
// machine retains the map, so the caller must not modify it.
type Unsuited struct{ Why map[string]string }

func (Unsuited) event() {}

// forceText is the Message.Text that marks a MsgAsk or MsgOffer as forced.
const forceText = "force"

// NeedsForce reports whether the handover was refused because the other node is [Unsuited].
func (h HandedOver) NeedsForce() bool { return h.Refusal.Kind == RefusedUnsuited }

// Forced reports whether this node is active because an operator has forced a handover to it, although it was
// [Unsuited].
func (m *Machine) Forced() bool { return m.state == Active && m.active.forced }

// plannedSuccessor returns the best candidate for a planned move, or nil. If that candidate is Unsuited, it returns the
// best suited one instead, unless there is none or that one is a less fit last resort (see Machine.grade).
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

// refusesUnsuited reports whether the move must be refused because p is Unsuited. Only preemptions and operators'
// handovers are refused, and only if they are neither forced nor mandatory.
func (m *Machine) refusesUnsuited(plan handoverPlan, p *peer) bool {
	optional := !plan.mandatory && (plan.why == WhyHandover || plan.why == WhyPreempted)
	return m.unsuited[p.Node] != "" && optional && !plan.force
}
