package lbcore

import (
	"fmt"
	"net/netip"
	"time"
	"unique"
)

// An address that stands in several pools with the same check is asked once. Its backends are due at the same time, and
// each takes the result of a check that began after it was due. Each keeps its own health. Checks with TLS, at Unix
// sockets and by a Checker are not shared. Checks are the same if they send and expect the same, with the same interval,
// jitter and timeout.

// checkKey is equal for backends that can share their checks.
type checkKey struct {
	addr   netip.AddrPort
	port   uint16 // BackendConfig.CheckPort
	config unique.Handle[string]
}

// checkIdentity is the checkKey.config of a pool. The checker makes it when it needs it, so a reload does not wait for it.
type checkIdentity struct {
	from   *CheckConfig
	config unique.Handle[string]
}

func (id *checkIdentity) of(c *CheckConfig) unique.Handle[string] {
	if id.from != c {
		id.from, id.config = c, unique.Make(fmt.Sprintf("%#v %d %d %d", c.Question, c.Interval, c.Jitter, c.Timeout))
	}
	return id.config
}

// sharedCheck is the latest check of the backends with one key.
type sharedCheck struct {
	key   checkKey
	users int
	next  time.Duration // when they are due

	began  time.Duration
	asking *Backend // nil: it has ended
	result *checkResult
}

type checkResult struct {
	err  error
	took time.Duration
}

// share finds the sharedCheck of b, by the present configuration.
func (c *checker) share(b *Backend, v *poolView) {
	s, key := &b.checking, checkKey{b.addr, uint16(b.checkPort.Load()), b.pool.checkID.of(&v.cfg.Check)}
	can := v.cfg.Check.Checker == nil && v.checkTLS == nil && b.socket == ""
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

// join lets b have the result of another backend's check, and reports whether there is one. If not, others may have
// that of the check that b begins now.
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

// passOn gives the result of b's check to those that wait for it. If it is nil, they are due again.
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
		case f.checking.leader != b: // it has stopped waiting
		case r == nil:
			f.checking.leader = nil
			c.due(f)
		default:
			c.finish(f, r.err, r.took)
		}
	}
}

// together returns when a backend is due that would be due at own by itself.
func (sh *sharedCheck) together(now, own time.Duration) time.Duration {
	if sh.users == 1 || sh.next < now+recheckGap {
		sh.next = own
	}
	return sh.next
}
