package importer

import (
	"io/fs"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// importWithProgram imports a file on a host with systemd, on which /opt/program is this script.
func importWithProgram(t *testing.T, file, script string) (*config.Config, Result) {
	t.Helper()
	files := map[string]string{"/opt/program": "#!/bin/sh\n" + script + "\n", "/proc/1/comm": "systemd\n"}
	read := func(name string) ([]byte, error) {
		if text, is := files[name]; is {
			return []byte(text), nil
		}
		return nil, fs.ErrNotExist
	}
	r, err := Import([]draft.Source{{Name: "old.conf", Data: []byte(file)}}, draft.Options{ReadFile: read})
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Parse("tandem.toml", []byte(r.TOML), draft.WithTrialKeys(read))
	if err != nil {
		t.Fatal(err)
	}
	return cfg, r
}

func instanceWith(lines string) string {
	return "vrrp_instance web {\n interface eth0\n virtual_ipaddress {\n 10.0.0.9\n }\n" + lines + "\n}\n"
}

func TestAProgramThatStopsKeepalivedFailsTheImport(t *testing.T) {
	for script, want := range map[string]bool{
		"systemctl stop keepalived":                               true,
		"pidof nginx || /bin/systemctl stop keepalived.service\r": true,
		"[ ${#pids} = 0 ] && killall -9 keepalived":               true,
		"sudo pkill -f 'keepalived'":                              true,
		"service keepalived stop":                                 true,
		"/etc/init.d/keepalived stop":                             true,
		"kill -15 $(cat /var/run/keepalived.pid)":                 true,
		"ps ax | grep keepalived | cut -c1-6 | xargs kill":        true,
		"exit 1 # not: systemctl stop keepalived":                 false,
		"systemctl is-active keepalived":                          false,
		"killall -0 keepalived":                                   false,
		"systemctl restart nginx >> /var/log/keepalived.log":      false,
		"pkill nginx; logger -t keepalived stop":                  false,
	} {
		for _, file := range []string{
			"vrrp_script alive {\n script /opt/program\n}\n" + instanceWith("track_script {\n alive\n}"),
			instanceWith("notify_fault /opt/program"),
		} {
			_, r := importWithProgram(t, file, script)
			if got := slices.ContainsFunc(r.Report, func(i report.Item) bool { return i.Unserved && strings.HasPrefix(i.Note, "it stops keepalived") }); got != want {
				t.Errorf("%s: fails: %v\n%s", script, got, written(r))
			}
		}
	}
}

func TestOnlyANotifyProgramThatSendsMailLeavesTheUnit(t *testing.T) {
	for script, want := range map[string]bool{
		"echo moved | mail -s $1 root": true, "/usr/sbin/sendmail -t < /etc/text": true, "MAILER=/usr/bin/mailx": true,
		"# mail root": false, "curl https://mail.example.com/": false, "logger email": false,
	} {
		if _, r := importWithProgram(t, instanceWith("notify_master /opt/program"), script); strings.Contains(r.TOML, "systemd-run") != want {
			t.Errorf("%s:\n%s", script, r.TOML)
		}
	}
}

func TestEachServerKeepsItsOwnMiscCheck(t *testing.T) {
	server := func(addr, lines string) string {
		return "real_server " + addr + " 53 {\n MISC_CHECK {\n" + lines + "\n}\n}\n"
	}
	cfg, _ := importWithProgram(t, instanceWith("")+"virtual_server 10.0.0.9 53 {\n protocol UDP\n"+
		server("10.0.0.1", `misc_path "test 'a b' = 'a b'"`)+server("10.0.0.2", `misc_path "exit 2"`)+
		server("10.0.0.3", "misc_path \"exit 2\"\nmisc_dynamic")+server("10.0.0.4", "misc_path /no/such/program\nmisc_dynamic")+"}\n", "")
	command := cfg.Pools[0].Check.Command
	for host, want := range map[string]bool{"10.0.0.1": true, "10.0.0.2": false, "10.0.0.3": true, "10.0.0.4": false, "10.0.0.5": false} {
		cmd := exec.Command(command[0], command[1:]...)
		cmd.Env = []string{"TANDEM_BACKEND_HOST=" + host, "TANDEM_BACKEND_PORT=53"}
		if out, err := cmd.CombinedOutput(); (err == nil) != want {
			t.Errorf("%s: %v: %s", host, err, out)
		}
	}
}

func TestACheckForARoleExpectsOnlyTheServersWithIt(t *testing.T) {
	const redis = "option tcp-check\n tcp-check send info\\r\\n\n tcp-check expect "
	for check, want := range map[string]string{
		redis + "string role:master": "1", redis + "string role:slave": "2", redis + "rstring role:master|role:slave": "",
		"option httpchk /primary": "1", "option httpchk /primary-school": "", "option redis-check": "",
	} {
		_, r := importWithProgram(t, "listen db\n mode tcp\n bind :6379\n "+check+
			"\n server a 10.0.0.1:6379 check\n server b 10.0.0.2:6379 check\n server c 10.0.0.3:6379 check\n", "")
		if _, rest, _ := strings.Cut(r.TOML, "expected_backends = "); rest[:min(1, len(rest))] != want {
			t.Errorf("%s: want %q\n%s", check, want, r.TOML)
		}
	}
}

func TestAWeightedScriptKeepsItsFall(t *testing.T) {
	for lines, want := range map[string]int{"weight -10": 1, "weight 10\n interval 2\n fall 2": 2, "weight -10 reverse\n rise 4": 4} {
		script := "vrrp_script alive {\n script /opt/program\n" + lines + "\n}\n"
		cfg, _ := importWithProgram(t, script+instanceWith("track_script {\n alive\n}"), "")
		if got := cfg.Tracks[0].Fall; got != want {
			t.Errorf("%q: got fall = %d, want %d", lines, got, want)
		}
	}
}
