package agent

import (
	"errors"
	"time"

	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/membership"
)

// callerKind says who may send a request. Every caller must claim to be a balancer, which any member can do. To prove
// it, the caller signs a challenge of this agent with the balancer key.
type callerKind int

const (
	_ callerKind = iota // a handler that names no caller admits nobody

	// keyHolder must sign. An agent without the balancers' public key, or without a gossip key, admits nobody.
	keyHolder
	// logReader is a keyHolder, or any balancer if read_by_anyone is set.
	logReader
	// keyHolderIfKnown must sign only if the agent has the balancers' public key.
	keyHolderIfKnown
)

// handler serves one kind of request.
type handler struct {
	caller callerKind
	serve  func(*agent, protocol.Question) ([]byte, error)
}

// handlers are all requests that an agent serves.
var handlers = map[protocol.Kind]handler{
	protocol.KindLog:     {logReader, (*agent).handleLog},
	protocol.KindLabels:  {keyHolderIfKnown, (*agent).handleLabels},
	protocol.KindRestart: {keyHolder, (*agent).handleRestart},
	protocol.KindVisit:   {keyHolder, (*agent).handleVisit},
}

// handleRequest serves other members; see membership.Config.
func (a *agent) handleRequest(from membership.Member, request []byte) ([]byte, error) {
	return a.dispatch(handlers, from, request)
}

// dispatch passes a request to its handler, if that admits the caller.
func (a *agent) dispatch(table map[protocol.Kind]handler, from membership.Member, request []byte) ([]byte, error) {
	if from.Meta.Role != membership.RoleBalancer {
		return nil, errors.New("only a balancer may query an agent")
	}
	<-a.opened
	q, err := protocol.ParseQuestion(request)
	if err != nil {
		return nil, err
	}
	h, known := table[q.Kind()]
	if !known {
		return nil, errors.New("that request is for a balancer, and this is an agent")
	}
	switch mustSign, err := a.needsSignature(h.caller); {
	case err != nil:
		return nil, err
	case mustSign && !a.challenges.Signed(q, a.cfg.Balancers, from.Name, a.cfg.Name, time.Now()):
		return protocol.Encode(q.Demand(a.challenges.For(from.Name, time.Now())))
	}
	return h.serve(a, q)
}

// needsSignature reports whether a kind of caller must sign. It returns an error if this agent admits no such caller.
func (a *agent) needsSignature(caller callerKind) (bool, error) {
	encrypted, knowsKey := a.cluster.Encrypted(), len(a.cfg.Balancers) > 0
	switch caller {
	case keyHolder:
		if !encrypted || !knowsKey {
			return false, errors.New("it accepts commands only from known balancers, and its gossip key file lacks their public key; add what tandem keygen --public balancer.key prints")
		}
		return true, nil
	case logReader:
		switch {
		case a.cfg.Agent.Log.ReadByAnyone:
			return false, nil
		case !encrypted:
			return false, errors.New("it does not share its log, since gossip is not encrypted; give all members keys (tandem keygen), or set read_by_anyone")
		case !knowsKey:
			return false, errors.New("its gossip key file lacks the balancers' public key: add what tandem keygen --public balancer.key prints, or set read_by_anyone")
		}
		return true, nil
	case keyHolderIfKnown:
		return knowsKey, nil
	}
	return false, errors.New("nobody may ask for this")
}
