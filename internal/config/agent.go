package config

import (
	"cmp"
	"crypto/ed25519"
	"crypto/tls"
	_ "embed"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/check"
)

// Agent is a checked configuration of an agent, as [Config] is one of a balancer. [LoadAgent] and [ParseAgent] return
// it only when it is complete.
type Agent struct {
	Path string // the file that it was read from; empty if there were only flags

	Name      string            // of the member; default: the host name, a dash and the first app's port
	Tags      map[string]string // announced to the cluster
	Socket    string            // unix socket for the app, an absolute path; empty: none
	DrainTime time.Duration     // the longest wait for balancers before the apps are stopped
	VIPs      []netip.Addr      // VIPs that this host has as well, for packets that balancers forward to it

	Join      []string            // seeds, as Cluster.Join
	Gossip    netip.AddrPort      // address for gossip; the zero AddrPort means port 7946 on all addresses, or a free port
	Advertise netip.Addr          // address announced to the others; invalid: found automatically
	Keys      [][]byte            // gossip keys; the first one encrypts, all decrypt; nil: unencrypted
	Balancers []ed25519.PublicKey // public keys of the balancers, from the file of the gossip keys
	Keyring   string              // file that keeps rotated gossip keys; empty: none
	Snapshot  string              // file with the last known members; empty: none

	Apps      []App     // in the order of the file; at least one, unless Docker is used
	Processes []Process // in the order of the file
	Docker    Docker
	Log       AgentLog
	Syslog    Syslog
	Witness   Witness

	Warnings Errors // need attention, but prevent nothing
}

// App is one app that an agent announces.
type App struct {
	Pool    string
	Port    uint16     // where the app listens
	Addr    netip.Addr // where balancers reach it; invalid: the address that the agent uses for gossip
	Weight  int        // 1 to 256; 0: the default of the pool
	Process string     // name of a member of Agent.Processes; empty: the agent does not run it
	Check   settings.Check
}

// Process is one program that an agent runs.
type Process struct {
	Name        string
	Command     []string        // program and arguments
	Directory   string          // empty: the agent's own directory
	Env         []string        // KEY=VALUE, in addition to the agent's own environment
	After       []string        // other processes that must be ready before this one starts
	Ready       *settings.Check // for a process without an app; nil: it is ready as soon as it has started
	ReadyPort   uint16          // port that Ready checks on 127.0.0.1
	Restart     Restart
	Limit       int           // restarts in a row after runs that were shorter than MaxBackoff; 0: no limit
	MinBackoff  time.Duration // pause before the first restart; it doubles up to MaxBackoff
	MaxBackoff  time.Duration
	StopTimeout time.Duration // from SIGTERM to SIGKILL
}

// Restart says when a process that has ended is restarted.
type Restart string

// The restart policies.
const (
	RestartAlways    Restart = "always"
	RestartOnFailure Restart = "on-failure" // unless its exit code is 0
	RestartNever     Restart = "never"
)

// AgentLog says what happens to the output of processes.
type AgentLog struct {
	Prefix       string // "auto", "always" or "never"
	MaxLine      int    // bytes; a longer line is split
	Keep         int    // bytes of the newest lines to keep for tandem logs
	ReadByAnyone bool   // tandem logs may read them even if gossip is not encrypted or the balancer cannot prove its identity
}

// Syslog is the collector that receives the lines.
type Syslog struct {
	Network string // "udp", "tcp" or "tls"; empty: none
	Address string // host and port

	CAs         []byte               // PEM; authorities for the collector's certificate; nil: those that the system trusts
	Certificate settings.Certificate // the agent's certificate for the collector; empty: none
	Facility    int                  // 0 to 23, RFC 5424, 6.2.1
	Buffer      int                  // bytes of lines that wait while the collector does not accept them; beyond that, the oldest are dropped
}

// The raw types of the agent's file. agent-reference.toml explains the same keys to users.

type rawAgent struct {
	Agent   rawSelf                `toml:"agent"`
	Cluster rawMembership          `toml:"cluster"`
	App     []*rawApp              `toml:"app" max:"16"`
	Process map[string]*rawProcess `toml:"process" max:"32"`
	Docker  rawDocker              `toml:"docker"`
	Log     rawLog                 `toml:"log"`
	Syslog  rawSyslog              `toml:"syslog"`
	Witness rawWitness             `toml:"witness"`
}

