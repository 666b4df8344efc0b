package check

import (
	"net"
	"testing"
)

func TestACheckThatOnlyConnectsIsNotAccepted(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	const checks = 20
	a, _ := New(Question{})
	for range checks {
		if err := a.Ask(t.Context(), l.Addr().(*net.TCPAddr).AddrPort(), nil); err != nil {
			t.Fatal(err)
		}
	}
	last, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer last.Close()
	for range checks / 2 { // the kernel completes the handshake of a process that stands still for 200 ms
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if c.Close(); c.RemoteAddr().String() == last.LocalAddr().String() {
			return
		}
	}
	t.Error("the server has accepted the checks")
}
