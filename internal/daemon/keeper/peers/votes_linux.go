package peers

import (
	"net/netip"

	"github.com/tandem-lb/tandem/election/quorum"
)

// Voting connects the advert socket with the election of policy "safety". [Peers.Receive] calls its functions.
type Voting struct {
	Voters map[string]netip.AddrPort // by name; this node is one of them
	Answer func(quorum.Request) (quorum.Vote, bool)
	Count  func(quorum.Vote)
}

// votes carries requests and votes.
type votes struct {
	Voting
	from *[][]byte           // the balancer keys from which keys were derived
	keys map[string][][]byte // by voter
}

// StartVoting makes this node take requests and votes. Until then they are refused like any unknown datagram.
func (p *Peers) StartVoting(v Voting) { p.votes = &votes{Voting: v} }

// voterKeys returns the keys of all voters. They follow a reload of the balancer keys.
func (p *Peers) voterKeys() map[string][][]byte {
	v := p.votes
	if now := p.keys.Load(); now != v.from {
		v.from, v.keys = now, make(map[string][][]byte)
		for name := range v.Voters {
			for _, key := range *now {
				v.keys[name] = append(v.keys[name], quorum.Key(key, name))
			}
		}
	}
	return v.keys
}

// Canvass sends a request to another voter. If that fails, the voter's silence shows it.
func (p *Peers) Canvass(r quorum.Request) {
	p.socket.Send(r.Seal(p.voterKeys()[r.Voter][0]), p.votes.Voters[r.Voter])
}

// takeVote handles a request or a vote, and returns false for any other datagram.
func (p *Peers) takeVote(b []byte, from netip.AddrPort) bool {
	switch {
	case quorum.IsRequest(b):
		if request, key, err := quorum.OpenRequest(b, p.voterKeys()[p.node]); err != nil {
			p.socket.refuse(err)
		} else if vote, ok := p.votes.Answer(request); ok {
			p.socket.Reply(vote.Seal(key), from)
		}
	case quorum.IsVote(b):
		if vote, err := quorum.OpenVote(b, p.voterKeys()); err != nil {
			p.socket.refuse(err)
		} else {
			p.votes.Count(vote)
		}
	default:
		return false
	}
	return true
}
