package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

const (
	// largeSite is the size of a large site. All backends are one process. Each is checked once an hour, so that
	// checks add nothing to the figures after the start.
	largeSite = 10_000
	// afterEffects is how long processor time still counts for a start or a reload that has ended.
	afterEffects = time.Second
	largeMax     = 2 * time.Minute // for a start or a reload
)

// The shapes of a large site: all backends in one pool, or each in a pool of its own.
const (
	shapeBackends = "backends"
	shapePools    = "pools"
)

// A LargeResult is what one product needs for a large site, and an entry of large's --json. Times are in ms.
type LargeResult struct {
	Shape    string `json:"shape"`
	Product  string `json:"product"`
	N        int    `json:"n"`
	Start    Spread `json:"start_ms"` // until the last pool answers
	StartCPU Spread `json:"start_cpu_ms"`
	RestCPU  Spread `json:"rest_cpu_ms_per_s"` // while nothing happens
	MB       Spread `json:"once_mb"`           // at rest; shared pages count once
	Reload   Spread `json:"reload_ms"`         // of a file in which one backend has another address
	// ReloadCPU is by process, and "all" is the sum.
	ReloadCPU map[string]Spread `json:"reload_cpu_ms"`
}

// A largeTrial is one repetition of a LargeResult.
type largeTrial struct {
	start, reload                time.Duration
	startCPU, restCPU, reloadCPU cpuByProcess
	mb                           float64
}

func largeMissing(o options) error { return proxyMissing(options{peers: o.peers, before: o.before}) }

// large measures the start, the rest and a reload of a balancer with a large site.
func large(ctx context.Context, o options, out, progress io.Writer) error {
	products := []largeProduct{largeTandem(ourProxy, tandemPath())}
	if o.before != "" {
		products = append(products, largeTandem(beforeProxy, o.before))
	}
	if slices.Contains(o.peers, "haproxy") {
		products = append(products, largeHAProxy)
	}
	var results []LargeResult
	for _, shape := range o.scenarios {
		trials := make([][]largeTrial, len(products))
		for rep := range o.n {
			for i := range products {
				i = (rep + i) % len(products)
				t, err := products[i].measure(ctx, shape, o.duration)
				if err != nil {
					return fmt.Errorf("%s, %s: %w", shape, products[i].name, err)
				}
				trials[i] = append(trials[i], t)
				fmt.Fprintf(progress, "%d/%d %s %s: start %.0f ms, reload %.0f ms\n", rep+1, o.n, shape, products[i].name, millis(t.start), millis(t.reload))
			}
		}
		for i, p := range products {
			results = append(results, sumLarge(shape, p.name, trials[i], o.duration))
		}
	}
	if o.json {
		return writeJSON(out, results)
	}
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "10,000\tproduct\tn\tstart, ms\tits processor, ms\tat rest, ms a second\tmemory, MB\treload, ms\tits processor, ms\tof that")
	for _, r := range results {
		var parts []string
		for _, name := range []string{"reader", "lb", "control", "proxy"} {
			if s, ok := r.ReloadCPU[name]; ok && r.Product != largeHAProxy.name {
				parts = append(parts, fmt.Sprintf("%s %.0f", name, s.Median))
			}
		}
		fmt.Fprintf(t, "%s\t%s\t%d\t%.0f\t%.0f\t%.0f\t%.0f\t%.0f\t%.0f\t%s\n", r.Shape, r.Product, r.N, r.Start.Median, r.StartCPU.Median,
			r.RestCPU.Median, r.MB.Median, r.Reload.Median, r.ReloadCPU["all"].Median, strings.Join(parts, ", "))
	}
	return t.Flush()
}

