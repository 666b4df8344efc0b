package e2e

import (
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// requireProgram returns the path of a system program.
func requireProgram(t testing.TB, name, in string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		testenv.Missing(t, "%s: apt-get install %s", name, in)
	}
	return path
}

// The backup already has the VIP on its interface, left there by the network configuration or a killed keepalived. It
// does not answer for the VIP, and can still take over.
func TestABackupThatHasTheVIPAlreadyTakesOver(t *testing.T) {
	s, active := newPair(t)
	backup := other(active)
	s.ip(backup, "address add "+vip.String()+"/24 dev eth0")
	s.stays(active, time.Second)
	s.kill(s.process(active, "keeper"))
	s.untilOwnedBy(backup)
	s.untilServedBy("web1", "web2")
}

// The VIP's interface is a bridge that is deleted and created again, as when the network is restarted. The kernel's
// tables that forward packets at the interface are gone with it, and are made again, on the active and on the backup.
func TestABalancerWaitsForItsInterface(t *testing.T) {
	s := newSite(t)
	s.conf = pairConf("") + layer4Conf
	bridge := func() {
		own := fmt.Sprintf(subnet, numbers["lb1"])
		for _, c := range []string{"link add br0 type bridge", "link set eth0 master br0", "link set br0 up", "address replace " + own + " dev br0"} {
			s.ip("lb1", c)
		}
	}
	s.ip("lb1", "address flush dev eth0")
	bridge()
	s.startLB("lb1")
	s.startApp("web1", "web2")
	s.startDirect("web3")
	s.untilServedBy("web1", "web2")
	s.untilOwnedBy("lb1")
	s.startLB("lb2")
	s.untilFit("lb2")
	keeper := s.process("lb1", "keeper")

	s.ip("lb1", "link delete br0")
	s.untilOwnedBy("lb2")
	s.untilServedBy("web1", "web2")
	s.untilState("lb1", "fault")
	s.untilPrints("lb1", "lb1 says why", "no such interface", "status")
	bridge()
	s.untilFit("lb1")

	table := s.untilForwardTable("lb1", "")
	s.ip("lb1", "link delete br0")
	s.untilState("lb1", "fault")
	bridge()
	s.untilFit("lb1")
	s.untilForwardTable("lb1", table)
	s.kill(s.process("lb2", "keeper"))
	s.untilOwnedBy("lb1")
	s.untilServedBy("web1", "web2")
	s.openForwarded(1)
	if now := s.process("lb1", "keeper"); now != keeper {
		t.Errorf("the keeper of lb1 is process %d, and was %d", now, keeper)
	}
}

// When Docker connects a container to its network again, the new interface has another name. The balancer then ends
// with an error, so that its supervisor starts it again.
func TestABalancerWhoseInterfaceHasAnotherNameStartsAnew(t *testing.T) {
	s := newSite(t)
	own := fmt.Sprintf(subnet, numbers["lb1"])
	s.ip("lb1", "address flush dev eth0")
	for _, name := range []string{"br0", "br1"} {
		for _, c := range []string{"link add " + name + " type bridge", "link set eth0 master " + name, "link set " + name + " up", "address replace " + own + " dev " + name} {
			s.ip("lb1", c)
		}
		s.startLB("lb1")
		if name == "br0" {
			s.startApp("web1", "web2")
		}
		s.untilServedBy("web1", "web2")
		s.untilOwnedBy("lb1")
		if name == "br0" {
			s.ip("lb1", "link delete br0")
			s.untilState("lb1", "fault")
			s.ip("lb1", "link add br1 type bridge")
			s.ip("lb1", "link set br1 up")
			s.ip("lb1", "address replace "+own+" dev br1")
			if err := s.ended("lb1"); err == nil {
				t.Error("it ended as if all were well: nobody would start it again")
			}
			s.ip("lb1", "link delete br1")
		}
	}
}

// Without the right to hold an address a node does not count as fit, and says why.
func TestABalancerWithoutNetAdminDoesNotCountAsFit(t *testing.T) {
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1", "web2")
	s.untilServedBy("web1", "web2")
	log := new(testsite.Tail)
	s.logs["lb2"] = log
	p, err := s.hosts["lb2"].Start(lab.Command{
		Path: requireProgram(t, "setpriv", "util-linux"), Args: []string{
			"--bounding-set=-net_admin", "--inh-caps=-net_admin", os.Getenv(binaryVar),
			"lb", "--vip", vip.String(), "--join", "192.168.42.11,192.168.42.12", "--listen", ":80", "--pool", "web",
		}, Stdout: log, Stderr: log,
	})
	if err != nil {
		t.Fatal(err)
	}
	s.procs["lb2"] = p
	s.until("lb1 knows that lb2 is not fit", func() (bool, string) {
		st, err := s.status("lb1")
		return err == nil && len(st.Groups[0].Peers) == 1 && st.Groups[0].Peers[0].Fitness == 0, fmt.Sprintf("%+v, %v", st, err)
	})
	s.until("lb2 says why", func() (bool, string) {
		out, err := s.tandem("lb2", "status")
		return err == nil && strings.Contains(out, "CAP_NET_ADMIN"), fmt.Sprint(out, err)
	})
	s.untilSays("lb1", "why lb2", "CAP_NET_ADMIN")
	for lb, healthy := range map[string]bool{"lb1": true, "lb2": false} {
		if out, err := s.tandem(lb, "status", "--health"); (err == nil) != healthy {
			t.Errorf("the health check of %s: %q, %v", lb, out, err)
		}
	}

	if err := s.hosts["lb1"].PowerOff(); err != nil {
		t.Fatal(err)
	}
	s.untilSays("lb2", "status", "clients get no answer. lb2 cannot serve")
	s.untilSays("lb2", "why", "CAP_NET_ADMIN")
}

