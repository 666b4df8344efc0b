package shortname

import (
	"net"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestTheHostIsEnoughForANameWithPorts(t *testing.T) {
	for _, c := range []struct {
		short, name string
		fits        bool
	}{
		{"web1", "web1-3000", true},
		{"web1", "web1-3000:3001", true},
		{"web1", "web1.example.com-3000", true},
		{"web1.example.com", "web1.example.com-3000", true},
		{"web-1", "web-1-3000", true},
		{"web-1", "web-1-3000:3001", true},
		{"web-1", "web-2-3000", false},
		{"ip-10-0-3-17", "ip-10-0-3-17-3000", true},
		{"ip-10-0-3-17", "ip-10-0-3-170-3000", false},
		{"lb-1", "lb-1.example.com", true},
		{"10.0.0.21", "10.0.0.21:3000", true},
		{"2001:db8::1", "[2001:db8::1]:3000", true},
		{"we", "web1-3000", false},
	} {
		if got := isShortFor(c.short, c.name); got != c.fits {
			t.Errorf("%s for %s: %v", c.short, c.name, got)
		}
	}
}

// The ID of a backend that the configuration gives by host name contains a slash, as there is one after a pool.
func TestABackendIsMeantByTheNameThatTheStatusShows(t *testing.T) {
	path := filepath.Join(t.TempDir(), "control.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	go (&api.Server{Status: func() status.Status {
		return status.Status{Pools: []status.Pool{{Name: "web", Backends: []status.Backend{
			{ID: "static app.example.com:80/10.0.0.8:80", Addr: netip.MustParseAddrPort("10.0.0.8:80")}, {ID: "web-1-3000", Addr: netip.MustParseAddrPort("10.0.0.1:3000")},
		}}}}
	}}).Serve(t.Context(), l)
	for typed, want := range map[string]string{
		"app.example.com:80/10.0.0.8:80":     "app.example.com:80/10.0.0.8:80",
		"web/app.example.com:80/10.0.0.8:80": "web/app.example.com:80/10.0.0.8:80",
		"10.0.0.8:80":                        "10.0.0.8:80",
		"web-1":                              "web-1-3000",
		"web/web-1":                          "web/web-1-3000",
		"api/web-1":                          "",
	} {
		if got, err := ResolveBackend(t.Context(), api.NewClient(path), typed); got != want || (err == nil) != (want != "") {
			t.Errorf("%s: %q, %v; want %q", typed, got, err, want)
		}
	}
}
