package route

import "testing"

func TestRawPathsAreComparedAndRewrittenAsWritten(t *testing.T) {
	table, err := CompileFrontend([]Rule{
		{Name: "escaped", Paths: []string{"/a%20b"}, Pool: "one"},
		{Name: "api", Regex: "^/api/(.*)", Rewrite: "/$1", Pool: "two"},
		{Name: "shop", Prefixes: []string{"/shop"}, ReplacePrefix: "/v2", Pool: "two"},
	}, "web", true)
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range []struct {
		path, sent string
		rule       int
	}{
		{"/a%20b", "/a%20b", 0},
		{"/%61pi/x", "", -1},
		{"//api/x", "", -1},
		{"/x/../api/x", "", -1},
		{"/api/../%41%2f;x", "/../%41%2f;x", 1},
		{"/shop/%41//b", "/v2/%41//b", 2},
	} {
		var s Scratch
		r := Request{Method: []byte("GET"), Path: []byte(x.path)}
		i, ok := table.Match(&r, &s)
		if !ok || i != x.rule {
			t.Errorf("%s: rule %d, %v; want %d", x.path, i, ok, x.rule)
		} else if i >= 0 {
			if sent, ok := table.AppendPath(nil, i, &r, &s); !ok || string(sent) != x.sent {
				t.Errorf("%s is sent as %s, %v; want %s", x.path, sent, ok, x.sent)
			}
		}
	}
}
