package compare

import (
	"slices"
	"testing"
)

func TestACheckThatGivesUpAfterItsHandshakeIsNoOtherCheck(t *testing.T) {
	for _, c := range []struct{ got, want []string }{
		{[]string{"TLS", "TLS GET /"}, []string{"TLS GET /"}},
		{[]string{"PROXY TLS GET /", "PROXY TLS"}, []string{"PROXY TLS GET /"}},
		{[]string{"TLS"}, []string{"TLS"}},
		{[]string{"TLS", "GET /"}, []string{"GET /", "TLS"}},
	} {
		m := &mock{checks: map[string][]check{}}
		for _, what := range c.got {
			m.recordCheck(link{}, check{what: what})
		}
		var counted []string
		for _, seen := range m.checksOf("") {
			counted = append(counted, seen.what)
		}
		if !slices.Equal(counted, c.want) {
			t.Errorf("of %q: got %q, want %q", c.got, counted, c.want)
		}
	}
}
