package lbcore

import (
	"fmt"
	"net/netip"
	"time"
	"unique"
)

// Backends in different pools share a check if they have the same address and the same check settings, so the app is
// asked only once. Each backend still has its own health state. The backends are scheduled for the same time, and a
// backend accepts a shared result only if that check began after its own became due.
//
// Settings are the same if they send and expect the same data, with the same interval, jitter and timeout. Checks that
// use TLS, a Unix socket or a Checker, or that probe a second port, are never shared.

// checkKey is equal for backends that can share their checks.
type checkKey struct {
	addr   netip.AddrPort
	port   uint16 // BackendConfig.CheckPort
	config unique.Handle[string]
}

// key returns the checkKey.config of c. The checker computes it on first use, so that a reload does not have to wait
// for it.
func (c *CheckConfig) key() unique.Handle[string] {
	if *c.identity == (unique.Handle[string]{}) {
		*c.identity = unique.Make(fmt.Sprintf("%#v %d %d %d", c.Question, c.Interval, c.Jitter, c.Timeout))
	}
	return *c.identity
}

// sharedCheck is the state of the latest check for all backends with the same checkKey.
type sharedCheck struct {
	key   checkKey
	users int
	next  time.Duration // when the next check of these backends is due

	began  time.Duration
	asking *Backend // the backend whose check is under way; nil if the check has ended
	result *checkResult
}

type checkResult struct {
	err  error
	took time.Duration
}

// share attaches b to the sharedCheck that fits its current configuration, or detaches b if its check cannot be shared.
func (c *checker) share(b *Backend, v *poolView) {
	s, key := &b.checking, checkKey{b.addr, uint16(b.checkPort.Load()), v.cfg.Check.key()}
	can := v.cfg.Check.Checker == nil && v.checkTLS == nil && b.socket == "" && !v.probesPort(b)
	if can && s.shared != nil && s.shared.key == key {
		return
	}
	if c.unshare(b); !can {
		return
	}
	if s.shared = c.shared[key]; s.shared == nil {
		s.shared = &sharedCheck{key: key}
		c.shared[key] = s.shared
	}
	s.shared.users++
}

func (c *checker) unshare(b *Backend) {
	if sh := b.checking.shared; sh != nil {
		if sh.users--; sh.users == 0 {
			delete(c.shared, sh.key)
		}
		b.checking.shared = nil
	}
}

// join lets b use the check of another backend, running or finished, if that check began after b became due. If there
// is no such check, join returns false: b must then run its own, which other backends can join.
func (c *checker) join(b *Backend) bool {
	s := &b.checking
	switch sh := s.shared; {
	case sh == nil:
		return false
	case sh.began >= s.dueAt && sh.asking != nil:
		s.phase, s.leader = checkFollowing, sh.asking
		sh.asking.checking.followers = append(sh.asking.checking.followers, b)
	case sh.began >= s.dueAt && sh.result != nil:
		c.finish(b, sh.result.err, sh.result.took)
	default:
		sh.began, sh.asking, sh.result = s.began, b, nil
		return false
	}
	return true
}

// passOn gives the result r of b's check to the backends that wait for it. r is nil if the check was aborted, and those
// backends are then due again.
func (c *checker) passOn(b *Backend, r *checkResult) {
	s := &b.checking
	if sh := s.shared; sh != nil && sh.asking == b {
		if sh.asking = nil; sh.users > 1 && r != nil {
			sh.result = new(*r)
		}
	}
	followers := s.followers
	s.followers = nil
	for _, f := range followers {
		switch {
		case f.checking.leader != b: // f no longer waits for b
		case r == nil:
			f.checking.leader = nil
			c.due(f)
		default:
			c.finish(f, r.err, r.took)
		}
	}
}

// together returns the common time of the next check for the backends that share sh. own is the time that the calling
// backend would choose alone. It becomes the common time unless another backend has set one that still lies ahead.
func (sh *sharedCheck) together(now, own time.Duration) time.Duration {
	if sh.users == 1 || sh.next < now+recheckGap {
		sh.next = own
	}
	return sh.next
}
