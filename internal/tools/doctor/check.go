package doctor

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/plural"
)

// checks lists all checks by subject.
var checks = []func(Facts) []Finding{
	configured, capabilities, interfaces, owners, clonedHosts, vrrp, ports, peers, paths, running, configurations,
	clock, kernel, features, bareChecks, resourceLimits, managers, savedTables,
}

// configured only warns, since a script may check a host before it sets it up.
func configured(f Facts) []Finding {
	if f.Wanted.Unwritten == "" {
		return nil
	}
	return []Finding{{
		ID: "not-configured", Level: Warning, What: "there are no settings in " + f.Wanted.Unwritten,
		Why: "the service does not start without them, and no VIP or peer was checked",
		Fix: "on the first balancer, run 'sudo tandem init'; it prints the command for the next machine",
	}}
}

// The capabilities that a keeper needs, by number (capabilities(7)).
var needed = []struct {
	bit  uint
	name string
}{{10, "NET_BIND_SERVICE"}, {12, "NET_ADMIN"}, {13, "NET_RAW"}}

func capabilities(f Facts) []Finding {
	if f.Running != nil {
		return nil
	}
	var missing []string
	for _, c := range needed {
		if f.Caps&(1<<c.bit) == 0 {
			missing = append(missing, c.name)
		}
	}
	if len(missing) == 0 {
		return []Finding{{ID: "capabilities", Level: Good, What: "this user may hold a VIP and speak ARP"}}
	}
	return []Finding{{
		ID: "capabilities-missing", Level: Error, What: "this user lacks " + strings.Join(missing, ", "),
		Why: "a balancer puts the VIP on an interface, answers ARP for it, and listens on ports below 1024",
		Fix: "start it by systemd, with sudo, or: setcap cap_net_admin,cap_net_raw,cap_net_bind_service+ep $(command -v tandem)",
	}}
}

// home returns the configured interface, or the interfaces whose subnet contains the VIP.
func (f *Facts) home(vip netip.Addr) []Interface {
	var named, inSubnet []Interface
	for _, i := range f.Interfaces {
		in := slices.ContainsFunc(i.Addrs, func(p netip.Prefix) bool { return !p.IsSingleIP() && p.Contains(vip) })
		switch {
		case i.Name == f.Wanted.Interface && in:
			return []Interface{i}
		case i.Name == f.Wanted.Interface:
			named = append(named, i)
		case in:
			inSubnet = append(inSubnet, i)
		}
	}
	if f.Wanted.Interface == "" || len(inSubnet) > 0 && slices.Contains(f.Wanted.Following, vip) {
		return inSubnet
	}
	return named
}

func interfaces(f Facts) (all []Finding) {
	for _, vip := range f.Wanted.VIPs {
		home := f.home(vip)
		switch {
		case len(home) == 0 && f.Wanted.Interface != "":
			all = append(all, Finding{
				ID: "no-interface", Level: Error, What: "there is no interface " + f.Wanted.Interface,
				Why: "it is to hold " + vip.String(), Fix: "see 'ip link', and correct interface in [[vip]]; where balancers differ, leave it out there and set it in [node.NAME]",
			})
			continue
		case len(home) == 0:
			all = append(all, Finding{
				ID: "no-subnet", Level: Error, What: fmt.Sprintf("no interface has an address in the subnet of %s", vip),
				Why: "clients and routers reach the VIP through the interface whose subnet it is in", Fix: "give the interface an address of that subnet, or choose a VIP of one that is there",
			})
			continue
		case len(home) > 1:
			all = append(all, Finding{
				ID: "two-interfaces", Level: Warning, What: fmt.Sprintf("%s and %s are both in the subnet of %s", home[0].Name, home[1].Name, vip),
				Why: "the VIP may be put on the wrong one, and the kernel answers ARP for addresses of both on either", Fix: "name one in [node.NAME] interface, and set net.ipv4.conf.all.arp_ignore=1",
			})
		}
		all = append(all, link(home[0], vip)...)
		if !f.Wanted.Hook {
			all = append(all, vipPlacement(home[0], vip)...)
			all = append(all, f.answers(home[0], vip)...)
		}
	}
	return all
}

