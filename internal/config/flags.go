package config

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"unicode/utf8"
)

// Overrides are the flags that may be used with a file, because they differ between balancers. Empty means not given.
type Overrides struct {
	Name      string // --name
	Interface string // --interface
	Priority  string // --priority
	Advertise string // --advertise
	LogLevel  string // --log-level
}

// Flags describe a whole configuration without a file, as in
//
//	tandem lb --vip 192.168.42.42 --join A,B --listen :80 --pool web
//
// The values are strings as the user typed them, so that an error can point into them. Empty means not given, which
// selects the file's default.
type Flags struct {
	VIPs            []string // --vip
	Join            []string // --join
	Listen          []string // --listen, default ":80"
	Pool            string   // --pool, required
	Backends        []string // --backend, static ones
	Check           string   // --check: "tcp" (the default) or the path of an HTTP check
	Gossip          string   // --gossip
	GossipKeyFile   string   // --gossip-key-file
	BalancerKeyFile string   // --balancer-key-file
	AdvertPort      string   // --advert-port
	AdvertInterval  string   // --advert-interval
	Socket          string   // --socket
	StateDir        string   // --state
	Status          string   // --status
	Overrides
}

// FromFlags checks a configuration given only by flags, and applies its Overrides. The error is of type [Errors].
func FromFlags(f Flags) (*Config, error) {
	c := &checker{read: readKeyFile, list: withoutFolders(nil).list}
	if f.Pool == "" && !f.addressOnly() {
		c.add(whole("--pool"), "is needed where there is no configuration file", "write one with 'tandem init', name it with --config, or name the pool that the apps join: --pool web")
		f.Pool = "unnamed"
	}
	cfg := c.config("", f.tree())
	cfg.Node, cfg.Log = c.nodeFor(f.Overrides), c.logFor(f.Overrides)
	if err := c.sorted(); err != nil {
		return nil, err
	}
	return cfg, nil
}

// Apply fills c.Node: first from the file's [node.NAME] table, where NAME is o.Name or the host name, and then from o.
// Call it once after [Load]. The error is of type [Errors].
func (c *Config) Apply(o Overrides) error {
	ch := checker{cfg: c}
	node, log := ch.nodeFor(o), ch.logFor(o)
	if err := ch.sorted(); err != nil {
		return err
	}
	c.Node, c.Log = node, log
	return nil
}

// nodeFor returns the settings of this machine.
func (c *checker) nodeFor(o Overrides) Node {
	name := text{V: o.Name, Set: true, At: flagValue("--name", kindText, o.Name).at}
	if o.Name == "" {
		var err error
		if name.V, err = os.Hostname(); err != nil {
			c.add(whole("--name"), fmt.Sprintf("is needed: this machine's host name cannot be found: %v", err), "give it: --name lb1")
			return Node{}
		}
		name.At = whole("--name")
	}
	c.name(name, "this node's name")

	flags := newTable(whole("flags"))
	flags.flag("interface", "--interface", kindText, o.Interface)
	flags.flag("priority", "--priority", kindNumber, o.Priority)
	flags.flag("advertise", "--advertise", kindText, o.Advertise)
	var raw rawNode
	c.fill(&raw, flags, "node")
	fromFlags := c.node(name.V, &raw)

	node, ok := c.cfg.Nodes[name.V]
	if !ok {
		return fromFlags
	}
	if raw.Interface.Set {
		node.Interface = fromFlags.Interface
	}
	if raw.Priority.Set {
		node.Priority = fromFlags.Priority
	}
	if raw.Advertise.Set {
		node.Advertise = fromFlags.Advertise
	}
	return node
}

// Misnamed returns the [node.NAME] table that was probably meant for this node but does not apply, since NAME has
// another case or lacks the domain; "" if there is none.
func (c *Config) Misnamed() string {
	if _, applies := c.Nodes[c.Node.Name]; applies {
		return ""
	}
	host := func(name string) string {
		first, _, _ := strings.Cut(name, ".")
		return strings.ToLower(first)
	}
	for _, name := range slices.Sorted(maps.Keys(c.Nodes)) {
		if host(name) == host(c.Node.Name) {
			return name
		}
	}
	return ""
}

