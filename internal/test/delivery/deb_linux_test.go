package delivery

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/doctest"
)

// debConfig configures a balancer without a peer.
const debConfig = `[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool   = "web"
[pool.web]
policy   = "roundrobin"
backends = ["192.168.42.21:3000"]
`

// older returns the same package with an earlier version number. As in the first releases, its configuration files are
// conffiles, and have other comments.
func older(t *testing.T, deb string) string {
	t.Helper()
	dir := t.TempDir()
	tree, out := filepath.Join(dir, "tree"), filepath.Join(dir, "older.deb")
	run(t, "", nil, "dpkg-deb", "-R", deb, tree)
	run(t, "", nil, "sed", "-i", "s/^Version: .*/Version: 1.2.2/", filepath.Join(tree, "DEBIAN/control"))
	run(t, tree, nil, "sh", "-ec", `mkdir etc/tandem
		for name in tandem agent; do
			{ echo "# An older comment."; cat "usr/share/tandem/$name.toml"; } > "etc/tandem/$name.toml"
			echo "/etc/tandem/$name.toml" >> DEBIAN/conffiles
		done`)
	run(t, "", nil, "dpkg-deb", "-Znone", "-b", tree, out)
	return out
}

// debMachine returns a machine with an address in the VIP's subnet and an earlier version of the package installed.
func debMachine(t *testing.T) *machine {
	t.Helper()
	deb := theRelease(t).deb
	m := newMachine(t, "lb1")
	m.put(older(t, deb), "/root/older.deb", 0o644)
	m.put(deb, "/root/tandem.deb", 0o644)
	m.boot()
	m.run("ip link add eth1 type veth peer name far && ip addr add 192.168.42.11/24 dev eth1 && ip link set eth1 up && ip link set far up")
	m.run("dpkg -i /root/older.deb")
	return m
}

// want runs a script and checks its output.
func (m *machine) want(script, want string) {
	m.t.Helper()
	if out, err := m.try(script); strings.TrimSpace(out) != want {
		m.t.Errorf("%s: printed %q, want %q (%v)\n%s", script, strings.TrimSpace(out), want, err, m.journal())
	}
}

// nothingLeft checks that the machine has no VIP and no nftables table.
func (m *machine) nothingLeft() {
	m.t.Helper()
	m.want("nft list tables; ip -o addr show to 192.168.42.42", "")
}

// state returns the state of the machine's balancer: active, backup, and so on.
func (m *machine) state() string {
	out, _ := m.try(`tandem status | sed -n 's/^vip .*: \([a-z]*\).*/\1/p'`)
	return strings.TrimSpace(out)
}

func (m *machine) untilActive() { m.t.Helper(); m.untilIs("active") }

func (m *machine) untilIs(state string) {
	m.t.Helper()
	m.until("it is "+state, func() (bool, string) { now := m.state(); return now == state, now })
}

func (m *machine) untilLogged(text string) {
	m.t.Helper()
	m.until("the agent has logged "+text, func() (bool, string) {
		out, _ := m.try("journalctl --no-pager -o cat -u tandem-agent")
		return strings.Contains(out, text), out
	})
}

