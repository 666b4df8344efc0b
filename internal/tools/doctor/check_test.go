package doctor

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"net"
	"net/netip"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

var (
	vip   = netip.MustParseAddr("192.168.42.42")
	other = netip.MustParseAddr("192.168.42.12")
)

// healthy returns the facts of a machine that is ready for a balancer.
func healthy() Facts {
	synced := true
	return Facts{
		Wanted: Wanted{
			VIPs: []netip.Addr{vip}, Peers: []netip.Addr{other}, GossipPort: 7946, AdvertPort: 7947, StatusPort: 1936,
			Frontends: []netip.AddrPort{netip.AddrPortFrom(netip.Addr{}, 80)},
		},
		Caps: 1<<10 | 1<<12 | 1<<13,
		Interfaces: []Interface{
			{Name: "eth0", Up: true, Carrier: true, MTU: 1500, Default: true, Addrs: []netip.Prefix{netip.MustParsePrefix("10.0.0.1/24")}},
			{Name: "eth1", Up: true, Carrier: true, MTU: 1500, Addrs: []netip.Prefix{netip.MustParsePrefix("192.168.42.11/24")}},
		},
		Ruled:  []netip.Prefix{netip.PrefixFrom(vip, 32)},
		ARP:    map[netip.Addr][]string{},
		Peers:  []PeerPort{{Peer: other, Port: 7946, State: PortOpen, Page: true}, {Peer: other, Port: 7947, State: PortOpen}},
		Synced: &synced, Kernel: [2]int{6, 1}, NFTables: true, OpenFiles: 1 << 20,
		Lacks: []Feature{PersistentTables, NAT}, // which this configuration does not use
	}
}

// served returns the same with a running balancer.
func served() Facts {
	f := healthy()
	f.Caps = 0
	node := func(name, state, peer, peerState string) status.NodeView {
		return status.NodeView{Node: name, Member: "alive", Addr: netip.AddrPortFrom(other, 7946), Status: &status.Status{
			Node: name, At: time.Unix(1000, 0), Authenticated: true, Encrypted: true,
			Groups: []status.Group{{
				Name: "default", VIPs: []netip.Addr{vip}, State: status.GroupState(state), Active: "lb1", Fitness: 255, Answers: status.Answers{IPv4: "keeper"},
				Peers:     []status.Peer{{Node: peer, Addr: other, State: status.GroupState(peerState), Priority: 100, Fitness: 255}},
				SelfTests: []status.SelfTest{{Peer: peer, Lossless: true}},
			}},
		}}
	}
	f.Running = &Running{Cluster: status.Cluster{Node: "lb1", Nodes: []status.NodeView{node("lb1", "active", "lb2", "backup"), node("lb2", "backup", "lb1", "active")}}}
	return f
}

// group returns the group of the running balancer.
func (f *Facts) group() *status.Group { return &f.Running.own().Groups[0] }

func (f *Facts) peer() *status.NodeView { return &f.Running.Cluster.Nodes[1] }

func listener(network, addr string) []Listener {
	return []Listener{{network, netip.MustParseAddrPort(addr), "dockerd (process 7)", 1}}
}

