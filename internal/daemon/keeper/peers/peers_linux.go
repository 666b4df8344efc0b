// Package peers connects the keepers of a cluster: by adverts and questions over UDP, and by a state channel over TCP.
// It finds the other keepers and checks their identity. The election evaluates their messages.
package peers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/connlimit"
)

// Max limits the peers that this node remembers, and the addresses that adverts go to.
const Max = 64

// Config describes this node.
type Config struct {
	Node     string
	Boot     uint64     // of this run
	Addr     netip.Addr // this node's own address on the first VIP's interface
	Port     uint16     // for adverts and state channels
	Interval time.Duration
	Join     []string                // possible addresses of peers
	VIPs     []netip.Addr            // no adverts go there, even if Join contains them for the apps
	Groups   map[string][]netip.Addr // the VIPs by group
	Keys     [][]byte
	Serving  func(now time.Time) bool // checked before each advert, from any goroutine
}

// Loop contains the functions of the keeper's loop that this package needs. The methods of [Peers] call Heard and Relay
// on the loop's own goroutine. The others may be called on any goroutine.
type Loop struct {
	Advert        func(Datagram)                           // handles news from a peer's datagram
	Relay         func(to netip.AddrPort, datagram []byte) // asks members of the cluster to forward a datagram
	Emit          func(ev any)                             // passes an [Arrival], [Received], [CertPeer], [election.Gone] or [election.Linked] to the loop
	Go            func(func(context.Context))              // starts a goroutine that ends with the keeper
	FirstMessages func() []Message                         // returns the first messages to each peer
	Bulk          func(from ID, t Message) error           // handles probes and lists of clients, which are not for the loop
}

// Datagram is what a peer has said in a datagram.
type Datagram interface {
	// For returns the news about a group; false: there is none.
	For(group string) (election.Event, bool)
	// Boot identifies the sender's run.
	Boot() uint64
}

// Arrival is an event for the loop, which passes it to [Peers.Take].
type Arrival struct{ news }

// news is one of *receivedAdvert, *queryAnswer, *complained and *agreed.
type news any

// Peers knows the other balancers and talks to them. It belongs to the keeper's loop.
type Peers struct {
	*Channel
	socket *advertSocket
	trust  *trust
	sender *sender
	votes  *votes // nil: this node does not vote

	addr   netip.Addr
	vips   []netip.Addr
	groups []election.GroupAdvert // content of the adverts
	seeds  []netip.AddrPort       // first addresses for adverts

	join          []string
	groupVIPs     map[string][]netip.Addr
	roster        roster
	introductions connlimit.Rate

	Boots      map[string]uint64 // the present run of each node, from its last advert; read only
	HeardAt    time.Time         // when the last advert arrived
	HeardEvery time.Duration     // the advert interval that it announced
	filter     election.Filter   // lets each advert through once, in order
	asked      questions         // the questions that this node has asked
	segment    netip.Addr        // the multicast group in which it looks for peers; invalid: none
	greeted    time.Time         // when the segment was last greeted
	gossiped   []ipc.Balancer    // balancers known from gossip
	learned    map[netip.AddrPort]contact
}

// Open opens the sockets. Run or Close must follow.
func Open(n Network, cfg Config, loop Loop, log *slog.Logger) (_ *Peers, err error) {
	p := &Peers{
		addr: cfg.Addr, vips: cfg.VIPs, seeds: seedAdverts(cfg.Join, cfg.Port, cfg.Addr),
		join: cfg.Join, groupVIPs: cfg.Groups, roster: roster{}, introductions: connlimit.Rate{PerSecond: introductionsPerSecond},
		Boots: make(map[string]uint64), learned: make(map[netip.AddrPort]contact),
	}
	if p.trust, err = newTrust(cfg.Node, cfg.Boot, cfg.Keys); err != nil {
		return nil, err
	}
	if p.socket, err = openAdverts(n, cfg.Node, cfg.Port, p.trust); err != nil {
		return nil, err
	}
	if p.Channel, err = openChannel(n, cfg, loop, log); err != nil {
		return nil, errors.Join(err, p.socket.Close())
	}
	p.sender = newSender(p.socket, cfg.Interval, cfg.Serving, log)
	p.socket.answer, p.socket.other, p.socket.onAuthentic = p.sender.answer, p.screen, p.trackSender
	return p, nil
}

