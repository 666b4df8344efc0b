package setup

import (
	"io"
	"strings"
	"testing"
)

func TestAnIPv6VIPIsReferredToTheManual(t *testing.T) {
	s := Setup{Dir: t.TempDir(), VIP: "fd42::42", Out: io.Discard}
	if err := s.Write(t.Context()); err == nil || !strings.Contains(err.Error(), `only IPv4; for IPv6, follow "Set up by hand"`) {
		t.Errorf("got %v, want the way to set up IPv6", err)
	}
}
