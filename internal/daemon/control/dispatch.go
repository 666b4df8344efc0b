package control

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/membership"
)

// callerKind says who may send a request. Every caller has the gossip key, which proves neither its name nor its role.
type callerKind int

const (
	_ callerKind = iota // a handler that names no caller admits nobody

	anyMember
	// anyBalancer is a member that claims to be a balancer. That is enough only for requests that change nothing.
	anyBalancer
	// keyHolder has signed the request with the balancer key, in membership's way. A balancer without that key cannot
	// check a signature, and admits any member.
	keyHolder
	// keyHoldingBalancer is both a keyHolder and anyBalancer.
	keyHoldingBalancer
	// commandSigner has signed with the balancer key within a remoteCommand. New requests use keyHolder.
	commandSigner
)

// handler serves one kind of request of other machines.
type handler struct {
	prefix string
	whole  bool // the request is the prefix and nothing more
	caller callerKind
	serve  func(from membership.Member, body []byte) ([]byte, error) // body follows the prefix

	withoutKey error // if set, a balancer without a balancer key refuses everybody with it
	hidden     bool  // a member with the wrong role is answered as if the handler did not exist
}

func (h handler) matches(request []byte) bool {
	return bytes.HasPrefix(request, []byte(h.prefix)) && (!h.whole || len(request) == len(h.prefix))
}

var (
	errOnlyBalancers = errors.New("only balancers may ask for this")
	errNoCaller      = errors.New("nobody may ask for this")
)

// dispatcher passes a request to the first handler that matches it, if that handler admits the caller.
type dispatcher struct {
	handlers []handler
	ready    <-chan struct{} // closed when the handlers may run
	keys     func() []ed25519.PublicKey
	// challenge checks the signature within a remoteCommand; see commandServer.challenge.
	challenge func(from string, body []byte, now time.Time) ([]byte, error)
}

// install makes a member serve the requests. Membership checks the signatures of key holders before it calls dispatch, so
// the dispatcher is safe only with all three settings.
func (d *dispatcher) install(cfg *membership.Config) {
	cfg.Answer, cfg.NeedsSignature, cfg.TrustedKeys = d.dispatch, d.needsSignature, d.keys
}

// needsSignature reports whether membership must demand a signature. The sender signs when it gets that demand.
func (d *dispatcher) needsSignature(request []byte) bool {
	return slices.ContainsFunc(d.handlers, func(h handler) bool {
		return h.matches(request) && (h.caller == keyHolder || h.caller == keyHoldingBalancer)
	})
}

func (d *dispatcher) dispatch(from membership.Member, request []byte) ([]byte, error) {
	select {
	case <-d.ready:
	default:
		return nil, errors.New("this balancer is still starting")
	}
	for _, h := range d.handlers {
		if !h.matches(request) {
			continue
		}
		body := request[len(h.prefix):]
		switch challenge, err := d.admit(h, from, body); {
		case errors.Is(err, errOnlyBalancers) && h.hidden:
		case err != nil || challenge != nil:
			return challenge, err
		default:
			return h.serve(from, body)
		}
	}
	return nil, errors.New("unknown request")
}

// admit returns nothing if h may run. Otherwise it returns an error, or a response with a challenge to sign.
func (d *dispatcher) admit(h handler, from membership.Member, body []byte) (challenge []byte, err error) {
	if h.withoutKey != nil && len(d.keys()) == 0 {
		return nil, h.withoutKey
	}
	switch h.caller {
	case anyMember, keyHolder:
		return nil, nil
	case anyBalancer, keyHoldingBalancer:
		if from.Meta.Role != membership.RoleBalancer {
			return nil, errOnlyBalancers
		}
		return nil, nil
	case commandSigner:
		return d.challenge(from.Name, body, time.Now())
	}
	return nil, errNoCaller
}
