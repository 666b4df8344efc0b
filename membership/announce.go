package membership

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sync/errgroup"
)

// Limits for announcements.
const (
	// leaveGossip is how long Leave waits for its goodbye to be gossiped. A balancer usually gossips once within this
	// time: it sends the goodbye to three members, which pass it on.
	leaveGossip = 200 * time.Millisecond
	// leaveEnd is how long Leave then waits for memberlist's own leave message to be gossiped: at least one gossip tick
	// of an agent.
	leaveEnd = agentGossipInterval
	// maxPushing is how many balancers pushToBalancers informs at the same time.
	maxPushing = 16
)

// ErrNotTold means that some balancers could not be informed directly.
var ErrNotTold = errors.New("membership: not told directly")

// SetMeta announces a new Meta: directly to every live balancer, and to all members by gossip. It returns when each
// direct send has succeeded or failed, which takes up to 3 s, or when ctx ends. The gossip continues in the background.
// Concurrent calls are serialized. ErrMetaTooLarge, and errors about the content of Meta, mean that nothing was
// announced. ErrNotTold names the balancers that will learn the new Meta only by gossip.
func (c *Cluster) SetMeta(ctx context.Context, meta Meta) error {
	c.announcing <- struct{}{}
	defer func() { <-c.announcing }()
	if c.hasLeft {
		return ErrClosed
	}
	next := announcement{meta: meta.withDefaults(), site: c.ownStatement.site, seq: c.ownStatement.seq + 1}
	b, err := next.encode()
	if err != nil {
		return err
	}
	return c.announce(ctx, next, b, time.Nanosecond)
}

// announce makes next, whose encoding is b, this node's announcement, and sends it directly to the balancers. The
// argument gossip limits how long it waits for memberlist to spread the announcement. The caller must hold
// c.announcing.
func (c *Cluster) announce(ctx context.Context, next announcement, b []byte, gossip time.Duration) error {
	c.ownStatement = next
	c.metaBytes.Store(&b)
	earlier, gossiped := c.gossiped, make(chan struct{})
	c.gossiped = gossiped
	if !c.spawn(func() {
		defer close(gossiped)
		// The previous update may still be running if its caller gave up. Wait for it: if both ran concurrently,
		// memberlist could give the older announcement the higher incarnation number.
		if earlier != nil {
			<-earlier
		}
		_ = c.ml.UpdateNode(gossip) // fails only with a timeout, after which the gossip still goes on
	}) {
		return ErrClosed
	}
	err := c.pushToBalancers(ctx, b)
	select {
	case <-gossiped:
	case <-ctx.Done():
	}
	return err
}

// pushToBalancers sends the encoded announcement b to every other live balancer.
func (c *Cluster) pushToBalancers(ctx context.Context, b []byte) error {
	frame := encodeFrame(framePush, c.wire, b)
	var (
		pushes errgroup.Group
		mu     sync.Mutex // protects errs
		errs   []error
	)
	pushes.SetLimit(maxPushing)
	for _, m := range c.Members() {
		if m.Self || m.Meta.Role != RoleBalancer || !m.State.Present() {
			continue
		}
		pushes.Go(func() error {
			if err := c.sendFrame(ctx, m.Name, frame); err != nil {
				mu.Lock()
				errs = append(errs, err)
				mu.Unlock()
			}
			return nil
		})
	}
	_ = pushes.Wait() // the errors are in errs
	if len(errs) > 0 {
		return fmt.Errorf("%w: %w", ErrNotTold, errors.Join(errs...))
	}
	return nil
}

// Send sends payload (at most MaxPayload bytes) to the named member by TCP, within 3 s. A nil error means that the
// kernel of that host accepted the connection. If you need proof that the member has read the payload, wait for an
// answer.
func (c *Cluster) Send(ctx context.Context, name string, payload []byte) error {
	if len(payload) > MaxPayload {
		return fmt.Errorf("%w: %d bytes exceed the limit of %d", ErrPayloadTooLarge, len(payload), MaxPayload)
	}
	return c.sendFrame(ctx, name, encodeFrame(framePayload, c.wire, payload))
}

func (c *Cluster) sendFrame(ctx context.Context, name string, frame []byte) error {
	node, err := c.nodeOf(name)
	if err != nil {
		return err
	}
	sent := make(chan error, 1)
	if !c.spawn(func() { sent <- c.ml.SendReliable(node, frame) }) {
		return ErrClosed
	}
	select {
	case err = <-sent:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("membership: cannot send to %s at %s: %w", name, node.Address(), err)
	}
	return nil
}

// nodeOf returns the memberlist node of the member called name. It fails if that member is unknown, has failed or has
// left.
func (c *Cluster) nodeOf(name string) (*memberlist.Node, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	e := c.table.entries[name]
	if e == nil || !e.current.present() {
		return nil, fmt.Errorf("%w: %s", ErrUnknownMember, name)
	}
	return e.current.node(), nil
}

// Leave announces that this member is leaving: directly to every balancer, and to all members by gossip. It normally
// takes at most 0.7 s, and returns earlier if ctx ends. Balancers that do not answer can add 3 s, and the error names
// them. Afterwards the Cluster can only be closed. To rejoin, Open a new Cluster; there is no need to wait first.
func (c *Cluster) Leave(ctx context.Context) error {
	c.announcing <- struct{}{}
	defer func() { <-c.announcing }()
	if c.hasLeft {
		return nil
	}
	c.hasLeft = true
	close(c.left)
	bye := c.ownStatement
	bye.seq++
	bye.leaving = true
	bye.meta.Tags = nil // so that the goodbye always fits into MaxMeta
	b, err := bye.encode()
	if err != nil {
		return err
	}
	err = c.announce(ctx, bye, b, leaveGossip)
	gone := make(chan struct{})
	if !c.spawn(func() {
		defer close(gone)
		_ = c.ml.Leave(leaveEnd) // fails only with a timeout, after which the gossip still goes on
	}) {
		return ErrClosed
	}
	select {
	case <-gone:
	case <-ctx.Done():
		err = errors.Join(err, ctx.Err())
	}
	return err
}
