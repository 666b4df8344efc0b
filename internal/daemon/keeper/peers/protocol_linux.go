package peers

// In the protocol of the state channel, these messages are wrapped: each is sent as the list of clients of a group with an
// impossible name. A receiver ignores such a group if it does not know it. New messages get a kind of their own.
const (
	spreadGroup    = "*spread"
	layer4Group    = "*layer4"
	readinessGroup = "*ready"
	offerGroup     = "*offer"
	copiesGroup    = "*copies"
	poolsGroup     = "*pools"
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
