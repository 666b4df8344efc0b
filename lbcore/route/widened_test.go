package route_test

import (
	"reflect"
	"testing"

	"github.com/tandem-lb/tandem/lbcore/route"
)

func TestProtectionKeepsTheChangesThatRestrictAResponse(t *testing.T) {
	filter := func(lines [][2]string, names, patterns []string) route.Filter {
		return route.Filter{SetResponse: lines, AddResponse: lines, FormatResponse: lines, RemoveResponse: names, RemoveResponseRegex: patterns}
	}
	f := filter([][2]string{
		{"Cache-Control", "public"},
		{"cache-control", "max-age=0, No-Store"},
		{"Cache-Control", `public, no-cache="Set-Cookie"`},
		{"X-Frame-Options", "DENY"},
		{"Content-Type", "text/css"},
	}, []string{"Cache-Control", "X-Debug", "Vary", "Content-Security-Policy", "Cross-Origin-Resource-Policy"}, []string{"^X-Frame", "^x-debug-"})
	want := filter([][2]string{{"cache-control", "max-age=0, No-Store"}, {"X-Frame-Options", "DENY"}}, []string{"X-Debug"}, []string{"^x-debug-"})
	want.SetResponse, want.AddResponse = nil, append(want.SetResponse, want.AddResponse...)
	if got := f.Protection(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
}

func TestRewritesIntoAllocatesNothing(t *testing.T) {
	table, err := route.CompileFor([]route.Rule{
		{Name: "v2", Prefixes: []string{"/v2"}, ReplacePrefix: "/"},
		{Name: "admin", Prefixes: []string{"/admin"}, Auth: "staff"},
	}, "web")
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]bool{"/v2/admin/a": true, "/v2/Admin/a": false} {
		r, s := &route.Request{Method: []byte("GET"), Host: []byte("x"), Path: []byte(path)}, new(route.Scratch)
		if n := testing.AllocsPerRun(10, func() {
			if i, _ := table.Match(r, s); table.RewritesInto(i, 1, r, s) != want {
				t.Errorf("%s: want %v", path, want)
			}
		}); n != 0 {
			t.Errorf("%s: %v allocations", path, n)
		}
	}
}