// logFor returns the log's settings. The flag overrides the file.
func (c *checker) logFor(o Overrides) Log {
	flags := newTable(whole("flags"))
	flags.flag("level", "--log-level", kindText, strings.ToLower(o.LogLevel))
	var raw rawLogging
	c.fill(&raw, flags, "log")
	if !raw.Level.Set {
		return c.cfg.Log
	}
	return Log{Level: level(raw.Level)}
}

// addressOnly reports whether the VIP is for another service on this host.
func (f *Flags) addressOnly() bool {
	return len(f.VIPs) > 0 && f.Pool == "" && len(f.Listen)+len(f.Backends) == 0 && f.Check == ""
}

// tree returns the tree of a file with the same content.
func (f *Flags) tree() *node {
	at := whole("flags")
	cluster, control := newTable(at), newTable(at)
	cluster.flags("join", "--join", f.Join)
	cluster.flag("gossip", "--gossip", kindText, f.Gossip)
	cluster.flag("gossip_key_file", "--gossip-key-file", kindText, f.GossipKeyFile)
	cluster.flag("balancer_key_file", "--balancer-key-file", kindText, f.BalancerKeyFile)
	cluster.flag("advert_port", "--advert-port", kindNumber, f.AdvertPort)
	cluster.flag("advert_interval", "--advert-interval", kindText, f.AdvertInterval)
	control.flag("socket", "--socket", kindText, f.Socket)
	control.flag("state_dir", "--state", kindText, f.StateDir)
	control.flag("status", "--status", kindText, f.Status)

	vips := &node{kind: kindList, headers: true, key: at, at: at}
	for _, address := range f.VIPs {
		vip := newTable(at)
		vip.put("address", flagValue("--vip", kindText, address))
		vips.items = append(vips.items, vip)
	}
	listens := f.Listen
	if len(listens) == 0 {
		listens = []string{":80"}
	}
	frontends := &node{kind: kindList, headers: true, key: at, at: at}
	for _, listen := range listens {
		frontend := newTable(at)
		frontend.put("listen", flagValue("--listen", kindText, listen))
		frontend.put("pool", flagValue("--pool", kindText, f.Pool))
		frontends.items = append(frontends.items, frontend)
	}

	root, pools := newTable(at), newTable(at)
	root.put("cluster", cluster)
	root.put("control", control)
	root.put("vip", vips)
	if f.addressOnly() {
		return root
	}
	pool := newTable(flagValue("--pool", kindText, f.Pool).at)
	pool.flags("backends", "--backend", f.Backends)
	if f.Check != "" && f.Check != "tcp" {
		check := newTable(at)
		check.put("http", flagValue("--check", kindText, f.Check))
		pool.put("check", check)
	}
	pools.put(f.Pool, pool)
	root.put("frontend", frontends)
	root.put("pool", pools)
	return root
}

// flagValue is a value that was given as a flag.
func flagValue(flag string, k kind, value string) *node {
	at := position{src: &source{file: flag, flag: &flagText{
		col: utf8.RuneCountInString(flag) + 2, width: max(1, utf8.RuneCountInString(value)), text: printable(flag + " " + value),
	}}}
	return &node{kind: k, text: value, key: at, at: at}
}

// flag sets a key to a flag's value, if the flag was given.
func (n *node) flag(key, flag string, k kind, value string) {
	if value != "" {
		n.put(key, flagValue(flag, k, value))
	}
}

// flags sets a key to the values of a repeatable flag.
func (n *node) flags(key, flag string, values []string) {
	if len(values) == 0 {
		return
	}
	list := &node{kind: kindList, key: whole(flag), at: whole(flag)}
	for _, v := range values {
		list.items = append(list.items, flagValue(flag, kindText, v))
	}
	n.put(key, list)
}