// vipPlacement checks whether other hosts can reach a VIP on this interface.
func vipPlacement(i Interface, vip netip.Addr) []Finding {
	for _, p := range i.Addrs {
		if p.IsSingleIP() || !p.Contains(vip) {
			continue
		}
		if vip.Is4() && p.Bits() < 31 && (vip == p.Masked().Addr() || vip == last(p)) {
			return []Finding{{
				ID: "vip-reserved", Level: Error, What: fmt.Sprintf("%s is the %s address of %s", vip, map[bool]string{true: "network", false: "broadcast"}[vip == p.Masked().Addr()], p.Masked()),
				Why: "no client can connect to it", Fix: "choose another VIP of that subnet",
			}}
		}
		return []Finding{{ID: "interface", Level: Good, What: fmt.Sprintf("%s belongs on %s", vip, i.Name)}}
	}
	return []Finding{{
		ID: "vip-off-subnet", Level: Warning, What: fmt.Sprintf("%s is in no subnet of %s", vip, i.Name),
		Why: "no client reaches it there, unless routers have a route for it to this network", Fix: "choose a VIP of a subnet of " + i.Name + ", name another interface, or add that route",
	}}
}

// last returns the highest address of a subnet.
func last(p netip.Prefix) netip.Addr {
	b := p.Addr().As4()
	for i := p.Bits(); i < 32; i++ {
		b[i/8] |= 1 << (7 - i%8)
	}
	return netip.AddrFrom4(b)
}

// link checks the interface of a VIP.
func link(i Interface, vip netip.Addr) (all []Finding) {
	add := func(id, level, what, why, fix string) {
		all = append(all, Finding{ID: id, Level: level, What: what, Why: why, Fix: fix})
	}
	switch {
	case !i.Up:
		add("interface-down", Error, i.Name+" is down", "it is to hold "+vip.String(), "ip link set "+i.Name+" up")
	case !i.Carrier:
		add("no-carrier", Error, i.Name+" has no carrier", "this balancer cannot announce that it has "+vip.String(), "look at the cable, the switch port, or the hypervisor's network")
	}
	if i.MTU < 1280 {
		add("small-mtu", Warning, fmt.Sprintf("%s has an MTU of %d", i.Name, i.MTU), "adverts of many VIP groups have up to 1200 bytes, and IPv6 needs 1280", "ip link set "+i.Name+" mtu 1500")
	}
	if i.ProxyARP {
		add("proxy-arp", Warning, "proxy_arp is on for "+i.Name, "this host answers ARP for addresses of others, and may for the VIP while a peer has it", "sysctl -w net.ipv4.conf."+i.Name+".proxy_arp=0")
	}
	return all
}

// answers checks the way back to clients behind a router, if the default route is not on the VIP's interface.
func (f Facts) answers(i Interface, vip netip.Addr) (all []Finding) {
	way := slices.IndexFunc(f.Interfaces, func(o Interface) bool { return o.Default })
	ruled := slices.ContainsFunc(f.Ruled, func(p netip.Prefix) bool { return p.Contains(vip) })
	if way < 0 || i.Default || ruled || !vip.Is4() {
		return nil
	}
	all = append(all, Finding{
		ID: "answers-elsewhere", Level: Warning, What: fmt.Sprintf("%s is on %s, and the default route on %s", vip, i.Name, f.Interfaces[way].Name),
		Why: fmt.Sprintf("answers to clients beyond a router leave by %s, where they are often dropped", f.Interfaces[way].Name),
		Fix: fmt.Sprintf("on all balancers, with the address of the router on %[1]s: ip route add default via ROUTER dev %[1]s table 42; ip rule add from %[2]s lookup 42; ip rule add lookup main suppress_prefixlength 0", i.Name, vip),
	})
	if i.RPFilter == 1 {
		all = append(all, Finding{
			ID: "rp-filter", Level: Warning, What: "rp_filter is strict on " + i.Name + ", which does not have the default route",
			Why: "the kernel drops what clients beyond a router send to the VIP", Fix: "add that rule, or: sysctl -w net.ipv4.conf." + i.Name + ".rp_filter=2",
		})
	}
	return all
}

