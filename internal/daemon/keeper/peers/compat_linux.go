package peers

// The releases before 1.0 (fe7f843 and 5ffb9af) close the state channel over a kind of message that they do not know. So
// these messages are wrapped: they are sent as the clients of a group with an impossible name, which every release
// ignores if it does not know it. Release 1.0 skips unknown kinds, but expects these messages in their wrapping.
// The name "*idle" is taken: release 1.3 sends such a list, which is ignored.
const (
	spreadGroup    = "*spread" // read since 5ffb9af
	layer4Group    = "*layer4" // since 5ffb9af
	readinessGroup = "*ready"  // since 1.0
	offerGroup     = "*offer"  // since 1.0
	copiesGroup    = "*copies" // since 1.0
	poolsGroup     = "*pools"  // since 1.1
)

// appendWrapped appends the body of t after the version, if t is a message that travels wrapped.
func appendWrapped(b []byte, t Message) (_ []byte, ok bool) {
	as := func(group string) []byte { return appendText(append(b, kindClients), group) }
	switch {
	case t.Spread != nil:
		return appendSpread(as(spreadGroup), t.Group, t.Spread), true
	case t.Readiness != nil:
		return appendReadiness(as(readinessGroup), t.Group, t.Readiness), true
	case t.Offer != nil:
		return append(as(offerGroup), t.Offer...), true
	case t.Pools != nil:
		return append(as(poolsGroup), t.Pools...), true
	case t.Flows != nil:
		return appendFlows(as(layer4Group), t.Group, t.Flows), true
	case t.Copies != nil:
		return append(appendText(as(copiesGroup), t.Group), t.Copies...), true
	}
	return nil, false
}

// unwrap returns the message that is wrapped in a list of clients, or t itself if it is a real list.
func unwrap(t Message) (Message, error) {
	switch t.Group {
	case spreadGroup:
		return parseSpread(t.Clients)
	case readinessGroup:
		return parseReadiness(t.Clients)
	case offerGroup:
		return Message{Offer: t.Clients}, nil
	case poolsGroup:
		return Message{Pools: t.Clients}, nil
	case layer4Group:
		return parseFlows(t.Clients)
	case copiesGroup:
		group, body, err := cutGroup(t.Clients)
		return Message{Group: group, Copies: body}, err
	}
	return t, nil
}
