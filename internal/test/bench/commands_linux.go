package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/databases"
	"github.com/tandem-lb/tandem/internal/test/kit"
	"github.com/tandem-lb/tandem/internal/test/sessions"
)

// A subcommand is one benchmark.
type subcommand struct {
	name       string
	flags      string  // the names of its flags: see options.flagSet
	defaults   options // its lists are also the values that their flags accept
	peers      []string
	needs      func(options) error                // checks this machine before Tandem is built; may be nil
	setUp      func(o options, work string) error // adds to the run's folder, outside the lab; may be nil
	run        runFunc
	outsideLab bool
}

// A runFunc measures and prints the report. When ctx ends, it must return with the results so far.
type runFunc func(ctx context.Context, o options, out, errOut io.Writer) error

var keepalivedPeers = append([]string{"keepalived"}, settingNames()...)

var subcommands = []subcommand{
	{name: "promises", flags: "n logs tandem", defaults: options{n: 3}, run: checkPromises, outsideLab: true},
	{
		name: "failover", flags: "json table n fault spread safety interval peer warm watch seed within logs check sites tandem",
		defaults: options{n: 10, faults: faultNames()}, peers: keepalivedPeers, needs: needLogDirAndPeers, run: onStacks(failover),
	},
	{
		name: "overload", flags: "json table minutes busy quota share interfaces interval peer warm logs tandem",
		defaults: options{minutes: 1}, peers: keepalivedPeers, needs: needLogDirAndPeers, run: onStacks(overload),
	},
	{
		name: "handover", flags: "json n moves scenario peer logs tandem",
		defaults: options{n: 1, scenarios: switchNames()}, peers: []string{"keepalived"}, needs: needPeers, run: handovers,
	},
	{
		name: "apps", flags: "json table n peer within logs tandem",
		defaults: options{n: 5}, peers: []string{"serf", "haproxy"}, needs: needPeers, setUp: installSerf, run: runApps,
	},
	{
		name: "idle", flags: "json n for peer tandem before",
		defaults: options{n: 5, duration: 10 * time.Second}, peers: keepalivedPeers, needs: needPeers, setUp: copyBuilds, run: idle,
	},
	{
		name: "large", flags: "json n for scenario peer tandem before",
		defaults: options{n: 3, duration: 4 * time.Second, scenarios: []string{shapeBackends, shapePools}},
		peers:    []string{"haproxy"}, needs: largeMissing, run: large,
	},
	{
		name: "reloads", flags: "n scenario peer tandem before",
		defaults: options{n: 3, scenarios: []string{shapeHosts, shapeCertificates}},
		peers:    []string{"haproxy"}, needs: largeMissing, run: reloads,
	},
	{name: "sites", flags: "scenario tandem", defaults: options{scenarios: siteCounts}, run: measureSites},
	{name: "spread", flags: "json n peer tandem", defaults: options{n: 3}, peers: keepalivedPeers, needs: needPeers, run: measureSpread},
	{name: "forward", flags: "json n peer tandem", defaults: options{n: 3}, peers: keepalivedPeers, needs: needPeers, run: measureForward},
	{
		name: "nat", flags: "json n losses part peer tandem",
		defaults: options{n: 3, parts: []string{"sessions", "speed"}}, peers: keepalivedPeers, needs: natMissing, run: measureNAT,
	},
	{name: "rest", flags: "minutes tandem", defaults: options{minutes: 10}, needs: func(options) error { return sessions.Missing() }, run: measureRest},
	{
		name: "databases", flags: "n seed scenario fault recipes logs tandem",
		defaults: options{n: 1, scenarios: databaseScenarios(), faults: databases.Faults()},
		needs:    func(o options) error { return errors.Join(databases.Missing(), needLogDirAndPeers(o)) }, run: judgeDatabases,
	},
	{
		name: "hiccups", flags: "n seed scenario check sites logs tandem before",
		defaults: options{n: 1, scenarios: sceneNames()},
		needs:    func(options) error { return kit.Missing() }, run: runHiccups,
	},
	{
		name: "surge", flags: "json table for seed scenario check sites logs tandem before",
		defaults: options{duration: 40 * time.Second, scenarios: surgeNames()}, needs: surgeMissing, run: runSurges,
	},
	{
		name: "listeners", flags: "n for clients scenario peer logs tandem before",
		defaults: options{n: 3, duration: time.Minute, scenarios: listenerScenarios},
		peers:    []string{"keepalived"}, needs: func(options) error { return kit.Missing() }, run: measureListeners,
	},
	{
		name: "browsers", flags: "n scenario peer logs tandem before",
		defaults: options{n: 3, scenarios: browsingScenarios},
		peers:    []string{"keepalived"}, needs: func(options) error { return kit.Missing() }, run: measureBrowsers,
	},
	{name: "copies", flags: "json n tandem", defaults: options{n: 1}, run: measureCopies},
	{name: "soak", flags: "json minutes seed logs tandem", defaults: options{minutes: 30}, run: soak},
	{
		name: "membership", flags: "json table n agents equal part logs tandem",
		defaults: options{n: 1, parts: []string{"agents", "fake", "pool"}}, setUp: testOutside, run: runMembership,
	},
	{
		name: "proxy", flags: "json table n for cpus full scenario peer tandem before",
		defaults: options{n: 5, duration: 2 * time.Second, scenarios: scenarioNames()},
		peers:    []string{"haproxy", "nginx", "caddy", bareRelay}, needs: proxyMissing, run: runProxies,
	},
	{
		name: "transfers", flags: "n scenario part tandem before",
		defaults: transferDefaults(), needs: transfersMissing, run: runTransfers,
	},
	{
		name: "checks", flags: "json n for scenario peer tandem before",
		defaults: options{n: 3, duration: 3 * time.Second, scenarios: []string{"tcp", "http"}},
		peers:    []string{"haproxy"}, needs: needChecksPeers, run: measureChecks,
	},
	{
		name: "docker", flags: "json table check logs", outsideLab: true,
		run: func(ctx context.Context, o options, out, errOut io.Writer) error {
			return failUnless(dockerRun(ctx, o, out, errOut))
		},
	},
}

