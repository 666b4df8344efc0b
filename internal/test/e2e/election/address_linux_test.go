package election

import (
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// The backup already has the VIP on its interface, left there by the network configuration or a killed keepalived. It
// does not answer for the VIP, and can still take over.
func TestABackupThatHasTheVIPAlreadyTakesOver(t *testing.T) {
	s, active := rig.NewPair(t)
	backup := rig.Other(active)
	s.IP(backup, "address add "+rig.VIP.String()+"/24 dev eth0")
	s.Stays(active, time.Second)
	s.Kill(s.Process(active, "keeper"))
	s.UntilOwnedBy(backup)
	s.UntilServedBy("web1", "web2")
}

// The VIP's interface is a bridge that is deleted and created again, as when the network is restarted. The kernel's
// tables that forward packets at the interface are gone with it, and are made again, on the active and on the backup.
func TestABalancerWaitsForItsInterface(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.PairConf("") + rig.Layer4Conf
	bridge := func() {
		own := fmt.Sprintf(rig.Subnet, rig.Numbers["lb1"])
		for _, c := range []string{"link add br0 type bridge", "link set eth0 master br0", "link set br0 up", "address replace " + own + " dev br0"} {
			s.IP("lb1", c)
		}
	}
	s.IP("lb1", "address flush dev eth0")
	bridge()
	s.StartLB("lb1")
	s.StartApp("web1", "web2")
	s.StartDirect("web3")
	s.UntilServedBy("web1", "web2")
	s.UntilOwnedBy("lb1")
	s.StartLB("lb2")
	s.UntilFit("lb2")
	keeper := s.Process("lb1", "keeper")

	s.IP("lb1", "link delete br0")
	s.UntilOwnedBy("lb2")
	s.UntilServedBy("web1", "web2")
	s.UntilState("lb1", "fault")
	s.UntilPrints("lb1", "lb1 says why", "no such interface", "status")
	bridge()
	s.UntilFit("lb1")

	table := s.UntilForwardTable("lb1", "")
	s.IP("lb1", "link delete br0")
	s.UntilState("lb1", "fault")
	bridge()
	s.UntilFit("lb1")
	s.UntilForwardTable("lb1", table)
	s.Kill(s.Process("lb2", "keeper"))
	s.UntilOwnedBy("lb1")
	s.UntilServedBy("web1", "web2")
	s.OpenForwarded(1)
	if now := s.Process("lb1", "keeper"); now != keeper {
		t.Errorf("the keeper of lb1 is process %d, and was %d", now, keeper)
	}
}

// When Docker connects a container to its network again, the new interface has another name. The balancer then ends
// with an error, so that its supervisor starts it again.
func TestABalancerWhoseInterfaceHasAnotherNameStartsAnew(t *testing.T) {
	s := rig.NewSite(t)
	own := fmt.Sprintf(rig.Subnet, rig.Numbers["lb1"])
	s.IP("lb1", "address flush dev eth0")
	for _, name := range []string{"br0", "br1"} {
		for _, c := range []string{"link add " + name + " type bridge", "link set eth0 master " + name, "link set " + name + " up", "address replace " + own + " dev " + name} {
			s.IP("lb1", c)
		}
		s.StartLB("lb1")
		if name == "br0" {
			s.StartApp("web1", "web2")
		}
		s.UntilServedBy("web1", "web2")
		s.UntilOwnedBy("lb1")
		if name == "br0" {
			s.IP("lb1", "link delete br0")
			s.UntilState("lb1", "fault")
			s.IP("lb1", "link add br1 type bridge")
			s.IP("lb1", "link set br1 up")
			s.IP("lb1", "address replace "+own+" dev br1")
			if err := s.Ended("lb1"); err == nil {
				t.Error("it ended as if all were well: nobody would start it again")
			}
			s.IP("lb1", "link delete br1")
		}
	}
}

// Without the right to hold an address a node does not count as fit, and says why.
func TestABalancerWithoutNetAdminDoesNotCountAsFit(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1", "web2")
	s.UntilServedBy("web1", "web2")
	log := new(testsite.Tail)
	s.Logs["lb2"] = log
	p, err := s.Hosts["lb2"].Start(lab.Command{
		Path: rig.RequireProgram(t, "setpriv", "util-linux"), Args: []string{
			"--bounding-set=-net_admin", "--inh-caps=-net_admin", os.Getenv(rig.BinaryVar),
			"lb", "--vip", rig.VIP.String(), "--join", "192.168.42.11,192.168.42.12", "--listen", ":80", "--pool", "web",
		}, Stdout: log, Stderr: log,
	})
	if err != nil {
		t.Fatal(err)
	}
	s.Procs["lb2"] = p
	s.Until("lb1 knows that lb2 is not fit", func() (bool, string) {
		st, err := s.Status("lb1")
		return err == nil && len(st.Groups[0].Peers) == 1 && st.Groups[0].Peers[0].Fitness == 0, fmt.Sprintf("%+v, %v", st, err)
	})
	s.Until("lb2 says why", func() (bool, string) {
		out, err := s.Tandem("lb2", "status")
		return err == nil && strings.Contains(out, "CAP_NET_ADMIN"), fmt.Sprint(out, err)
	})
	s.UntilSays("lb1", "why lb2", "CAP_NET_ADMIN")
	for lb, healthy := range map[string]bool{"lb1": true, "lb2": false} {
		if out, err := s.Tandem(lb, "status", "--health"); (err == nil) != healthy {
			t.Errorf("the health check of %s: %q, %v", lb, out, err)
		}
	}

	if err := s.Hosts["lb1"].PowerOff(); err != nil {
		t.Fatal(err)
	}
	s.UntilSays("lb2", "status", "clients get no answer. lb2 cannot serve")
	s.UntilSays("lb2", "why", "CAP_NET_ADMIN")
}

// If the VIP is for a service of the host itself, a proxy has nothing to do, and that is no fault. A proxy runs from
// the reload that adds the first frontend until the reload that removes the last one, and ends after its connections.
func TestAProxyRunsOnlyWhereThereIsAFrontend(t *testing.T) {
	s := rig.NewSite(t)
	all := rig.PairConf("")
	address := all[:strings.Index(all, "[[frontend]]")]
	files := map[string]string{}
	for _, lb := range rig.Balancers {
		files[lb] = filepath.Join(t.TempDir(), "tandem.toml")
		rig.Write(t, files[lb], address)
		s.Start(lb, "lb", "--config", files[lb])
	}
	well := func(lb string) {
		t.Helper()
		s.Until(lb+" sees a spare, and no trouble", func() (bool, string) {
			out, err := s.Tandem(lb, "status")
			return err == nil && strings.Contains(out, "for 2 balancers") && strings.Count(out, "note:") == strings.Count(out, "note: No keys") && !strings.Contains(out, "trouble:"), fmt.Sprint(out, err)
		})
		s.Until(lb+" has no proxy", func() (bool, string) {
			kinds := s.KindsOf(lb)
			return slices.Equal(kinds, []string{"control", "lb"}), fmt.Sprint(kinds)
		})
	}
	reload := func(text string) {
		t.Helper()
		for _, lb := range rig.Balancers {
			rig.Write(t, files[lb], text)
			if out, err := s.Tandem(lb, "reload"); err != nil || !strings.Contains(out, "in effect") {
				t.Fatalf("reload of %s: %q, %v", lb, out, err)
			}
		}
	}
	active := s.UntilOwnedBy("")
	well("lb1")
	well("lb2")
	keeper := s.Process(active, "keeper")
	if _, err := s.Tandem(active, "reload", "--proxy"); err == nil || !strings.Contains(err.Error(), "there is no proxy") {
		t.Errorf("a proxy that is not there was replaced: %v", err)
	}

	reload(all)
	s.StartApp("web1", "web2")
	s.UntilServedBy("web1", "web2")
	user := s.KeepAlives(1)[0]
	resp, err := user.Open("/stream?n=20&ms=100")
	s.Must(err)
	reload(address)
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		t.Errorf("an answer that was under way breaks off: %v", err)
	}
	user.Close()
	for _, app := range []string{"web1", "web2"} { // no pool has them any more
		s.Signal(app, syscall.SIGTERM)
		_ = s.Ended(app) // at once: no balancer could send it another request
	}
	well(active)
	well(rig.Other(active))
	if now := s.Process(active, "keeper"); now != keeper {
		t.Errorf("the keeper is process %d, and was %d", now, keeper)
	}
	s.Stays(active, time.Second)
	s.Kill(keeper)
	s.UntilOwnedBy(rig.Other(active))
}