func TestThePackageStartsNothingByItself(t *testing.T) {
	asked(t)
	t.Parallel()
	m := debMachine(t)
	m.want("systemctl is-enabled tandem tandem-agent tandem-witness", "disabled\ndisabled\ndisabled")
	m.want("systemctl is-active tandem tandem-agent", "inactive\ninactive")
	m.nothingLeft()
	m.want("dpkg -V tandem", "")
	m.want("systemd-analyze verify tandem.service tandem-agent.service 2>&1 | grep -v 'man tandem' ", "")
	m.want("getent passwd tandem-control tandem-proxy tandem-hook tandem-agent | wc -l", "4")
	m.want("bash -n /usr/share/bash-completion/completions/tandem && zcat /usr/share/man/man1/tandem-lb.1.gz | grep -c '^.SH NAME'", "1")
	m.want("zcat /usr/share/man/man5/tandem.toml.5.gz | grep -c '^.SH NAME' && test -s /usr/share/tandem/tandem.schema.json", "1")

	// It does not start either if the configuration does not say what to serve.
	if out, err := m.try("systemctl start tandem"); err == nil {
		t.Errorf("it has started with nothing but comments: %s", out)
	}
	m.run("systemctl stop tandem")
	if said := m.journal(); !strings.Contains(said, "there is neither a frontend nor a VIP") || !strings.Contains(said, "/etc/tandem/tandem.toml") {
		t.Errorf("it did not say why:\n%s", said)
	}
	m.nothingLeft()

	// The configuration in the comments is valid.
	m.run("tandem keygen /etc/tandem/gossip.key && sed -i 's/^#\\([^ ]\\)/\\1/' /etc/tandem/tandem.toml /etc/tandem/agent.toml")
	m.run("tandem check /etc/tandem/tandem.toml && tandem check --agent /etc/tandem/agent.toml")

	// Starting the agent fails for as long as anything is missing, and the journal says what.
	for _, lack := range []struct{ said, remedy string }{
		{"gossip.key", "chgrp tandem-agent /etc/tandem/gossip.key && chmod 640 /etc/tandem/gossip.key"},
		{"cannot be run", `sed -i 's|^command.*|command = ["sh", "-c", "echo app has socket=[$NOTIFY_SOCKET]; exec sleep infinity"]|' /etc/tandem/agent.toml`},
	} {
		if out, err := m.try("systemctl start tandem-agent"); err == nil {
			t.Errorf("the agent has started in spite of %q: %s", lack.said, out)
		}
		m.untilLogged(lack.said)
		m.run("systemctl stop tandem-agent && " + lack.remedy)
	}
	m.run("systemctl start tandem-agent")
	m.untilLogged("app has socket=[]")

	m.run("tandem keygen /root/balancer.key && tandem keygen --witness judge --balancer-key-file /root/balancer.key /etc/tandem/witness.key")
	m.run("systemctl start tandem-witness") // returns when it listens

	// If AppArmor can restrict user namespaces, the package installs its profile, and removes it again.
	m.run("mkdir -p /etc/apparmor.d/abi && touch /etc/apparmor.d/abi/4.0 && dpkg -i /root/older.deb && test -e /etc/apparmor.d/tandem && dpkg -P tandem")
	m.want("ls /etc/apparmor.d", "abi")
	m.want("systemctl is-active tandem-witness", "inactive")
}

func TestAPackagedBalancerIsUpgradedAndRemoved(t *testing.T) {
	asked(t)
	t.Parallel()
	m := debMachine(t)
	m.write("/etc/tandem/tandem.toml", debConfig, 0o644)
	m.run("systemctl enable --now tandem")
	m.untilActive()
	m.until("systemd shows that it is", func() (bool, string) {
		out, err := m.try("systemctl show -P StatusText tandem")
		return err == nil && strings.HasPrefix(out, "active, "), out
	})

	// systemctl reload returns when the configuration is in effect, or was refused.
	m.run("sed -i s/roundrobin/leastconn/ /etc/tandem/tandem.toml && systemctl reload tandem")
	m.want(`tandem status --json | grep -o '"policy": "[a-z]*"'`, `"policy": "leastconn"`)
	if out, err := m.try("sed -i s/leastconn/nonsense/ /etc/tandem/tandem.toml; systemctl reload tandem"); err == nil {
		t.Errorf("a bad configuration was reloaded: %s", out)
	}
	m.run("sed -i s/nonsense/roundrobin/ /etc/tandem/tandem.toml")

	// The watchdog ends a keeper that hangs.
	m.run("mkdir -p /run/systemd/system/tandem.service.d && printf '[Service]\\nWatchdogSec=2\\n' > /run/systemd/system/tandem.service.d/test.conf && systemctl daemon-reload && systemctl restart tandem")
	m.untilActive()
	before := m.run("systemctl show -P MainPID tandem")
	m.run("kill -STOP " + before)
	m.until("systemd has started another keeper", func() (bool, string) {
		now, _ := m.try("systemctl show -P MainPID tandem; systemctl is-active tandem")
		return !strings.HasPrefix(now, before) && strings.HasSuffix(now, "\nactive\n"), now
	})
	m.untilActive()

	// An upgrade restarts nothing, keeps the configuration, and says what to do.
	before = m.run("systemctl show -P MainPID tandem")
	if out := m.run("dpkg -i /root/tandem.deb 2>&1"); !strings.Contains(out, "tandem runs on as version 1.2.2 until 'systemctl restart tandem'") {
		t.Errorf("the upgrade said\n%s", out)
	}
	m.want("systemctl show -P MainPID tandem", strings.TrimSpace(before))
	m.want("grep -c roundrobin /etc/tandem/tandem.toml", "1")
	m.untilActive()
	m.run("systemctl restart tandem")
	m.untilActive()

	// What logrotate runs after it has moved the access log.
	m.run("sed -n '/postrotate/,/endscript/{//!p}' /etc/logrotate.d/tandem | sh -e")
	m.untilActive()

	// After a balancer was killed, the kernel still gives no ARP answers for the VIP. Removing the package restores
	// them.
	m.run("printf '[Service]\\nRestart=no\\n' > /run/systemd/system/tandem.service.d/test.conf && systemctl daemon-reload && systemctl kill --kill-who=all -s KILL tandem")
	m.until("all of it has ended", func() (bool, string) { out, _ := m.try("systemctl is-active tandem"); return out == "failed\n", out })
	if out := m.run("nft list tables"); !strings.Contains(out, "arp") {
		t.Errorf("a killed balancer left no table, so that this test tests nothing: %q", out)
	}
	m.run("tandem keygen /etc/tandem/gossip.key /etc/tandem/balancer.key && dpkg -r tandem")
	m.want("nft list tables", "")
	m.want("ls /etc/tandem; ls /usr/bin/tandem 2>&1", "agent.toml\nbalancer.key\ngossip.key\ntandem.toml\nls: cannot access '/usr/bin/tandem': No such file or directory")

	// Installed again, the package works as before. Purged while it serves, it leaves nothing behind.
	m.run("ip addr del 192.168.42.42/32 dev eth1 2> /dev/null; dpkg -i /root/tandem.deb && systemctl start tandem")
	m.untilActive()
	m.run("tandem rehearse --every 30d && dpkg -P tandem")
	m.nothingLeft()
	m.want("ls -d /etc/tandem /var/lib/tandem /run/tandem /etc/default/tandem /etc/logrotate.d/tandem 2> /dev/null; find /etc/systemd /var/lib/systemd -name '*tandem*'", "")
	m.want("systemctl is-system-running", "running")
}

