package databases

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/kit"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// Config of a run.
type Config struct {
	Name     string // one of Names
	Mode     string // "tcp" or "nat"
	Recipes  string // the folder of the recipes
	Tandem   string // the binary
	Dir      string // an empty folder
	Logs     string // a folder for the output of each host; "": none
	Seed     uint64
	Rounds   int
	Faults   []string
	Progress io.Writer
}

// patience bounds each wait. It is long enough for a starved machine.
const patience = 3 * time.Minute

// The addresses are those of the recipes.
var vip = onSegment(42)

func onSegment(last int) netip.Addr { return netip.AddrFrom4([4]byte{192, 168, 42, byte(last)}) }
func serverAddr(i int) netip.Addr   { return onSegment(21 + i) }

type run struct {
	Config
	ledger
	db                 database
	failsBack          bool   // the recipe lets a server that returns become the writer again
	program            string // the recipe's check program, if it has one
	client             *lab.Host
	balancers, servers []*node
	active             *node // when the pair was last sound
}

// A node is a host with one daemon.
type node struct {
	*site.Machine
	addr    netip.Addr
	daemon  lab.Command
	program string // is installed as checkProgram
	process *lab.Process
}

func (n *node) host() fault.Host {
	revive := func() error { <-n.process.Done(); return n.start() }
	return fault.Host{Machine: n.Machine, Boot: n.start, Terminate: n.terminate, Revive: revive}
}

func (n *node) terminate() error { return n.process.Signal(syscall.SIGTERM) }

func (n *node) start() (err error) {
	if n.program != "" {
		path, err := n.File(checkProgram)
		if err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(n.program), 0o755); err != nil {
			return err
		}
	}
	n.process, err = n.Start(n.daemon)
	return err
}

func (n *node) ended() bool {
	select {
	case <-n.process.Done():
		return true
	default:
		return false
	}
}

// Run builds a site in a lab of its own, and lets it undergo the faults. If a step does not end, it returns an error
// beside the verdict on what has happened until then.
func Run(ctx context.Context, c Config) (v Verdict, err error) {
	l, err := lab.New(lab.Config{})
	if err != nil {
		return v, err
	}
	r := &run{Config: c, db: kinds[c.Name], began: time.Now()}
	defer func() { err = errors.Join(err, l.Close(), r.saveLogs()) }()
	if err := r.build(l); err != nil {
		return v, err
	}
	if err := r.boot(ctx); err != nil {
		return v, err
	}
	r.step(Step{Name: "start"})
	writing, stop := context.WithCancel(ctx)
	var clients sync.WaitGroup
	for i := range r.last {
		clients.Go(func() { r.write(writing, i) })
	}
	err = r.untilSound(ctx)
	for _, f := range draw(c) {
		if err == nil {
			err = r.undergo(ctx, f)
		}
	}
	stop()
	clients.Wait()
	err = errors.Join(err, r.readRows(context.WithoutCancel(ctx)))
	return r.history.Judge(), err
}

// readRecipe writes the balancers' files, and returns the recipe's other blocks. It changes only the mode, and leaves out
// the policy "leastconn" where the mode has none.
func (r *run) readRecipe() (others []string, err error) {
	doc, err := doctest.Read(filepath.Join(r.Recipes, r.db.recipe+".md"))
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(doc.Blocks, doctest.Block.TOML)
	if i < 0 {
		return nil, fmt.Errorf("%s has no configuration", doc.File)
	}
	conf := regexp.MustCompile(`(?m)^(mode *= *)"\w+"`).ReplaceAllString(doc.Blocks[i].Text(), `$1"`+r.Mode+`"`)
	if r.db.variant != "" {
		if conf, err = r.applyVariant(conf, doc); err != nil {
			return nil, err
		}
	}
	if r.Mode == "nat" {
		conf = regexp.MustCompile(`(?m)^policy *= *"leastconn".*`).ReplaceAllString(conf, "")
		conf = strings.ReplaceAll(conf, "[[frontend]]\n", "[[frontend]]\nprotocol = 'tcp'\n")
	}
	r.failsBack = strings.Contains(conf, ` backup"`) && !regexp.MustCompile(`(?m)^failback *= *"never"`).MatchString(conf)
	for _, b := range doc.Blocks[i+1:] {
		others = append(others, b.Text())
	}
	files := map[string]string{"gossip.key": kit.NewKey(), "balancer.key": kit.NewKey(), "tandem.toml": conf}
	for _, lb := range []string{"lb1", "lb2"} {
		dir := filepath.Join(r.Dir, lb)
		err = errors.Join(err, os.MkdirAll(filepath.Join(dir, "state"), 0o755))
		for name, text := range files {
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		}
	}
	return others, err
}

// checkProgram is where each balancer has the recipe's program: its own /run takes the place of /usr/local/bin.
const checkProgram = "/run/galera-check"

