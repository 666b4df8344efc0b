package rollout

import (
	"errors"
	"fmt"
	"strings"
)

// Keys is the part of a [Host] that keeps the cluster's keys from going back with a version.
type Keys interface {
	// WithKeys returns a bundle with this balancer's present gossip key file, and if asked with its balancer key file,
	// too.
	WithKeys(bundle []byte, balancerKey bool) (_ []byte, sum string, err error)
	// OnlyKeysDiffer says whether the stored files with this sum are those in effect, apart from the key files.
	OnlyKeysDiffer(sum string) bool
	// CatchUp returns a version with the keys of a peer, or says why this machine cannot use that. The peer has
	// peerBundle in effect, and uses these gossip keys. restart says that a reload would not bring the keys into use.
	CatchUp(bundle, peerBundle []byte, peerUses []string) (_ []byte, restart bool, err error)
}

// KeyStep is what a version does to the keys. It is empty if they stay.
type KeyStep string

// Of the balancer keys, the first one signs.
const (
	KeysChange  KeyStep = "change" // the same key signs
	NewKeySigns KeyStep = "new key signs"
	OldKeySigns KeyStep = "old key signs"
)

// keepKeys gives the way back from a dropped trial the present keys. The balancer keys of a trial count once all
// balancers have served with them; before that they may be what has failed.
func (n *Node) keepKeys(l *Ledger, dropped *Trial) {
	files, err := n.host.Bundle(l.Want.Sum)
	if err != nil {
		return // converge reports that
	}
	files, sum, err := n.host.WithKeys(files, dropped.Held())
	if err != nil || sum == l.Want.Sum {
		return
	}
	if _, err := n.host.Keep(files); err == nil { // otherwise the ledger cannot be stored either
		l.GoBackTo(sum)
	}
}

// comparison is the last answer of Keys.OnlyKeysDiffer, which reads a whole version.
type comparison struct {
	head, inEffect string
	onlyKeys       bool
}

// otherKeys says whether the files in effect are the newest version of a line with other keys. That is no change by
// hand.
func (n *Node) otherKeys(l Line, inEffect string) bool {
	c, head := n.compared.Load(), l.Head().Sum
	if c == nil || c.head != head || c.inEffect != inEffect {
		c = &comparison{head, inEffect, head != inEffect && n.host.OnlyKeysDiffer(head)}
		n.compared.Store(c)
	}
	return c.onlyKeys
}

// keyObjection says why the balancers should not sign with another key.
func (c *Coordinator) keyObjection(checked answers) error {
	for _, node := range c.Nodes {
		switch step := checked[node].Report.Keys; {
		case step == OldKeySigns:
			return errors.New("the balancer key that is being replaced would come first again; use the present key file, " +
				"or --force to give the replacement up")
		case step == NewKeySigns && len(c.Away) > 0:
			return fmt.Errorf("another balancer key would come first while a balancer is away (%s), "+
				"which could then return as a stranger and hold the VIP, too\n"+
				"bring it back first; or use --force, and copy the key file to it before it starts", strings.Join(c.Away, ", "))
		}
	}
	return nil
}
