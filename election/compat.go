package election

import "strings"

// Released balancers close the state channel over a Message with an unknown flag or field, so a Refusal travels in
// Message.Text. They also search that text for these words, which are thus a part of the protocol and never change.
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

// decodeRefusal undoes encode.
func decodeRefusal(text string) Refusal {
	clause, detail, _ := strings.Cut(text, ": ")
	for kind, words := range refusalOnWire {
		if node, ok := strings.CutSuffix(clause, words); ok {
			return Refusal{Kind: kind, Node: node, Detail: detail}
		}
	}
	return Refusal{Detail: text}
}