// An IPv6 VIP is added to a group by restarting one balancer after the other, while clients download from the IPv4
// VIP. The balancers have only link-local IPv6 addresses.
func TestAnIPv6VIPIsAddedByARollingRestart(t *testing.T) {
	rig.Tagged(t, rig.Rights)
	s := rig.NewSite(t)
	for _, lb := range rig.Balancers {
		s.IP(lb, "-6 address flush dev eth0 scope global")
	}
	active := s.Pair()
	s.UntilLinked(active)
	s.Streams(rig.VIP, func() {
		s.Extra = []string{"--vip", rig.VIP6.String()}
		for _, lb := range []string{rig.Other(active), active} {
			s.Signal(lb, syscall.SIGTERM)
			if err := s.Ended(lb); err != nil {
				t.Errorf("%s ended with %v", lb, err)
			}
			s.StartLB(lb)
			s.UntilFit(lb)
		}
		s.UntilLinked(rig.Other(active))
		active = s.Move(rig.Other(active))
	})
	addrs, err := s.Hosts[active].Addrs()
	if err != nil || !slices.Contains(addrs, netip.PrefixFrom(rig.VIP6, 128)) {
		t.Errorf("%s has %v, %v; want %s too", active, addrs, err, rig.VIP6)
	}
}

// An operator has forgotten a keepalived that has the VIP. Tandem waits for it to end, and says so. If the keepalived
// starts later, Tandem brings back the clients that have learned from it.
func TestAKeepalivedWithTheSameVIPIsNamedAndClientsComeBack(t *testing.T) {
	s := rig.NewSite(t)
	path, dir := rig.RequireProgram(t, "keepalived", "keepalived"), t.TempDir()
	keepalived := func(router int) *lab.Process {
		conf := filepath.Join(dir, "keepalived.conf")
		text := fmt.Sprintf("vrrp_instance old {\n state MASTER\n interface eth0\n virtual_router_id %d\n priority 200\n advert_int 1\n virtual_ipaddress {\n  %s\n }\n}\n", router, rig.VIP)
		if err := os.WriteFile(conf, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		log := new(testsite.Tail)
		s.Logs["web3"] = log
		p, err := s.Hosts["web3"].Start(lab.Command{Path: path, Args: []string{"-n", "-l", "-f", conf, "-p", filepath.Join(dir, "pid"), "-r", filepath.Join(dir, "vrrp")}, Stdout: log, Stderr: log})
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	old := keepalived(51)
	s.UntilOwnedBy("web3")
	s.StartLB("lb1", "lb2")
	s.StartApp("web1")
	s.UntilPrints("lb2", "the status says who has the VIP", ") has "+rig.VIP.String()+": clients reach that one", "status")

	if err := old.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.UntilServedBy("web1")

	<-old.Done() // or the next one finds its pid file
	keepalived(7)
	s.UntilPrints("lb2", "the status says that there are two", ") answers for "+rig.VIP.String()+", too", "status")
	// Tandem may answer keepalived's announcements before any client has sent something, so this one learns by hand.
	s.IP("client", fmt.Sprintf("neigh replace %s lladdr %s dev eth0 nud reachable", rig.VIP, s.Hosts["web3"].MAC()))
	s.UntilServedBy("web1")
}
