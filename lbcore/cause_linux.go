package lbcore

import (
	"fmt"
	"syscall"

	"github.com/tandem-lb/tandem/internal/sys/limits"
)

// This file tells the operator why the proxy has failed or refused a request. No message contains the value of a header
// or the request target, since these may be secret.

// explain returns err, the error of a failed attempt, with a message that names the likely cause if one is known.
func (x *exchange) explain(kind failureKind, err error) error {
	if errno, ok := err.(syscall.Errno); ok && kind == connectFailed {
		err = limits.ExplainDial(errno, x.up.b.addr)
	}
	if text := x.causeOf(kind, err); text != "" {
		return explained{err, text}
	}
	return err
}

// causeOf returns the likely cause of a failed attempt in words, or "" if it has nothing to add to err.
func (x *exchange) causeOf(kind failureKind, err error) string {
	u := x.up
	_, isErrno := err.(syscall.Errno)
	switch {
	case kind == serverTimeout && u.tls != nil && u.tls.renegotiating:
		return fmt.Sprintf("it did not finish the TLS renegotiation that it asked for; server_timeout is %v", x.serverTimeout())
	case kind == serverTimeout:
		return fmt.Sprintf("server_timeout is %v", x.serverTimeout())
	case kind != connClosed && kind != malformed, !isErrno && err != errEnded:
		return ""
	case u.tlsFailure() != nil:
		return laterTLSCause(u.tlsFailure())
	case u.stream != nil && u.stream.whyEnded() != "":
		return u.stream.whyEnded()
	case kind == malformed:
		return err.Error() + " in the middle of it, as when a worker dies"
	case u.reused:
		return err.Error() + " after earlier requests; a worker has died, or the app has closed it as idle just then"
	case !u.b.hasResponded() && u.tls == nil && u.stream == nil:
		return err.Error() + "; it has never responded, so its port may expect TLS, or its workers may die"
	}
	return err.Error() + ", as when a worker dies"
}

// tlsFailure returns why TLS has failed after the handshake on the connection that carries u, or nil.
func (u *upstream) tlsFailure() error {
	if u.stream != nil {
		u = u.stream.conn.u
	}
	if u.tls == nil {
		return nil
	}
	return u.tls.failure
}

// hasResponded reports whether the backend has ever given a request a valid response.
func (b *Backend) hasResponded() bool {
	for slot := range b.slots.used() {
		for class := range slot.count.responses {
			if slot.count.responses[class].Load() > 0 {
				return true
			}
		}
	}
	return false
}

// logFailure logs why the client does not get a complete response from b. status is that of the error page that the
// client gets instead, or 0 if the response had already begun.
func (x *exchange) logFailure(b *Backend, kind failureKind, err error, status int) {
	if limits.ShortageOf(err) != "" {
		return // the log has named the shortage already
	}
	cause := clipForLog(kind.describe(err))
	unlogged, ok := b.pool.failureLog.admit(b.id+" "+cause, x.w.Now())
	if !ok {
		return
	}
	msg := "a request has failed"
	attrs := append([]any{"frontend", x.c.conn().f.name}, b.logAttrs()...)
	switch {
	case x.c.via.sub != nil:
		msg = "a request to a sign-in service has failed"
	case x.raw:
		msg = "a connection has failed"
	case status == 0:
		msg = "a response was cut off"
	default:
		attrs = append(attrs, "status", status)
	}
	x.w.log.Warn(msg, withUnlogged(append(attrs, "cause", "the backend "+cause), unlogged)...)
}

// filterFlaws describes what is wrong with a request, for each reason for which a rule or filter responds with 400.
// Each text completes the phrase "it has ...".
var filterFlaws = map[string]string{
	"ambiguous_path": `a path with "..", or one that servers read in ways for which different rules or filters apply`,
	"ambiguous_key":  "too many different values for a limit by key",
	"no_host":        "no host, which a redirect needs",
}

// logRefusal logs why a request is refused as malformed. flaw returns the words that complete "it has ...".
func (x *exchange) logRefusal(status int, reason string, flaw func() string) {
	if unlogged, ok := x.c.f.refusalLog.admit(reason, x.w.Now()); ok {
		attrs := []any{"frontend", x.c.f.name, "client", x.c.source(), "status", status, "reason", reason}
		x.w.log.Info("a request was refused", withUnlogged(append(attrs, "cause", "it has "+flaw()), unlogged)...)
	}
}
