package delivery

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// labMachines are as few of the Vagrantfile's machines as make a site.
var labMachines = []string{"lb1", "lb2", "web1", "client"}

const labVIP = "192.168.42.42"

// A guestSite is the Vagrantfile's site, as one test sees it.
type guestSite struct {
	t                     *testing.T
	h                     *hypervisor
	lb1, lb2, app, client guest
	vip                   string
}

func newGuestSite(t *testing.T, h *hypervisor) *guestSite {
	return &guestSite{t, h, guest{t, h, "lb1"}, guest{t, h, "lb2"}, guest{t, h, "web1"}, guest{t, h, "client"}, labVIP}
}

func (s *guestSite) balancers() []guest { return []guest{s.lb1, s.lb2} }

func isState(state string) string { return "tandem status | grep '^vip .*: " + state + "'" }

// settled waits until one balancer is active, the other is a backup, both see the app, and the client is served.
func (s *guestSite) settled() (active, backup guest) {
	s.t.Helper()
	for _, b := range s.balancers() {
		b.until(`systemctl show -P StatusText tandem | grep -E '^(active|backup \(active is lb.\)), 1 of 1 backends up$'`)
	}
	s.served()
	active, backup = s.lb1, s.lb2
	if _, err := active.try(isState("active")); err != nil {
		active, backup = backup, active
	}
	active.until(isState("active"))
	backup.until(isState("backup"))
	return active, backup
}

func (s *guestSite) served() {
	s.t.Helper()
	s.client.until("curl -sSf -m 5 http://" + s.vip + "/")
}

// asking is the client's load: one new connection after the other, until it is told to end. A request has 20 s, since an
// emulated machine may stand still. So it shows what is lost, and not what is late.
const asking = `rm -f /run/enough; : > /run/asked
systemd-run --quiet --collect --unit asking sh -c 'until test -e /run/enough; do
	curl -sSf -m 20 --rate 5/s -H "Connection: close" -w "%%{stderr}%%{http_code}\n" "http://%s/#[1-25]" 2>> /run/asked > /dev/null
done'
until test -s /run/asked; do sleep 0.1; done`

// losesNothing checks that no request fails while something is done.
func (s *guestSite) losesNothing(what string, do func()) {
	s.t.Helper()
	s.client.run(fmt.Sprintf(asking, s.vip))
	defer s.client.try("systemctl stop asking")
	do()
	s.client.until("test $(wc -l < /run/asked) -gt " + s.client.run("echo $(($(wc -l < /run/asked) + 5))"))
	answers := strings.Split(s.client.run("touch /run/enough; while systemctl -q is-active asking; do sleep 0.2; done; cat /run/asked"), "\n")
	good, failed := 0, 0
	for _, a := range answers {
		switch {
		case strings.HasPrefix(a, "curl:"):
			s.t.Errorf("%s: %s", what, a)
		case a == "200":
			good++
		default:
			failed++
		}
	}
	if failed > 0 || good == 0 {
		s.t.Errorf("%s: requests were lost", what)
	}
	s.t.Logf("%s: %d of %d requests failed", what, failed, good+failed)
}

// handsOver moves the VIP as planned. No request may fail, and a connection from before must still work afterwards,
// for which the new active balancer's kernel forwards it to the old one.
func (s *guestSite) handsOver() {
	s.t.Helper()
	active, backup := s.settled()
	s.losesNothing("handover from "+active.name, func() {
		s.client.run(fmt.Sprintf(`: > /run/stream; systemd-run --quiet --collect --unit stream sh -c 'curl -sSN "http://%s/stream?n=3000&ms=200" >> /run/stream 2>&1'`, s.vip))
		defer s.client.try("systemctl stop stream")
		s.client.until("test -s /run/stream")
		active.run("tandem handover")
		backup.until(isState("active"))
		s.client.run("ip neigh flush all") // from now on its packets go to the new active balancer, whatever it has heard
		s.client.until("! systemctl -q is-active stream || test $(wc -l < /run/stream) -gt " + s.client.run("echo $(($(wc -l < /run/stream) + 10))"))
		s.client.want("systemctl is-active stream || tail -n 1 /run/stream", "active")
	})
	active.until(isState("backup"))
}

