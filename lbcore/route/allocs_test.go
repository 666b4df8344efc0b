//go:build !race

package route

import "testing"

// The race detector makes sync.Pool drop items at random, so package regexp would allocate.
func TestMatchingAllocatesNothing(t *testing.T) {
	table := compile(t, Rule{Name: "re", Regex: "^/x[0-9]+$"}, Rule{Name: "h", Hosts: []string{"*.example.org"}, Headers: [][2]string{{"X-A", "b"}}}, Rule{Name: "rest"})
	var s Scratch
	for _, r := range []*Request{request("GET", "www.example.com:80", "/a%2Fb;c//d%252F?x"), request("GET", "a", "/x123")} {
		r.Fields = none{}
		if n := testing.AllocsPerRun(100, func() { table.Match(r, &s) }); n != 0 {
			t.Errorf("%v allocations for %s", n, r.Path)
		}
	}
}