var faults = []struct {
	id, level string
	from      func() Facts
	with      func(*Facts)
	says      string
}{
	{"capabilities-missing", Error, healthy, func(f *Facts) { f.Caps = 1 << 12 }, "NET_BIND_SERVICE, NET_RAW"},
	{"no-interface", Error, healthy, func(f *Facts) { f.Wanted.Interface = "eth9" }, "eth9"},
	{"no-subnet", Error, healthy, func(f *Facts) { f.Interfaces = f.Interfaces[:1] }, "192.168.42.42"},
	{"two-interfaces", Warning, healthy, func(f *Facts) { f.Interfaces[0].Addrs = f.Interfaces[1].Addrs }, "eth0 and eth1"},
	{"vip-off-subnet", Warning, healthy, func(f *Facts) { f.Wanted.Interface = "eth0" }, "192.168.42.42 is in no subnet of eth0"},
	{"vip-reserved", Error, healthy, func(f *Facts) { f.Wanted.VIPs[0] = netip.MustParseAddr("192.168.42.255") }, "the broadcast address of 192.168.42.0/24"},
	{"vip-reserved", Error, healthy, func(f *Facts) { f.Wanted.VIPs[0] = netip.MustParseAddr("192.168.42.0") }, "the network address"},
	{"peer-unproven", Note, healthy, func(f *Facts) { f.Peers[0].Page = false }, "192.168.42.12"},
	{"peer-stranger", Error, served, func(f *Facts) { f.peer().Member = "left" }, "no balancer of this cluster"},
	{"nobody-active", Error, served, func(f *Facts) { f.group().State, f.group().Active = "backup", "" }, "192.168.42.42"},
	{"interface-down", Error, healthy, func(f *Facts) { f.Interfaces[1].Up = false }, "eth1"},
	{"no-carrier", Error, healthy, func(f *Facts) { f.Interfaces[1].Carrier = false }, "eth1"},
	{"small-mtu", Warning, healthy, func(f *Facts) { f.Interfaces[1].MTU = 1000 }, "1000"},
	{"answers-elsewhere", Warning, healthy, func(f *Facts) { f.Ruled = nil }, "leave by eth0"},
	{"rp-filter", Warning, healthy, func(f *Facts) { f.Ruled, f.Interfaces[1].RPFilter = nil, 1 }, "eth1"},
	{"proxy-arp", Warning, healthy, func(f *Facts) { f.Interfaces[1].ProxyARP = true }, "eth1"},
	{"two-owners", Error, served, func(f *Facts) { f.ARP[vip] = []string{"02::1", "02::2"} }, "02::1 and 02::2"},
	{"vip-here", Error, healthy, func(f *Facts) { f.Interfaces[1].Addrs = append(f.Interfaces[1].Addrs, netip.PrefixFrom(vip, 32)) }, "tandem release"},
	{"address-taken", Error, served, func(f *Facts) { f.ARP[netip.MustParseAddr("192.168.42.11")] = []string{"02::7"} }, "02::7"},
	{"same-name", Error, served, func(f *Facts) { f.group().Peers[0].Node = "lb1" }, "called lb1"},
	{"same-mac", Error, healthy, func(f *Facts) {
		f.Interfaces[1].MAC, f.Neighbours = "02:00:00:00:00:07", map[netip.Addr]string{netip.MustParseAddr("192.168.42.12"): "02:00:00:00:00:07"}
	}, "192.168.42.12 has the MAC address of eth1"},
	{"peer-without-address", Warning, healthy, func(f *Facts) { f.Wanted.NoAddress = []string{"lb2.example.com"} }, "lb2.example.com"},
	{"vip-taken", Error, healthy, func(f *Facts) { f.ARP[vip], f.Wanted.Peers = []string{"02::1"}, nil }, "02::1"},
	{"vip-owner", Note, healthy, func(f *Facts) { f.ARP[vip] = []string{"02::1"} }, "02::1"},
	{"foreign-vrrp", Note, healthy, func(f *Facts) { f.VRRP = []VRRP{{From: other, Version: 2, VRID: 51, Priority: 150}} }, "VRID 51, priority 150"},
	{"vrrp-same-vip", Error, healthy, func(f *Facts) { f.VRRP = []VRRP{{From: other, Version: 3, VRID: 51, Addrs: []netip.Addr{vip}}} }, "VRID 51"},
	{"port-taken", Error, healthy, func(f *Facts) { f.Listeners = listener("udp", "0.0.0.0:7946") }, "Docker Swarm"},
	{"port-taken", Error, healthy, func(f *Facts) {
		f.Listeners = listener("udp", "0.0.0.0:7946")
		f.Listeners[0].Process = "tandem (process 7)"
	}, "if that is an agent"},
	{"port-taken", Error, healthy, func(f *Facts) { f.Listeners = listener("tcp", "[::]:80") }, "dockerd"},
	{"no-peer", Note, healthy, func(f *Facts) { f.Wanted.Peers, f.Peers = nil, nil }, "cluster.join"},
	{"peer-silent", Warning, healthy, func(f *Facts) { f.Peers[0].State, f.Peers[1].State = PortSilent, PortSilent }, "7946, 7947"},
	{"peer-filtered", Error, healthy, func(f *Facts) { f.Peers[1].State = PortSilent }, "7947"},
	{"peer-not-started", Note, healthy, func(f *Facts) { f.Peers[0].State = PortRefused }, "7946"},
	{"path-mtu", Error, healthy, func(f *Facts) { f.Paths = []PeerPath{{other, 1500, 1400, PortSilent}} }, "ping -M do -s 1472"},
	{"udp-filtered", Warning, healthy, func(f *Facts) {
		f.Peers[1].State, f.Paths = PortRefused, []PeerPath{{other, 1500, 1500, PortSilent}}
	}, "UDP 7947"},
	{"not-heard", Error, served, func(f *Facts) { f.peer().Status.Groups[0].Peers = nil }, "lb2"},
	{"peer-unheard", Error, served, func(f *Facts) { f.group().Peers = nil }, "lb2"},
	{"balancer-gone", Error, served, func(f *Facts) {
		f.peer().Member, f.group().Peers = "failed", nil
	}, "lb2"},
	{"vip-taken", Error, served, func(f *Facts) {
		f.group().State, f.group().Active, f.group().Foreign = "fault", "", "02::7"
	}, "(02::7) has 192.168.42.42"},
	{"fault", Error, served, func(f *Facts) { f.group().State, f.group().Reason = "fault", "conflict" }, "conflict"},
	{"unauthenticated", Warning, served, func(f *Facts) { f.Running.own().Authenticated = false }, "balancer_key_file"},
	{"unencrypted", Note, served, func(f *Facts) { f.Running.own().Encrypted = false }, "gossip_key_file"},
	{"balancer-keys-differ", Error, served, func(f *Facts) {
		f.group().Peers, f.Running.own().Adverts.OtherKey = nil, []netip.Addr{other}
	}, "192.168.42.12 uses another balancer key"},
	{"gossip-keys-differ", Warning, served, func(f *Facts) { f.Running.KeysDiffer = []string{"web1"} }, "web1"},
	{"gossip-key-unfinished", Warning, served, func(f *Facts) {
		f.Running.own().Gossip.Keys = status.GossipKeys{InUse: []string{"new"}, InFile: []string{"old"}}
	}, "put the key new"},
	{"gossip-key-unfinished", Warning, served, func(f *Facts) {
		f.Running.own().Gossip.Keys = status.GossipKeys{InUse: []string{"new", "old"}, InFile: []string{"new"}}
	}, "tandem keys remove old"},
	{"consul-unread", Warning, served, func(f *Facts) { f.Running.own().Consul = &status.Consul{Error: "it does not answer"} }, "it does not answer"},
	{"router-untold", Error, served, func(f *Facts) {
		f.Running.own().Neighbours = []status.Neighbour{{Addr: netip.MustParseAddr("192.168.42.1"), Error: "it does not answer"}}
	}, "192.168.42.1"},
	{"router-elsewhere", Warning, served, func(f *Facts) { f.group().Routes = &status.Routes{All: true, Why: "it does not have the address"} }, "it does not have the address"},
	{"node-not-used", Warning, healthy, func(f *Facts) { f.Wanted.Node, f.Wanted.Misnamed = "lb1.example.com", "lb1" }, "is not used here"},
	{"configurations-differ", Warning, served, func(f *Facts) { f.Running.own().Config.Others = []string{"lb2"} }, "different configurations"},
	{"certificate-not-issued", Error, served, func(f *Facts) {
		f.Running.own().Certificates = []status.Certificate{{Names: []string{"a.example.com"}, Ordered: &status.Ordered{Failures: 1, Error: "Timeout"}}}
	}, "a.example.com: Timeout"},
	{"clock-unsynced", Warning, healthy, func(f *Facts) { *f.Synced = false }, "chrony"},
	{"clock-offset", Warning, healthy, func(f *Facts) { f.Peers[0].Offset = new(-90 * time.Second) }, "-1m30s"},
	{"lease-only", Warning, served, func(f *Facts) { f.group().Answers = status.Answers{IPv4: "lease-only", Note: "no arp family"} }, "no arp family"},
	{"no-nftables", Warning, healthy, func(f *Facts) { f.NFTables = false }, "nf_tables"},
	{"old-kernel", Note, healthy, func(f *Facts) { f.Kernel, f.Lacks = [2]int{5, 10}, []Feature{OwnedTables} }, "5.10"},
	{"old-kernel", Note, served, func(f *Facts) { f.Wanted.NAT, f.Lacks = true, []Feature{OwnedTables} }, "layer 4"},
	{"kernel-no-nat", Error, healthy, func(f *Facts) { f.Wanted.NAT = true }, "CONFIG_NFT_NAT"},
	{"kernel-no-fence", Error, healthy, func(f *Facts) { f.Wanted.Voters, f.Lacks = true, []Feature{Fib} }, "fib"},
	{"kernel-no-forward", Error, healthy, func(f *Facts) { f.Wanted.Forward, f.Lacks = true, []Feature{Fwd} }, "cannot serve"},
	{"kernel-no-forward", Note, healthy, func(f *Facts) { f.Lacks = []Feature{Fwd} }, "handover"},
	{"kernel-twin-tables", Note, healthy, func(f *Facts) { f.Wanted.Forward = true }, "6.9"},
	{"kernel-no-rehearsal", Note, healthy, func(f *Facts) { f.Lacks = []Feature{Egress} }, "5.16"},
	{"handover-lossy", Warning, served, func(f *Facts) { f.group().Lossy = "a program moves the VIPs" }, "a program"},
	{"self-test", Warning, served, func(f *Facts) { f.group().SelfTests[0] = status.SelfTest{Peer: "lb2", Why: "nothing came back"} }, "nothing came back"},
	{"backend-without-vip", Error, served, func(f *Facts) {
		f.group().Forwards = []status.Forward{{
			NoVIP: map[string]string{"db1-5432": "192.168.42.42"}, Problems: map[string]string{"db1-5432": "it lacks the VIP"},
		}}
	}, "db1-5432"},
	{"backend-unreachable", Error, served, func(f *Facts) {
		f.group().Forwards = []status.Forward{{Problems: map[string]string{"db1-5432": "it is on another segment"}}}
	}, "another segment"},
	{"nat-backend-unreachable", Error, served, func(f *Facts) {
		f.group().Forwards = []status.Forward{{NAT: &status.NAT{}, Problems: map[string]string{"db1-5432": "no answer"}}}
	}, "no answer"},
	{"nat-at-risk", Warning, served, func(f *Facts) {
		f.group().Tracking = &status.Tracking{Findings: []status.Finding{{What: "the table is full", Do: "raise it"}}}
	}, "the table is full"},
	{"forwarding-fails", Error, served, func(f *Facts) { f.group().ForwardError = "no such table" }, "no such table"},
	{"cannot-serve", Warning, served, func(f *Facts) { f.group().CannotServe = "it has no BGP session" }, "no BGP session"},
	{"voter-silent", Warning, served, func(f *Facts) { f.group().Votes = &status.Votes{Voters: []status.Voter{{Name: "judge"}}} }, "the voter judge"},
	{"certificate-expires", Error, served, func(f *Facts) {
		f.Running.own().Certificates = []status.Certificate{{Names: []string{"a.example.com"}, NotAfter: time.Unix(1, 0)}}
	}, "has expired"},
	{"not-configured", Warning, served, func(f *Facts) { f.Wanted.Unwritten = "tandem.toml" }, "sudo tandem init"},
	{"would-not-start", Error, served, func(f *Facts) { f.peer().Status.Config.File = &status.File{State: status.FileBroken} }, "lb2 would not start"},
	{"no-io-uring", Note, healthy, func(f *Facts) { f.NoRing = "a seccomp profile" }, "a seccomp profile refuses"},
	{"tables-saved", Warning, healthy, func(f *Facts) { f.SavedRulesets = []string{"/etc/nftables.conf"} }, "/etc/nftables.conf"},
	{"few-files", Warning, healthy, func(f *Facts) { f.OpenFiles = 1024 }, "1024"},
	{"cpu-quota", Warning, served, func(f *Facts) { f.CPUs, f.Throttled = 0.5, 12 }, "12 periods"},
	{"network-manager", Note, healthy, func(f *Facts) { f.Managers = []string{"NetworkManager"} }, "nmcli"},
	{"not-looked-at", Note, healthy, func(f *Facts) { f.Unknown = []string{"VRRP on eth1: operation not permitted"} }, "eth1"},
}

