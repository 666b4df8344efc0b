package config

import (
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/iproute"
)

// Config is a checked configuration: every value is within its limits, every name in it exists, and nothing has to be
// parsed later. [Load], [Parse] and [FromFlags] return it only when it is complete.
type Config struct {
	// Path is the file that it was read from; empty if there were only flags.
	Path string
	// Files are the other files and the folders that [Load] has read.
	Files []string `json:",omitempty"`
	// Ignored are the files with edits in whose place it has read the accepted contents.
	Ignored []accepted.Entry `json:"-"`
	// HasFallback says that it has read edits, and that there is an accepted configuration without them.
	HasFallback bool `json:"-"`
	// Node has the settings of this machine only. [Config.Apply] sets it.
	Node Node
	// Nodes holds the file's [node.NAME] tables, by name.
	Nodes map[string]Node

	Cluster   Cluster
	VIPs      []VIP               // in the order of the file; may be empty
	Frontends []settings.Frontend // in the order of the file; may be empty
	Pools     []Pool              // sorted by name
	Tracks    []Track             // sorted by name
	VRRP      []VRRP              `json:",omitempty"` // in the order of the file
	BGP       settings.BGP
	Consul    settings.Consul
	Hooks     []settings.Hook     // in the order of the file; may be empty
	Templates []settings.Template // in the order of the file; may be empty
	AccessLog AccessLog
	Syslog    []settings.Syslog // collectors of the access log
	ACME      ACME
	Labels    settings.Labels
	Tracing   settings.Tracing
	Control   Control
	Proxy     Proxy
	Stats     Stats
	Log       Log

	// Warnings need an operator's attention, but prevent nothing. An example is an expired certificate. They are in the
	// order of the file.
	Warnings Errors

	settings   Written   // what differs from the defaults, in the order of the schema
	bundle     *Bundle   // see [Config.Bundle]
	lists      []content // of the keys that name files of networks
	damagedCAs []string  // the digests of those ClientCAs whose files have an unreadable part
	expiries   []Expiry
	slips      Errors // see [Config.Slips]

	passedOver []string // see files.passedOver

	networkFiles []networkFile

	siteFiles []string
	sites     []content // of their settings
	includes  []includeCount

	// CheckCommands repeats the checks that run a program, by pool, since the keeper does not keep Pools.
	CheckCommands map[string]settings.CheckCommand `json:",omitempty"`
}

// Node has the settings that differ between the balancers of one cluster.
type Node struct {
	Name      string     // host name unless overridden; at most 63 letters, digits, dots and dashes
	Interface string     // for VIPs that name none; empty: found from the VIP's subnet
	Priority  uint8      // 1 to 254, default 100; higher is preferred
	Advertise netip.Addr // address announced to the others; invalid: found automatically

	Priorities Priorities // by VIP group; overrides Priority

	Weight int // 0 to 1000: this balancer's share of a spread VIP's connections, relative to the others' weights
}

// Priorities are a node's priorities by VIP group.
type Priorities map[string]uint8

// String writes them as in the file.
func (p Priorities) String() string {
	var words []string
	for _, group := range slices.Sorted(maps.Keys(p)) {
		words = append(words, fmt.Sprintf("%q", fmt.Sprintf("%s=%d", group, p[group])))
	}
	return "[" + strings.Join(words, ", ") + "]"
}

// Cluster says how balancers and apps find and trust each other.
type Cluster struct {
	Join           []string       // seeds as host, host:port, address or address:port; may include the node's own address
	Gossip         netip.AddrPort // address for gossip, UDP and TCP; an invalid Addr means all addresses
	GossipKeys     [][]byte       // 16, 24 or 32 bytes each; the first one encrypts, all decrypt; nil: unencrypted
	BalancerKeys   [][]byte       // likewise for adverts, and only on balancers; nil: adverts are not authenticated
	AdvertPort     uint16         // adverts (UDP) and keeper state (TCP); default 7947
	AdvertInterval time.Duration  // 5 ms to 10 s, default 20 ms
	Apply          bool           // this balancer takes part in 'tandem apply'
	Voters         Voters         // with policy "safety", at least three
	NoProbes       bool           `json:",omitempty"` // probe_frontends is false; the default is no part of the digest that balancers compare
}

// VIP is one address that the active balancer of its group holds.
type VIP struct {
	Address   netip.Addr // unicast, never 4-in-6, without zone
	Interface string     // empty: the node's interface, or found from the subnet; the same for all VIPs of a group
	Prefix    int        // of its subnet on the interface; 0: the address has no subnet
	Label     string     // of an IPv4 address, for other programs; empty: none
	Group     string     // VIPs of one group move together; default "default"
	Preempt   bool       // the same for all VIPs of a group
	Spread    bool       // all balancers carry connections; the same for all VIPs of a group

	MAC    net.HardwareAddr `json:",omitempty"` // a virtual MAC address; nil: that of the interface
	Routes []iproute.Route  `json:",omitempty"` // are in the kernel of the balancer that has the address

	// Hook is the program that routes the address to a node, instead of ARP and NDP. It starts with an absolute path,
	// followed by arguments; nil: none. HookTimeout limits a claim or a release by the program, including repeated
	// attempts. Both are the same for all VIPs of a group.
	Hook        []string
	HookTimeout time.Duration
}

// DefaultUser runs hooks and templates that name no user.
const DefaultUser = "tandem-hook"

// Pool is a named set of backends.
type Pool struct {
	settings.Pool // how the proxy uses the backends
	Members       settings.Members
}

