package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

// The pools that checks compares. All their backends are one process, and each is checked once a second.
const (
	manyChecked = 5000
	fewChecked  = 3
)

// checksLoadArg is the hidden command that measures in the proxy's host. Its arguments are the proxy's pid, the duration
// and the number of backends.
const checksLoadArg = "checks-load"

// checksSettle is how long a large pool runs before it is measured, so that its start does not count.
const checksSettle = 4 * time.Second

// A checkCost is what one proxy needs with one pool. Its figures are of all processes, unless they say otherwise.
type checkCost struct {
	ChecksPerS        float64 // without requests
	CheckUS, ProxyUS  float64 // processor time of a check; of it, in the busiest process
	RSS, Once         float64 // MB
	PerS              float64 // requests
	LoadedChecksPerS  float64 // with requests, whose own new connections count too
	LoadedRSS, WaitMS float64 // WaitMS is the 99th percentile of the scenario latency
}

// checkRows are the lines of the report.
var checkRows = []struct {
	name, unit string
	value      func(many, few checkCost) float64
}{
	{"checks made", "1000/s", func(m, _ checkCost) float64 { return m.ChecksPerS / 1000 }},
	{"a check, all processes", "µs", func(m, _ checkCost) float64 { return m.CheckUS }},
	{"a check, the proxy alone", "µs", func(m, _ checkCost) float64 { return m.ProxyUS }},
	{"memory, sum of RSS", "MB", func(m, _ checkCost) float64 { return m.RSS }},
	{"memory, shared pages once", "MB", func(m, _ checkCost) float64 { return m.Once }},
	{"under load, sum of RSS", "MB", func(m, _ checkCost) float64 { return m.LoadedRSS }},
	{"under load, connections to backends", "1000/s", func(m, _ checkCost) float64 { return m.LoadedChecksPerS / 1000 }},
	{"requests", "1000/s", func(m, _ checkCost) float64 { return m.PerS / 1000 }},
	{"requests, to 3 backends", "ratio", func(m, f checkCost) float64 { return m.PerS / f.PerS }},
	{"99th percentile", "ms", func(m, _ checkCost) float64 { return m.WaitMS }},
}

// needChecksPeers names the peers' programs that are not installed.
func needChecksPeers(o options) error { return proxyMissing(options{peers: o.peers, before: o.before}) }

// measureChecks measures what the checks of a large pool cost a proxy with one processor. The scenarios are the kinds of
// checks.
func measureChecks(ctx context.Context, o options, out, progress io.Writer) error {
	r := aboutProxies(o.peers)
	r.Began = time.Now()
	names := append([]string{ourProxy}, o.peers...)
	for _, kind := range o.scenarios {
		for _, row := range checkRows {
			for _, name := range names {
				r.Results = append(r.Results, ProxyResult{Scenario: kind + ": " + row.name, Proxy: name, Unit: row.unit})
			}
		}
		for i := range o.n * len(names) {
			rep := i / len(names)
			name := names[(rep+i)%len(names)]
			many, err := checksTrial(ctx, o, name, kind, manyChecked)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			few, err := checksTrial(ctx, o, name, kind, fewChecked)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			for _, row := range checkRows {
				x := r.find(kind+": "+row.name, name)
				x.Trials = append(x.Trials, ProxyTrial{Value: row.value(many, few)})
			}
			fmt.Fprintf(progress, "%d/%d %s %s: %.3g µs a check, %.0f MB, %.0f and %.0f requests/s\n", rep+1, o.n, kind, name, many.CheckUS, many.RSS, many.PerS, few.PerS)
		}
	}
	r.Took, r.Load = seconds(time.Since(r.Began)), loadAverages()
	r.sum()
	if o.json {
		return writeJSON(out, r)
	}
	fmt.Fprintln(out, "| 5,000 backends | unit | proxy | n | median (min..max) | Tandem to it |\n|---|---|---|---|---|---|")
	for _, x := range r.Results {
		ratio := ""
		if x.Ratio != nil {
			ratio = fmt.Sprintf("%.2f", x.Ratio.Median)
		}
		fmt.Fprintf(out, "| %s | %s | %s | %d | %.3g (%.3g..%.3g) | %s |\n", x.Scenario, x.Unit, x.Proxy, x.N, x.Value.Median, x.Value.Min, x.Value.Max, ratio)
	}
	return nil
}

// checkedPool writes the configuration of a proxy with n backends, and returns its command line.
func checkedPool(o options, dir, proxy, kind string, n int) ([]string, error) {
	addr := func(i int) string { return fmt.Sprintf("127.1.%d.%d:%d", i/250, i%250+1, backendPort) }
	file := filepath.Join(dir, "conf")
	if proxy == "haproxy" {
		text, _, _ := strings.Cut(haproxyProxyConf(dir, scenario{}), "\toption httpchk")
		if kind == "http" {
			text += "\toption httpchk GET /\n"
		}
		text += each(n, func(i int) string { return fmt.Sprintf("\tserver s%d %s check inter 1s\n", i, addr(i)) })
		return []string{haproxyPath, "-q", "-db", "-f", file}, os.WriteFile(file, []byte(text), 0o644)
	}
	binary, question := tandemPath(), "tcp = true"
	if proxy == beforeProxy {
		binary = o.before
	}
	if kind == "http" {
		question = `http = "/"`
	}
	text := fmt.Sprintf("[log]\nlevel = \"warn\"\n[[vip]]\naddress = %q\n[[frontend]]\nlisten = \":%d\"\npool = \"web\"\n[pool.web]\ncheck = { %s }\nbackends = [\n%s]\n",
		proxyVIP, proxyPort, question, each(n, func(i int) string { return strconv.Quote(addr(i)) + ",\n" }))
	return []string{binary, "lb", "--config", file}, os.WriteFile(file, []byte(text), 0o644)
}

