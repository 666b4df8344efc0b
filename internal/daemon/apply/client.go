package apply

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
)

const (
	// startWait is how long a command waits for an applier that is starting, here or on a peer that is heard.
	startWait = 5 * time.Second
)

// ErrOff says that the balancer on this host does not take part in 'tandem apply'.
var ErrOff = errors.New("the balancer on this host does not take part in 'tandem apply'")

// Client is the end of a command. It is a rollout.Cluster.
type Client struct {
	rollout.Operator

	File string   // the configuration of the balancer on this host
	Away []string // balancers that do not run or cannot be reached, after [Client.Coordinator]

	ctx    context.Context // its end interrupts the waiting, but no request: those that undo must still be sent
	socket string
	hello  hello
	trust  *tls.Config
	addrs  map[string]netip.AddrPort // by node
}

// Connect finds the applier of the balancer with this control socket.
func Connect(ctx context.Context, socket string, operator rollout.Operator) (*Client, error) {
	c := &Client{Operator: operator, ctx: ctx, socket: socket}
	for end := time.Now().Add(startWait); ; {
		err := callSocket(socket+socketSuffix, rollout.Request{Op: opHello}, &c.hello)
		if err == nil {
			break
		}
		if errors.Is(err, fs.ErrPermission) {
			return nil, errNotRoot
		}
		st, down := api.NewClient(socket).BriefStatus(ctx)
		switch starting := st.Config.Applied != nil || len(st.Processes) == 0; {
		case down != nil:
			return nil, down
		case !starting:
			return nil, fmt.Errorf("%w\nset apply = true in [cluster] of each balancer's file, "+
				"and run 'tandem reload' there; after an upgrade, restart it", ErrOff)
		case time.Now().After(end):
			return nil, fmt.Errorf("the balancer's applier does not answer: %w; look at the balancer's log", err)
		}
		if err := c.Sleep(100 * time.Millisecond); err != nil {
			return nil, err
		}
	}
	if c.hello.Error != "" {
		return nil, errors.New(c.hello.Error)
	}
	var err error
	c.File = c.hello.File
	c.trust, err = c.hello.Keys.tls()
	return c, err
}

var errNotRoot = errors.New("only root, or the user that the balancer runs as, may see and change its versions; " +
	"use sudo")

// Ledger returns what the balancer on this host has stored.
func (c *Client) Ledger() (rollout.Response, error) {
	return c.Call(c.hello.Node, rollout.Request{Op: rollout.OpInfo})
}

// Coordinator finds the other balancers. With all, it is an error if one runs and does not take part.
func (c *Client) Coordinator(all bool) (*rollout.Coordinator, error) {
	for end := time.Now().Add(startWait); ; {
		refusals, doubts := c.find()
		switch {
		case !all, refusals == nil && doubts == nil:
			nodes := append(slices.Collect(maps.Keys(c.addrs)), c.hello.Node)
			slices.Sort(nodes)
			return &rollout.Coordinator{Cluster: c, Self: c.hello.Node, Nodes: nodes, Away: c.Away}, nil
		case refusals != nil || time.Now().After(end):
			return nil, fmt.Errorf("%w\nnothing has changed", errors.Join(refusals, doubts))
		}
		if err := c.Sleep(250 * time.Millisecond); err != nil {
			return nil, err
		}
		_ = callSocket(c.socket+socketSuffix, rollout.Request{Op: opHello}, &c.hello) // it may know more addresses by now
	}
}

// find asks at every address of a peer. Refusals are final, and doubts may pass.
func (c *Client) find() (refusals, doubts error) {
	answers, errs := callPeers(c.ctx, c.hello.Peers, c.trust, rollout.Request{Op: rollout.OpInfo})
	st, err := api.NewClient(c.socket).Status(c.ctx)
	if err != nil {
		return nil, err
	}
	names, running := balancersOf(&st)
	c.addrs, c.Away = map[string]netip.AddrPort{}, nil
	failed := map[string]error{}
	for i, at := range c.hello.Peers {
		name, known := names[at.Addr()]
		switch err := errs[i]; {
		case err == nil:
			c.addrs[answers[i].Node] = at
		case errors.Is(err, errOff), errors.Is(err, errStranger):
			refusals = errors.Join(refusals, fmt.Errorf("%s does not take part: %w", cmp.Or(name, at.Addr().String()), err))
			delete(running, name)
		case known && name == "": // an agent that is a seed
		case known || !errors.Is(err, syscall.ECONNREFUSED):
			failed[cmp.Or(name, at.Addr().String())] = err
		}
	}
	for _, name := range names { // the keeper forgets the address of one that has been gone for long
		if name != "" && failed[name] == nil {
			failed[name] = errors.New("its address is not known yet")
		}
	}
	delete(c.addrs, c.hello.Node)
	for _, name := range slices.Sorted(maps.Keys(failed)) {
		switch _, reached := c.addrs[name]; {
		case reached || name == c.hello.Node:
		case running[name]:
			doubts = errors.Join(doubts, fmt.Errorf("%s runs, but does not answer on its TCP port for balancers: %w",
				name, failed[name]))
		default:
			c.Away = append(c.Away, name)
		}
	}
	return refusals, doubts
}

// balancersOf returns the balancers' names by their addresses, with "" for agents, and which of them run. Adverts
// show that sooner and more surely than gossip, but there are none without a VIP.
func balancersOf(st *status.Status) (names map[netip.Addr]string, running map[string]bool) {
	names, running = map[netip.Addr]string{}, map[string]bool{}
	for _, m := range st.Members {
		if addr := m.Addr.Addr(); m.Role == "balancer" {
			names[addr], running[m.Name] = m.Name, len(st.Groups) == 0 && m.State == status.MemberAlive
		} else if _, known := names[addr]; !known {
			names[addr] = ""
		}
	}
	for _, g := range st.Groups {
		for _, p := range g.Peers {
			names[p.Addr], running[p.Node] = p.Node, running[p.Node] || st.Hears(p) && p.State != status.GroupInit
		}
	}
	return names, running
}

// Call sends a request to one balancer.
func (c *Client) Call(node string, q rollout.Request) (a rollout.Response, err error) {
	if node == c.hello.Node {
		err = callSocket(c.socket+socketSuffix, q, &a)
		return a, err
	}
	if a, err = callPeer(context.WithoutCancel(c.ctx), c.addrs[node], c.trust, q); err == nil && a.Node != node {
		err = fmt.Errorf("%s answers at its address", a.Node)
	}
	return a, err
}

// Now returns the time.
func (*Client) Now() time.Time { return time.Now() }

// Sleep waits, unless the command is interrupted.
func (c *Client) Sleep(d time.Duration) error {
	select {
	case <-c.ctx.Done():
		return errors.New("the command was interrupted")
	case <-time.After(d):
		return nil
	}
}
