package demo

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

// demoSite is the site and its daemons.
type demoSite struct {
	*site.Site
	exe      string     // tandem's path; empty for this very program
	machines []*machine // balancers, then apps
}

// build makes the network and the observers. Nothing runs yet. The caller must close the site.
func build(ctx context.Context, exe string) (*demoSite, error) {
	cfg := site.Config{
		Client: site.HostSpec{Name: "client", Addrs: []netip.Prefix{clientAddr}},
		VIP:    vip, Prober: observerAddr,
		Load: client.Config{Target: netip.AddrPortFrom(vip, sitePort)},
	}
	roles := slices.Concat(balancers, apps)
	for _, r := range roles {
		cfg.Machines = append(cfg.Machines, site.HostSpec{Name: r.name, Addrs: []netip.Prefix{r.addr}})
	}
	network, err := site.New(ctx, cfg)
	if err != nil {
		return nil, err
	}
	s := &demoSite{Site: network, exe: exe}
	for i, r := range roles {
		s.machines = append(s.machines, &machine{role: r, Machine: network.Machines[i], exe: exe})
	}
	return s, nil
}

// start runs every daemon.
func (s *demoSite) start() error {
	for _, m := range s.machines {
		if err := m.start(); err != nil {
			return err
		}
	}
	return nil
}

// calmRequests is how many requests in a row must be good in a calm site: those of 300 ms, unless the machine is busy.
const calmRequests = 150

// calm reports whether the last requests that ended since then were good and were answered by exactly these apps, and no
// earlier request hangs.
func (s *demoSite) calm(since time.Duration, names []string) bool {
	settled := s.Log.Settled()
	sent := slices.DeleteFunc(s.Log.Since(since), func(r client.Request) bool { return r.Fail == client.Skipped })
	if len(sent) < calmRequests {
		return false
	}
	last := sent[len(sent)-calmRequests:]
	tally := client.Count(last, client.Window{From: since, To: s.Log.Now()})
	return tally.Failed == 0 && settled >= last[0].Due && slices.Equal(slices.Sorted(maps.Keys(tally.From)), names)
}

// serves expects that a balancer gives the client a good answer at its own address, as it must before it can take over.
func (s *demoSite) serves(lb *machine) expectation {
	c := http.Client{Timeout: time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return s.Client.Dial(ctx, network, netip.AddrPortFrom(lb.addr.Addr(), sitePort))
		},
	}}
	served := false
	return expectation{lb.name + " to serve at its own address", func() bool {
		if served {
			return true
		}
		if resp, err := c.Get("http://" + vip.String()); err == nil {
			served = resp.StatusCode == http.StatusOK
			resp.Body.Close()
		}
		return served
	}}
}

// machine is a host with its daemon. One goroutine uses it; only the log may be used by others.
type machine struct {
	role
	*site.Machine
	exe  string
	proc *lab.Process // of the daemon; nil before the first start
}

// start runs the daemon.
func (m *machine) start() error {
	p, err := m.Start(lab.Command{Path: m.exe, Args: m.args, Stdout: &m.Log, Stderr: &m.Log})
	if err != nil {
		return fmt.Errorf("start %s in %s: %w", m.args[0], m.name, err)
	}
	m.proc = p
	return nil
}

// terminate sends SIGTERM to the daemon.
func (m *machine) terminate() error {
	if err := m.proc.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop %s in %s: %w", m.args[0], m.name, err)
	}
	return nil
}

// running reports whether the daemon lives.
func (m *machine) running() bool {
	if m.proc == nil {
		return false
	}
	select {
	case <-m.proc.Done():
		return false
	default:
		return true
	}
}

func (m *machine) host() fault.Host {
	return fault.Host{Machine: m.Machine, Boot: m.start, Terminate: m.terminate, Revive: m.start}
}

// listens asks the host's kernel whether something accepts connections on a port.
func (m *machine) listens(port uint16) bool {
	found := false
	err := m.Do(func() error {
		// The path needs thread-self, since only this thread is in the host's network.
		for _, file := range []string{"/proc/thread-self/net/tcp", "/proc/thread-self/net/tcp6"} {
			b, err := os.ReadFile(file)
			if err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
			found = found || listening(b, port)
		}
		return nil
	})
	return err == nil && found
}

// listening reports whether the text of /proc/net/tcp has a listening socket on a port.
func listening(table []byte, port uint16) bool {
	suffix := fmt.Sprintf(":%04X", port)
	const listen = "0A" // TCP_LISTEN, include/net/tcp_states.h
	for lines := bufio.NewScanner(bytes.NewReader(table)); lines.Scan(); {
		f := strings.Fields(lines.Text())
		if len(f) > 3 && f[3] == listen && strings.HasSuffix(f[1], suffix) {
			return true
		}
	}
	return false
}

// find returns the machine of that name, or nil.
func find(ms []*machine, name string) *machine {
	i := slices.IndexFunc(ms, func(m *machine) bool { return m.name == name })
	if i < 0 {
		return nil
	}
	return ms[i]
}