// owners checks which hosts answer for a VIP, and which have it.
func owners(f Facts) (all []Finding) {
	if f.Wanted.Hook {
		return nil
	}
	for _, i := range f.Interfaces {
		for _, p := range i.Addrs {
			if macs := f.ARP[p.Addr()]; len(macs) > 0 && !slices.Contains(f.Wanted.VIPs, p.Addr()) {
				all = append(all, Finding{
					ID: "address-taken", Level: Error, What: fmt.Sprintf("another host (%s) has the address of this one, too: %s", strings.Join(macs, ", "), p.Addr()),
					Why: "packets for this balancer end there: checks, gossip and commands fail now and then", Fix: "find that host in the switch's table, and give one of them another address",
				})
			}
		}
	}
	for _, vip := range f.Wanted.VIPs {
		macs := f.ARP[vip]
		if len(macs) > 1 {
			all = append(all, Finding{
				ID: "two-owners", Level: Error, What: fmt.Sprintf("more than one host answers for %s: %s", vip, strings.Join(macs, " and ")),
				Why: "some clients reach one, some the other", Fix: "find both MACs in the switch's table; stop the one that is not a balancer",
			})
			continue
		}
		if f.Running != nil {
			continue // the running balancer defends the VIP, and reports conflicts
		}
		for _, i := range f.Interfaces {
			if slices.ContainsFunc(i.Addrs, func(p netip.Prefix) bool { return p.Addr() == vip }) {
				all = append(all, Finding{
					ID: "vip-here", Level: Error, What: fmt.Sprintf("%s is on %s of this host, and no balancer runs", vip, i.Name),
					Why: "something else holds it (keepalived, or the network configuration), or a balancer that was killed left it", Fix: "stop that program; if a balancer left the address: tandem release " + vip.String(),
				})
			}
		}
		if f.partnerHas(vip) {
			continue
		}
		if len(macs) == 1 && len(f.Wanted.Peers) == 0 {
			all = append(all, Finding{
				ID: "vip-taken", Level: Error, What: fmt.Sprintf("%s answers for %s, and no peer is configured", macs[0], vip),
				Why: "a balancer does not claim an address that another host has", Fix: "find that host in the switch's table and take the address from it, or choose another VIP; if it runs keepalived, add [[vrrp]]",
			})
		} else if len(macs) == 1 {
			all = append(all, Finding{
				ID: "vip-owner", Level: Note, What: fmt.Sprintf("%s answers for %s", macs[0], vip),
				Why: "if that is not a balancer of this cluster, this one will end in fault", Fix: "compare with 'ip link' on the peers",
			})
		}
	}
	return all
}

func list(addrs []netip.Addr) string {
	words := make([]string, len(addrs))
	for i, a := range addrs {
		words[i] = a.String()
	}
	return strings.Join(words, ", ")
}

func clock(f Facts) (all []Finding) {
	const why = "the timeline and the dates of certificates depend on it; the election does not"
	if f.Synced != nil && !*f.Synced {
		all = append(all, Finding{ID: "clock-unsynced", Level: Warning, What: "the clock is not synchronised", Why: why, Fix: "start chrony or systemd-timesyncd"})
	}
	for _, p := range f.Peers {
		if p.Offset != nil && p.Offset.Abs() > 2*time.Second {
			all = append(all, Finding{
				ID: "clock-offset", Level: Warning, What: fmt.Sprintf("the clock of %s differs by about %v", p.Peer, p.Offset.Round(time.Second)), Why: why,
				Fix: "synchronise both with the same servers",
			})
		}
	}
	return all
}

