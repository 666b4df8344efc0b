package election

import "strings"

// refusalOnWire holds the phrase that encodes each kind of Refusal in Message.Text. The phrases are part of the protocol,
// and must never change. The kind cannot have a field of its own, because a peer closes the state channel when a Message
// has an unknown field or flag.
var refusalOnWire = map[RefusalKind]string{
	RefusedUnsuited:    "clients would not be served",
	RefusedUnfit:       " cannot serve",
	RefusedNoCandidate: " cannot take over",
}

// encode returns the refusal as Message.Text.
func (r Refusal) encode() string {
	if r.Kind == RefusedOther {
		return r.Detail
	}
	return r.Node + refusalOnWire[r.Kind] + strings.TrimSuffix(": "+r.Detail, ": ")
}

// decodeRefusal parses a Message.Text that Refusal.encode has produced.
func decodeRefusal(text string) Refusal {
	clause, detail, _ := strings.Cut(text, ": ")
	for kind, words := range refusalOnWire {
		if node, ok := strings.CutSuffix(clause, words); ok {
			return Refusal{Kind: kind, Node: node, Detail: detail}
		}
	}
	return Refusal{Detail: text}
}