type rawSelf struct {
	table
	Name      text     `toml:"name"`
	Tags      list     `toml:"tags" max:"16"`
	Socket    text     `toml:"socket"`
	DrainTime duration `toml:"drain_time" default:"20s" min:"0s" max:"24h"`
	VIPs      list     `toml:"vips" max:"16"`
}

type rawMembership struct {
	table
	Join          list `toml:"join" max:"64"`
	Gossip        text `toml:"gossip"`
	Advertise     text `toml:"advertise"`
	GossipKeyFile text `toml:"gossip_key_file"`
	Keyring       text `toml:"keyring"`
	Snapshot      text `toml:"snapshot"`
}

type rawApp struct {
	table
	Pool    text        `toml:"pool" need:"web"`
	Port    number      `toml:"port" need:"3000" min:"1" max:"65535"`
	Addr    text        `toml:"addr"`
	Weight  number      `toml:"weight" min:"1" max:"256"`
	Process text        `toml:"process"`
	Check   rawAppCheck `toml:"check"`
}

// rawAppCheck is the check of an app, which uses the app's own port.
type rawAppCheck struct {
	rawCheck
	Protocol   text    `toml:"protocol" default:"http1" oneof:"http1,h2"`
	TLS        boolean `toml:"tls"`
	ServerName text    `toml:"server_name"`
	CAFile     text    `toml:"ca_file"`
	Verify     boolean `toml:"verify" default:"true"`
}

type rawProcess struct {
	table
	Command      list     `toml:"command" need:"node" max:"1000"`
	Directory    text     `toml:"directory"`
	Env          list     `toml:"env" max:"1000"`
	After        list     `toml:"after" max:"32"`
	Restart      text     `toml:"restart" default:"always" oneof:"always,on-failure,never"`
	RestartLimit number   `toml:"restart_limit" default:"0" min:"0" max:"1000000"`
	MinBackoff   duration `toml:"min_backoff" default:"100ms" min:"10ms" max:"10s"`
	MaxBackoff   duration `toml:"max_backoff" default:"30s" min:"10s" max:"24h"`
	StopTimeout  duration `toml:"stop_timeout" default:"10s" min:"10ms" max:"24h"`
	Ready        rawReady `toml:"ready"`
}

type rawReady struct {
	table
	Port    number   `toml:"port" min:"1" max:"65535"`
	HTTP    text     `toml:"http"`
	Timeout duration `toml:"timeout" default:"1s" min:"10ms" max:"1m"`
}

type rawLog struct {
	table
	Prefix       text    `toml:"prefix" default:"auto" oneof:"auto,always,never"`
	MaxLineBytes number  `toml:"max_line_bytes" default:"16384" min:"256" max:"32768"`
	KeepBytes    number  `toml:"keep_bytes" default:"262144" min:"4096" max:"67108864"`
	ReadByAnyone boolean `toml:"read_by_anyone" default:"false"`
}

type rawSyslog struct {
	table
	To          text   `toml:"to"`
	CAFile      text   `toml:"ca_file"`
	CertFile    text   `toml:"cert_file"`
	KeyFile     text   `toml:"key_file"`
	Facility    text   `toml:"facility" default:"user" oneof:"user,daemon,local0,local1,local2,local3,local4,local5,local6,local7"`
	BufferBytes number `toml:"buffer_bytes" default:"1048576" min:"4096" max:"67108864"`
}

// AgentReference is an agent's file that holds and explains every key. It parses, given the key file it names.
//
//go:embed agent-reference.toml
var AgentReference string

// AgentFlags are an agent's command-line flags, as the user typed them; empty means not given. A flag overrides the
// file's key.
type AgentFlags struct {
	Pools, Ports, Weights, Checks []string // --pool, --port, --weight, --check; the nth values of each belong together, a single value applies to all

	Name, Socket, DrainTime                             string
	Tags, Join                                          []string
	Gossip, Advertise, GossipKeyFile, Keyring, Snapshot string
	Prefix, Syslog                                      string
	Docker                                              string // the engine's socket
	IgnoreTraefik                                       bool

	// These apply to every app given by flags.
	Addr, CheckInterval, CheckTimeout, Rise, Fall string
	CheckServerName, CheckCAFile                  string
	CheckTLS                                      bool

	// Command is the command after --. It becomes the process called app. The fields below apply to that process.
	Command                            []string
	Restart, RestartLimit, StopTimeout string
}