func TestNothingIsFoundOnAHealthyHost(t *testing.T) {
	for name, f := range map[string]Facts{"before": healthy(), "running": served()} {
		for _, found := range Check(f) {
			if found.Level != Good {
				t.Errorf("%s: %+v", name, found)
			}
		}
	}
}

func TestEachFaultIsNamedWithWhatToDo(t *testing.T) {
	for _, fault := range faults {
		t.Run(fault.id, func(t *testing.T) {
			f := fault.from()
			fault.with(&f)
			found := Check(f)
			i := slices.IndexFunc(found, func(f Finding) bool { return f.ID == fault.id })
			if i < 0 {
				t.Fatalf("not found; instead %+v", found)
			}
			text, err := json.Marshal(found[i])
			if err != nil || !strings.Contains(string(text), fault.says) || found[i].Level != fault.level {
				t.Errorf("found %s, %v; want level %s and %q", text, err, fault.level, fault.says)
			}
			if found[i].Why == "" && fault.id != "not-looked-at" || found[i].Fix == "" && found[i].Level != Note {
				t.Errorf("it does not say why it matters, or what to do: %s", text)
			}
			if Worst(found) == Good {
				t.Error("the worst finding is a good one")
			}
			for n := range found[1:] {
				if slices.Index(levels, found[n].Level) > slices.Index(levels, found[n+1].Level) {
					t.Errorf("%s stands before %s", found[n].Level, found[n+1].Level)
				}
			}
		})
	}
}