// HookEvents are the events that a hook can ask for. SerfEvents are those that also exist in Serf's format.
var (
	SerfEvents = []string{"member-join", "member-leave", "member-failed", "member-update", "user"}
	HookEvents = append(slices.Clone(SerfEvents),
		"backend-up", "backend-down", "pool-below-minimum", "pool-minimum-met",
		"active", "backup", "draining", "fault", "conflict", "stop", "trouble")
)

// FileWord stands for the new file's name in Template.Check.
const FileWord = "{file}"

// Track is a program that checks something that this node needs in order to serve well.
type Track struct {
	Name     string
	Command  []string // an absolute path, and arguments
	User     string   `json:",omitempty"` // empty: DefaultUser, which is no part of the digest that balancers compare
	Interval time.Duration
	Timeout  time.Duration // after that the program is killed, which counts as a failure
	Rise     int           // successes in a row until a failing track counts as well
	Fall     int           // failures in a row until a track counts as failing
	Weight   int           // subtracted from the node's fitness, which is 255 at best, while the track fails
	Groups   []string      // the VIP groups for which it counts; none: all
	OneHost  bool          `json:",omitempty"` // it is meant to fail on all balancers but one
}

// AccessLog says where and how requests are logged.
type AccessLog struct {
	File   string // an absolute path, or "stdout"; empty: no log
	Format string // "json" or "haproxy"
	Sample int    // log one of this many successful requests
}

// Control has the settings of the control process, which serves operators.
type Control struct {
	Socket      string // unix socket of the admin API; an absolute path
	SocketGroup string // group whose members may use it, besides root; empty: none
	StateDir    string // directory for members, gossip keys and timeline; an absolute path; empty: the keeper chooses

	Status      netip.AddrPort        // address of the status page and metrics; an invalid Addr means all addresses; zero: off
	StatusAllow []netip.Prefix        // networks whose clients may see them; never empty
	StatusHosts []string              // allowed host names, besides addresses, localhost and the node's name
	StatusCert  *settings.Certificate // for TLS on the status page; nil: it uses plain HTTP
	AdminTokens [][]byte              // allow orders from the page; none: it is read-only
}

// Stats has the settings for HAProxy's tools.
type Stats struct {
	settings.Statistics
	Socket      string // unix socket for HAProxy's commands; an absolute path; empty: none
	SocketGroup string // group whose members may use the socket, besides root; empty: none
}

// Proxy has the settings of the proxy process.
type Proxy struct {
	Loops      int           // event loops; 0: see limits.Processors
	MaxConn    int           // connections of each event loop; more have to wait
	TotalConn  int           // connections of all event loops together; 0: no limit
	MaxMemory  int64         // the budget in bytes; 0: half of the memory of the host or the cgroup
	PauseTime  time.Duration // how long another balancer's host may be silent and keep its connections
	OrphanTime time.Duration // how long the proxy serves without a keeper before it drains
	Timeout    time.Duration // a loop without progress for this long counts as hung
	DrainTime  time.Duration // limit for a drain: connections left after it are cut

	DrainTimeSet bool // the file sets DrainTime, so it holds also when the host shuts down
}

// Log has the settings for what the processes write to standard error.
type Log struct {
	Level slog.Level // debug, info, warn or error
}

// readConfig reads at most one byte more than the limit for a configuration.
func readConfig(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, MaxFile+1))
}

func readConfigRemedy(err error) string {
	if os.IsNotExist(err) {
		return "let 'sudo tandem init' write it, name the file with --config, " +
			"or do without one: tandem lb --vip ADDRESS --pool NAME"
	}
	return deniedRemedy(err)
}

// Parse checks a configuration in memory. name is used in errors and in [Config.Path]; readFile reads the key files.
// The error is of type [Errors].
func Parse(name string, data []byte, readFile func(string) ([]byte, error)) (*Config, error) {
	cfg, err := parseWithSlips(name, data, withoutFolders(readFile))
	if err == nil {
		err = cfg.Slips()
	}
	if err != nil {
		return nil, err
	}
	return cfg, nil
}

// parseWithSlips is [Parse], but makes warnings of the slips if there are no other errors.
func parseWithSlips(name string, data []byte, from reader) (*Config, error) {
	root, _, errs := readTree(name, data)
	c := &checker{errs: errs, read: from.read, list: from.list}
	if root == nil {
		return nil, c.sorted()
	}
	c.include(name, root)
	cfg := c.config(name, root)
	for _, s := range c.sites {
		cfg.siteFiles, cfg.sites = append(cfg.siteFiles, s.file), append(cfg.sites, content{Key: s.key(), Sum: s.sum})
	}
	cfg.includes = c.includes
	if err := c.sorted(); err != nil {
		return nil, err
	}
	cfg.slips = inFileOrder(c.slips)
	cfg.Warnings = append(cfg.Warnings, cfg.slips...)
	return cfg, nil
}

// config binds and checks a whole tree. Its result is valid only if it added no errors to c.errs.
func (c *checker) config(path string, root *node) *Config {
	raw := c.bind(root)
	c.check(path, raw)
	c.findSlips(raw)
	c.cfg.settings = c.written(raw)
	return c.cfg
}

func (c *checker) bind(root *node) *rawConfig {
	raw := new(rawConfig)
	c.fill(raw, root, "")
	for _, f := range raw.Frontend {
		c.arrangeSites(f)
	}
	return raw
}

func (c *checker) written(raw *rawConfig) Written {
	return append(settingsOf(raw), settingsOfSites(c.sites)...)
}