// takesOver ends all processes of the active balancer at once.
func (s *guestSite) takesOver() {
	s.t.Helper()
	active, backup := s.settled()
	active.run("systemctl kill --kill-who=all -s KILL tandem; systemctl stop tandem")
	backup.until(isState("active"))
	s.served()
	active.run("systemctl start tandem")
	active.until(isState("backup"))
}

// hearsTheVIP takes adverts and gossip away from the backup. The active balancer's answers at the VIP must still reach it.
func (s *guestSite) hearsTheVIP() {
	s.t.Helper()
	_, backup := s.settled()
	backup.run(`nft 'table inet cut { chain input { type filter hook input priority -10; th dport { 7946, 7947 } drop; tcp sport { 7946, 7947 } drop; }; }'`)
	defer backup.run("nft delete table inet cut")
	backup.until("tandem status | grep 'path degraded.* wire'")
}

// doctorFindsNoFault asks the doctor of both balancers.
func (s *guestSite) doctorFindsNoFault() {
	s.t.Helper()
	for _, b := range s.balancers() {
		out, err := b.try("tandem doctor")
		if err != nil {
			s.t.Errorf("on %s: %v", b.name, err)
		}
		s.t.Logf("the doctor of %s:\n%s", b.name, out)
	}
}

// moveVIP gives the site a VIP in another subnet until the test ends.
func (s *guestSite) moveVIP(vip string) {
	s.t.Helper()
	set := func(from, to string) {
		for _, b := range s.balancers() {
			b.run("systemctl stop tandem; sed -i s/" + from + "/" + to + "/ /etc/tandem/tandem.toml")
		}
		for _, b := range s.balancers() {
			b.run("systemctl start tandem")
		}
		s.vip = to
	}
	s.t.Cleanup(func() { set(vip, labVIP) })
	set(labVIP, vip)
}

// Virtual machines have what namespaces lack: a kernel of their own, as the distribution builds it, firmware, a disk
// that loses what was not written, and network cards. Each part leaves the site as it was, so -run can choose.
func TestOnVirtualMachines(t *testing.T) {
	testenv.OnRequest(t, os.Getenv(machinesVar) == "1", "it boots virtual machines; as root, "+machinesVar+"=1 go test -timeout 90m -v -run VirtualMachines ./internal/test/delivery")
	h := newHypervisor(t)
	h.up(t, labMachines...)
	for _, part := range []struct {
		name string
		test func(*guestSite)
	}{
		{"Lab", (*guestSite).testLab},
		{"Package", (*guestSite).testPackage},
		{"Apply", (*guestSite).testApply},
		{"Reboot", (*guestSite).testReboot},
		{"PowerCut", (*guestSite).testPowerCut},
		{"VLAN", (*guestSite).testVLAN},
		{"Bond", (*guestSite).testBond},
		{"ufw", (*guestSite).testUFW},
		{"firewalld", (*guestSite).testFirewalld},
	} {
		t.Run(part.name, func(t *testing.T) { part.test(newGuestSite(t, h)) })
	}
}

func (s *guestSite) testLab() {
	s.settled()
	for _, port := range []string{"19361", "19362"} {
		if page := s.h.run(s.t, "curl", "-sSf", "-m", "60", "http://localhost:"+port+"/"); !strings.Contains(page, "Tandem") {
			s.t.Errorf("port %s has no status page:\n%s", port, page)
		}
	}
	out := s.h.run(s.t, "script", "-qec", "deploy/demo/failover.sh vagrant", "/dev/null") // under a terminal
	checkDemonstration(s.t, s.h.tree(), out, []string{"stop", "kill", "pause", "disconnect"}, "web1")
}

