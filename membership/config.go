package membership

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/tandem-lb/tandem/internal/sys/hostnet"
)

// DefaultPort is the gossip port, TCP and UDP. Docker Swarm and MetalLB use the same one.
const DefaultPort = 7946

// Config is what [Open] needs. Only Name is required.
type Config struct {
	// Name of this member, unique in the cluster: 1 to 64 bytes of letters, digits, '.', '_' and '-'.
	Name string

	// Bind is the address and port to listen on, TCP and UDP. The zero value means 0.0.0.0:7946, or [::]:7946 (both
	// families) if the advertised address is IPv6. If only the port is set, the address is chosen in the same way. For
	// an address with port 0, the kernel chooses a port.
	Bind netip.AddrPort

	// AnyPort makes Open use a free port if the port of Bind is taken. It is for members that nobody uses as a seed.
	AnyPort bool

	// Advertise is the address that others use to reach this member. If it is not set, the first of these is taken:
	//
	//  1. The address in Bind.
	//  2. An address of this host that is among Seeds.
	//  3. This host's address on the network of an address in Near, in the order of Near.
	//  4. The source address that the kernel would use for the first seed that is an IP address (nothing is sent).
	//  5. If this host is on several networks, the source address for one of the first three seeds that are names.
	//     Each name must resolve within 2 s.
	//  6. The first private or global address of an interface that is up, IPv4 first.
	//
	// An address with a full-length prefix, such as a VIP, is taken only if there is no other.
	Advertise netip.Addr

	// Near are addresses on the networks on which this member should be reached, such as a balancer's VIPs. Default
	// none.
	Near []netip.Addr

	// VIPs are a balancer's virtual IP addresses. They identify its site, which keeps a cloned cluster with the same
	// keys apart from the original. Two clusters merge only if their balancers share a VIP or a host. A balancer's
	// hosts are its own address and its Seeds. If its Seeds omit its own address, the other balancers that it knows
	// count as well.
	//
	// Announcing the site takes up to 260 bytes of MaxMeta. Default none: the keys alone decide who may join.
	VIPs []netip.Addr

	// Seeds are the addresses of other members: "IP", "IP:port", "name" or "name:port" (default port DefaultPort). A
	// name means all its addresses, and is looked up again each time. This member's own address is skipped.
	Seeds []string

	// Keys are the gossip keys of 16, 24 or 32 bytes (AES-128, -192, -256), at most MaxKeys. The first one encrypts,
	// all decrypt. Without keys gossip is not encrypted. See [Cluster.AddKey] for how they are changed while members
	// run.
	Keys [][]byte

	// Admit says which hosts may take part besides the Seeds. It is for a cluster without Keys. Connections and
	// datagrams of other hosts are dropped, and a balancer also ignores gossip about those hosts. An agent additionally
	// admits every member that it has heard of. If Admit accepts none of the agent's balancers, the agent admits
	// everybody. Admit is called for each datagram, from several goroutines, and must not call the Cluster. A custom
	// Transport has to check source addresses itself. Default: all hosts may take part.
	Admit func(netip.Addr) bool

	// RingFile stores the gossip keys when they are changed at run time. After a restart, the member uses the stored
	// keys in place of Keys. But if the operator has changed Keys in the meantime, Keys take precedence. The file must
	// be open for reading and writing, and only its owner should be able to read it. The caller closes it after Close.
	// Default none: a restarted member starts with Keys.
	RingFile *os.File

	// NextKeys returns the Keys that this member would be given if it restarted now, or nil if they are not known. It
	// is for a program whose key file can change without a call of [Cluster.Rebase]. If the member already holds the
	// returned keys, a later key change at run time takes precedence over them at the restart. NextKeys is called
	// whenever the keys are changed or listed, and must be safe for concurrent use. Default none.
	NextKeys func() [][]byte

	// Meta is what this member first says about itself; see [Cluster.SetMeta].
	Meta Meta

	// RejoinInterval sets the pauses between attempts to join. Default 1 s, at least 100 ms.
	//
	// While no other balancer answers, this member tries the seeds, and all silent or dead balancers, at least four
	// times per interval. Otherwise the pauses grow, up to these limits:
	//   - for a seed, ten times the interval;
	//   - for a dead balancer, a minute if this member is a balancer, too;
	//   - for any other dead member, an hour.
	RejoinInterval time.Duration

	// Snapshot is a file in which Run keeps the addresses of up to 32 members, balancers first. It is replaced as a
	// whole, at most every 10 s, and only once this member has seen another one. After a restart, the member tries
	// these addresses in addition to the seeds, each at least once, until it has found a balancer. So a member can
	// return after the others have forgotten it and its seeds are gone, and balancers that start together find the
	// apps. SeedsTried does not wait for these addresses. A file that is missing, malformed or older than a day is
	// ignored. Its directory must exist. Default none.
	//
	// An agent also keeps the balancers' Meta.VIPs there. It tries the file's addresses only if the seeds have led to
	// no balancer within half a RejoinInterval. An agent that has Keys uses the file even if it is older than a day.
	Snapshot string

	// SnapshotFile replaces Snapshot for a process that may not open files itself. It is rewritten in place. The caller
	// closes it after Run has returned. If a crash leaves half a file, it is ignored after the restart.
	SnapshotFile *os.File

	// Answer answers the questions that others send with [Cluster.Ask]. from is the member that asks. Up to 16 calls
	// run concurrently, each in a goroutine that Close waits for, so each should return within a second. The member
	// that asks gets the first 200 bytes of an error. Default: no question is answered.
	Answer func(from Member, question []byte) ([]byte, error)

	// TrustedKeys returns the public keys of the balancers. If there are any, some commands must be signed with one of
	// these keys, and the signature must be made for this member. These commands are changes of the gossip keys, user
	// events, and questions for which NeedsSignature is true. Default none: the gossip key is enough.
	TrustedKeys func() []ed25519.PublicKey

	// SigningKey returns the key with which this member signs commands for members that have TrustedKeys. Default
	// none: those members refuse with ErrNotSigned.
	SigningKey func() ed25519.PrivateKey

	// NeedsSignature reports whether a question of [Cluster.Ask] changes this member, and must therefore be signed.
	// Such a question may arrive more than once, for up to 12 s. Default: no question needs a signature.
	NeedsSignature func(question []byte) bool

	// Transport replaces the sockets, in tests. Bind and Advertise are then ignored, and the Transport supplies the
	// address.
	Transport memberlist.NodeAwareTransport

	// Resolve replaces the system's resolver, in tests.
	Resolve func(ctx context.Context, host string) ([]netip.Addr, error)

	// Exchange replaces the socket with which this member relays a datagram for another member (see [Cluster.Relay]),
	// in tests. It sends datagram to the address to, and returns the first datagram that comes back from there, or an
	// error when ctx has ended.
	Exchange func(ctx context.Context, to netip.AddrPort, datagram []byte) ([]byte, error)

	// Log receives all log lines, also those of memberlist. Default slog.Default().
	Log *slog.Logger

	tcpTimeout time.Duration // replaces streamTimeout for memberlist, in tests
}