// options are the values of all flags: see flagSet.
type options struct {
	json, table, check, spread, safety, equal, full bool
	n, sites, moves, losses, agents, cpus, busy     int
	removed, clients                                int
	minutes, quota, share                           float64
	duration, warm, watch, within                   time.Duration
	seed                                            uint64
	logs, tandem, before, recipes                   string
	faults, scenarios, parts, peers                 []string
	adverts                                         []time.Duration // Tandem is run once with each; 0: its default
	named                                           bool            // the command line names faults
}

// flagSet returns the flags of c, which write to o.
func (o *options) flagSet(c *subcommand) *flag.FlagSet {
	var all flag.FlagSet
	all.BoolVar(&o.json, "json", false, "print one JSON object")
	all.BoolVar(&o.table, "table", false, "print the table for docs/about/measured.md")
	all.IntVar(&o.n, "n", c.defaults.n, "number of repetitions")
	all.DurationVar(&o.duration, "for", c.defaults.duration, "duration of one measurement")
	all.Float64Var(&o.minutes, "minutes", c.defaults.minutes, "duration of the run")
	all.DurationVar(&o.within, "within", 0, "start no further repetition after this time")
	all.Uint64Var(&o.seed, "seed", uint64(time.Now().Unix()), "seed for random events and their times")
	all.StringVar(&o.logs, "logs", "", "`path` for the daemons' logs: a file for soak and docker, otherwise a folder")
	all.StringVar(&o.tandem, "tandem", "", "`binary` to measure (default: built from this source tree)")
	all.StringVar(&o.before, "before", "", "another Tandem `binary` to compare with; transfers takes several, with commas")
	all.StringVar(&o.recipes, "recipes", "docs/recipes", "`folder` of the recipes that configure the balancers")
	all.BoolVar(&o.check, "check", false, "fail if Tandem breaks a promise that does not depend on the machine's speed")
	all.IntVar(&o.sites, "sites", 1, "the number of sites to run in parallel; all commands but surge need --check for it")
	all.BoolVar(&o.safety, "safety", false, `also run Tandem with policy = "safety" and a witness`)
	all.BoolVar(&o.spread, "spread", false, "also run Tandem with spread = true")
	all.DurationVar(&o.warm, "warm", 500*time.Millisecond, "how long a site serves before the fault, plus up to a second")
	all.DurationVar(&o.watch, "watch", 1500*time.Millisecond, "how long it must serve without errors after the fault is undone")
	all.IntVar(&o.busy, "busy", 4, "busy loops per processor")
	all.Float64Var(&o.quota, "quota", 0, "processors that each balancer may use, such as 0.5 (needs cgroups)")
	all.Float64Var(&o.share, "share", 0, "processors that balancers, apps and busy loops share (needs cgroups)")
	all.IntVar(&o.removed, "interfaces", 0, "keep creating and removing this many pairs of interfaces")
	all.IntVar(&o.clients, "clients", 9000, "number of WebSockets")
	all.IntVar(&o.moves, "moves", 20, "handovers per repetition")
	all.IntVar(&o.losses, "losses", 10, "how often the active balancer loses its power")
	all.IntVar(&o.agents, "agents", 300, "number of agent processes that join at once")
	all.BoolVar(&o.equal, "equal", false, "run the agents at the balancers' priority (default: nice 19)")
	all.IntVar(&o.cpus, "cpus", 1, "processors for the proxy: 1, or 2, of which one is shared with the load generator")
	all.BoolVar(&o.full, "full", false, "run two busy loops on the proxy's processor, so that the proxy is saturated")
	all.Func("interval", "Tandem's advert `intervals`, each run in turn (default: its own)", func(s string) error {
		for word := range strings.SplitSeq(s, ",") {
			d, err := time.ParseDuration(word)
			if err != nil || d <= 0 {
				return fmt.Errorf("%q is not an interval; try 5ms", word)
			}
			o.adverts = append(o.adverts, d)
		}
		return nil
	})
	list := func(to *[]string, name, usage string, known []string) {
		all.Func(name, usage+": some of "+strings.Join(known, ","), func(s string) error {
			for word := range strings.SplitSeq(s, ",") {
				if !slices.Contains(known, word) {
					return fmt.Errorf("unknown %s %q; choose from %s", name, word, strings.Join(known, ", "))
				}
				*to = append(*to, word)
			}
			return nil
		})
	}
	list(&o.peers, "peer", "other `products` to run beside Tandem", c.peers)
	list(&o.faults, "fault", "`faults` to inject (default all; for peers, those where they differ)", c.defaults.faults)
	list(&o.scenarios, "scenario", "`scenarios` to run (default all)", c.defaults.scenarios)
	list(&o.parts, "part", "`parts` to run (default all)", c.defaults.parts)

	f := flag.NewFlagSet(c.name, flag.ContinueOnError)
	for name := range strings.FieldsSeq(c.flags) {
		f.Var(all.Lookup(name).Value, name, all.Lookup(name).Usage)
	}
	return f
}