func (s *guestSite) testPackage() {
	s.t.Log(s.lb1.run(`. /etc/os-release; echo "$PRETTY_NAME, Linux $(uname -r), $(systemctl --version | head -n 1), $(apparmor_parser --version | head -n 1)"`))
	s.handsOver()
	s.doctorFindsNoFault()
	for _, b := range s.balancers() {
		b.want("aa-enabled", "Yes")
		b.want("grep -c '^nf_tables ' /proc/modules", "1") // although the unit may load no module itself
		b.want(`journalctl -k --no-pager | grep 'apparmor="DENIED"'`, "")
	}

	// logrotate moves the access log, and the balancer begins a new one.
	active, _ := s.settled()
	active.run(`cp /etc/tandem/tandem.toml /run; printf '[access_log]\nfile = "/var/log/tandem/access.log"\n' >> /etc/tandem/tandem.toml; systemctl reload tandem`)
	defer active.run("cp /run/tandem.toml /etc/tandem; systemctl reload tandem")
	s.served()
	active.until("test -s /var/log/tandem/access.log")
	active.run("logrotate --force /etc/logrotate.d/tandem; test -s /var/log/tandem/access.log.1")
	active.until("test -e /var/log/tandem/access.log")
	s.served()
	active.until("test -s /var/log/tandem/access.log")
}

// 'tandem apply' writes the other balancer's files from within its unit, whose file system is read-only otherwise.
func (s *guestSite) testApply() {
	key := s.lb1.run("rm -f /etc/tandem/balancer.key; tandem keygen /etc/tandem/balancer.key > /dev/null; cat /etc/tandem/balancer.key")
	restart := func(script string) {
		for _, b := range s.balancers() {
			b.run("systemctl stop tandem; " + script)
		}
		for _, b := range s.balancers() {
			b.run("systemctl start tandem")
		}
	}
	s.t.Cleanup(func() { restart("cd /etc/tandem; cp /run/tandem.toml .; rm -r balancer.key tandem.toml.applied") })
	restart(`cd /etc/tandem; cp tandem.toml /run; umask 077; echo '` + key + `' > balancer.key
		sed -i '/^.cluster/a apply = true\nbalancer_key_file = "balancer.key"' tandem.toml`)
	active, backup := s.settled()
	active.until("tandem apply --dry-run")
	s.t.Log(active.run(`sed -i '/^.pool.web/a policy = "leastconn"' /etc/tandem/tandem.toml; tandem apply`))
	backup.want("grep -c leastconn /etc/tandem/tandem.toml; tandem status | grep -c 'pool web (leastconn)'", "1\n1")
	s.served()
}

const bootID = "cat /proc/sys/kernel/random/boot_id"

// systemd must stop the balancer while the network still works, and start it again.
func (s *guestSite) testReboot() {
	active, backup := s.settled()
	before := active.run(bootID)
	s.losesNothing("reboot of "+active.name, func() {
		active.run("systemd-run --quiet --on-active=1 systemctl reboot")
		backup.until(isState("active"))
		active.until("test $(" + bootID + ") != " + before + "; " + isState("backup"))
	})
	backup.want("tandem why | head -n 1 | cut -d ' ' -f 1-3", backup.name+" became active")
	active.want("systemctl show -P NRestarts tandem", "0")
}

func (s *guestSite) testPowerCut() {
	active, backup := s.settled()
	// What a command has confirmed is on the disk, although nobody has called sync since.
	active.run("sync; tandem weight web1 77")
	defer backup.try("tandem weight web1 own")
	s.h.run(s.t, "virsh", "destroy", active.domain())
	backup.until(isState("active"))
	s.served()
	backup.want("tandem why | head -n 1 | cut -d ' ' -f 1-3", backup.name+" became active")

	// The other one fails, too, so that the first comes back alone, with nothing but its disk.
	s.h.run(s.t, "virsh", "destroy", backup.domain())
	s.h.up(s.t, active.name, s.app.name, s.client.name)
	active.until(isState("active"))
	s.served()
	active.want("tandem backends | grep -c ' 77 '", "1")
	s.h.up(s.t, labMachines...)
	s.settled()
}

// addVLAN puts the machine into 192.168.43.0/24, on VLAN 43 of an interface.
func (g guest) addVLAN(parent string, host int) {
	g.t.Helper()
	g.run(fmt.Sprintf("ip link add link %s name vlan43 up type vlan id 43; ip address add 192.168.43.%d/24 dev vlan43", parent, host))
	g.t.Cleanup(func() { g.run("ip link del vlan43") })
}