// complete fills in the defaults and returns the parsed seeds, or all errors in the Config.
func (cfg *Config) complete() ([]seed, error) {
	var errs []error
	if err := checkName(cfg.Name); err != nil {
		errs = append(errs, fmt.Errorf("membership: %w", err))
	}
	seeds, err := parseSeeds(cfg.Seeds)
	if err != nil {
		errs = append(errs, err)
	}
	if len(cfg.Keys) > MaxKeys {
		errs = append(errs, fmt.Errorf("membership: %d gossip keys; at most %d are allowed", len(cfg.Keys), MaxKeys))
	}
	for i, key := range cfg.Keys {
		if err := memberlist.ValidateKey(key); err != nil {
			errs = append(errs, fmt.Errorf("membership: gossip key %d of %d has %d bytes; it must have 16, 24 or 32",
				i+1, len(cfg.Keys), len(key)))
		}
	}
	if cfg.RejoinInterval == 0 {
		cfg.RejoinInterval = defaultRejoinInterval
	}
	if cfg.RejoinInterval < minRejoinInterval {
		errs = append(errs, fmt.Errorf("membership: rejoin interval %v is below %v", cfg.RejoinInterval, minRejoinInterval))
	}
	if cfg.Resolve == nil {
		cfg.Resolve = systemResolve
	}
	if cfg.Exchange == nil {
		cfg.Exchange = exchange
	}
	if cfg.Log == nil {
		cfg.Log = slog.Default()
	}
	return seeds, errors.Join(errs...)
}

