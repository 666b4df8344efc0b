package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

// A testbed is the site with one stack on it.
type testbed struct {
	*site.Site
	stack *stack
	lbs   []*node
	apps  []*node
	cache *arpCache
}

// newSite makes the network and the observers, and starts every daemon. The caller must close it.
func newSite(ctx context.Context, st *stack) (*testbed, error) {
	cfg := site.Config{
		Client: site.HostSpec{Name: "client", Addrs: []netip.Prefix{clientAddr}},
		VIP:    vip, Prober: observerAddr,
		Load: client.Config{Target: netip.AddrPortFrom(vip, sitePort), Timeout: st.clientTimeout, MaxOpen: st.maxOpen()},
	}
	for _, p := range slices.Concat(balancers, apps) {
		m := site.HostSpec{Name: p.name, Addrs: []netip.Prefix{p.addr}}
		if p.name == st.vipOn {
			m.Addrs = append(m.Addrs, netip.PrefixFrom(vip, 32))
		}
		cfg.Machines = append(cfg.Machines, m)
	}
	net, err := site.New(ctx, cfg)
	if err != nil {
		return nil, err
	}
	s := &testbed{Site: net, stack: st}
	if err := s.populate(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *testbed) populate() error {
	for i, m := range s.Machines[:len(balancers)] {
		n := &node{hostAddr: balancers[i], Machine: m, site: s}
		if err := s.stack.setUp(n); err != nil {
			return err
		}
		units, err := s.stack.balancer(i)
		if err != nil {
			return err
		}
		for _, u := range units {
			n.services = append(n.services, &service{unit: u, node: n})
		}
		s.lbs = append(s.lbs, n)
	}
	for i, m := range s.Machines[len(balancers):] {
		n := &node{hostAddr: apps[i], Machine: m, site: s}
		n.services = []*service{{unit: s.stack.app(apps[i]), node: n}}
		s.apps = append(s.apps, n)
	}
	s.cache = s.newARPCache()
	s.Observe(s.Machines...)
	s.Go(s.cache.run)
	var errs []error
	for _, n := range slices.Concat(s.apps, s.lbs) {
		errs = append(errs, n.start())
	}
	return errors.Join(errs...)
}

// active returns the only recent owner of the VIP, or nil if there was not exactly one.
func (s *testbed) active() *node {
	name := s.Owner()
	i := slices.IndexFunc(s.lbs, func(n *node) bool { return n.name == name })
	if i < 0 {
		return nil
	}
	return s.lbs[i]
}

// activeName returns the name of the active node, or "" if there is none.
func (s *testbed) activeName() string {
	if n := s.active(); n != nil {
		return n.name
	}
	return ""
}

// calm reports whether one host owns the VIP, and all recent responses were good, came at half the normal pace or
// faster, and came from all apps.
func (s *testbed) calm() bool {
	return len(s.Log.Calm(calmFor)) == len(s.apps) && s.active() != nil
}

// wait polls until cond holds and atLeast has passed. It returns false if cond did not hold within atMost.
func (s *testbed) wait(ctx context.Context, atLeast, atMost time.Duration, cond func() bool) (bool, error) {
	poll := time.NewTicker(10 * time.Millisecond)
	defer poll.Stop()
	for begun := s.Log.Now(); ; {
		passed := s.Log.Now() - begun
		reached := cond()
		if passed >= atLeast && (reached || passed >= atMost) {
			return reached, nil
		}
		select {
		case <-ctx.Done():
			return false, context.Cause(ctx)
		case <-s.Watching.Done():
			return false, fmt.Errorf("the observers ended: %w", context.Cause(s.Watching))
		case <-poll.C:
		}
	}
}

// serve waits until the site has served calmly for the time warm, and each of lbs serves, too.
func (s *testbed) serve(ctx context.Context, warm time.Duration, lbs ...*node) error {
	calm, err := s.wait(ctx, 0, startMax, s.calm)
	for _, n := range lbs {
		if calm && err == nil {
			calm, err = s.wait(ctx, 0, startMax, func() bool { return s.carries(n) })
		}
	}
	if calm && err == nil {
		_, err = s.wait(ctx, warm, warm, s.calm)
	}
	if calm && err == nil {
		calm, err = s.wait(ctx, 0, startMax, s.calm)
	}
	if err == nil && !calm {
		err = fmt.Errorf("the site did not serve calmly within %v; the one active balancer is %q", startMax, s.activeName())
	}
	return err
}

// carries reports whether requests to a balancer's own address reach every app. So it shows whether a backup
// knows the apps.
func (s *testbed) carries(n *node) bool {
	from := map[string]bool{}
	for range 2 * len(s.apps) {
		from[s.request(n)] = true
	}
	return len(from) == len(s.apps) && !from[""]
}

// request sends a request to a balancer's own address. It returns the name of the app that answered, or "" if none
// did.
func (s *testbed) request(n *node) string {
	ctx, cancel := context.WithTimeout(s.Watching, time.Second)
	defer cancel()
	c, err := s.Client.Dial(ctx, "tcp", netip.MustParseAddrPort(n.at(sitePort)))
	if err != nil {
		return ""
	}
	defer c.Close()
	return exchange(c)
}

func exchange(c net.Conn) string {
	if err := c.SetDeadline(time.Now().Add(time.Second)); err != nil {
		return ""
	}
	req, err := http.NewRequest(http.MethodGet, "http://"+vip.String()+"/", nil)
	if err != nil {
		return ""
	}
	req.Close = true
	if err := req.Write(c); err != nil {
		return ""
	}
	resp, err := http.ReadResponse(bufio.NewReader(c), req)
	if err != nil {
		return ""
	}
	resp.Body.Close()
	return resp.Header.Get("X-Served-By")
}

// A node is a host with its daemons.
type node struct {
	hostAddr
	*site.Machine
	site     *testbed
	services []*service // in the order in which they are started, and also stopped
}

// start starts all daemons that do not run.
func (n *node) start() error {
	for _, s := range n.services {
		if err := s.start(); err != nil {
			return err
		}
	}
	return nil
}

// stop ends all daemons in order, one after the other.
func (n *node) stop() error {
	var errs []error
	for _, s := range n.services {
		errs = append(errs, s.stop())
	}
	return errors.Join(errs...)
}

func (n *node) host() fault.Host {
	boot := func() error { return errors.Join(n.site.stack.setUp(n), n.start()) }
	return fault.Host{Machine: n.Machine, Boot: boot, Terminate: n.stop, Revive: n.start}
}

// powerOn restores the power, and starts the daemons.
func (n *node) powerOn() error { return n.host().PowerBack() }

// status returns a line of /proc/PID/status, or "" if the process has ended.
func status(pid int, key string) string {
	return site.Status(fmt.Sprintf("/proc/%d", pid), key)
}