func sumLarge(shape, product string, trials []largeTrial, rest time.Duration) LargeResult {
	of := func(measure func(largeTrial) float64) Spread {
		var set []float64
		for _, t := range trials {
			set = append(set, measure(t))
		}
		return spreadOf(set)
	}
	r := LargeResult{
		Shape: shape, Product: product, N: len(trials), ReloadCPU: map[string]Spread{},
		Start:    of(func(t largeTrial) float64 { return millis(t.start) }),
		StartCPU: of(func(t largeTrial) float64 { return millis(t.startCPU["all"]) }),
		RestCPU:  of(func(t largeTrial) float64 { return millis(t.restCPU["all"]) / rest.Seconds() }),
		MB:       of(func(t largeTrial) float64 { return t.mb }),
		Reload:   of(func(t largeTrial) float64 { return millis(t.reload) }),
	}
	for name := range trials[0].reloadCPU {
		r.ReloadCPU[name] = of(func(t largeTrial) float64 { return millis(t.reloadCPU[name]) })
	}
	return r
}

// A largeProduct can run a large site.
type largeProduct struct {
	name    string
	command func(file string) lab.Command
	conf    func(dir string, pools [][]string) string // the frontend uses the last pool
	// reload returns when the changed file is in effect.
	reload func(ctx context.Context, dir string, p *lab.Process) error
}

func largeTandem(name, binary string) largeProduct {
	return largeProduct{
		name: name,
		command: func(file string) lab.Command {
			return lab.Command{Path: binary, Args: []string{"lb", "--config", file}}
		},
		conf: func(dir string, pools [][]string) string {
			const head = "[control]\nsocket = %q\n[log]\nlevel = \"warn\"\n[[frontend]]\nlisten = \":%d\"\npool = \"p%d\"\n"
			return fmt.Sprintf(head, socketIn(dir), proxyPort, len(pools)-1) + each(len(pools), func(i int) string {
				return fmt.Sprintf("[pool.p%d]\ncheck.interval = \"1h\"\nbackends = [\"%s\"]\n", i, strings.Join(pools[i], `", "`))
			})
		},
		reload: func(_ context.Context, dir string, _ *lab.Process) error { return reload(controlClient(dir, largeMax)) },
	}
}

var largeHAProxy = largeProduct{
	name: "haproxy",
	command: func(file string) lab.Command {
		return lab.Command{Path: haproxyPath, Args: []string{"-W", "-db", "-f", file}}
	},
	conf: func(_ string, pools [][]string) string {
		const head = "global\n\tmaxconn 1000\ndefaults\n\tmode http\n\ttimeout connect 5s\n\ttimeout client 50s\n\ttimeout server 50s\n" +
			"\tdefault-server check inter 1h\nfrontend site\n\tbind :%d\n\tdefault_backend p%d\n"
		return fmt.Sprintf(head, proxyPort, len(pools)-1) + each(len(pools), func(i int) string {
			return fmt.Sprintf("backend p%d\n", i) + each(len(pools[i]), func(j int) string { return fmt.Sprintf("\tserver s%d %s\n", j, pools[i][j]) })
		})
	},
	// The old worker ends when the new one serves, since it has no clients.
	reload: func(ctx context.Context, _ string, master *lab.Process) error {
		workers := usageOfTree(master.Pid())
		delete(workers, master.Pid())
		if err := master.Signal(syscall.SIGUSR2); err != nil {
			return err
		}
		return pollLarge(ctx, func() error {
			for pid := range workers {
				if statFields(pid) != nil {
					return errors.New("the old worker still runs")
				}
			}
			return nil
		})
	},
}

// largePools returns the addresses of each pool's backends. Only the first backend differs between versions.
func largePools(shape string, version int) [][]string {
	all := make([]string, largeSite)
	for i := range all {
		all[i] = fmt.Sprintf("127.1.%d.%d:%d", i/250, i%250+1, backendPort)
	}
	all[0] = fmt.Sprintf("127.2.0.%d:%d", 1+version, backendPort)
	if shape == shapePools {
		return slices.Collect(slices.Chunk(all, 1))
	}
	return [][]string{all}
}