// Close closes the sockets.
func (p *Peers) Close() error {
	p.listener.Close() // run has already closed it, if it was called
	return p.socket.Close()
}

// Run sends the first adverts, and accepts state channels until ctx ends.
func (p *Peers) Run(ctx context.Context) error {
	p.sender.sendNow()
	return p.run(ctx)
}

// Receive handles everything that has arrived, and does not wait.
func (p *Peers) Receive() { p.socket.receive(p.take) }

// Take handles an event that another goroutine has brought to the loop.
func (p *Peers) Take(a Arrival) { p.take(a.news) }

func (p *Peers) take(a news) {
	switch a := a.(type) {
	case *newSession:
		p.handleSession(a)
		return
	case *receivedAdvert:
		if !p.handleAdvert(a) {
			return
		}
	case *queryAnswer:
		if !p.expected(a) {
			return
		}
	}
	p.loop.Advert(a.(Datagram))
}

// handleAdvert handles an advert, and says whether it is new.
func (p *Peers) handleAdvert(h *receivedAdvert) bool {
	if p.turnsAway(h.from) {
		p.socket.refuse(errOutsider)
		return false
	}
	if p.foreign(h) {
		p.socket.refuse(errForeign)
		return false
	}
	if err := p.filter.Accept(&h.a); err != nil {
		p.socket.refuse(err)
		return false
	}
	p.HeardAt, p.HeardEvery = time.Now(), h.a.Interval
	p.learn(h.from, h.a.Node, p.HeardAt)
	p.setAdvertised(h.a.Node, h.a.Addr)
	if known := p.Boots[h.a.Node]; known != h.a.Boot && (known != 0 || len(p.Boots) < Max) {
		p.Boots[h.a.Node] = h.a.Boot
		p.renew(h.a.Node, h.a.Boot)
	}
	return true
}

// handleSession handles a new session: from now on adverts reach that node. If the session came through a relay, or from a
// socket for questions, its source address is not one for adverts.
func (p *Peers) handleSession(a *newSession) {
	p.log.Debug("new session", "node", a.node, "from", a.from)
	if a.from.Port() == p.port {
		p.learn(a.from.Addr().Unmap(), a.node, time.Now())
	}
	p.sender.sendNow()
}

// SetAdvert sets the content of the next adverts, and how often they are sent at least.
func (p *Peers) SetAdvert(groups []election.GroupAdvert, interval time.Duration) {
	if last := p.sender.advert.Load(); last != nil && last.Addr == p.addr && last.Interval == interval && slices.Equal(p.groups, groups) {
		return
	}
	p.groups = slices.Clone(groups)
	a := &election.Advert{Node: p.node, Boot: p.boot, Addr: p.addr, Interval: interval, Groups: p.groups}
	if n := len(groups); !p.Secured() && n > 0 && n < election.MaxGroups {
		a.Groups = append(slices.Clone(groups), vipsGroup(p.vips))
	}
	p.sender.advert.Store(a)
}

// SendAdverts sends the adverts now.
func (p *Peers) SendAdverts() { p.sender.sendNow() }

// SendOverdue sends the adverts if the loop is late, and returns when the next ones are due. It is safe for concurrent
// use.
func (p *Peers) SendOverdue() (in time.Duration) { return p.sender.overdue(time.Now()) }

// GreetSegment sends the next advert also to all balancers on the segment, once a second.
func (p *Peers) GreetSegment(now time.Time) {
	if !p.segment.IsValid() || now.Sub(p.greeted) < helloInterval {
		return
	}
	p.greeted = now
	group := netip.AddrPortFrom(p.segment, p.port)
	p.sender.alsoTo.Store(&group)
}

// JoinSegment looks for peers on an interface, on which this node has the address own.
func (p *Peers) JoinSegment(ifname string, own netip.Addr) error {
	group := helloGroup
	if own.Is6() {
		if !p.Secured() || own.IsLinkLocalUnicast() {
			return nil
		}
		group = helloGroup6
	}
	if err := p.socket.Join(ifname, group); err != nil {
		return fmt.Errorf("adverts: join %s on %s: %w", group, ifname, err)
	}
	p.segment = group
	return nil
}

// LeaveSegment undoes JoinSegment for an interface that is gone.
func (p *Peers) LeaveSegment(index int) { p.socket.Leave(index) }

