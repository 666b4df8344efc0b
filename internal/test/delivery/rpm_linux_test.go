package delivery

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The system is a Debian with rpm, so this tries the scriptlets, but not RHEL or SUSE.
func TestTheRPMIsInstalledUpgradedAndRemoved(t *testing.T) {
	testenv.ForFullCI(t)
	asked(t)
	t.Parallel()
	m := newFurnished(t, "lb1")
	m.put(theRelease(t).rpm, "/root/tandem.rpm", 0o644)
	m.boot()
	newSegment(t).plug(m, "192.168.42.11")
	m.run("rpm -i /root/tandem.rpm")
	m.want("rpm -V tandem; systemctl is-enabled tandem; systemctl is-active tandem; ls /etc/tandem", "disabled\ninactive\nagent.toml\ntandem.toml")
	m.want("getent passwd tandem-proxy tandem-agent | wc -l", "2")
	m.write("/etc/tandem/tandem.toml", debConfig, 0o644)
	m.run("echo TANDEM_FLAGS=--priority=150 > /etc/default/tandem; systemctl enable --now tandem")
	m.untilActive()

	// This runs the scriptlets as in an upgrade, which restarts nothing and keeps the configuration.
	const state = "systemctl show -P MainPID tandem; systemctl is-enabled tandem; cat /etc/default/tandem /etc/tandem/tandem.toml"
	before := m.run(state)
	if out := m.run("rpm --reinstall /root/tandem.rpm"); !strings.Contains(out, "until 'systemctl restart tandem'") {
		t.Errorf("the upgrade said\n%s", out)
	}
	m.want(state, strings.TrimSpace(before))

	m.run("rpm -e tandem")
	m.nothingLeft()
	m.want("find /usr /etc/systemd -name '*tandem*'; systemctl is-active tandem; ls /etc/tandem", "inactive\nagent.toml\ntandem.toml")
}

// acceptedByRpmlint has the reason for each complaint that stays.
var acceptedByRpmlint = map[string]string{
	"statically-linked-binary":                  "Tandem is one file that runs anywhere",
	"manpage-not-compressed":                    "Debian's rpmlint expects bzip2, but RHEL and SUSE use gzip",
	"no-manual-page-for-binary":                 "it looks only for pages in bzip2",
	"position-independent-executable-suggested": "Go's would need the system's dynamic loader",
	"only-non-binary-in-usr-lib":                "systemd looks for units and users there",
	"logrotate-log-dir-not-packaged":            "systemd makes that folder when the unit starts",
	"invalid-license":                           "Debian's rpmlint has no list of licences",
	"dangerous-command-in-%post":                "it copies the examples where there is no configuration",
	"no-signature":                              "users build the package themselves",
	"no-changelogname-tag":                      "the history is in git",
}

func TestRpmlintHasNoOtherComplaints(t *testing.T) {
	testenv.ForFullCI(t)
	asked(t)
	t.Parallel()
	need(t, "rpmlint", "rpmlint")
	need(t, "cpio", "cpio")
	need(t, "rpm", "rpm")
	// nfpm writes absolute paths into the archive, and rpmlint's cpio would unpack them onto this machine.
	bin := t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "cpio"), []byte("#!/bin/sh\nexec /bin/cpio --no-absolute-filenames \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	out, err := command("", nil, "env", "PATH="+bin+":/usr/bin:/bin", "rpmlint", theRelease(t).rpm)
	if !strings.Contains(out, "1 packages and 0 specfiles checked") {
		t.Fatal(out, err)
	}
	for _, m := range regexp.MustCompile(`(?m)^tandem\S*: [EW]: (\S+).*`).FindAllStringSubmatch(out, -1) {
		if acceptedByRpmlint[m[1]] == "" {
			t.Error(m[0])
		}
	}
}
