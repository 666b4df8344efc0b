package importer

import (
	"io/fs"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

// A check of HAProxy always fails once Tandem has replaced HAProxy, and a script that starts HAProxy would take
// Tandem's ports.
func TestProgramsAboutHAProxyAreLeftOutWhereTandemTakesItsPlace(t *testing.T) {
	programs := map[string]string{
		"/opt/alive.sh":  "#!/bin/sh\npidof haproxy\n",
		"/opt/disk.sh":   "#!/bin/sh\ntest -w /srv\n",
		"/opt/curl":      "\x7fELF\x00haproxy\x00",
		"/opt/moved.sh":  "#!/bin/sh\nsystemctl restart haproxy\n",
		"/opt/mailed.sh": "#!/bin/sh\n# not: systemctl stop haproxy\necho haproxy moved | mail root\n",
	}
	readFile := func(name string) ([]byte, error) {
		if text, is := programs[name]; is {
			return []byte(text), nil
		}
		return nil, fs.ErrNotExist
	}
	keepalived := draft.Source{Name: "keepalived.conf", Data: []byte(`vrrp_script alive {
 script "/opt/alive.sh"
}
vrrp_script disk {
 script "/bin/sh /opt/disk.sh"
}
vrrp_script page {
 script "/opt/curl -f http://127.0.0.1/"
}
vrrp_script lost {
 script "/opt/lost.sh"
}
vrrp_instance web {
 interface eth0
 virtual_ipaddress {
  10.0.0.9
 }
 track_script {
  alive
  disk
  page
  lost
 }
 notify_master "/opt/moved.sh"
 notify_backup "service haproxy stop"
 notify_fault "/opt/mailed.sh"
}
`)}
	haproxy := draft.Source{Name: "haproxy.cfg", Data: []byte("defaults\n mode http\nlisten web\n bind :80\n server a 10.0.0.1:80\n")}

	both, err := Import([]draft.Source{keepalived, haproxy}, draft.Options{ReadFile: readFile})
	if err != nil {
		t.Fatal(err)
	}
	for part, want := range map[string]bool{
		"[track.alive]": false, "[track.disk]": true, "[track.page]": true, "[track.lost]": true,
		"moved.sh": false, "service haproxy": false, "mailed.sh": true,
	} {
		if strings.Contains(both.TOML, part) != want {
			t.Errorf("%s is there: %v\n%s", part, !want, both.TOML)
		}
	}
	report := written(both)
	for _, want := range []string{"/opt/alive.sh looks for HAProxy", "/opt/moved.sh starts or stops HAProxy", "it cannot be read here"} {
		if !strings.Contains(report, want) {
			t.Errorf("%q is not said:\n%s", want, report)
		}
	}

	alone, err := Import([]draft.Source{keepalived}, draft.Options{ReadFile: readFile})
	if err != nil || !strings.Contains(alone.TOML, "[track.alive]") || !strings.Contains(written(alone), "remove the track when Tandem takes its place") {
		t.Errorf("%v\n%s", err, written(alone))
	}
}

// keepalived runs programs as this user if the machine has it, and else as root.
func TestHooksRunAsTheUserOfKeepalivedsPrograms(t *testing.T) {
	source := []draft.Source{{Name: "keepalived.conf", Data: []byte("vrrp_instance web {\n interface eth0\n notify_master /opt/moved.sh\n virtual_ipaddress {\n  10.0.0.9\n }\n}\n")}}
	for users, want := range map[string]string{"root:x:0:0::/:\n": "root", "root:x:0:0::/:\nkeepalived_script:x:998:998::/:\n": "keepalived_script"} {
		r, err := Import(source, draft.Options{ReadFile: func(name string) ([]byte, error) {
			if name == "/etc/passwd" {
				return []byte(users), nil
			}
			return nil, fs.ErrNotExist
		}})
		if err != nil || !strings.Contains(r.TOML, `user = "`+want+`"`) {
			t.Errorf("want %s: %v\n%s", want, err, r.TOML)
		}
	}
}

func TestAMissingUserOfAHookIsReported(t *testing.T) {
	readFile := func(name string) ([]byte, error) {
		if name == "/etc/passwd" {
			return []byte("root:x:0:0::/:\n"), nil
		}
		return nil, fs.ErrNotExist
	}
	for line, missing := range map[string]bool{`notify_master "/opt/moved.sh master"`: false, "notify_master /opt/moved.sh master": true} {
		r, err := Import([]draft.Source{{Name: "keepalived.conf", Data: []byte("vrrp_instance web {\n interface eth0\n " + line + "\n virtual_ipaddress {\n  10.0.0.9\n }\n}\n")}}, draft.Options{ReadFile: readFile})
		if err != nil || strings.Contains(written(r), "no such user") != missing {
			t.Errorf("%s: %v\n%s", line, err, written(r))
		}
	}
}
