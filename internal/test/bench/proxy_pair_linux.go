package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit"
)

// Latency is measured at the active balancer of a whole pair, since its other processes can delay the proxy.

var backupHost = netip.MustParsePrefix("10.9.0.3/24")

// A proxyPair is Tandem on two hosts, or keepalived with HAProxy.
type proxyPair struct {
	active *lab.Host
	dir    string
	argv   []string // of the proxy, or of Tandem
	tandem bool
	output io.Writer
}

// pairs reports whether the proxy runs as a pair for this work.
func (p proxyUnderTest) pairs(s scenario) bool {
	return s.mode == loadLatency && slices.Contains([]string{ourProxy, beforeProxy, "haproxy", controlProxy}, p.name)
}

// start returns the active balancer's first process. The backup gets the generator's processor. If the active may use two
// processors, its proxy gets the first, and its other processes the second.
func (p proxyPair) start(ctx context.Context, l *lab.Lab, cpus [2]string) (*lab.Process, error) {
	own, second, apart := strings.Cut(cpus[0], ",")
	proxy, err := p.startBalancer(p.active, 0, own)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(pollLarge(ctx, p.checkActive), untilAnswered(ctx, p.active, proxyPort)); err != nil {
		return nil, err
	}
	if apart {
		if err := p.moveAllButProxy(second); err != nil {
			return nil, err
		}
	}
	backup, err := l.Host("backup", backupHost)
	if err == nil {
		_, err = p.startBalancer(backup, 1, cpus[1])
	}
	return proxy, err
}

func (p proxyPair) startBalancer(h *lab.Host, number int, cpu string) (*lab.Process, error) {
	start := func(argv ...string) (*lab.Process, error) {
		return h.Start(lab.Command{Args: append([]string{pinArg, cpu}, argv...), Stdout: p.output, Stderr: p.output})
	}
	if p.tandem {
		return start(append(slices.Clone(p.argv), "--join", fmt.Sprint(proxyHost.Addr(), ",", backupHost.Addr()))...)
	}
	file := filepath.Join(p.dir, h.Name()+".conf")
	conf := strings.Replace(kit.KeepalivedConf(number, "1", false), kit.VIP.String(), proxyVIP.String(), 1)
	if err := os.WriteFile(file, []byte(conf), 0o600); err != nil {
		return nil, err
	}
	proxy, err := start(p.argv...)
	if err == nil {
		_, err = start(keepalivedPath, "--dont-fork", "--log-console", "--vrrp", "--use-file", file)
	}
	return proxy, err
}

// checkActive fails unless the measured balancer has the VIP.
func (p proxyPair) checkActive() error {
	addrs, err := p.active.Addrs()
	if err == nil && !slices.ContainsFunc(addrs, func(a netip.Prefix) bool { return a.Addr() == proxyVIP }) {
		err = errors.New("the measured balancer is not the active one")
	}
	return err
}

func (p proxyPair) moveAllButProxy(cpu string) error {
	set, err := cpuSet(cpu)
	if err != nil {
		return err
	}
	others, err := (&site.Machine{Host: p.active}).Find(site.Keeper, site.Control)
	for _, process := range others {
		threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", process.PID)) // a script's process may have ended
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name())
			if e := unix.SchedSetaffinity(id, &set); e != unix.ESRCH {
				err = errors.Join(err, e)
			}
		}
	}
	return err
}
