package routing

import (
	"fmt"
	"os/exec"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// hostFirewall has the shell commands with which an operator manages a firewall. It begins with port 80 open, and admits the
// other balancer for everything.
type hostFirewall struct {
	name, program      string
	mode               string // of the frontend
	daemon             string
	start, close, open string
	reload             string
}

// ownCopy gives a host its own copy of a directory.
const ownCopy = `own() { cp -r "$1" /run/own && mount --bind /run/own "$1"; }; `

func iptablesFirewall(program string) hostFirewall {
	in := program + " -w "
	return hostFirewall{
		name: program, program: program,
		start: in + "-A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT;" + in + "-A INPUT -s 127.0.0.1,192.168.42.11,192.168.42.12 -j ACCEPT;" +
			in + "-A INPUT -p tcp --dport 80 -j ACCEPT;" + in + "-A INPUT -j REJECT",
		close: in + "-D INPUT -p tcp --dport 80 -j ACCEPT", open: in + "-I INPUT -p tcp --dport 80 -j ACCEPT",
		reload: program + "-save | " + program + "-restore",
	}
}

var hostFirewalls = []hostFirewall{
	{
		name: "ufw", program: "ufw",
		start: ownCopy + "own /etc/ufw; ufw allow from 192.168.42.11; ufw allow from 192.168.42.12; ufw allow 80/tcp; ufw --force enable",
		close: "ufw delete allow 80/tcp", open: "ufw allow 80/tcp", reload: "ufw reload",
	},
	{
		name: "firewalld", program: "firewalld",
		daemon: ownCopy + `own /etc/firewalld; mkdir -p /run/dbus
			firewall-offline-cmd --add-service=http; firewall-offline-cmd --zone=trusted --add-source=192.168.42.11 --add-source=192.168.42.12
			dbus-daemon --session --fork --address=unix:path=/run/dbus/system_bus_socket; exec firewalld --nofork --nopid --log-target console`,
		start: "firewall-cmd --state", close: "firewall-cmd --remove-service=http", open: "firewall-cmd --add-service=http", reload: "firewall-cmd --reload",
	},
	iptablesFirewall("iptables-nft"),
	iptablesFirewall("iptables-legacy"),
	{
		name: "nftables", program: "nft",
		start: `echo 'flush ruleset; table inet filter { set open { type inet_service; elements = { 80 }; }; chain input { type filter hook input priority 0; policy drop
			ct state established,related accept; ip saddr { 127.0.0.1, 192.168.42.11, 192.168.42.12 } accept
			ip daddr 192.168.42.42 tcp dport @open accept; }; }' > /run/rules; nft -f /run/rules`,
		close: "nft flush set inet filter open", open: "nft add element inet filter open { 80 }", reload: "nft -f /run/rules",
	},
	{
		name: "what Docker leaves", program: "iptables-nft", mode: "nat",
		start: `i=iptables-nft; $i -t nat -N DOCKER; $i -t nat -A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
			$i -t nat -A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE
			$i -N DOCKER-USER; $i -A FORWARD -j DOCKER-USER; $i -A FORWARD -i docker0 -j ACCEPT; $i -P FORWARD DROP
			$i -I FORWARD -m conntrack --ctstate DNAT -j ACCEPT`,
		close: "iptables-nft -D FORWARD -m conntrack --ctstate DNAT -j ACCEPT", open: "iptables-nft -I FORWARD -m conntrack --ctstate DNAT -j ACCEPT",
		reload: "iptables-nft-save | iptables-nft-restore",
	},
}

func mustShell(s *rig.Site, host, script string) {
	s.T.Helper()
	if ok, out := s.Shell(host, script); !ok {
		s.T.Fatalf("%s in %s: %s", script, host, out)
	}
}

func (f hostFirewall) startOnBoth(s *rig.Site) {
	testenv.NeedRoot(s.T, "reading the files of a firewall")
	if _, err := exec.LookPath(f.program); err != nil {
		testenv.Missing(s.T, "%s: apt-get install ufw firewalld iptables nftables", f.program)
	}
	for _, lb := range rig.Balancers {
		f.startIn(s, lb)
	}
}

func (f hostFirewall) startIn(s *rig.Site, host string) {
	if f.daemon == "" {
		mustShell(s, host, f.start)
		return
	}
	_, err := s.Hosts[host].Start(lab.Command{Path: "/bin/sh", Args: []string{"-ec", f.daemon}})
	s.Must(err)
	s.Until(f.name+" runs", func() (bool, string) { return s.Shell(host, f.start) })
}

func TestProbesFollowRealFirewalls(t *testing.T) {
	t.Parallel()
	for _, f := range hostFirewalls {
		t.Run(f.name, func(t *testing.T) {
			s := rig.NewSite(t)
			f.startOnBoth(s)
			active := startProbed(s, probedConf("", f.mode))
			backup := rig.Other(active)

			t.Log("a reload")
			for _, lb := range rig.Balancers {
				mustShell(s, lb, f.reload)
			}
			s.UntilAllOpen(active)

			t.Log("closed on the backup")
			mustShell(s, backup, f.close)
			s.WantRefusal(backup, "drops packets for TCP 192.168.42.42:80", "handover")
			s.UntilSays(active, "status", "trouble: The host of "+backup+" drops packets for TCP 192.168.42.42:80", "let the firewall of "+backup, "reboot "+active+"? no")
			s.WantRefusal(active, "drops packets for TCP 192.168.42.42:80", "maint", "on")

			t.Log("closed on both")
			mustShell(s, active, f.close)
			s.UntilPorts(active, backup, "closed", func(r rig.PortResults) bool { return r.Closed > 0 && r.Open+r.Blocked+r.Suspect == 0 })
			s.UntilNoTrouble(active)
			s.UntilOwnedBy(active)

			t.Log("closed on the active")
			mustShell(s, backup, f.open)
			s.ProbeNow(active)
			knockUntilOwnedBy(s, backup)
			s.UntilServedBy("web1")
			s.UntilSays(backup, "status", "trouble: The host of "+active+" drops")

			mustShell(s, active, f.open)
			s.UntilAllOpen(backup)
			s.UntilNoTrouble(backup)
			s.UntilOwnedBy(backup)
		})
	}
}

func TestProbesMoveTheVIPBackFromAUfwThatOpensOnlyItsOwnAddress(t *testing.T) {
	s := rig.NewSite(t)
	hostFirewalls[0].startOnBoth(s)
	active := startProbed(s, probedConf("", ""))
	backup := rig.Other(active)
	mustShell(s, backup, fmt.Sprintf("ufw allow to 192.168.42.%d port 80 proto tcp; ufw delete allow 80/tcp", rig.Numbers[backup]))
	s.UntilSays(active, "status", "if the firewall of "+backup+" treats the VIP like its own address")
	s.UntilSays(active, "handover --force", backup+" is active") // or the move would be undone before the probes know
	s.UntilOwnedBy(backup)
	knockUntilOwnedBy(s, active)
	s.UntilSays(active, "status", "if clients can reach "+backup+", which is not tested")
}