// LoadAgent checks the file at path, if path is not empty, together with the flags, and reads the named key file. The
// error is of type [Errors].
func LoadAgent(path string, f AgentFlags) (*Agent, error) { return new(agentChecker).load(path, f) }

// CheckAgent is LoadAgent for a caller that starts no agent. The certificate files of [syslog] may be installed
// later, or be readable only by the agent's user, so problems with them are warnings.
func CheckAgent(path string) (*Agent, error) {
	return (&agentChecker{checkOnly: true}).load(path, AgentFlags{})
}

func (c *agentChecker) load(path string, f AgentFlags) (*Agent, error) {
	c.read = readKeyFile
	if path == "" {
		return c.parse("", nil, f)
	}
	data, err := readConfig(path)
	if err != nil {
		remedy := deniedRemedy(err)
		if errors.Is(err, fs.ErrNotExist) {
			remedy = "check the name; 'sudo tandem init --invite --app-port PORT' on a balancer prints the command that writes it"
		}
		return nil, Errors{{File: path, Msg: "cannot read the agent's configuration: " + withoutPath(err).Error(), Remedy: remedy}}
	}
	c.dir = filepath.Dir(path)
	return c.parse(path, data, f)
}

// ParseAgent checks a configuration held in memory, as [Parse] does.
func ParseAgent(name string, data []byte, readFile func(string) ([]byte, error)) (*Agent, error) {
	return (&agentChecker{read: readFile}).parse(name, data, AgentFlags{})
}

func (c *agentChecker) parse(path string, data []byte, f AgentFlags) (*Agent, error) {
	root := newTable(whole("flags"))
	if data != nil {
		if root, _, c.errs = readTree(path, data); root == nil {
			return nil, c.sorted()
		}
	}
	f.put(c, root)
	var raw rawAgent
	c.fill(&raw, root, "")
	a := c.agent(path, &raw)
	if err := c.sorted(); err != nil {
		return nil, err
	}
	a.Warnings = c.warnings
	return a, nil
}

// put adds the flags to the tree of the file.
func (f *AgentFlags) put(c *agentChecker, root *node) {
	agent, cluster := root.sub("agent"), root.sub("cluster")
	agent.flag("name", "--name", kindText, f.Name)
	agent.flag("socket", "--socket", kindText, f.Socket)
	agent.flag("drain_time", "--drain-time", kindText, f.DrainTime)
	agent.flags("tags", "--tag", f.Tags)
	cluster.flags("join", "--join", f.Join)
	cluster.flag("gossip", "--gossip", kindText, f.Gossip)
	cluster.flag("advertise", "--advertise", kindText, f.Advertise)
	cluster.flag("gossip_key_file", "--gossip-key-file", kindText, f.GossipKeyFile)
	cluster.flag("keyring", "--keyring", kindText, f.Keyring)
	cluster.flag("snapshot", "--snapshot", kindText, f.Snapshot)
	root.sub("log").flag("prefix", "--prefix", kindText, f.Prefix)
	root.sub("syslog").flag("to", "--syslog", kindText, f.Syslog)
	root.sub("docker").flag("socket", "--docker", kindText, f.Docker)
	if f.IgnoreTraefik {
		root.sub("docker").flag("ignore_traefik", "--ignore-traefik", kindBool, "true")
	}
	f.command(c, root)
	f.apps(c, root)
}

// command turns the command after -- into a process. The flags about processes apply to it.
func (f *AgentFlags) command(c *agentChecker, root *node) {
	if len(f.Command) == 0 {
		for flag, value := range map[string]string{"--restart": f.Restart, "--restart-limit": f.RestartLimit, "--stop-timeout": f.StopTimeout} {
			if value != "" {
				c.add(flagValue(flag, kindText, value).at, "is for the command after --, and there is none", "for a process in the file, set it in the file")
			}
		}
		return
	}
	processes := root.sub("process")
	if earlier := processes.fields[mainProcess]; earlier != nil {
		c.add(earlier.key, "there is a command after --, too, which is the process called app", "give this one another name, or leave out the command")
		return
	}
	p := newTable(whole("--"))
	p.flags("command", "--", f.Command)
	p.flag("restart", "--restart", kindText, f.Restart)
	p.flag("restart_limit", "--restart-limit", kindNumber, f.RestartLimit)
	p.flag("stop_timeout", "--stop-timeout", kindText, f.StopTimeout)
	processes.put(mainProcess, p)
}