// chooseAddrs chooses the addresses that the Config does not set.
func (cfg *Config) chooseAddrs() error {
	advertise, err := chooseAdvertise(*cfg)
	if err != nil {
		return err
	}
	if advertise.IsUnspecified() || advertise.IsMulticast() || advertise.Zone() != "" {
		return fmt.Errorf("membership: %v is not an address that others could reach; advertise another one", advertise)
	}
	cfg.Advertise = advertise
	if !cfg.Bind.IsValid() {
		any := netip.IPv4Unspecified()
		if advertise.Is6() {
			any = netip.IPv6Unspecified()
		}
		cfg.Bind = netip.AddrPortFrom(any, cmp.Or(cfg.Bind.Port(), DefaultPort))
	}
	if cfg.Bind.Addr() == netip.IPv4Unspecified() && advertise.Is6() {
		return fmt.Errorf("membership: gossip is to listen at %v, for IPv4 alone, but %v is what others would use; have it listen at [::]:%d, or advertise an IPv4 address",
			cfg.Bind, advertise, cfg.Bind.Port())
	}
	return nil
}

// Values that differ from memberlist's LAN profile, and their consequences.
const (
	// A balancer sends a probe every half second. The direct probe has 200 ms for its answer, and the indirect probes
	// through other members have the rest of the interval. Each probe wakes both sides, and such wake-ups are most of
	// what an idle balancer costs. Nothing urgent depends on a probe: the election's adverts show that a balancer is
	// dead, and health checks show that an app is dead.
	probeInterval = 500 * time.Millisecond
	probeTimeout  = 200 * time.Millisecond

	// Suspicion lasts suspicionMult x max(1, log10(members)) x probeInterval: 1 s for up to ten members. In this time
	// the suspect can refute the suspicion. So a crash is noticed after 2 to 2.5 s (three members, 100 trials in fake
	// time), and a stalled process counts as dead only if it stalls for that long. With a higher suspicionMult,
	// memberlist would let a suspicion last up to six times as long, until other members confirm it.
	suspicionMult = 2

	// Gossip is sent every 250 ms, to three members each time. A tick without news sends nothing, but wakes the process.
	gossipInterval = 250 * time.Millisecond

	// A message is sent retransmitMult x ceil(log10(members+1)) times, sometimes to dead members. (memberlist's value
	// of 4 was sometimes not enough for three members and a dead one.)
	retransmitMult = 6

	// Agents gossip and probe less than balancers. Hundreds of agents may share a few processors and join at once, and
	// the cost of the gossip that each agent passes on grows with the square of their number. An agent that gets no
	// processor for longer than the probe timeout is suspected. That causes two more messages to all members, which
	// slows down further agents.
	//
	// Agents can afford less gossip because they send their own news directly to the balancers. An agent sends each
	// message about 3 x log10(members) times, in ticks of half a second. It probes every two seconds; a probe may take
	// that long, and goes through other members after the first half second. An agent is slow to declare a member dead,
	// since its verdict is needed only in a cluster without balancers. It checks more often whether the balancers are
	// alive (see watch).
	agentRetransmitMult = 3
	agentGossipInterval = 500 * time.Millisecond
	agentProbeInterval  = 2 * time.Second
	agentProbeTimeout   = 500 * time.Millisecond
	agentSuspicionMult  = 5

	// Every 10 s each member compares its whole state with one other member. So lost news is found within tens of
	// seconds.
	pushPullInterval = 10 * time.Second

	// label separates this cluster from other programs that use memberlist on this port (Docker Swarm, MetalLB).
	// Messages with another label, or none, are refused on both sides.
	label = "tandem"
)

// profile returns memberlist's configuration: its LAN profile with the changes above.
func profile(wire string, role Role, keys *memberlist.Keyring) *memberlist.Config {
	conf := memberlist.DefaultLANConfig()
	conf.Name = wire
	conf.Label = label
	conf.ProbeInterval = probeInterval
	conf.ProbeTimeout = probeTimeout
	conf.SuspicionMult = suspicionMult
	conf.RetransmitMult = retransmitMult
	conf.GossipInterval = gossipInterval
	if role == RoleAgent {
		conf.ProbeInterval = agentProbeInterval
		conf.ProbeTimeout = agentProbeTimeout
		conf.GossipInterval = agentGossipInterval
		conf.RetransmitMult = agentRetransmitMult
		conf.SuspicionMult = agentSuspicionMult
	}
	conf.PushPullInterval = pushPullInterval
	conf.TCPTimeout = streamTimeout
	conf.EnableCompression = false // the state is small, and without compression there are no decompression bombs
	conf.Keyring = keys
	return conf
}

