package imported

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// startImported starts both balancers with what 'tandem import' makes of a keepalived.conf. lb1 has the higher priority.
func startImported(s *rig.Site, dir, old string) {
	s.T.Helper()
	conf := importKeepalived(s, dir, old)
	for _, lb := range rig.Balancers {
		s.Configured(lb, conf)
	}
}

// importKeepalived returns what 'tandem import' makes of a keepalived.conf. It accepts that virtual servers bypass the input chain.
func importKeepalived(s *rig.Site, dir, old string) string {
	s.T.Helper()
	file := filepath.Join(dir, "keepalived.conf")
	rig.Write(s.T, file, old)
	args := []string{"import", "--node", "lb1", file}
	for i, line := range strings.Split(old, "\n") {
		if strings.HasPrefix(line, "virtual_server") {
			args = append(args, "--accept", fmt.Sprintf("%s:%d", file, i+1))
		}
	}
	return s.WithImportedKeys(s.Run("lb1", args...))
}

// keepalived has no proxy, opens no TCP port, and leaves the VIP somewhere whatever scripts with a weight say.
func TestAnImportedAddressBehavesAsUnderKeepalived(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	dir := rig.OpenDir(t)
	for _, lb := range rig.Balancers {
		s.Start(lb, "webapp", "--listen", ":1936", "--name", lb)
	}
	startImported(s, dir, strings.ReplaceAll(`
vrrp_script one {
  script "/bin/false"
  weight -2
}
vrrp_script two {
  script "/bin/false"
  weight -2
}
vrrp_instance db {
  interface eth0
  virtual_router_id 7
  priority 150
  virtual_ipaddress {
    192.168.42.42
  }
  virtual_routes {
    10.8.0.0/16 gw 192.168.42.21
  }
  track_script {
    one
    two
  }
  notify_backup "/bin/touch DIR/backup-$TANDEM_NODE"
  notify_stop "/bin/touch DIR/stop-$TANDEM_NODE"
}
`, "DIR", dir))
	s.UntilStates("active", "backup")
	s.UntilRoutes("lb1", "10.8.0.0/16 via 192.168.42.21")
	notified := filepath.Join(dir, "backup-lb1")
	exists := func() (bool, string) { _, err := os.Stat(notified); return err == nil, fmt.Sprint(err) }
	s.Until("notify_backup has run at the start", exists)
	s.Must(os.Remove(notified))

	s.Run("lb1", "maint", "on")
	s.Until("notify_backup has run", exists)
	s.Until("lb1 has given the address up", func() (bool, string) { return !s.Holds("lb1"), "it has it" })
	s.Run("lb1", "maint", "off")
	s.UntilHeard("lb1", "backup")
	s.Signal("lb2", syscall.SIGTERM)
	s.Must(s.Ended("lb2"))
	s.UntilOwnedBy("lb1")
	if stopped, _ := filepath.Glob(filepath.Join(dir, "stop-*")); len(stopped) != 1 || !strings.HasSuffix(stopped[0], "lb2") {
		t.Errorf("notify_stop has left %v, want the file of lb2", stopped)
	}
}

// With lb_kind DR the servers have the VIP themselves, and see the client's address.
func TestAnImportedVirtualServerKeepsTheClientsAddress(t *testing.T) {
	s := rig.NewSite(t)
	var listener net.Listener
	s.Must(s.Hosts["web1"].Do(func() (err error) {
		for name, value := range map[string]string{"arp_ignore": "1", "arp_announce": "2"} {
			if err := os.WriteFile("/proc/sys/net/ipv4/conf/all/"+name, []byte(value), 0); err != nil {
				return err
			}
		}
		listener, err = net.Listen("tcp4", ":3000")
		return err
	}))
	s.IP("web1", "address add 192.168.42.42/32 dev lo")
	server := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Header().Set("X-Served-By", r.RemoteAddr) })}
	go server.Serve(listener)
	defer server.Close()
	startImported(s, t.TempDir(), `
vrrp_instance web {
  interface eth0
  virtual_router_id 7
  priority 150
  virtual_ipaddress {
    192.168.42.42
  }
}
virtual_server 192.168.42.42 3000 {
  lb_kind DR
  protocol TCP
  real_server 192.168.42.21 3000 {
    TCP_CHECK {
    }
  }
}
`)
	s.UntilStates("active", "backup")
	checkClientsKeepAddressAndConnection(s)
}

// With lb_kind NAT the server is on a network of its own, whose gateway moves with the VIP. It sees the client's address.
func TestAnImportedNATDirectorKeepsTheClientsAddressAndItsConnections(t *testing.T) {
	s := rig.NewSiteOn(t, lab.Config{Segments: []string{"lan", "back"}})
	for _, host := range []string{"lb1", "lb2", "web1"} {
		s.Must(s.Hosts[host].Attach("back", netip.MustParsePrefix(fmt.Sprintf("10.1.0.%d/24", rig.Numbers[host]))))
	}
	s.IP("web1", "address flush dev eth0")
	s.IP("web1", "route add default via 10.1.0.1")
	listener, err := s.Hosts["web1"].Listen("tcp", netip.MustParseAddrPort("10.1.0.21:8080"))
	s.Must(err)
	server := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Header().Set("X-Served-By", r.RemoteAddr) })}
	go server.Serve(listener)
	defer server.Close()
	startImported(s, t.TempDir(), `
vrrp_sync_group director {
  group {
    back
    front
  }
}
vrrp_instance back {
  interface eth1
  priority 150
  virtual_ipaddress {
    10.1.0.1/24
  }
}
vrrp_instance front {
  interface eth0
  priority 150
  virtual_ipaddress {
    192.168.42.42/24
  }
}
virtual_server 192.168.42.42 3000 {
  lb_kind NAT
  protocol TCP
  persistence_timeout 50
  real_server 10.1.0.21 8080 {
    TCP_CHECK {
    }
  }
}
`)
	s.UntilStates("active", "backup")
	s.UntilBothServe()
	checkClientsKeepAddressAndConnection(s)
}

// checkClientsKeepAddressAndConnection fails unless the server sees its clients' own addresses, and their connections outlive
// lb1, which must be active.
func checkClientsKeepAddressAndConnection(s *rig.Site) {
	s.T.Helper()
	s.UntilForwarded(1)
	conns := s.OpenForwarded(2)
	for _, c := range conns {
		if c.By != c.LocalAddr().String() {
			s.T.Errorf("the server sees %s, and the client is %s", c.By, c.LocalAddr())
		}
	}
	s.Power("lb1", false)
	s.UntilState("lb2", "active")
	s.CheckForwarded(conns)
}
