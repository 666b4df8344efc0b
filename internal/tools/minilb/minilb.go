// Package minilb is a small high-availability balancer, made of Tandem's four public packages:
//
//	membership  finds the other balancers and the apps, by gossip
//	election    decides which balancer is active
//	vip         puts the shared address on that one, by netlink and ARP
//	lbcore      checks the apps, and passes requests on to them
//
// It is an example to read and to copy, and cmd/minilb is its main function. It has no keys, so it trusts every
// host that reaches it. It also elects by adverts (heartbeats) alone, and each move of the VIP ends open connections.
package minilb

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/membership"
	"github.com/tandem-lb/tandem/vip"
)

// Pool is the pool that apps join, as with 'tandem agent --pool web'.
const Pool = "web"

const group = "minilb" // what adverts call the VIP

// Address is what the active balancer holds. A [vip.Claimer] is one.
type Address interface {
	Run(context.Context) error
	Probe(context.Context) (owner net.HardwareAddr, err error)
	Claim(context.Context) error
	Announce(context.Context) error
	Release(context.Context) error
}

// Balancer is one of several that share an Address.
type Balancer struct {
	Proxy *lbcore.Proxy
	Gate  *vip.Gate // open while this balancer may answer ARP for the VIP

	cluster *membership.Cluster
	machine *election.Machine
	socket  *net.UDPConn     // for adverts
	advert  election.Advert  // the last one that was sent
	peers   []netip.AddrPort // where adverts go

	events chan election.Event        // what the machine has yet to learn
	jobs   chan func() election.Event // slow actions, each of which returns its result
}

// New returns a balancer that gossips at addr, and finds the others through the seeds.
func New(name string, addr netip.AddrPort, seeds []string) (*Balancer, error) {
	boot := rand.Uint64() | 1 // tells this run from the last one; never 0
	machine, err := election.New(election.Config{Group: group, Node: name, Boot: boot, Addr: addr.Addr()}, time.Now())
	if err != nil {
		return nil, err
	}
	proxy, err := lbcore.New(lbcore.Config{Loops: 1})
	if err != nil {
		return nil, err
	}
	if err := proxy.SetPools([]lbcore.PoolConfig{{Name: Pool}}); err != nil {
		return nil, err
	}
	socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: addr.Addr().AsSlice()}) // gossip tells the others its port
	if err != nil {
		return nil, err
	}
	meta := membership.Meta{Role: membership.RoleBalancer, AdvertAddr: socket.LocalAddr().(*net.UDPAddr).AddrPort()}
	cluster, err := membership.Open(membership.Config{Name: name, Bind: addr, Seeds: seeds, Meta: meta})
	if err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	return &Balancer{
		Proxy:   proxy,
		Gate:    vip.NewGate(100*time.Millisecond, 100*time.Millisecond), // it shuts by itself if this process stalls
		cluster: cluster,
		machine: machine,
		socket:  socket,
		advert:  election.Advert{Node: name, Boot: boot, Addr: addr.Addr(), Interval: election.DefaultAdvertInterval},
		events:  make(chan election.Event, 64),
		jobs:    make(chan func() election.Event, 64),
	}, nil
}

// Run serves until ctx ends. An active balancer then releases the address, and asks another one to take it.
func (b *Balancer) Run(ctx context.Context, address Address) error {
	defer b.cluster.Close()
	running, stop := context.WithCancel(context.WithoutCancel(ctx)) // all parts go on until the election has ended
	parts, running := errgroup.WithContext(running)
	for _, run := range []func(context.Context) error{b.cluster.Run, b.Proxy.Run, address.Run, b.receive, b.work} {
		parts.Go(func() error { return run(running) })
	}
	b.elect(running, address, ctx.Done())
	stop()
	return errors.Join(b.socket.Close(), parts.Wait())
}