// learn records the address of a node that sent a new advert or completed an exchange.
func (p *Peers) learn(from netip.Addr, node string, now time.Time) {
	if from == p.addr || from.IsLoopback() {
		return
	}
	peer := netip.AddrPortFrom(from, p.port)
	c, known := p.learned[peer]
	if !known && len(p.learned) >= Max {
		return
	}
	p.learned[peer] = contact{node, now}
	if c.node != node {
		p.refresh(now)
	}
}

// Gossip updates the balancers known from gossip.
func (p *Peers) Gossip(balancers []ipc.Balancer, now time.Time) {
	p.gossiped = balancers
	p.refresh(now)
}

// ForgetGone forgets nodes that have been silent for long and that gossip does not know, to make room for others. It
// returns them.
func (p *Peers) ForgetGone(now time.Time) []string {
	gone := p.trust.sweep(now, now.Add(-learnedFor), func(node string) bool {
		return slices.ContainsFunc(p.gossiped, func(b ipc.Balancer) bool { return b.Node == node })
	})
	for _, node := range gone {
		p.filter.Forget(node)
		delete(p.Boots, node)
	}
	return gone
}

// Dismiss stops looking for a node at the addresses from which it was heard.
func (p *Peers) Dismiss(node string, now time.Time) {
	maps.DeleteFunc(p.learned, func(_ netip.AddrPort, c contact) bool { return c.node == node })
	maps.DeleteFunc(p.roster, func(_ uint64, r *run) bool { return r.isPeer() && r.Node == node })
	p.refresh(now)
}

// refresh computes the addresses for adverts from seeds, recently heard nodes, and balancers known from gossip.
func (p *Peers) refresh(now time.Time) {
	for addr, c := range p.learned {
		if now.Sub(c.at) > learnedFor {
			delete(p.learned, addr)
		}
	}
	peers := advertTargets(p.seeds, p.learned, p.gossipedPeers(now), p.addr)
	for _, vip := range p.vips {
		delete(peers, netip.AddrPortFrom(vip, p.port))
	}
	list, addrs := make([]target, 0, len(peers)), make([]netip.Addr, 0, len(peers))
	for addr, node := range peers {
		list, addrs = append(list, target{addr, node}), append(addrs, addr.Addr())
	}
	p.sender.to.Store(&list)
	p.trust.setPeers(addrs)
	p.follow(peers)
}

// Addr returns this node's own address, as announced to the peers.
func (p *Peers) Addr() netip.Addr { return p.addr }

// MoveTo gives this node another address.
func (p *Peers) MoveTo(addr netip.Addr, now time.Time) {
	p.addr = addr
	p.refresh(now)
	p.reconnect()
}

// SetKeys changes the accepted balancer keys.
func (p *Peers) SetKeys(keys [][]byte) error {
	if err := p.trust.setKeys(keys); err != nil {
		return err
	}
	p.keys.Store(&keys)
	return nil
}

// SetJoin changes the possible addresses of peers.
func (p *Peers) SetJoin(join []string, now time.Time) {
	p.join, p.seeds = join, seedAdverts(join, p.port, p.addr)
	p.refresh(now)
}

// Secured says whether peers prove their identity with a key.
func (p *Peers) Secured() bool { return p.trust.keyed }

// Sessions returns the number of peers with a session.
func (p *Peers) Sessions() int { return len(*p.trust.keys.Load()) }

// Addrs returns the addresses for adverts.
func (p *Peers) Addrs() (all []netip.AddrPort) {
	for _, t := range *p.sender.to.Load() {
		all = append(all, t.addr)
	}
	return all
}

// Late returns the worst delay of this node's adverts in the last seconds.
func (p *Peers) Late(now time.Time) time.Duration { return p.sender.late.worst(now) }

// DroppedConns returns how many TCP connections were closed because of a limit.
func (p *Peers) DroppedConns() uint64 { return p.limiter.Dropped() }

// Counts returns the counters of adverts for the status.
func (p *Peers) Counts(now time.Time) status.Adverts {
	c := p.socket.counts(now)
	c.Sent, c.WorstLate = p.sender.sent.Load(), p.Late(now)
	c.DroppedConns = p.DroppedConns()
	if p.Secured() {
		c.OtherSites = p.roster.foreigners(now, otherKeyFor)
	}
	return c
}