// applyVariant replaces the pool by the one below the variant's heading, which is followed by its check program.
func (r *run) applyVariant(conf string, doc doctest.Document) (string, error) {
	blocks := slices.DeleteFunc(slices.Clone(doc.Blocks), func(b doctest.Block) bool { return b.Under != r.db.variant })
	if len(blocks) < 2 {
		return "", fmt.Errorf("%s has no pool and program under %q", doc.File, r.db.variant)
	}
	r.program = blocks[1].Text()
	conf, _, _ = strings.Cut(conf, "[pool.")
	return conf + strings.ReplaceAll(blocks[0].Text(), "/usr/local/bin/galera-check", checkProgram), nil
}

func (r *run) build(l *lab.Lab) error {
	recipe, err := r.readRecipe()
	if err != nil {
		return err
	}
	if r.client, err = l.Host("client", netip.PrefixFrom(onSegment(100), 24)); err != nil {
		return err
	}
	for i, name := range []string{"lb1", "lb2", "web1", "web2", "web3"} {
		n := &node{addr: onSegment([]int{11, 12, 21, 22, 23}[i])}
		host, err := l.Host(name, netip.PrefixFrom(n.addr, 24))
		dir := filepath.Join(r.Dir, name)
		if err = errors.Join(err, os.MkdirAll(dir, 0o755)); err != nil {
			return err
		}
		n.Machine = &site.Machine{Host: host}
		n.daemon = lab.Command{Dir: dir, Stdout: &n.Log, Stderr: &n.Log, Env: []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=" + dir}}
		if i < 2 {
			n.daemon.Path, n.daemon.Args = r.Tandem, []string{"lb", "--config", dir + "/tandem.toml"}
			n.daemon.Env = append(n.daemon.Env, "STATE_DIRECTORY="+dir+"/state") // as under systemd
			n.program, r.balancers = r.program, append(r.balancers, n)
		} else { // as a user other than root, which the databases demand
			n.daemon.Path, n.daemon.Args = "/usr/bin/unshare", []string{"--map-user=65534", "--map-group=65534", "/bin/sh", "-ec", r.db.script(n, recipe)}
			r.servers = append(r.servers, n)
		}
	}
	return nil
}

func (r *run) members() []*node { return r.servers[:r.db.members] }

// boot starts what the members need, then the first member, which gets the table, and then all other hosts.
func (r *run) boot(ctx context.Context) (err error) {
	for _, n := range slices.Concat(r.servers[r.db.members:], r.servers[:1]) {
		err = errors.Join(err, n.start())
	}
	if err == nil {
		err = r.until(ctx, "the first server has the table", func() bool { _, err := r.ask(ctx, serverAddr(0), createLedger); return err == nil })
	}
	for _, n := range slices.Concat(r.members()[1:], r.balancers) {
		if err == nil && n == r.balancers[0] {
			err = r.until(ctx, "the database replicates", func() bool { return r.db.whole(ctx, r) })
		}
		if err == nil {
			err = n.start()
		}
	}
	if err != nil {
		return err
	}
	return r.untilPaired(ctx)
}

// readRows reads the table from the last writer itself.
func (r *run) readRows(ctx context.Context) error {
	rows, err := r.ask(ctx, r.writer().addr, "SELECT concat(n, ' ', server) FROM ledger")
	r.history.Stored = map[int]string{}
	for _, row := range rows {
		var n int
		var server string
		if _, err := fmt.Sscan(row, &n, &server); err != nil {
			return err
		}
		r.history.Stored[n] = server
	}
	if err != nil {
		return fmt.Errorf("the table cannot be read, so all rows count as lost: %w", err)
	}
	return nil
}

func (r *run) saveLogs() (err error) {
	for _, n := range slices.Concat(r.balancers, r.servers) {
		if r.Logs != "" {
			name := fmt.Sprintf("%s-%s-%s.log", r.Name, r.Mode, n.Name())
			err = errors.Join(err, os.WriteFile(filepath.Join(r.Logs, name), []byte(n.Log.String()), 0o644))
		}
	}
	return err
}

func (r *run) step(s Step) {
	r.locked(func() { s.Began = r.now(); r.history.Steps = append(r.history.Steps, s) })
	fmt.Fprintf(r.Progress, "%s %s %s: step %d, %s\n", time.Now().Format("15:04:05.000"), r.Name, r.Mode, len(r.history.Steps)-1, s.Name)
}

// writer returns the server that has taken the last row of a new session.
func (r *run) writer() *node {
	var name string
	r.locked(func() { name = r.last[longSessions].Server })
	return r.servers[max(0, slices.IndexFunc(r.servers, func(n *node) bool { return n.Name() == name }))]
}

func (r *run) until(ctx context.Context, what string, condition func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if !testenv.Poll(ctx, func() bool { time.Sleep(writePause); return condition() }) { // conditions start programs
		return fmt.Errorf("waiting until %s: %w", what, context.Cause(ctx))
	}
	return nil
}

func (r *run) untilAllWrite(ctx context.Context) error {
	now := r.now()
	return r.until(ctx, "all clients write", func() bool { return r.wroteSince(now) })
}

func (r *run) stop(ctx context.Context, n *node) error {
	return errors.Join(n.terminate(), r.until(ctx, n.Name()+" has stopped", n.ended))
}
