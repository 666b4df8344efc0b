package importer

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

const oneVIP = "vrrp_instance web {\n interface eth0\n virtual_ipaddress {\n  10.0.0.9\n }\n}\n"

func TestAVirtualServerOpensOnlyItsProtocolAndMustBeAccepted(t *testing.T) {
	for _, kind := range []string{"NAT", "DR"} {
		for _, c := range []struct {
			protocols []string // of the virtual servers at one address and port
			want      string
		}{
			{[]string{"TCP"}, "tcp"}, {[]string{"UDP"}, "udp"}, {[]string{"TCP", "TCP"}, "tcp"}, {[]string{"TCP", "SCTP"}, "tcp"}, {[]string{"UDP", "TCP"}, ""},
		} {
			text := oneVIP
			for _, p := range c.protocols {
				text += fmt.Sprintf("virtual_server 10.0.0.9 53 {\n lb_kind %s\n protocol %s\n real_server 10.0.0.1 53 {\n }\n}\n", kind, p)
			}
			r, err := Import([]draft.Source{{Name: "old", Data: []byte(text)}}, draft.Options{ReadFile: noFile})
			if err != nil {
				t.Fatal(err)
			}
			cfg, err := config.Parse("x", []byte(r.TOML), noFile)
			if err != nil || len(cfg.Frontends) != 1 || !cfg.Frontends[0].Forwards() || cfg.Frontends[0].Protocol != c.want {
				t.Errorf("%s %v: want one frontend with the protocol %q: %v\n%s", kind, c.protocols, c.want, err, r.TOML)
			}
			bypass := func(i report.Item) bool { return i.Line == 7 && i.LetsIn && strings.Contains(i.Note, "input chain") }
			if !slices.ContainsFunc(r.Report, bypass) {
				t.Errorf("%s %v: the bypass needs no acceptance:\n%s", kind, c.protocols, written(r))
			}
		}
	}
}

func TestOnlyAProxiedVirtualServerNeedsNoAcceptance(t *testing.T) {
	checkAccepts(t, oneVIP+"virtual_server 10.0.0.8 80 {\n protocol TCP\n real_server 10.0.0.1 80 {\n }\n}\n")
	checkAccepts(t, oneVIP+"virtual_server 10.0.0.9 80 { #!\n protocol SCTP\n real_server 10.0.0.1 80 {\n }\n}\n")
	checkAccepts(t, oneVIP+"virtual_server fwmark 1 { #!\n protocol TCP\n real_server 10.0.0.1 80 {\n }\n}\n")
}
