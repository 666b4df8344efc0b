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
	// leaveGossip is how long Leave waits for its goodbye to be gossiped. That usually includes one gossip tick of a
	// balancer, which sends the goodbye to three members, and these pass it on.
	leaveGossip = 200 * time.Millisecond
	// leaveEnd is how long Leave then waits for memberlist's own leave message to be gossiped: at least one gossip tick
	// of an agent.
	leaveEnd = agentGossipInterval
	// maxPushing is how many balancers pushToBalancers informs at the same time.
	maxPushing = 16
)

// ErrNotTold means that some balancers could not be informed directly.
var ErrNotTold = errors.New("membership: not told directly")

// SetMeta announces a new Meta: directly to every present balancer, and to all members by gossip. It returns when each
// of these balancers has it or has failed for 3 s, or when ctx ends; gossip continues by itself. Calls run one after
// the other. ErrMetaTooLarge, and errors about the content of Meta, mean that nothing was announced. ErrNotTold names
// the balancers that will learn it only by gossip.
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

// announce makes next, whose encoding is b, this node's announcement, and sends it directly to the balancers. gossip
// limits how long it waits for memberlist to spread the announcement. The caller must hold c.announcing.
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

// pushToBalancers sends b to every present balancer.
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

// nodeOf returns the present run of the member called name.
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

// Leave says goodbye: directly to every balancer, and to all members by gossip. It takes at most 0.7 s, or until ctx
// ends. Balancers that do not answer can add 3 s; the error names them. Afterwards the Cluster can only be closed. To
// come back, Open another one; that is possible at once.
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