func (s *guestSite) testVLAN() {
	s.lb1.addVLAN("eth1", 11)
	s.lb2.addVLAN("eth1", 12)
	s.client.addVLAN("eth1", 50)
	s.moveVIP("192.168.43.42")
	s.handsOver()
	s.takesOver()
	s.doctorFindsNoFault()
}

// addBond plugs two more cards into the machine, and makes a bond of them. It returns their MAC addresses by their names.
func (g guest) addBond(host int) map[string]string {
	g.t.Helper()
	cards := map[string]string{}
	g.run("ip link add bond0 type bond mode active-backup miimon 100")
	for i := range 2 {
		mac := fmt.Sprintf("52:54:00:44:%02d:%02d", host, i)
		g.h.run(g.t, "virsh", "attach-interface", g.domain(), "network", "tandem", "--model", "virtio", "--mac", mac)
		g.t.Cleanup(func() { g.h.run(g.t, "virsh", "detach-interface", g.domain(), "network", "--mac", mac) })
		g.until("grep -l " + mac + " /sys/class/net/eth*/address")
		name := g.run("grep -l " + mac + " /sys/class/net/eth*/address | cut -d / -f 5")
		g.run("ip link set " + name + " master bond0")
		cards[name] = mac
	}
	g.run("ip link set bond0 up")
	g.t.Cleanup(func() { g.run("ip link del bond0") })
	return cards
}

// The VIP is on a VLAN on a bond, as in many a rack.
func (s *guestSite) testBond() {
	cards := map[string]map[string]string{}
	for i, b := range s.balancers() {
		cards[b.name] = b.addBond(11 + i)
		b.addVLAN("bond0", 11+i)
	}
	s.client.addVLAN("eth1", 50)
	s.moveVIP("192.168.43.42")
	active, _ := s.settled()
	const inUse = "cat /sys/class/net/bond0/bonding/active_slave"
	unplug := func() {
		member := active.run(inUse)
		s.h.run(s.t, "virsh", "domif-setlink", active.domain(), cards[active.name][member], "down")
		active.until(`test "$(` + inUse + `)" != ` + member)
	}
	s.losesNothing("the bond loses a member", unplug)
	active.run(isState("active"))

	// Both directions, since the bond now sends through another card than the one whose address it has.
	s.handsOver()
	s.handsOver()
	s.doctorFindsNoFault()

	// Without its last member the balancer gives the VIP up.
	active, backup := s.settled()
	for _, mac := range cards[active.name] {
		s.h.run(s.t, "virsh", "domif-setlink", active.domain(), mac, "down")
	}
	backup.until(isState("active"))
	s.served()
}

// behindFirewall switches a firewall on with the commands of the document, and tries the site.
func (s *guestSite) behindFirewall(heading, reload, off string) {
	for _, b := range s.balancers() {
		s.t.Cleanup(func() { b.run(off) })
		b.run("systemctl stop tandem") // connections from before would pass any firewall
	}
	for _, b := range s.balancers() {
		for _, line := range commands(s.t, "docs/start/install.md", heading) {
			b.until(line) // on an emulated machine firewalld may start more slowly than its client waits
		}
	}
	for _, b := range s.balancers() {
		b.run("systemctl start tandem")
	}
	active, _ := s.settled()
	if _, err := s.client.try("curl -s -m 5 http://192.168.42.11:1936/"); err == nil {
		s.t.Error("the status page is open, so the firewall does nothing")
	}
	active.until(reload)
	s.handsOver()
	s.hearsTheVIP()
	s.takesOver()
	s.doctorFindsNoFault()
}

func (s *guestSite) testUFW() {
	s.behindFirewall("ufw", "ufw reload", "ufw --force reset")
}

func (s *guestSite) testFirewalld() {
	s.behindFirewall("firewalld", "firewall-cmd --reload", "systemctl disable --now firewalld; rm -f /etc/firewalld/zones/*")
}