// parseCommand reads the command line. It has already written any error to w.
func parseCommand(args []string, w io.Writer) (c *subcommand, o options, err error) {
	i := slices.IndexFunc(subcommands, func(c subcommand) bool { return len(args) > 0 && c.name == args[0] })
	if i < 0 {
		fmt.Fprintln(w, "usage: go run ./internal/test/bench COMMAND [FLAGS]; COMMAND -h explains the flags")
		for _, c := range subcommands {
			fmt.Fprintf(w, "  %-11s --%s\n", c.name, strings.ReplaceAll(c.flags, " ", " --"))
		}
		fmt.Fprintln(w, "  table       FILE… (written with --json by any command but proxy)")
		return nil, o, errors.New("no command")
	}
	c = &subcommands[i]
	f := o.flagSet(c)
	f.SetOutput(w)
	if err := f.Parse(args[1:]); err != nil {
		return c, o, err
	}
	if err = o.validate(f); err != nil {
		fmt.Fprintln(w, err)
	}
	o.complete(c)
	return c, o, err
}

func (o *options) validate(f *flag.FlagSet) error {
	switch {
	case f.NArg() > 0:
		return fmt.Errorf("unexpected argument %q", f.Arg(0))
	case f.Lookup("n") != nil && o.n < 1:
		return errors.New("-n must be at least 1")
	case f.Lookup("minutes") != nil && o.minutes <= 0:
		return errors.New("--minutes must be above 0")
	case f.Name() == "soak" && o.minutes < 1:
		return errors.New("--minutes must be at least 1")
	case f.Name() == "proxy" && o.duration < 100*time.Millisecond:
		return errors.New("--for must be at least 100ms")
	case (f.Name() == "idle" || f.Name() == "large" || f.Name() == "surge") && o.duration < time.Second:
		return errors.New("--for must be at least 1s")
	case o.moves < 1:
		return errors.New("--moves must be at least 1")
	case o.clients < 1:
		return errors.New("--clients must be at least 1")
	case o.losses < 1:
		return errors.New("--losses must be at least 1")
	case o.sites < 1 || o.sites > 1 && !o.check && f.Name() != "surge": // whose apps only sleep
		return errors.New("--sites must be at least 1, and more need --check: figures count only for a site that has the machine to itself")
	case o.busy < 0 || o.removed < 0 || o.quota < 0 || o.share < 0 || o.quota > 0 && o.share > 0:
		return errors.New("--busy, --interfaces, --quota and --share cannot be negative, and --quota cannot be used with --share")
	case o.agents < crowdHosts || o.agents > maxAgents:
		return fmt.Errorf("--agents must be from %d to %d", crowdHosts, maxAgents)
	case o.cpus != 1 && o.cpus != 2:
		return errors.New("--cpus must be 1 or 2")
	}
	return nil
}