// kernel checks what the kernel can do. If a balancer runs, its own tests say more.
func kernel(f Facts) (all []Finding) {
	if f.Running != nil {
		return nil
	}
	if !f.NFTables {
		all = append(all, Finding{
			ID: "no-nftables", Level: Warning, What: "nftables does not work here",
			Why: "without it the kernel answers ARP for the VIP, a killed keeper lets go of it only after 2 s, and a handover breaks connections", Fix: "modprobe nf_tables; in a container: give it NET_ADMIN",
		})
	}
	return all
}

// enoughFiles is a limit for open files that 10,000 clients do not reach. Each request needs two.
const enoughFiles = 65536

func resourceLimits(f Facts) (all []Finding) {
	if f.NoRing != "" {
		all = append(all, Finding{
			ID: "no-io-uring", Level: Note, What: f.NoRing + " refuses io_uring",
			Why: "with it, a busy proxy enters the kernel once for many requests", Fix: "see 'cheaper requests under load' under Tuning in docs/start/production.md",
		})
	}
	if f.OpenFiles > 0 && f.OpenFiles < enoughFiles {
		all = append(all, Finding{
			ID: "few-files", Level: Warning, What: fmt.Sprintf("%d files may be open at once", f.OpenFiles),
			Why: "each client needs one, and its request another; when none is left, new connections wait", Fix: "LimitNOFILE=1048576 in the unit, or ulimit -n",
		})
	}
	if f.CPUs > 0 && f.CPUs < 1 {
		what := fmt.Sprintf("a CPU quota of %.2f is set for this cgroup", f.CPUs)
		if f.Throttled > 0 {
			what += fmt.Sprintf(", and was used up in %s", plural.Count(f.Throttled, "period"))
		}
		all = append(all, Finding{
			ID: "cpu-quota", Level: Warning, What: what,
			Why: "when it is used up the kernel stops the keeper for the rest of 100 ms: adverts are late, and a peer may suspect that this balancer is dead", Fix: "give the unit no CPUQuota, or weigh it (CPUWeight)",
		})
	}
	return all
}

// managers reports programs that manage the network. They may remove addresses that they did not set.
func managers(f Facts) (all []Finding) {
	fixes := map[string]string{
		"NetworkManager":   "nmcli device set IFACE managed no, or leave it: the balancer puts a VIP back within milliseconds",
		"systemd-networkd": "KeepConfiguration=yes in the .network file, or leave it: the balancer puts a VIP back within milliseconds",
	}
	for _, m := range f.Managers {
		all = append(all, Finding{
			ID: "network-manager", Level: Note, What: m + " manages the network here", Why: "when it configures the interface again it removes addresses that are not its own, the VIP among them",
			Fix: fixes[m],
		})
	}
	return all
}

// ports checks which programs use the ports that a balancer needs.
func ports(f Facts) (all []Finding) {
	if f.Running != nil {
		return nil
	}
	for _, l := range f.Listeners {
		what := f.Wanted.purpose(l)
		if what == "" {
			continue
		}
		by := l.Process
		if by == "" {
			by = "something"
		}
		fix := "stop it, or change the port in the configuration"
		switch {
		case strings.HasPrefix(by, "tandem "):
			fix = "if that is an agent and this machine is to run no balancer, nothing is wrong: 'tandem status' on a balancer shows its app. Otherwise " + fix
		case l.Addr.Port() == 7946:
			fix = "7946 is also the port of Docker Swarm and of MetalLB: stop that, or set cluster.gossip on all members"
		}
		all = append(all, Finding{
			ID: "port-taken", Level: Error, What: fmt.Sprintf("%s has %s port %d (%s)", by, strings.ToUpper(l.Network), l.Addr.Port(), l.Addr.Addr()),
			Why: "the balancer needs it for " + what, Fix: fix,
		})
	}
	return all
}

