package vrrp

import (
	"errors"
	"fmt"
	"time"
)

// Handover is the result of [Router.Give] or [Router.Take].
type Handover struct{ Err error }

// handover is an operator's move between the balancers and the partner, while it is under way.
type handover struct {
	kind  handoverKind
	until time.Time
}

type handoverKind int

const (
	_ handoverKind = iota
	giving
	taking
)

var errBusy = errors.New("another handover is under way")

// Give asks the partner to take the VIPs. The balancer keeps them until it hears that the partner has. From then on it does
// not preempt, unless the partner's priority falls.
func (r *Router) Give(now time.Time) error {
	if r.handover.kind != 0 {
		return errBusy
	}
	r.advertising = true // so that priority 0 is sent in any case
	r.handover = handover{giving, now.Add(max(r.cfg.Interval, time.Second) + time.Second)}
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
	r.handover = handover{taking, now.Add(r.claimTime())}
	return nil
}

// stepHandover returns the result of a handover when it has ended.
func (r *Router) stepHandover(now time.Time) *Handover {
	var err error
	ours, theirs := r.own.Active || r.own.PeerActive, !r.masterTill.IsZero()
	switch kind := r.handover.kind; {
	case kind == giving && theirs && !r.own.Active, kind == taking && ours && !theirs:
	case kind == taking && theirs:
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