var exposure = regexp.MustCompile(`exposure level for (\S+): ([0-9.]+)`)

// The documents quote the score that systemd gives.
func TestTheUnitsAreAsHardenedAsTheDocumentsSay(t *testing.T) {
	asked(t)
	t.Parallel()
	m := newMachine(t, "lb1")
	for _, unit := range []string{"tandem", "tandem-agent"} {
		m.put("../../../deploy/systemd/"+unit+".service", "/root/"+unit+".service", 0o644)
		found := exposure.FindStringSubmatch(run(t, "", nil, "chroot", m.path(""), "systemd-analyze", "security", "--no-pager", "--offline=true", "/root/"+unit+".service"))
		if found == nil {
			t.Fatal("systemd-analyze has said no score")
		}
		doc, err := os.ReadFile("../../../docs/start/install.md")
		if err != nil {
			t.Fatal(err)
		}
		if want := "`" + found[1] + "` " + found[2]; !strings.Contains(strings.Join(strings.Fields(string(doc)), " "), want) {
			t.Errorf("docs/start/install.md does not say %q", want)
		}
	}
}

func TestLintianHasNothingToSay(t *testing.T) {
	asked(t)
	t.Parallel()
	deb := theRelease(t).deb
	need(t, "lintian", "lintian")
	if out, err := command("", nil, "lintian", "--allow-root", "--fail-on", "error,warning,info", deb); err != nil || strings.TrimSpace(out) != "" {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestTheLinksInThePackagesDocumentsLeadSomewhere(t *testing.T) {
	asked(t)
	t.Parallel()
	root := t.TempDir()
	run(t, "", nil, "dpkg-deb", "-x", theRelease(t).deb, root)
	local := 0
	for file := range strings.Lines(run(t, "", nil, "find", root, "-name", "*.md")) {
		doc, err := doctest.Read(strings.TrimSpace(file))
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range doc.Links {
			target, _, _ := strings.Cut(l.Text, "#")
			if strings.HasPrefix(target, "https://") {
				continue
			}
			local++
			if _, err := os.Stat(filepath.Join(filepath.Dir(doc.File), target)); err != nil {
				t.Errorf("%s: %q leads nowhere", l.At(), l.Text)
			}
		}
	}
	if t.Log(local, "links lead to files of the package"); local < 300 {
		t.Error("that is too few")
	}
}