// elect is the main loop. The election's machine has no clock and no socket: it is told what has happened, and
// returns what to do.
func (b *Balancer) elect(ctx context.Context, address Address, shutdown <-chan struct{}) {
	seedsTried := b.cluster.SeedsTried()
	for ctx.Err() == nil && !b.machine.Deadline().IsZero() {
		var actions []election.Action
		select {
		case event := <-b.events:
			actions = b.machine.Step(time.Now(), event)
		case <-time.After(time.Until(b.machine.Deadline())):
			actions = b.machine.Tick(time.Now())
		case <-b.cluster.Events():
			b.followMembers()
		case <-seedsTried:
			actions, seedsTried = b.machine.Step(time.Now(), election.SeedsTried{}), nil
		case <-shutdown:
			actions, shutdown = b.machine.Step(time.Now(), election.Shutdown{}), nil
		}

		// The gate is set before the actions, since a Claim needs it open.
		if b.machine.Fenced() {
			b.Gate.Shut()
		} else {
			b.Gate.Open()
		}
		b.Gate.Stamp()
		for _, action := range actions {
			b.do(ctx, address, action)
		}
	}
}

// do carries out one action. The slow ones become jobs, so that they delay no advert.
func (b *Balancer) do(ctx context.Context, address Address, action election.Action) {
	switch a := action.(type) {
	case election.Send:
		b.advertise()
	case election.Probe:
		b.jobs <- func() election.Event {
			owner, err := address.Probe(ctx)
			return election.Probed{Token: a.Token, Owner: owner.String(), Err: err}
		}
	case election.Claim:
		b.jobs <- func() election.Event { return election.Claimed{Token: a.Token, Err: address.Claim(ctx)} }
	case election.Release:
		b.jobs <- func() election.Event { return election.Released{Token: a.Token, Err: address.Release(ctx)} }
	case election.Announce:
		if err := address.Announce(ctx); err != nil {
			slog.Warn("cannot announce the VIP", "err", err)
		}
	case election.Changed:
		slog.Info("election", "state", a.To, "reason", a.Reason)
	}
}

// followMembers turns what gossip knows into the election's peers and the proxy's backends.
func (b *Balancer) followMembers() {
	var backends []lbcore.BackendConfig
	b.peers = nil
	for _, m := range b.cluster.Members() {
		if m.Meta.Role == membership.RoleBalancer && !m.Self { // even one that seems dead: it may only be cut off
			b.peers = append(b.peers, m.Meta.AdvertAddr)
		}
		for i, app := range m.Meta.Apps {
			if m.State.Present() && app.Pool == Pool && app.Addr.IsValid() {
				backends = append(backends, lbcore.BackendConfig{ID: m.AppID(i), Addr: app.Addr, Drain: app.Drain})
			}
		}
	}
	if err := b.Proxy.Pool(Pool).Set(backends); err != nil {
		slog.Warn("cannot set the backends", "err", err)
	}
}

// advertise tells the other balancers that this one lives, and whether it is active.
func (b *Balancer) advertise() {
	b.advert.Seq++
	b.advert.Groups = []election.GroupAdvert{b.machine.Advert()}
	datagram, err := election.Seal(nil, &b.advert, nil)
	if err != nil {
		slog.Warn("cannot encode an advert", "err", err)
		return
	}
	for _, peer := range b.peers {
		b.socket.WriteToUDPAddrPort(datagram, peer) // the election expects that some are lost
	}
}

// receive reports the adverts of the other balancers, until the socket is closed.
func (b *Balancer) receive(ctx context.Context) error {
	var filter election.Filter // drops duplicates, and adverts that arrive out of order
	datagram := make([]byte, 1500)
	for {
		n, err := b.socket.Read(datagram)
		if errors.Is(err, net.ErrClosed) {
			return nil
		} else if err != nil {
			return err
		}
		advert, err := election.Open(datagram[:n], nil)
		if err != nil || filter.Accept(&advert) != nil {
			continue
		}
		if heard, ok := advert.Heard(group); ok {
			b.report(ctx, heard)
		}
	}
}

// work runs the jobs one by one, so that a Release never overtakes its Claim.
func (b *Balancer) work(ctx context.Context) error {
	for {
		select {
		case job := <-b.jobs:
			b.report(ctx, job())
		case <-ctx.Done():
			return nil
		}
	}
}

// report passes an event to the main loop.
func (b *Balancer) report(ctx context.Context, event election.Event) {
	select {
	case b.events <- event:
	case <-ctx.Done():
	}
}
