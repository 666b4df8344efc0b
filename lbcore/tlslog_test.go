package lbcore

import (
	"testing"
	"time"
)

func TestTheLogOfHandshakesIsBoundedForEachReason(t *testing.T) {
	var l handshakeLog
	now := time.Now()
	for i := range handshakeLogLines + 7 {
		if _, ok := l.admit(tlsNotTLS, now); ok != (i < handshakeLogLines) {
			t.Errorf("failure %d is logged: %v", i, ok)
		}
	}
	if _, ok := l.admit(tlsCertificate, now); !ok {
		t.Error("one reason hides another")
	}
	if unlogged, ok := l.admit(tlsNotTLS, now.Add(handshakeLogPeriod)); !ok || unlogged != 7 {
		t.Errorf("in the next period: %v, %d", ok, unlogged)
	}
}