// lookupTime limits how long to wait for the names of seeds, if the choice of the advertised address depends on them.
const lookupTime = 2 * time.Second

// hostNetwork holds the facts about this host on which, besides the Config, the choice of the advertised address
// depends.
type hostNetwork struct {
	own     []netip.Prefix                             // the addresses of the interfaces that are up
	source  func(to netip.AddrPort) (netip.Addr, bool) // returns the source address that the kernel would use for to
	resolve func(seed) ([]netip.AddrPort, error)
}

// chooseAdvertise finds the address at which others reach this host, in the order that Config.Advertise describes.
func chooseAdvertise(cfg Config) (netip.Addr, error) {
	own, err := hostAddrs()
	if err != nil {
		return netip.Addr{}, err
	}
	return hostNetwork{own, sourceFor, cfg.lookUp}.choose(cfg)
}

// lookUp returns the addresses of a seed.
func (cfg Config) lookUp(s seed) ([]netip.AddrPort, error) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTime)
	defer cancel()
	return s.addrs(ctx, cfg.Resolve)
}

// givenAddr returns the address to advertise, if the Config names it.
func (cfg Config) givenAddr() (netip.Addr, bool) {
	if cfg.Advertise.IsValid() {
		return cfg.Advertise.Unmap(), true
	}
	bind := cfg.Bind.Addr()
	return bind.Unmap(), bind.IsValid() && !bind.IsUnspecified()
}

func (s hostNetwork) choose(cfg Config) (netip.Addr, error) {
	if addr, ok := cfg.givenAddr(); ok {
		return addr, nil
	}
	if addr, ok := s.named(cfg.Seeds); ok {
		return addr, nil
	}
	if addr, ok := s.near(cfg.Near); ok {
		return addr, nil
	}
	if addr, ok := s.toSeeds(cfg.Seeds); ok {
		return addr, nil
	}
	if addr, ok := bestOf(s.own); ok {
		return addr, nil
	}
	return netip.Addr{}, errors.New("membership: this host has no address that others could reach; bring a network up, or name the one to advertise")
}

// named returns an address of this host that is one of the seeds. A balancer usually has one, since its seeds list all
// balancers, including itself.
func (s hostNetwork) named(seeds []string) (netip.Addr, bool) {
	for _, text := range seeds {
		addr, err := parseSeedAddr(text)
		for _, p := range s.own {
			if err == nil && p.Addr() == addr.Addr() && !p.Addr().IsLoopback() && plausible(p.Addr(), s.own) {
				return p.Addr(), true
			}
		}
	}
	return netip.Addr{}, false
}

// near returns this host's address on the same network as one of vips. It tries vips in order.
func (s hostNetwork) near(vips []netip.Addr) (netip.Addr, bool) {
	for _, vip := range vips {
		for _, p := range s.own {
			if p.Contains(vip) && p.Addr() != vip && !p.IsSingleIP() && p.Addr().IsGlobalUnicast() {
				return p.Addr(), true
			}
		}
	}
	return netip.Addr{}, false
}

// toSeeds returns the source address that the kernel would use to reach a seed: the first such address that plausible
// accepts. Seeds that are IP addresses are tried first. Names are looked up only after that, and only if the host is on
// several networks, because a name may not resolve yet and Open waits for the lookup.
func (s hostNetwork) toSeeds(seeds []string) (netip.Addr, bool) {
	var names []seed
	for _, text := range seeds {
		parsed, err := parseSeed(text)
		switch {
		case err != nil:
		case !parsed.addr.IsValid():
			names = append(names, parsed)
		default:
			if from, ok := s.source(parsed.addr); ok && plausible(from, s.own) {
				return from, true
			}
		}
	}
	if networks(s.own) < 2 {
		return netip.Addr{}, false
	}
	for _, name := range names[:min(len(names), maxNamesLookedUp)] {
		addrs, err := s.resolve(name)
		if err != nil {
			continue
		}
		for _, addr := range addrs {
			if from, ok := s.source(addr); ok && !from.IsLoopback() && plausible(from, s.own) {
				return from, true
			}
		}
	}
	return netip.Addr{}, false
}

// maxNamesLookedUp limits how many names toSeeds looks up, since each lookup may take lookupTime.
const maxNamesLookedUp = 3