// purpose returns what the balancer needs l's port for, or "" if it does not need that port.
func (w Wanted) purpose(l Listener) string {
	port, tcp := l.Addr.Port(), l.Network == "tcp"
	switch {
	case port == w.GossipPort:
		return "gossip"
	case port == w.AdvertPort && tcp:
		return "the state channel"
	case port == w.AdvertPort:
		return "adverts"
	case port == w.StatusPort && tcp:
		return "the status page"
	}
	for _, f := range w.Frontends {
		if tcp && f.Port() == port && (!f.Addr().IsValid() || f.Addr().IsUnspecified() || l.Addr.Addr().IsUnspecified() || f.Addr() == l.Addr.Addr()) {
			return "a frontend"
		}
	}
	return ""
}

// clonedHosts looks for identities that a copied machine still shares with the other balancer.
func clonedHosts(f Facts) (all []Finding) {
	peers := slices.Clone(f.Wanted.Peers)
	if f.Running != nil {
		peers = append(peers, slices.Collect(maps.Keys(f.Running.advertisers()))...)
	}
	slices.SortFunc(peers, netip.Addr.Compare)
	for _, peer := range slices.Compact(peers) {
		for _, i := range f.Interfaces {
			if i.MAC != "" && f.Neighbours[peer] == i.MAC {
				all = append(all, Finding{
					ID: "same-mac", Level: Error, What: fmt.Sprintf("%s has the MAC address of %s on this host: %s", peer, i.Name, i.MAC),
					Why: "a switch sends the packets of both to one of them, so the VIP moves to and fro", Fix: "have the hypervisor give the copied machine a new MAC address",
				})
			}
		}
	}
	return all
}

// peers checks the ports of the peers as seen from this host.
func peers(f Facts) (all []Finding) {
	for _, name := range f.Wanted.NoAddress {
		all = append(all, Finding{
			ID: "peer-without-address", Level: Warning, What: fmt.Sprintf("the name %q in cluster.join leads to no address", name),
			Why: "this balancer does not find the other one by it", Fix: "write its address instead, or add the name to /etc/hosts on all balancers",
		})
	}
	if len(f.Wanted.Peers)+len(all) == 0 && f.Running == nil {
		return []Finding{{
			ID: "no-peer", Level: Note, What: "no other balancer is named", Why: "no balancer can take over when this host fails",
			Fix: "list all balancers in cluster.join",
		}}
	}
	seen := map[netip.Addr][]PeerPort{}
	for _, p := range f.Peers {
		seen[p.Peer] = append(seen[p.Peer], p)
	}
	for _, peer := range f.Wanted.Peers {
		if ports := seen[peer]; len(ports) > 0 {
			all = append(all, f.peerPorts(peer, ports))
		}
	}
	return all
}