// checksTrial measures one proxy with n backends, in a fresh host.
func checksTrial(ctx context.Context, o options, name, kind string, n int) (c checkCost, err error) {
	cpus, err := twoCPUs()
	if err != nil {
		return c, err
	}
	argv, err := checkedPool(o, os.Getenv(workVar), name, kind, n)
	if err != nil {
		return c, err
	}
	l, err := lab.New(lab.Config{})
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, l.Close()) }() // ends all processes
	h, err := l.Host("proxy", proxyHost)
	if err != nil {
		return c, err
	}
	output := new(site.Tail)
	if _, err = h.Start(lab.Command{Args: []string{pinArg, cpus[1], "/proc/self/exe", backendArg}, Stderr: output}); err != nil {
		return c, err
	}
	proxy, err := h.Start(lab.Command{Args: append([]string{pinArg, cpus[0]}, argv...), Stdout: output, Stderr: output})
	if err != nil {
		return c, err
	}
	var result strings.Builder
	load, err := h.Start(lab.Command{
		Args:   []string{pinArg, cpus[1], "/proc/self/exe", checksLoadArg, strconv.Itoa(proxy.HostPid()), o.duration.String(), strconv.Itoa(n)},
		Stdout: &result, Stderr: output,
	})
	if err != nil {
		return c, err
	}
	select {
	case <-load.Done():
	case <-proxy.Done():
		return c, fmt.Errorf("it ended: %w: %s", proxy.Wait(), output)
	case <-ctx.Done():
		return c, ctx.Err()
	}
	if err := load.Wait(); err != nil {
		return c, fmt.Errorf("%w: %s", err, output)
	}
	return c, json.Unmarshal([]byte(result.String()), &c)
}

// checksChild runs the hidden command, if the command line has it.
func checksChild(args []string) bool {
	if len(args) != 4 || args[0] != checksLoadArg {
		return false
	}
	pid, err1 := strconv.Atoi(args[1])
	d, err2 := time.ParseDuration(args[2])
	n, err3 := strconv.Atoi(args[3])
	err := errors.Join(err1, err2, err3)
	if err == nil {
		var c checkCost
		if err = c.measure(pid, d, n == manyChecked); err == nil {
			err = json.NewEncoder(os.Stdout).Encode(c)
		}
	}
	os.Exit(exitWith(err))
	return true
}

// measure measures the proxy without requests, and then with them. Of a small pool it measures only the requests.
func (c *checkCost) measure(pid int, d time.Duration, many bool) error {
	generator := func(name string) *loadGenerator {
		return &loadGenerator{scenario: scenariosNamed([]string{name})[0], addr: proxyAddr(proxyPort), pid: pid, warm: d / 3, time: d}
	}
	full := generator("keepalive-64")
	if err := full.ready(); err != nil {
		return err
	}
	if many {
		time.Sleep(checksSettle)
		before, began := usageOfTree(pid), time.Now()
		if c.ChecksPerS = connectsPerS(d); c.ChecksPerS == 0 {
			return errors.New("no check was seen")
		}
		after, checks := usageOfTree(pid), c.ChecksPerS*time.Since(began).Seconds()
		one, all := before.cpuTo(after)
		c.ProxyUS, c.CheckUS = float64(one.Microseconds())/checks, float64(all.Microseconds())/checks
		c.RSS, c.Once = residentOf(after)
	}
	loaded := make(chan float64, 1)
	go func() {
		time.Sleep(full.warm) // the connections for requests are made in this time
		loaded <- connectsPerS(d)
	}()
	t, err := full.run()
	c.PerS, c.LoadedChecksPerS = t.PerS, <-loaded
	c.LoadedRSS, _ = residentOf(usageOfTree(pid))
	if err == nil && t.Failed > 0 {
		err = fmt.Errorf("%d requests failed: %w", t.Failed, full.lastErr)
	}
	if err == nil && many {
		timed := generator("latency")
		timed.mode = loadRate // with loadLatency it would be the backend too, and here another process is
		t, err = timed.run()
		c.WaitMS = t.Value / 1000
	}
	return err
}

// connectsPerS waits for d, and returns how many TCP connections a second this host has begun meanwhile.
func connectsPerS(d time.Duration) float64 {
	read := func() float64 {
		text, _ := os.ReadFile("/proc/net/snmp") // without it the result is 0
		var lines [][]string
		for line := range strings.Lines(string(text)) {
			if strings.HasPrefix(line, "Tcp:") {
				lines = append(lines, strings.Fields(line))
			}
		}
		if len(lines) != 2 {
			return 0
		}
		n, _ := strconv.ParseFloat(lines[1][slices.Index(lines[0], "ActiveOpens")], 64)
		return n
	}
	before, began := read(), time.Now()
	time.Sleep(d)
	return (read() - before) / time.Since(began).Seconds()
}

// residentOf adds up the memory of processes, in MB. In rss, a page that they share counts for each of them.
func residentOf(u resourceUsage) (rss, once float64) {
	for pid, x := range u {
		rss, once = rss+x.mem, once+anonymousOf(pid)
	}
	return rss, once + filePagesOf(slices.Collect(maps.Keys(u)))
}