// If the VIP is for a service of the host itself, a proxy has nothing to do, and that is no fault. A proxy runs from
// the reload that adds the first frontend until the reload that removes the last one, and ends after its connections.
func TestAProxyRunsOnlyWhereThereIsAFrontend(t *testing.T) {
	s := newSite(t)
	all := pairConf("")
	address := all[:strings.Index(all, "[[frontend]]")]
	files := map[string]string{}
	for _, lb := range balancers {
		files[lb] = filepath.Join(t.TempDir(), "tandem.toml")
		write(t, files[lb], address)
		s.start(lb, "lb", "--config", files[lb])
	}
	well := func(lb string) {
		t.Helper()
		s.until(lb+" sees a spare, and no trouble", func() (bool, string) {
			out, err := s.tandem(lb, "status")
			return err == nil && strings.Contains(out, "for 2 balancers") && strings.Count(out, "note:") == strings.Count(out, "note: No keys") && !strings.Contains(out, "trouble:"), fmt.Sprint(out, err)
		})
		s.until(lb+" has no proxy", func() (bool, string) {
			kinds := s.kindsOf(lb)
			return slices.Equal(kinds, []string{"control", "lb"}), fmt.Sprint(kinds)
		})
	}
	reload := func(text string) {
		t.Helper()
		for _, lb := range balancers {
			write(t, files[lb], text)
			if out, err := s.tandem(lb, "reload"); err != nil || !strings.Contains(out, "in effect") {
				t.Fatalf("reload of %s: %q, %v", lb, out, err)
			}
		}
	}
	active := s.untilOwnedBy("")
	well("lb1")
	well("lb2")
	keeper := s.process(active, "keeper")
	if _, err := s.tandem(active, "reload", "--proxy"); err == nil || !strings.Contains(err.Error(), "there is no proxy") {
		t.Errorf("a proxy that is not there was replaced: %v", err)
	}

	reload(all)
	s.startApp("web1", "web2")
	s.untilServedBy("web1", "web2")
	user := s.keepAlives(1)[0]
	resp, err := user.open("/stream?n=20&ms=100")
	s.must(err)
	reload(address)
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		t.Errorf("an answer that was under way breaks off: %v", err)
	}
	user.Close()
	for _, app := range []string{"web1", "web2"} { // no pool has them any more
		s.signal(app, syscall.SIGTERM)
		_ = s.ended(app) // at once: no balancer could send it another request
	}
	well(active)
	well(other(active))
	if now := s.process(active, "keeper"); now != keeper {
		t.Errorf("the keeper is process %d, and was %d", now, keeper)
	}
	s.stays(active, time.Second)
	s.kill(keeper)
	s.untilOwnedBy(other(active))
}

// An IPv6 VIP is added to a group by restarting one balancer after the other, while clients download from the IPv4
// VIP. The balancers have only link-local IPv6 addresses.
func TestAnIPv6VIPIsAddedByARollingRestart(t *testing.T) {
	tagged(t, rights)
	s := newSite(t)
	for _, lb := range balancers {
		s.ip(lb, "-6 address flush dev eth0 scope global")
	}
	active := s.pair()
	s.untilLinked(active)
	s.streams(vip, func() {
		s.extra = []string{"--vip", vip6.String()}
		for _, lb := range []string{other(active), active} {
			s.signal(lb, syscall.SIGTERM)
			if err := s.ended(lb); err != nil {
				t.Errorf("%s ended with %v", lb, err)
			}
			s.startLB(lb)
			s.untilFit(lb)
		}
		s.untilLinked(other(active))
		active = s.move(other(active))
	})
	addrs, err := s.hosts[active].Addrs()
	if err != nil || !slices.Contains(addrs, netip.PrefixFrom(vip6, 128)) {
		t.Errorf("%s has %v, %v; want %s too", active, addrs, err, vip6)
	}
}

// An operator has forgotten a keepalived that has the VIP. Tandem waits for it to end, and says so. If the keepalived
// starts later, Tandem brings back the clients that have learned from it.
func TestAKeepalivedWithTheSameVIPIsNamedAndClientsComeBack(t *testing.T) {
	s := newSite(t)
	path, dir := requireProgram(t, "keepalived", "keepalived"), t.TempDir()
	keepalived := func(router int) *lab.Process {
		conf := filepath.Join(dir, "keepalived.conf")
		text := fmt.Sprintf("vrrp_instance old {\n state MASTER\n interface eth0\n virtual_router_id %d\n priority 200\n advert_int 1\n virtual_ipaddress {\n  %s\n }\n}\n", router, vip)
		if err := os.WriteFile(conf, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		log := new(testsite.Tail)
		s.logs["web3"] = log
		p, err := s.hosts["web3"].Start(lab.Command{Path: path, Args: []string{"-n", "-l", "-f", conf, "-p", filepath.Join(dir, "pid"), "-r", filepath.Join(dir, "vrrp")}, Stdout: log, Stderr: log})
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	old := keepalived(51)
	s.untilOwnedBy("web3")
	s.startLB("lb1", "lb2")
	s.startApp("web1")
	s.untilPrints("lb2", "the status says who has the VIP", ") has "+vip.String()+": clients reach that one", "status")

	if err := old.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.untilServedBy("web1")

	<-old.Done() // or the next one finds its pid file
	keepalived(7)
	s.untilPrints("lb2", "the status says that there are two", ") answers for "+vip.String()+", too", "status")
	// Tandem may answer keepalived's announcements before any client has sent something, so this one learns by hand.
	s.ip("client", fmt.Sprintf("neigh replace %s lladdr %s dev eth0 nud reachable", vip, s.hosts["web3"].MAC()))
	s.untilServedBy("web1")
}