// apps creates an [[app]] for each --port. The first --pool belongs to the first --port, and so on; a single one
// applies to all. The same holds for --weight and --check.
func (f *AgentFlags) apps(c *agentChecker, root *node) {
	if len(f.Pools)+len(f.Ports) == 0 {
		for _, flag := range [][2]string{
			{"--addr", f.Addr},
			{"--weight", first(f.Weights)},
			{"--check", first(f.Checks)},
		} {
			if flag[1] != "" {
				c.add(flagValue(flag[0], kindText, flag[1]).at, "is for an app given by --pool and --port, and there is none", "for an app in the file, set it in the file")
			}
		}
		for _, flag := range [][2]string{
			{"--check-interval", f.CheckInterval},
			{"--check-timeout", f.CheckTimeout},
			{"--check-tls", map[bool]string{true: "true"}[f.CheckTLS]},
			{"--check-server-name", f.CheckServerName},
			{"--check-ca-file", f.CheckCAFile},
			{"--rise", f.Rise},
			{"--fall", f.Fall},
		} {
			if flag[1] != "" { // no error, since the agents of released services start with such flags
				c.warn(flagValue(flag[0], kindText, flag[1]).at, "has no effect: it is for an app given by --pool and --port", "for an app in the file, set it in the file")
			}
		}
		return
	}
	if earlier := root.fields["app"]; earlier != nil {
		c.add(earlier.key, "apps are given by the flags --pool and --port, too", "give them in one place")
		return
	}
	switch {
	case len(f.Ports) == 0:
		c.add(whole("--port"), "is required with --pool", "say where the app listens: --port 3000")
	case len(f.Pools) == 0:
		c.add(whole("--pool"), "is required with --port", "say which pool the app serves: --pool web")
	}
	if len(c.errs) > 0 {
		c.partial = true
		return
	}
	for flag, values := range map[string][]string{"--pool": f.Pools, "--weight": f.Weights, "--check": f.Checks} {
		if n := len(values); n > 1 && n != len(f.Ports) {
			c.add(whole(flag), fmt.Sprintf("is given %d times, but the number of --port flags is %d", n, len(f.Ports)), "give it once for all ports, or once for each, in the same order")
			c.partial = true
		}
	}
	at := whole("flags")
	apps := &node{kind: kindList, headers: true, key: at, at: at}
	for i := range f.Ports {
		app, check := newTable(at), newTable(at)
		app.flag("pool", "--pool", kindText, nthOrOnly(f.Pools, i))
		app.flag("port", "--port", kindNumber, nthOrOnly(f.Ports, i))
		app.flag("weight", "--weight", kindNumber, nthOrOnly(f.Weights, i))
		app.flag("addr", "--addr", kindText, f.Addr)
		if path := nthOrOnly(f.Checks, i); path != "tcp" {
			check.flag("http", "--check", kindText, path)
		}
		check.flag("interval", "--check-interval", kindText, f.CheckInterval)
		check.flag("timeout", "--check-timeout", kindText, f.CheckTimeout)
		if f.CheckTLS {
			check.flag("tls", "--check-tls", kindBool, "true")
		}
		check.flag("server_name", "--check-server-name", kindText, f.CheckServerName)
		check.flag("ca_file", "--check-ca-file", kindText, f.CheckCAFile)
		check.flag("rise", "--rise", kindNumber, f.Rise)
		check.flag("fall", "--fall", kindNumber, f.Fall)
		app.put("check", check)
		apps.items = append(apps.items, app)
	}
	root.put("app", apps)
}

func first(values []string) string { return nthOrOnly(values, 0) }

// nthOrOnly returns the i-th value, or the only one.
func nthOrOnly(values []string, i int) string {
	switch {
	case len(values) == 1:
		return values[0]
	case i < len(values):
		return values[i]
	}
	return ""
}

