package route_test

import (
	"testing"

	"github.com/tandem-lb/tandem/lbcore/route"
)

func TestMatchingFiltersAllocatesNothing(t *testing.T) {
	filters, err := route.CompileFilters([]route.Filter{
		{Name: "a", Prefixes: []string{"/a"}, NotHosts: []string{"public"}, Auth: "staff", NoCompression: true},
		{Name: "b", NotMethods: []string{"GET"}},
		{Name: "c", Paths: []string{"/a/b"}, NoCompression: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	r, s := &route.Request{Method: []byte("GET"), Host: []byte("x"), Path: []byte("/a//b;c")}, new(route.Scratch)
	if n := testing.AllocsPerRun(10, func() {
		if set, ok := filters.Match(r, s); set != 0b101 || !ok || filters.Widened(set, r, s) != 0 {
			t.Errorf("%b, %v", set, ok)
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
