package lbcore

import (
	"bytes"
	"encoding/base64"
	"net/netip"
	"runtime"

	"github.com/tandem-lb/tandem/lbcore/password"
)

// newPasswordChecker returns the password checker that all loops share. It may use a quarter of the processors. It
// never uses more than four, since hashing a password may need much memory.
func newPasswordChecker() *password.Checker {
	processors := min(runtime.GOMAXPROCS(0), runtime.NumCPU()+1) // GOMAXPROCS may far exceed the number of CPUs
	return password.NewChecker(min(float64(processors)/4, 4))
}

// credentials parses the value of an Authorization header (RFC 7617, 2) into the user's name and password. The results
// are valid until the next call.
func (w *worker) credentials(field []byte) (name, word []byte, ok bool) {
	scheme, rest, _ := bytes.Cut(field, []byte(" "))
	if !bytes.EqualFold(scheme, []byte("basic")) {
		return nil, nil, false
	}
	var err error
	w.decoded, err = base64.StdEncoding.AppendDecode(w.decoded[:0], bytes.TrimSpace(rest))
	name, word, ok = bytes.Cut(w.decoded, []byte(":"))
	return name, word, ok && err == nil
}

// authFilter requires the name and password of a user: see Auth. Verifying a password takes as long as thousands of
// requests. So unless the checker remembers the password, the filter suspends the request and has it verified outside
// the loop.
type authFilter struct{ *userList }

func newAuthFilter(_ *frontendView, rule *ruleAction) filter {
	if rule == nil || rule.auth == nil {
		return nil
	}
	return authFilter{rule.auth}
}

func (f authFilter) onRequest(x *exchange) step {
	w := x.w
	name, word, ok := w.credentials(x.req.Get("authorization"))
	if !ok {
		return f.unauthorized(x, "no_password")
	}
	user := f.names[string(name)]
	if w.passwords.Remembered(f.users, name, word) {
		x.user = user
		return proceed
	}
	source, t := x.view.forwarded.source(netip.AddrFrom16(x.c.peer).Unmap(), &x.req), x.ticket()
	w.passwords.Start(f.users, source, string(name), string(word), func(v password.Verdict) {
		w.Post(func() { t.resume(func(x *exchange) step { return f.applyVerdict(x, user, v) }) })
	})
	return suspend
}

func (f authFilter) applyVerdict(x *exchange, user string, v password.Verdict) step {
	switch v {
	case password.Right:
		x.user = user
		return proceed
	case password.Busy:
		x.reject(503, "many_passwords")
		return x.retryAfter(1)
	}
	return f.unauthorized(x, "wrong_password")
}

func (f authFilter) unauthorized(x *exchange, reason string) step {
	x.reject(401, reason)
	x.w.localReply.Challenge = f.challenge
	return respond
}