// sub returns the table called name, and creates it if necessary. If the file has another value there, the binder
// refuses it later.
func (n *node) sub(name string) *node {
	if child, ok := n.fields[name]; ok {
		if child.kind != kindTable {
			return newTable(child.at)
		}
		return child
	}
	child := newTable(whole("flags"))
	n.put(name, child)
	return child
}

// agentChecker turns an agent's raw values into checked ones.
type agentChecker struct {
	files
	dir       string // start of relative paths in the file
	checkOnly bool   // see CheckAgent
}

func (c *agentChecker) agent(path string, raw *rawAgent) *Agent {
	a := &Agent{
		Path: path, DrainTime: raw.Agent.DrainTime.V, Tags: map[string]string{},
		Log:    AgentLog{Prefix: raw.Log.Prefix.V, MaxLine: raw.Log.MaxLineBytes.V, Keep: raw.Log.KeepBytes.V, ReadByAnyone: raw.Log.ReadByAnyone.V},
		Syslog: c.syslog(&raw.Syslog), Docker: c.docker(&raw.Docker),
	}
	for _, t := range raw.Agent.VIPs.V {
		if v, ok := c.unicast(t); ok {
			a.VIPs = append(a.VIPs, v)
		}
	}
	for _, tag := range c.tags(raw.Agent.Tags) {
		if _, twice := a.Tags[tag[0]]; twice {
			c.add(raw.Agent.Tags.At, fmt.Sprintf("the tag %q is given twice", tag[0]), "give it once")
		}
		a.Tags[tag[0]] = tag[1]
	}
	if raw.Agent.Socket.Set {
		a.Socket = c.socket(raw.Agent.Socket)
	}
	c.membership(a, &raw.Cluster)
	witnessKey := raw.Witness.KeyFile
	witnessKey.V = c.absPath(witnessKey)
	a.Witness = c.witness(witnessKey, raw.Witness.Votes)
	c.processes(a, raw)
	c.apps(a, raw)
	a.Name = c.memberName(raw.Agent.Name, a.Apps)
	return a
}

// memberName returns the given name, or a default that lets several agents run on one host.
func (c *agentChecker) memberName(t text, apps []App) string {
	if t.Set {
		c.name(t, "the member's name")
		if !t.Bad && strings.Contains(t.V, ":") {
			c.add(t.At, fmt.Sprintf("the member's name cannot be %q", t.V), "leave out the colon: it separates the name and the port of an app")
		}
		return t.V
	}
	host, err := os.Hostname()
	if err != nil {
		c.add(whole("--name"), fmt.Sprintf("is needed: this machine's host name cannot be found: %v", err), "give it: --name web1")
		return ""
	}
	if len(apps) == 0 {
		return host
	}
	return fmt.Sprintf("%s-%d", host, apps[0].Port)
}

func (c *agentChecker) membership(a *Agent, raw *rawMembership) {
	a.Join = c.seeds(raw.Join)
	if t := raw.Gossip; t.Set && !t.Bad {
		if ap, err := netip.ParseAddrPort(t.V); err == nil && ap.Port() == 0 {
			a.Gossip = ap // the kernel chooses a port
		} else {
			a.Gossip, _ = c.listen(t)
		}
	}
	a.Advertise = c.host(raw.Advertise)
	key := raw.GossipKeyFile
	key.V = c.absPath(key)
	a.Keys, a.Balancers = c.keysAndPublic(key)
	a.Keyring, a.Snapshot = c.absPath(raw.Keyring), c.absPath(raw.Snapshot)
}

// absPath returns an absolute path. A path in a file may be relative to that file.
func (c *agentChecker) absPath(t text) string {
	if !t.Set || t.Bad || t.At.line == 0 || filepath.IsAbs(t.V) {
		return t.V
	}
	return filepath.Join(c.dir, t.V)
}