// networks counts the networks on which this host could be reached.
func networks(own []netip.Prefix) int {
	count := map[netip.Prefix]bool{}
	for _, p := range own {
		if p.Addr().IsGlobalUnicast() && !p.IsSingleIP() {
			count[p.Masked()] = true
		}
	}
	return len(count)
}

// sourceFor returns the source address that the kernel would use for addr. Connecting a UDP socket sends no packet.
func sourceFor(addr netip.AddrPort) (netip.Addr, bool) {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(addr))
	if err != nil {
		return netip.Addr{}, false
	}
	defer conn.Close()
	local := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
	return local.WithZone(""), !local.IsUnspecified()
}

// plausible reports whether the source address from is fit to be advertised. own are this host's addresses. An address
// with a full-length prefix (/32 or /128) may be a VIP, so it is accepted only if the host has no better one.
func plausible(from netip.Addr, own []netip.Prefix) bool {
	if from.IsLoopback() {
		return true // the seed is on this host, so all members are
	}
	best, ok := bestOf(own)
	for _, p := range own {
		if p.Addr() == from && !p.IsSingleIP() {
			return true
		}
	}
	return !ok || best == from
}

// bestOf returns the first address that others could reach: IPv4 first, addresses with a full-length prefix last.
func bestOf(own []netip.Prefix) (netip.Addr, bool) {
	for _, single := range []bool{false, true} {
		for _, v4 := range []bool{true, false} {
			for _, p := range own {
				a := p.Addr()
				if p.IsSingleIP() == single && a.Is4() == v4 && a.IsGlobalUnicast() {
					return a, true
				}
			}
		}
	}
	return netip.Addr{}, false
}

// hostAddrs returns the addresses of all interfaces that are up.
func hostAddrs() ([]netip.Prefix, error) { return addrsOf(func(net.Interface) bool { return true }) }

// addrsOf returns the addresses of the interfaces that are up and that wanted accepts.
func addrsOf(wanted func(net.Interface) bool) ([]netip.Prefix, error) {
	ifs, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	addrs, err := hostnet.Addrs()
	var own []netip.Prefix
	for _, i := range ifs {
		if i.Flags&net.FlagUp != 0 && wanted(i) {
			own = append(own, addrs[i.Index]...)
		}
	}
	return own, err
}

// seed is an address, or a name that means all its addresses.
type seed struct {
	text string
	addr netip.AddrPort // set if the seed is an IP address
	host string         // set, with port, if the seed is a name
	port uint16
}

// parseSeed reads "IP", "IP:port", "[IPv6]:port", "name" or "name:port".
func parseSeed(text string) (seed, error) {
	if addr, err := parseSeedAddr(text); err == nil {
		return seed{text: addr.String(), addr: addr}, nil
	}
	host, port := text, uint64(DefaultPort)
	if h, p, err := net.SplitHostPort(text); err == nil {
		if port, err = strconv.ParseUint(p, 10, 16); err != nil || port == 0 {
			return seed{}, fmt.Errorf("membership: seed %q: %q is not a port", text, p)
		}
		host = h
	}
	if host == "" || strings.ContainsAny(host, ":/ \t[]") {
		return seed{}, fmt.Errorf("membership: seed %q is not one of IP, IP:port, name, name:port", text)
	}
	return seed{text: text, host: host, port: uint16(port)}, nil
}

// parseSeedAddr reads a seed that is an address.
func parseSeedAddr(text string) (netip.AddrPort, error) {
	if ip, err := netip.ParseAddr(text); err == nil {
		return netip.AddrPortFrom(ip.Unmap(), DefaultPort), nil
	}
	addr, err := netip.ParseAddrPort(text)
	return netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port()), err
}

// addrs returns all addresses of the seed as they are now.
func (s seed) addrs(ctx context.Context, resolve resolveFunc) ([]netip.AddrPort, error) {
	if s.addr.IsValid() {
		return []netip.AddrPort{s.addr}, nil
	}
	ips, err := resolve(ctx, s.host)
	if err != nil {
		return nil, fmt.Errorf("membership: seed %s: %w", s.text, err)
	}
	found := make([]netip.AddrPort, 0, len(ips))
	for _, ip := range ips {
		found = append(found, netip.AddrPortFrom(ip.Unmap(), s.port))
	}
	return found, nil
}

type resolveFunc = func(ctx context.Context, host string) ([]netip.Addr, error)

func systemResolve(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}