// measure starts the product in a fresh host, lets it rest, and reloads it.
func (p largeProduct) measure(ctx context.Context, shape string, rest time.Duration) (t largeTrial, err error) {
	dir, err := os.MkdirTemp(os.Getenv(workVar), "large-")
	if err != nil {
		return t, err
	}
	defer os.RemoveAll(dir)
	l, err := lab.New(lab.Config{})
	if err != nil {
		return t, err
	}
	output := new(site.Tail)
	defer func() {
		if err = errors.Join(err, l.Close()); err != nil {
			err = fmt.Errorf("%w: %s", err, output)
		}
	}()
	h, err := l.Host("proxy", proxyHost)
	if err != nil {
		return t, err
	}
	if _, err = h.Start(lab.Command{Args: []string{backendArg}, Stderr: output}); err != nil {
		return t, err
	}
	if err := untilAnswered(ctx, h, backendPort); err != nil {
		return t, err
	}

	file := filepath.Join(dir, "site.conf")
	write := func(version int) error {
		return os.WriteFile(file, []byte(p.conf(dir, largePools(shape, version))), 0o644)
	}
	if err := write(0); err != nil {
		return t, err
	}
	command := p.command(file)
	command.Stdout, command.Stderr = output, output
	began := time.Now()
	balancer, err := h.Start(command)
	if err != nil {
		return t, err
	}
	err = untilAnswered(ctx, h, proxyPort)
	t.start = time.Since(began)
	if err := errors.Join(err, sleep(ctx, afterEffects)); err != nil {
		return t, err
	}
	pid := balancer.Pid()
	t.startCPU = cpuOfTree(pid)

	if err := sleep(ctx, 2*afterEffects); err != nil {
		return t, err
	}
	before := cpuOfTree(pid)
	if err := sleep(ctx, rest); err != nil {
		return t, err
	}
	t.restCPU = cpuOfTree(pid).since(before)
	t.mb = usedTogether(IdleResult{}, slices.Collect(maps.Keys(usageOfTree(pid)))).once[0]

	if err := write(1); err != nil {
		return t, err
	}
	before, began = cpuOfTree(pid), time.Now()
	err = p.reload(ctx, dir, balancer)
	t.reload = time.Since(began)
	if err := errors.Join(err, sleep(ctx, afterEffects)); err != nil {
		return t, err
	}
	t.reloadCPU = cpuOfTree(pid).since(before)
	return t, untilAnswered(ctx, h, proxyPort)
}

// untilAnswered waits for a good answer from a port of the host.
func untilAnswered(ctx context.Context, h *lab.Host, port int) error {
	return pollLarge(ctx, func() error {
		return h.Do(func() error {
			c, err := net.Dial("tcp", proxyAddr(port))
			if err != nil {
				return err
			}
			defer c.Close()
			return errors.Join(c.SetDeadline(time.Now().Add(largeMax)), roundTrip(c, request("/", true), make([]byte, 4096)))
		})
	})
}

// pollLarge waits until try succeeds.
func pollLarge(ctx context.Context, try func() error) error {
	for end := time.Now().Add(largeMax); ; {
		if err := try(); err == nil || time.Now().After(end) {
			return err
		}
		if err := sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
}

// controlClient talks to the control socket in dir.
func controlClient(dir string, timeout time.Duration) *http.Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", socketIn(dir))
	}
	return &http.Client{Transport: &http.Transport{DialContext: dial}, Timeout: timeout}
}

// cpuByProcess is processor time by the first argument of processes. Children that have ended count as "reader", and
// "all" is the sum.
type cpuByProcess map[string]time.Duration

// cpuOfTree returns what a process and its descendants have used so far.
func cpuOfTree(pid int) cpuByProcess {
	used := cpuByProcess{}
	for id, u := range usageOfTree(pid) {
		args, f := site.Args(id), statFields(id)
		if len(args) < 2 || len(f) < 15 {
			continue
		}
		user, _ := strconv.Atoi(f[13])
		system, _ := strconv.Atoi(f[14])
		ended := time.Duration(user+system) * tick
		used[args[1]] += u.cpu
		used["reader"] += ended
		used["all"] += u.cpu + ended
	}
	return used
}

func (c cpuByProcess) since(before cpuByProcess) cpuByProcess {
	for name := range c {
		c[name] -= before[name]
	}
	return c
}