// The table above must contain every finding.
func TestNoFindingIsWithoutATest(t *testing.T) {
	files, err := filepath.Glob("check*.go")
	if err != nil {
		t.Fatal(err)
	}
	files = append(files, "running.go", "../../admin/diagnose/doctor.go")
	good := []string{"capabilities", "interface", "peer", "handover", "router"}
	for _, file := range files {
		tree, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(tree, func(n ast.Node) bool {
			var value ast.Expr
			switch n := n.(type) {
			case *ast.KeyValueExpr:
				if key, ok := n.Key.(*ast.Ident); ok && key.Name == "ID" {
					value = n.Value
				}
			case *ast.CallExpr:
				if name := types.ExprString(n.Fun); name == "add" || name == "d.add" {
					value = n.Args[0]
				}
			}
			lit, ok := value.(*ast.BasicLit)
			if !ok || strings.HasSuffix(file, "_test.go") {
				return true
			}
			id, _ := strconv.Unquote(lit.Value)
			known := slices.Contains(good, id)
			for _, f := range faults {
				known = known || f.id == id
			}
			if !known {
				t.Errorf("%s: %q has no row in faults", file, id)
			}
			return true
		})
	}
}

func TestPortsThatAreNotWantedAreNoMatter(t *testing.T) {
	for _, l := range []string{"0.0.0.0:22", "127.0.0.1:81"} {
		f := healthy()
		f.Listeners = append(listener("tcp", l), listener("udp", "0.0.0.0:80")...)
		for _, found := range Check(f) {
			if found.ID == "port-taken" {
				t.Errorf("%s: %+v", l, found)
			}
		}
	}
}

