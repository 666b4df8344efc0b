package peers

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/siteid"
)

// A key does not make a peer, since a cloned machine has it, too. So a keeper introduces itself to each new run that it
// hears, ahead of its part of the exchange for a session. It drops all further datagrams of a run of another site.

// introductionsPerSecond limits those that this node sends. Without keys, any host can invent runs.
const introductionsPerSecond = 500

// screen takes introductions, votes, and the datagrams of other sites. It returns false for any other datagram.
func (p *Peers) screen(b []byte, from netip.AddrPort) bool {
	if isIntroduction(b) {
		p.handleIntroduction(b, from, time.Now())
		return true
	}
	if boot := election.BootOf(b); p.roster[boot] != nil && p.roster[boot].foreign {
		p.socket.refuse(errForeign)
		p.trackSender(boot, from, time.Now())
		return true
	}
	return p.votes != nil && p.takeVote(b, from)
}

// trackSender notes a datagram of a run, and asks for its introduction if that is due. From another port the datagram has come
// through a relay or a socket for questions, which expects only the answer.
func (p *Peers) trackSender(boot uint64, from netip.AddrPort, now time.Time) {
	if r := p.roster.heard(boot, now); from.Port() == p.port && r.ask(now) {
		p.introduce(from, true, now)
	}
}

func (p *Peers) introduce(to netip.AddrPort, asks bool, now time.Time) {
	if !p.introductions.Allow(now) {
		return
	}
	in := introduction{ID: ID{p.node, p.boot}, asks: asks, addr: p.addr, site: p.site(now)}
	if len(p.vips) > 0 {
		in.vip = p.vips[0]
	}
	for group, vips := range p.groupVIPs {
		for _, vip := range vips {
			in.vips = append(in.vips, groupVIP{hashText(group), hashText(vip.String())})
		}
	}
	p.socket.Send(in.seal(p.firstKey()), to) // if it is lost, the other side asks again
}

func (p *Peers) handleIntroduction(b []byte, from netip.AddrPort, now time.Time) {
	in, err := openIntroduction(b, *p.keys.Load())
	if err != nil {
		p.socket.refuse(err)
		return
	}
	r := p.roster.heard(in.Boot, now)
	if in.asks && r.answer(now) {
		p.introduce(from, false, now)
	}
	was := r.foreign
	r.introduced(in, p.site(now).Matches(in.site), p.groupVIPs)
	if r.foreign && !was {
		if p.Secured() {
			p.log.Warn("a balancer of another site has the same keys, and is ignored; 'tandem status' says what to do", "node", in.Node, "addr", in.addr, "vip", in.vip)
		}
		delete(p.learned, netip.AddrPortFrom(from.Addr().Unmap(), p.port))
		p.refresh(now)
	}
}

// site returns what this node says of its site.
func (p *Peers) site(now time.Time) siteid.ID {
	peers := p.roster.peerAddrs(now)
	for _, b := range p.gossiped {
		peers = append(peers, b.Addr.Addr())
	}
	return siteid.New(p.addr, p.vips, p.join, peers)
}

// gossipedPeers returns the balancers that gossip knows, without those of other sites. Another member may have
// let those in.
func (p *Peers) gossipedPeers(now time.Time) []ipc.Balancer {
	foreigners := p.roster.foreigners(now, learnedFor)
	return slices.DeleteFunc(slices.Clone(p.gossiped), func(b ipc.Balancer) bool {
		return slices.ContainsFunc(foreigners, func(f status.ForeignBalancer) bool { return f.Addr == b.Addr.Addr() })
	})
}

// Overlap compares the VIPs of a peer's run in a group with this node's.
func (p *Peers) Overlap(boot uint64, group string) Overlap {
	if r := p.roster[boot]; r != nil {
		return r.overlaps[group]
	}
	return SomeVIPs
}