func (f Facts) peerPorts(peer netip.Addr, ports []PeerPort) Finding {
	var silent, refused []string
	for _, p := range ports {
		switch p.State {
		case PortSilent:
			silent = append(silent, fmt.Sprint(p.Port))
		case PortRefused:
			refused = append(refused, fmt.Sprint(p.Port))
		}
	}
	switch {
	case len(silent) == len(ports):
		then := "both balancers could hold the VIP"
		if f.Wanted.Voters {
			then = "a balancer that reaches no majority of the voters cannot hold the VIP"
		}
		return Finding{
			ID: "peer-silent", Level: Warning, What: fmt.Sprintf("%s does not answer on TCP %s", peer, strings.Join(silent, ", ")),
			Why: "it is off, or a firewall is between: then " + then, Fix: "open TCP and UDP of these ports between the balancers, both ways; 'ping' tells whether the host is there",
		}
	case len(silent) > 0:
		return Finding{
			ID: "peer-filtered", Level: Error, What: fmt.Sprintf("%s answers, but not on TCP %s", peer, strings.Join(silent, ", ")),
			Why: "a firewall drops it: gossip (7946), adverts and state (7947) need their ports, TCP and UDP, both ways", Fix: "open them on " + peer.String(),
		}
	case len(refused) > 0:
		return Finding{
			ID: "peer-not-started", Level: Note, What: fmt.Sprintf("no balancer listens at %s yet (TCP %s)", peer, strings.Join(refused, ", ")),
			Why: "the start order does not matter: this balancer keeps trying",
		}
	}
	if f.Running != nil && f.Running.balancers()[peer] != "" {
		return Finding{ID: "peer", Level: Good, What: fmt.Sprintf("the balancer %s answers at %s", f.Running.balancers()[peer], peer)}
	}
	page := slices.ContainsFunc(ports, func(p PeerPort) bool { return p.Page })
	switch {
	case f.Running != nil && len(f.Running.balancers()) < len(f.Wanted.Peers): // otherwise all are there, under other addresses
		return Finding{
			ID: "peer-stranger", Level: Error, What: fmt.Sprintf("%s listens at %s, and is no balancer of this cluster", map[bool]string{true: "a balancer", false: "something"}[page], peer),
			Why: "it has other keys, or another program has these ports: neither side takes over from the other", Fix: "compare the key files ('sha256sum'), and check there what listens: ss -lntp",
		}
	case page || f.Running != nil:
		return Finding{ID: "peer", Level: Good, What: fmt.Sprintf("a balancer answers at %s", peer)}
	}
	return Finding{
		ID: "peer-unproven", Level: Note, What: fmt.Sprintf("something listens at %s; it did not show that it is a balancer", peer),
		Why: "another program may have these ports (Docker Swarm has 7946), or its status page is off", Fix: "check there what listens: ss -lntp; once a balancer runs here, doctor knows",
	}
}

// paths checks which packets get through to the peers.
func paths(f Facts) (all []Finding) {
	for _, p := range f.Paths {
		if p.MTU > 0 && p.MTU < p.Want {
			all = append(all, Finding{
				ID: "path-mtu", Level: Error, What: fmt.Sprintf("%s answers packets of %d bytes, but none of %d bytes, which this host sends", p.Peer, p.MTU, p.Want),
				Why: "small adverts get through, but larger packets are lost: gossip, and the connections that a handover forwards", Fix: fmt.Sprintf("give all hosts and the switches between the same MTU; ping -M do -s %d %s tries it", p.Want-echoBytes, p.Peer),
			})
		}
		refused := slices.ContainsFunc(f.Peers, func(o PeerPort) bool {
			return o.Peer == p.Peer && o.Port == f.Wanted.AdvertPort && o.State == PortRefused
		})
		if refused && p.UDP == PortSilent && f.Running == nil { // a running balancer contacts the peer as well, and a host reports only one refused datagram a second
			all = append(all, Finding{
				ID: "udp-filtered", Level: Warning, What: fmt.Sprintf("%s refuses connections to TCP %d, and does not answer on UDP", p.Peer, f.Wanted.AdvertPort),
				Why: "a firewall seems to drop UDP, and adverts are UDP", Fix: fmt.Sprintf("open UDP %d on %s; once both balancers run, doctor knows whether they hear each other", f.Wanted.AdvertPort, p.Peer),
			})
		}
	}
	return all
}

// echoBytes is the length of a ping's headers, which its size does not include.
const echoBytes = 28

func configurations(f Facts) (all []Finding) {
	if table := f.Wanted.Misnamed; table != "" {
		all = append(all, Finding{
			ID: "node-not-used", Level: Warning, What: fmt.Sprintf("[node.%q] is not used here: this balancer is called %q", table, f.Wanted.Node),
			Why: "its interface, priority and address do not apply", Fix: fmt.Sprintf("write [node.%q]", f.Wanted.Node),
		})
	}
	return all
}
