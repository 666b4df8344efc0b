package delivery

import (
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A migration is the guide's pair of hosts, on which Debian's keepalived and HAProxy run as services, a host with the
// apps, and a client on that host.
type migration struct {
	t     *testing.T
	hosts map[string]*machine
	apps  *machine
	steps *doctest.Steps
}

// debianSocket is a line of the haproxy.cfg that Debian installs.
const debianSocket = "\tstats socket /run/haproxy/admin.sock mode 660 level admin\n"

func newMigration(t *testing.T) *migration {
	t.Helper()
	doc, err := doctest.Read("../../../docs/start/migrate.md")
	if err != nil {
		t.Fatal(err)
	}
	g := &migration{t: t, hosts: map[string]*machine{}, steps: doc.Steps()}
	deb := theRelease(t).deb
	wire := newSegment(t)
	g.apps = newMachine(t, "apps")
	g.apps.put(theRelease(t).binary, "/usr/bin/tandem", 0o755)
	g.apps.powerOn()
	for i, name := range []string{"lb1", "lb2"} {
		m := newFurnished(t, name)
		m.put(deb, "/root/tandem.deb", 0o644)
		m.write("/etc/hosts", "127.0.0.1 localhost\n192.168.42.11 lb1\n192.168.42.12 lb2\n", 0o644)
		m.write("/etc/haproxy/haproxy.cfg", strings.Replace(doctest.OldHAProxy, "global\n", "global\n"+debianSocket, 1), 0o644)
		m.write("/etc/keepalived/keepalived.conf", doctest.OldKeepalived("/usr/bin/killall", "eth1", []string{"MASTER", "BACKUP"}[i], 101-i), 0o644)
		m.powerOn()
		g.hosts[name] = m
	}
	g.apps.untilBooted()
	wire.plug(g.apps, "192.168.42.21")
	g.apps.run("ip addr add 192.168.42.22/24 dev eth1 && ip addr add 192.168.42.23/24 dev eth1 && systemd-run -q tandem webapp --listen :3000")
	for name, address := range map[string]string{"lb1": "192.168.42.11", "lb2": "192.168.42.12"} {
		m := g.hosts[name]
		m.untilBooted()
		wire.plug(m, address)
		m.run("dpkg -i /root/tandem.deb && systemctl enable --now haproxy keepalived")
	}
	for name, want := range map[string]bool{"lb1": true, "lb2": false} { // lb2 may have been first, and then lb1 preempts
		g.hosts[name].until("lb1 alone has the VIP", func() (bool, string) {
			out, err := g.hosts[name].try("ip -o addr show eth1")
			return err == nil && strings.Contains(out, "192.168.42.42/") == want, out
		})
	}
	g.apps.untilServed()
	g.apps.asks()
	return g
}

// TestTheMigrationGuideIsWordForWord follows the guide, there and back. internal/test/e2e/manual does so, too, as an ordinary user
// and with an exact client, and counts the VIP's owners.
func TestTheMigrationGuideIsWordForWord(t *testing.T) {
	testenv.ForFullCI(t)
	asked(t)
	t.Parallel()
	g := newMigration(t)
	lb1, lb2 := g.hosts["lb1"], g.hosts["lb2"]
	began := time.Now()
	g.loses("preparing", 0, func() {
		g.follow("1. Prepare both hosts", 0, 2)
		g.follow("2. The backup becomes Tandem", 0, 1)
		lb2.until("it is keepalived's backup, and sees its backends", func() (bool, string) {
			out, err := lb2.try("tandem status && curl -fsS -o /dev/null http://192.168.42.12/")
			return err == nil && strings.Contains(out, "has the VIP, with priority 101"), out
		})
		g.follow("2. The backup becomes Tandem", 1, 2)
	})
	g.loses("the move", -1, func() {
		g.follow("3. The VIP moves", 0, 1)
		lb2.untilActive()
		g.follow("3. The VIP moves", 1, 2)
	})
	g.loses("the other host", 0, func() {
		g.follow("4. The other host becomes Tandem", 0, 1)
		lb1.untilIs("backup")
		lb1.run("test -S /run/tandem/haproxy.sock")
		lb1.until("it can hand over without loss", func() (bool, string) {
			out, err := lb1.try("tandem status")
			return err == nil && strings.Contains(out, "handover to lb2: lossless"), out
		})
		g.follow("4. The other host becomes Tandem", 1, 2)
		lb1.untilActive()
	})
	g.loses("the end of VRRP", 0, func() { g.follow("5. VRRP ends", 0, 1) })
	there := time.Since(began)
	lb2.run("systemctl start haproxy") // as after a reboot, if it is still enabled
	lb1.until("it names the unit that shares the port", func() (bool, string) {
		out, _ := lb1.try("tandem status")
		return strings.Contains(out, "systemctl disable --now haproxy.service, on lb2"), out
	})
	lb2.run("systemctl disable --now haproxy.service")
	lb1.until("the port is no longer shared", func() (bool, string) {
		out, err := lb1.try("tandem status")
		return err == nil && !strings.Contains(out, "haproxy.service"), out
	})
	g.loses("the backup goes back", 0, func() { g.follow("The way back", 0, 2) })
	g.loses("the move back", -1, func() { g.follow("The way back", 2, 3) })
	g.follow("The way back", 3, 4)
	g.apps.untilServed()
	t.Logf("there %v, and back %v", there.Round(time.Second), (time.Since(began) - there).Round(time.Second))
	for _, b := range g.steps.Left() {
		t.Errorf("%s was not run", b.At(0))
	}
}

// follow runs the steps from (included) to to (excluded) below a heading.
func (g *migration) follow(heading string, from, to int) {
	g.t.Helper()
	typed := func(host string, b doctest.Block) { g.hosts[host].run("set -e; cd /root\n" + b.Text()) }
	if err := g.steps.Follow(heading, from, to, typed); err != nil {
		g.t.Fatal(err)
	}
}

// loses reports the client's failed requests while f ran. More than most failures are an error, unless most is
// negative.
func (g *migration) loses(what string, most int, f func()) {
	g.t.Helper()
	before := len(g.apps.answers())
	f()
	all := g.apps.answers()[before:]
	failed := failures(all)
	g.t.Logf("%s: %d of %d requests failed", what, failed, len(all))
	if most >= 0 && failed > most || len(all) == 0 {
		g.t.Errorf("%s: %d of %d requests failed, want %d at most", what, failed, len(all), most)
	}
}
