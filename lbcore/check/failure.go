package check

import (
	"crypto/x509"
	"errors"
	"syscall"
)

// Failure describes a failed check for programs, as [Reason] does for people. The zero value means that the check has
// not failed.
type Failure struct {
	Stage  Stage
	Cause  Cause
	Status int // the unwanted status of an HTTP response; 0: there was none
}

// Stage is how far a check has come.
type Stage string

// The stages, in their order.
const (
	StageConnect   Stage = "connect"
	StageHandshake Stage = "handshake" // of TLS
	StageResponse  Stage = "response"
)

// Cause is what has stopped a check. It is empty unless one of the following constants applies.
type Cause string

// The causes that have a name.
const (
	CauseTimeout          Cause = "timeout"
	CauseRefused          Cause = "refused"           // the host refuses the connection
	CauseCertificateDates Cause = "certificate-dates" // the certificate has expired, or is not valid yet
)

var (
	errNoConnection = errors.New("no connection")
	errHandshake    = errors.New("TLS handshake")
)

// FailureOf classifies the error of a check, which may be nil.
func FailureOf(err error) Failure {
	f := Failure{Stage: StageResponse}
	switch {
	case err == nil:
		return Failure{}
	case errors.Is(err, errNoConnection):
		f.Stage = StageConnect
	case errors.Is(err, errHandshake):
		f.Stage = StageHandshake
	}
	var (
		slow    interface{ Timeout() bool }
		invalid x509.CertificateInvalidError
		unwell  *Unwell
	)
	switch {
	case errors.As(err, &slow) && slow.Timeout():
		f.Cause = CauseTimeout
	case errors.Is(err, syscall.ECONNREFUSED):
		f.Cause = CauseRefused
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		f.Cause = CauseCertificateDates
	case errors.As(err, &unwell):
		f.Status = unwell.status
	}
	return f
}
