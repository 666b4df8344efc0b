package status

import "fmt"

// ReasonSummary returns the backend's Reason without anything that the backend or a check's program has said. It is for
// readers who have not signed in.
func (b *Backend) ReasonSummary() string {
	f := b.Failure
	switch {
	case b.Reason == "" || b.CheckedAt.IsZero() || !b.EjectedUntil.IsZero(): // these reasons do not come from a check
		return b.Reason
	case f.Status != 0:
		return fmt.Sprintf("status %d", f.Status)
	case f.Cause == CauseRefused:
		return "connection refused"
	case f.Cause == CauseCertificateDates:
		return "the certificate has expired, or is not valid yet"
	case f.Stage == CheckConnect:
		return "no connection"
	case f.Stage == CheckHandshake:
		return "no TLS handshake"
	case f.Cause == CauseTimeout:
		return "no answer in time"
	}
	return "not the expected result"
}