// withPartner configures the router 51, and lets a keepalived with some id have the VIP.
func withPartner(f *Facts, id int) {
	addrs := []netip.Addr{vip}
	f.Wanted.Routers, f.Wanted.Peers = []Router{{ID: 51, Version: 2, Addrs: addrs, VIPs: addrs}}, nil
	f.VRRP, f.ARP[vip] = []VRRP{{From: other, Version: 2, VRID: id, Addrs: addrs}}, []string{"02::1"}
}

func TestOnlyTheConfiguredPartnerMayHaveTheVIP(t *testing.T) {
	for id, want := range map[int]int{51: 0, 52: 2} {
		f := healthy()
		withPartner(&f, id)
		found := slices.DeleteFunc(append(owners(f), vrrp(f)...), func(f Finding) bool { return f.Level == Good })
		if len(found) != want {
			t.Errorf("router %d: %+v, want %d findings", id, found, want)
		}
	}
}

// vrrpPacket is an advert of version 2 from 10.0.0.1 for one address, VRID 51, priority 150.
var vrrpPacket = []byte{
	0x45, 0xc0, 0, 40, 0, 1, 0, 0, 255, 112, 0, 0, 10, 0, 0, 1, 224, 0, 0, 18,
	0x21, 51, 150, 1, 0, 1, 0, 0, 192, 168, 42, 42, 0, 0, 0, 0, 0, 0, 0, 0,
}

