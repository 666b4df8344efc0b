package vrrp

import (
	"errors"
	"fmt"
	"time"
)

// Handover is the result of [Router.Resign] or [Router.Take].
type Handover struct{ Err error }

// handover is an operator's move between the balancers and the partner, while it is under way.
type handover struct {
	kind   handoverKind
	until  time.Time
	forced bool  // the partner gets the VIPs whatever its priority
	err    error // it has failed
}

type handoverKind int

const (
	_ handoverKind = iota
	giving
	taking
)

// maxConfirmation bounds the wait for the silence of a partner with a long interval.
const maxConfirmation = 2500 * time.Millisecond

var errBusy = errors.New("another handover is under way")

// Resign asks the partner to take the VIPs. The balancer keeps them until it hears that the partner has. From then on it does
// not preempt, unless the partner's priority falls. Without force, it keeps the VIPs if that has fallen already.
func (r *Router) Resign(now time.Time, force bool) error {
	if r.handover.kind != 0 {
		return errBusy
	}
	r.advertising = true // so that priority 0 is sent in any case
	r.handover = handover{kind: giving, until: now.Add(max(r.cfg.Interval, time.Second) + time.Second), forced: force}
	return nil
}

// Take outranks the partner. The balancers keep that priority until the partner has the VIPs again.
func (r *Router) Take(now time.Time) error {
	switch p := r.partner; {
	case r.handover.kind != 0:
		return errBusy
	case p.Mismatch != "":
		return fmt.Errorf("%v discards the balancers' adverts: %s", p.Addr, p.Mismatch)
	case p.Priority >= afterHandover:
		return fmt.Errorf("%v has the priority %d, and only one below %d can be outranked", p.Addr, p.Priority, afterHandover)
	}
	r.raised, r.masterTill, r.claimFrom, r.partner.Deaf = true, time.Time{}, now, false
	r.handover = handover{kind: taking, until: now.Add(r.claimTime())}
	return nil
}

// stepHandover returns the result of a handover when it has ended.
func (r *Router) stepHandover(now time.Time) *Handover {
	err := r.handover.err
	ours, theirs := r.own.Active || r.own.PeerActive, !r.masterTill.IsZero()
	silent := now.Sub(r.partner.HeardAt) > min(5*r.partner.Interval/4+releaseTime, maxConfirmation) // nothing else shows that it has let go
	switch kind := r.handover.kind; {
	case err != nil, kind == giving && theirs && !r.own.Active, kind == taking && ours && !theirs && silent:
	case kind == taking && (theirs || ours && !now.Before(r.handover.until)):
		err = fmt.Errorf("%v goes on advertising, so the balancers' adverts do not reach it", r.partner.Addr)
	case kind == 0 || now.Before(r.handover.until):
		return nil
	case kind == giving:
		err = errors.New("no VRRP router took the VIPs")
	default:
		r.raised, err = false, errors.New("no balancer could claim the VIPs")
	}
	r.handover = handover{}
	return &Handover{err}
}