func (c *agentChecker) apps(a *Agent, raw *rawAgent) {
	type served struct {
		pool string
		port int
	}
	seen := map[served]position{}
	for _, r := range raw.App {
		if !r.Pool.Bad {
			c.name(r.Pool, "the pool's name")
		}
		app := App{Pool: r.Pool.V, Port: uint16(r.Port.V), Addr: c.host(r.Addr), Weight: r.Weight.V, Check: c.appCheck(&r.Check)}
		if !r.Port.Bad && !r.Pool.Bad {
			reportDuplicate(&c.report, seen, served{app.Pool, r.Port.V}, r.Port.At, fmt.Sprintf("port %d for pool %s", app.Port, app.Pool))
		}
		switch {
		case !r.Process.Set:
			if raw.Process[mainProcess] != nil {
				app.Process = mainProcess
			}
		case raw.Process[r.Process.V] == nil && !r.Process.Bad && !c.partial:
			c.add(r.Process.At, fmt.Sprintf("there is no process %q", r.Process.V), didYouMean(r.Process.V, processNames(a)))
		default:
			app.Process = r.Process.V
		}
		a.Apps = append(a.Apps, app)
	}
	if len(raw.App) == 0 && a.Docker.Socket == "" && !c.partial {
		c.add(whole(cmp.Or(a.Path, "flags")), "names no app to announce",
			"add [[app]] with pool and port, or give --pool and --port; or --docker for containers; "+
				"or run 'sudo tandem init --invite --app-port PORT' on a balancer")
	}
}

func processNames(a *Agent) []string {
	var names []string
	for _, p := range a.Processes {
		names = append(names, p.Name)
	}
	return names
}

// mainProcess is the process of the command after --. Apps that name no process belong to it.
const mainProcess = "app"

func (c *agentChecker) processes(a *Agent, raw *rawAgent) {
	names := slices.SortedFunc(maps.Keys(raw.Process), func(x, y string) int {
		p, q := raw.Process[x].Key, raw.Process[y].Key
		return cmp.Or(cmp.Compare(p.line, q.line), cmp.Compare(p.offset, q.offset), cmp.Compare(x, y))
	})
	for _, name := range names {
		r := raw.Process[name]
		c.name(text{V: name, Set: true, At: r.Key}, "the process's name")
		a.Processes = append(a.Processes, c.process(name, r))
	}
	for _, p := range a.Processes {
		r := raw.Process[p.Name]
		for i, name := range p.After {
			at := r.After.V[i].At
			switch {
			case raw.Process[name] == nil && !c.partial:
				c.add(at, fmt.Sprintf("there is no process %q", name), didYouMean(name, names))
			case waitsFor(a, name, p.Name, len(names)):
				c.add(at, fmt.Sprintf("%s and %s wait for each other", p.Name, name), "leave one of them out of after")
			}
		}
	}
}

// waitsFor reports whether the process name is started after the process other, or is it.
func waitsFor(a *Agent, name, other string, depth int) bool {
	if name == other {
		return true
	}
	i := slices.IndexFunc(a.Processes, func(p Process) bool { return p.Name == name })
	return depth > 0 && i >= 0 && slices.ContainsFunc(a.Processes[i].After, func(before string) bool {
		return waitsFor(a, before, other, depth-1)
	})
}

func (c *agentChecker) process(name string, r *rawProcess) Process {
	p := Process{
		Name: name, Directory: c.directory(r.Directory), Restart: Restart(r.Restart.V), Limit: r.RestartLimit.V,
		MinBackoff: r.MinBackoff.V, MaxBackoff: r.MaxBackoff.V, StopTimeout: r.StopTimeout.V,
		Command: words(r.Command), After: words(r.After), Env: words(r.Env),
	}
	if r.Command.Set && !r.Command.Bad && len(p.Command) == 0 {
		c.add(r.Command.At, "the command is empty", `for example: command = ["node", "server.js"]`)
	}
	for _, t := range r.Env.V {
		if key, _, ok := strings.Cut(t.V, "="); !ok || key == "" {
			c.add(t.At, "this is not an environment variable", `write "KEY=VALUE"`)
		}
	}
	p.Ready, p.ReadyPort = c.ready(&r.Ready)
	return p
}

func (c *agentChecker) ready(r *rawReady) (*settings.Check, uint16) {
	if !r.Port.Set {
		if r.HTTP.Set {
			c.add(r.HTTP.At, "a readiness check needs a port", "add port = 3000")
		}
		return nil, 0
	}
	ch := &settings.Check{Kind: check.TCP, Timeout: r.Timeout.V}
	if r.HTTP.Set {
		ch.Kind, ch.Path = check.HTTP, c.checkPath(r.HTTP)
	}
	return ch, uint16(r.Port.V)
}

