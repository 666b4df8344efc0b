package delivery

import (
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The unit keeps Postfix's sendmail from writing to its queue. An imported program gets past that, and a plain hook is reported.
func TestMailOfANotifyProgramArrivesUnderTheUnit(t *testing.T) {
	testenv.ForFullCI(t)
	asked(t)
	t.Parallel()
	m := newFurnished(t, "lb1")
	if err := testenv.Tandem(m.path("/usr/bin/tandem")); err != nil {
		t.Fatal(err)
	}
	m.put("../../../deploy/systemd/tandem.service", "/etc/systemd/system/tandem.service", 0o644)
	m.write("/etc/postfix/main.cf", "compatibility_level = 3.6\nmyhostname = lb1.test\ninet_protocols = ipv4\nalias_maps =\n", 0o644)
	m.write("/usr/local/bin/tell", "#!/bin/sh\necho \"Subject: $3\" | sendmail root\n", 0o755)
	m.write("/etc/keepalived/keepalived.conf", `vrrp_instance web {
 interface eth1
 virtual_router_id 51
 virtual_ipaddress {
  192.168.42.42
 }
 notify /usr/local/bin/tell
}
`, 0o644)
	m.boot()
	newSegment(t).plug(m, "192.168.42.11")
	arrives := func(state string) {
		m.until("the mail about "+state+" arrives", func() (bool, string) {
			out, _ := m.try("cat /var/mail/root")
			return strings.Contains(out, "Subject: "+state), out
		})
	}
	m.run("systemctl start postfix@- keepalived")
	arrives("MASTER")
	m.run("systemctl stop keepalived")
	arrives("STOP")

	const plain = "[[hook]]\nname = \"plain\"\nevents = [\"backup\"]\ncommand = [\"/usr/local/bin/tell\"]\nuser = \"root\"\ntimeout = \"1h\"\n"
	m.write("/etc/tandem/tandem.toml", m.run("tandem import /etc/keepalived/keepalived.conf 2> /dev/null")+"\n"+plain, 0o644)
	m.run("cd /etc/tandem && tandem keygen && rm /var/mail/root && systemctl start tandem")
	arrives("BACKUP")
	arrives("MASTER")
	m.until("the plain hook is reported", func() (bool, string) {
		out, _ := m.try("tandem status")
		return strings.Contains(out, "The hook plain on lb1 has been running"), out
	})
	m.run("systemctl stop tandem")
	arrives("STOP")
}
