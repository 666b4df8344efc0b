package apply

import (
	"cmp"
	"fmt"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
)

// The process is a rollout.Keys by these methods.

func (p *process) WithKeys(bundle []byte, balancerKey bool) ([]byte, string, error) {
	now := p.effect.Load()
	files := now.keyFiles
	inUse, _ := p.gossipKeys() // without them, the file in effect stays
	if onDisk := config.KeyFileOnDisk(p.path, now.keyNames.Gossip); inUse.Fits(fingerprintsIn(onDisk)) {
		files.gossip = onDisk // it may also have lost the line of a retired balancer key
	}
	if !balancerKey {
		files.balancer = nil
	}
	return files.inEncoded(bundle, p.path)
}

func (p *process) OnlyKeysDiffer(sum string) bool {
	now := p.effect.Load()
	_, b, err := p.files(sum)
	return err == nil && now.keyFiles.in(b, now.keyNames).Sum() == now.sum
}

func (p *process) CatchUp(bundle, peerBundle []byte, peerUses []string) (_ []byte, restart bool, err error) {
	own, silent := p.gossipKeys()
	peer, err := p.outline(peerBundle)
	if err = cmp.Or(err, silent); err != nil {
		return nil, false, err
	}
	files := peer.keyFiles
	if files.gossip, restart, err = followGossip(own, p.effect.Load().keyFiles.gossip, files.gossip, peerUses); err != nil {
		return nil, false, err
	}
	if bundle, _, err = files.inEncoded(bundle, p.path); err != nil {
		return nil, false, err
	}
	_, _, err = p.check(bundle)
	return bundle, restart, err
}

// gossipKeys asks the control process for the keys that it uses.
func (p *process) gossipKeys() (status.GossipKeys, error) {
	if len(p.effect.Load().cluster.GossipKeys) == 0 {
		return status.GossipKeys{}, nil
	}
	st, err := p.status()
	if err != nil {
		return status.GossipKeys{}, fmt.Errorf("its control process does not say which gossip keys it uses: %w", err)
	}
	return st.Gossip.Keys, nil
}