// complete fills the lists that the command line has left empty, and adds the peers that others imply.
func (o *options) complete(c *subcommand) {
	if o.named = o.faults != nil; !o.named {
		o.faults = c.defaults.faults
	}
	if o.scenarios == nil {
		o.scenarios = c.defaults.scenarios
	}
	if o.parts == nil {
		o.parts = c.defaults.parts
	}
	if o.adverts == nil {
		o.adverts = []time.Duration{0}
	}
	if i := slices.Index(o.peers, "keepalived"); i >= 0 && slices.Equal(c.peers, keepalivedPeers) {
		o.peers = slices.Replace(o.peers, i, i+1, settingNames()...)
	}
	if slices.Contains(o.peers, "serf") && !slices.Contains(o.peers, "haproxy") {
		o.peers = append(o.peers, "haproxy")
	}
	if o.before != "" {
		o.peers = append(o.peers, beforeProxy)
	}
}

func (o options) has(part string) bool { return slices.Contains(o.parts, part) }

// runCommand runs a command line, and returns the exit code. For most commands it is called once outside the lab
// and once inside.
func runCommand(args []string) int {
	if proxyChild(args) || crowdChild(args) || checksChild(args) {
		return exitOK
	}
	if len(args) == 2 && args[0] == dockerClientArg {
		return exitWith(dockerClientMain(args[1]))
	}
	if len(args) > 0 && args[0] == surgeClientsArg {
		return exitWith(surgeClientsMain(args[1:]))
	}
	c, o, err := parseCommand(args, os.Stderr)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return exitOK
	case err != nil:
		return exitUsage
	}
	if !c.outsideLab {
		if os.Getenv(workVar) == "" {
			work, err := c.prepare(o)
			defer os.RemoveAll(work)
			if err != nil {
				return exitWith(err)
			}
		}
		if inside, code, err := lab.Enter(); err != nil || !inside {
			return max(code, exitWith(err))
		}
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	return exitWith(c.run(ctx, o, os.Stdout, os.Stderr))
}

// prepare checks the machine and makes the run's folder. The caller removes it, also after an error.
func (c *subcommand) prepare(o options) (work string, err error) {
	if err = lab.Preflight(); c.needs != nil {
		err = errors.Join(err, c.needs(o))
	}
	if err == nil {
		work, err = prepare(o.tandem)
	}
	if err == nil && c.setUp != nil {
		err = c.setUp(o, work)
	}
	return work, err
}

func needPeers(o options) error {
	if !slices.ContainsFunc(o.peers, func(p string) bool { return p != beforeProxy }) {
		return nil
	}
	return peerMissing()
}

func needLogDirAndPeers(o options) error {
	if o.logs == "" {
		return needPeers(o)
	}
	return errors.Join(os.MkdirAll(o.logs, 0o755), needPeers(o))
}

// onStacks runs a benchmark on the stacks that the options name.
func onStacks(run func(context.Context, options, []*stack, io.Writer, io.Writer) (bool, error)) runFunc {
	return func(ctx context.Context, o options, out, errOut io.Writer) error {
		return failUnless(run(ctx, o, stacksFor(o, errOut), out, errOut))
	}
}

func failUnless(ok bool, err error) error {
	if err == nil && !ok {
		return errors.New("the run has failed: see above")
	}
	return err
}
