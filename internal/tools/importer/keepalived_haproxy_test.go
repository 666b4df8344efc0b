package importer

import (
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

func TestAScriptThatChecksMoreThanHAProxyMustBeAccepted(t *testing.T) {
	check := func(command, program string, want bool) {
		t.Helper()
		conf := "vrrp_script a {\n script \"" + command + "\"\n}\nvrrp_instance a {\n interface eth0\n virtual_ipaddress {\n 192.0.2.1\n }\n track_script {\n a\n }\n}\n"
		r, err := Import([]draft.Source{{Name: "k", Data: []byte(conf)}, {Name: "h", Data: []byte(oneSite)}}, draft.Options{ReadFile: func(name string) ([]byte, error) {
			if name == "/check_haproxy.sh" {
				return []byte("#!/bin/sh\n# it's a check\n" + program), nil
			}
			return noFile(name)
		}})
		if err != nil || slices.ContainsFunc(r.Report, report.Item.NeedsAccept) != want {
			t.Errorf("%q with %q: want NeedsAccept %v: %v\n%s", command, program, want, err, written(r))
		}
	}
	for script, more := range map[string]bool{
		"/usr/bin/killall -0 haproxy":                      false,
		"pgrep -x haproxy >/dev/null 2>&1 || exit 1":       false,
		"/bin/systemctl is-active --quiet haproxy.service": false,
		"service haproxy status":                           false,
		"kill -0 `cat /run/haproxy.pid`":                   false,
		"ps aux | grep haproxy | grep -v grep":             false,
		"pidof haproxy && pidof nginx":                     true,
		"pidof haproxy nginx":                              true,
		"pgrep 'haproxy|nginx'":                            true,
		"pidof haproxy_exporter":                           true,
		"test ! -f /etc/haproxy/maint":                     true,
		"pidof haproxy && exit $(cat /etc/maint)":          true,
		"/unreadable_haproxy.sh":                           true,

		"pidof haproxy || exit 1\n[ -f /etc/maint ] && exit 1": true,

		"N=$(ps -C haproxy --no-header | wc -l)\nif [ \"$N\" -eq 0 ]; then\n systemctl start haproxy # again\n sleep 2\n pidof haproxy || killall keepalived\nfi": false,
	} {
		check("bash /check_haproxy.sh", script, more)
		if !strings.Contains(script, "\n") {
			check(script, "", more)
		}
	}
	check("/check_haproxy.sh && mountpoint /data", "pidof haproxy", true)
}