func TestAVRRPAdvertIsRead(t *testing.T) {
	want := VRRP{From: netip.MustParseAddr("10.0.0.1"), Version: 2, VRID: 51, Priority: 150, Addrs: []netip.Addr{vip}}
	if got, ok := parseVRRP(vrrpPacket); !ok || !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, %v; want %+v", got, ok, want)
	}
	for n := range 32 {
		if v, ok := parseVRRP(vrrpPacket[:n]); ok {
			t.Errorf("%d bytes of it are read as %+v", n, v)
		}
	}
}

func TestAnAnswerToAProbeSaysWhoHasIt(t *testing.T) {
	mac := net.HardwareAddr{2, 0, 0, 0, 0, 7}
	probe := arpProbe(mac, vip)
	if _, _, ok := parseARP(probe); ok || len(probe) != arpLen {
		t.Errorf("a probe claims something: % x", probe)
	}
	answer := append([]byte{}, probe...)
	answer[7] = 2
	copy(answer[14:], vip.AsSlice())
	if got, addr, ok := parseARP(answer); !ok || got.String() != mac.String() || addr != vip {
		t.Errorf("read %v, %v, %v", got, addr, ok)
	}
}

func FuzzFrames(f *testing.F) {
	f.Add(vrrpPacket)
	f.Add(arpProbe(net.HardwareAddr{2, 0, 0, 0, 0, 7}, vip))
	f.Fuzz(func(t *testing.T, b []byte) {
		if v, ok := parseVRRP(b); ok && len(v.Addrs)*4+28 > len(b) {
			t.Errorf("%d addresses in %d bytes", len(v.Addrs), len(b))
		}
		if mac, addr, ok := parseARP(b); ok && (len(mac) != 6 || !addr.Is4()) {
			t.Errorf("%v, %v", mac, addr)
		}
	})
}

func TestVotersRuleOutTwoOwnersBehindAFirewall(t *testing.T) {
	for _, voters := range []bool{false, true} {
		f := Facts{Wanted: Wanted{Voters: voters}}
		if why := f.peerPorts(other, []PeerPort{{Port: 7946, State: PortSilent}}).Why; strings.Contains(why, "both balancers could hold") == voters {
			t.Errorf("voters %v: %s", voters, why)
		}
	}
}