// facilities of RFC 5424, 6.2.1, table 1.
var facilities = map[string]int{
	"user": 1, "daemon": 3,
	"local0": 16, "local1": 17, "local2": 18, "local3": 19, "local4": 20, "local5": 21, "local6": 22, "local7": 23,
}

// syslogPorts are the default ports: RFC 5426, 3.3; RFC 6587, 3.2 (which has no port for TCP; rsyslog and others use
// that of UDP); RFC 5425, 4.1.
var syslogPorts = map[string]string{"udp": "514", "tcp": "514", "tls": "6514"}

func (c *agentChecker) syslog(r *rawSyslog) Syslog {
	s := Syslog{
		Facility: facilities[r.Facility.V], Buffer: r.BufferBytes.V,
	}
	if r.To.Set && !r.To.Bad {
		network, address, _ := strings.Cut(r.To.V, "://")
		port, known := syslogPorts[network]
		switch {
		case !known || !isSeed(address):
			c.add(r.To.At, fmt.Sprintf("%q is not the address of a syslog collector", r.To.V), `for example "tls://logs.example.com:6514", "tcp://10.0.0.5:514" or "udp://10.0.0.5:514"`)
		default:
			s.Network, s.Address = network, withPort(address, port)
		}
	}
	for _, t := range []text{r.CAFile, r.CertFile, r.KeyFile} {
		if t.Set && !t.Bad && s.Network != "tls" && !r.To.Bad {
			c.add(t.At, "certificates are used only with a tls:// collector", `write to = "tls://…", or leave this out`)
		}
	}
	if r.CertFile.Set != r.KeyFile.Set {
		at := r.CertFile.At
		if r.KeyFile.Set {
			at = r.KeyFile.At
		}
		c.add(at, "cert_file and key_file must be given together", "give both, or none")
	}
	if s.Network != "tls" {
		return s
	}
	before, ca := len(c.errs), r.CAFile
	ca.V = c.absPath(ca)
	s.CAs = c.caCerts(ca)
	if r.CertFile.Set && r.KeyFile.Set && !r.CertFile.Bad && !r.KeyFile.Bad {
		s.Certificate = c.clientCertificate(r.CertFile, r.KeyFile)
	}
	if c.checkOnly {
		for _, e := range c.errs[before:] {
			e.Msg += " (the agent will not start like this)"
			c.warnings = append(c.warnings, e)
		}
		c.errs = c.errs[:before]
	}
	return s
}

// clientCertificate reads the agent's certificate for the collector. Other users may be able to read its key, since agents run as
// all kinds of users.
func (c *agentChecker) clientCertificate(certFile, keyFile text) (cert settings.Certificate) {
	for _, f := range []struct {
		text
		to *[]byte
	}{{certFile, &cert.Chain}, {keyFile, (*[]byte)(&cert.Key)}} {
		name := c.absPath(f.text)
		data, err := c.text(name)
		if err != nil && !errors.Is(err, errTooOpen) {
			c.add(f.At, fmt.Sprintf("cannot read %s: %v", name, withoutPath(err)), deniedRemedy(err))
			return settings.Certificate{}
		}
		blocks, _ := pemBlocks(data[:min(len(data), maxPEMFile)])
		for _, b := range blocks {
			*f.to = append(*f.to, pem.EncodeToMemory(b)...)
		}
	}
	if _, err := tls.X509KeyPair(cert.Chain, cert.Key); err != nil {
		c.add(certFile.At, fmt.Sprintf("cert_file and key_file: %s", strings.TrimPrefix(err.Error(), "tls: ")), "both are PEM files, and the key has no passphrase")
		return settings.Certificate{}
	}
	return cert
}

// withPort adds the port to a seed that has none.
func withPort(seed, port string) string {
	if a, err := netip.ParseAddr(seed); err == nil {
		if a.Is6() {
			return "[" + seed + "]:" + port
		}
		return seed + ":" + port
	}
	if strings.Contains(seed, ":") {
		return seed
	}
	return seed + ":" + port
}
