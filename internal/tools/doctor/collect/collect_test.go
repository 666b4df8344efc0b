package collect

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
	"github.com/tandem-lb/tandem/lbcore/check"
)

func TestDoctorTriesOnlyBareChecksOfTCPServices(t *testing.T) {
	at := netip.MustParseAddrPort
	var c config.Config
	add := func(name, mode string, q check.Question, backends ...settings.StaticBackend) {
		c.Frontends = append(c.Frontends, settings.Frontend{Pool: name, Mode: mode})
		c.Pools = append(c.Pools, config.Pool{Name: name, Check: settings.Check{Question: q}, Members: settings.Members{Backends: backends}})
	}
	one, bare := settings.StaticBackend{Addr: at("127.0.0.1:1")}, check.Question{Kind: check.TCP}
	add("db", "tcp", bare, one, settings.StaticBackend{Host: "db.test", Port: 2}, settings.StaticBackend{Addr: at("127.0.0.1:3"), Unchecked: true})
	add("port", "forward", check.Question{Kind: check.TCP, Port: 9}, one)
	add("web", "http", bare, one)
	add("good", "tcp", check.Question{Kind: check.MySQL}, one)
	running := &doctor.Running{Cluster: diagnose.Alone(&status.Status{Pools: []status.Pool{
		{Name: "db", Backends: []status.Backend{{Addr: one.Addr}, {Addr: at("127.0.0.1:3")}, {Addr: at("127.0.0.2:2")}, {}}},
	}})}
	for r, want := range map[*doctor.Running]string{
		nil:     "[{db 127.0.0.1 1} {port 127.0.0.1 9} {db db.test 2}]",
		running: "[{db 127.0.0.1 1} {port 127.0.0.1 9} {db 127.0.0.2 2}]",
	} {
		if got := fmt.Sprint(BareChecks(&c, r)); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

func TestASeedIsTriedAtOneAddress(t *testing.T) {
	own := []netip.Addr{netip.MustParseAddr("192.0.2.11")}
	for name, in := range map[string]struct {
		addrs []string
		want  string
	}{
		"both families": {[]string{"2001:db8::12", "192.0.2.12"}, "192.0.2.12"},
		"two of a kind": {[]string{"192.0.2.12", "198.51.100.12"}, "192.0.2.12"},
		"only IPv6":     {[]string{"2001:db8::12"}, "2001:db8::12"},
		"mapped":        {[]string{"::ffff:192.0.2.12"}, "192.0.2.12"},
		"this host":     {[]string{"2001:db8::11", "192.0.2.11"}, "invalid IP"},
		"Debian's way":  {[]string{"127.0.1.1"}, "invalid IP"},
		"none":          {nil, "invalid IP"},
	} {
		var addrs []netip.Addr
		for _, a := range in.addrs {
			addrs = append(addrs, netip.MustParseAddr(a))
		}
		if got := peerOf(addrs, own); got.String() != in.want {
			t.Errorf("%s: %v, want %v", name, got, in.want)
		}
	}
}
