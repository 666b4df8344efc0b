package control

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// handleInventory answers an inventoryRequest.
func (p *Process) handleInventory(_ membership.Member, body []byte) ([]byte, error) {
	var q inventoryRequest
	if err := decompressJSON(body, &q); err != nil {
		return nil, err
	}
	v, err := openInventory(&p.config.Load().Inventory)
	if err != nil {
		return nil, err
	}
	return v.answer(q, membership.MaxQuestion)
}

// compareWith compares this balancer with one that has just sent its status, unless that is done already.
func (p *Process) compareWith(ctx context.Context, s *status.Status) {
	own := p.config.Load()
	c := comparison{own: own.Inventory.Digest, other: s.Config.Digest, hash: s.Config.Hash, Node: s.Node}
	if was := p.comparisons.get(s.Node); was.own == c.own && was.other == c.other && was.hash == c.hash && !was.failed {
		return
	}
	if c.other != "" && c.other != c.own {
		d, err := p.askForDifferences(ctx, own, s.Node)
		if c.failed = err != nil; c.failed {
			p.log.Debug("configurations not compared", "balancer", s.Node, "err", err)
		} else {
			c.Differences = d
		}
	}
	p.comparisons.set(c)
}

func (p *Process) askForDifferences(ctx context.Context, own *ipc.ControlStart, node string) (none status.Differences, err error) {
	v, err := openInventory(&own.Inventory)
	if err != nil {
		return none, err
	}
	b, err := compressJSON(v.request())
	if err == nil {
		b, err = p.cluster.Ask(ctx, node, append([]byte(inventoryPrefix), b...))
	}
	var r inventoryResponse
	if err == nil {
		err = decompressJSON(b, &r)
	}
	if err != nil {
		return none, err
	}
	return v.differences(own.Node, node, r)
}

// How long an answer waits for the check of the configuration on disk: an operator's, and one to another balancer, which
// waits only for viewWait itself.
const (
	fileWait     = 2 * time.Second
	fileWaitPeer = viewWait / 2
	// maxFileChecks limits the checks that wait, so that they leave room for an operator's commands.
	maxFileChecks = maxKeeperCommands / 4
)

// fileChecks counts the questions about the configuration on disk that wait for the keeper.
type fileChecks struct{ waiting atomic.Int32 }

// checkFile has the keeper bring status.Config.File up to date, and waits for that for a limited time.
func (p *Process) checkFile(ctx context.Context, wait time.Duration) {
	seen := p.observed.snapshot()
	if seen.keeper == nil || seen.keeper.File == nil || time.Since(seen.keeperAt) > status.StaleAfter {
		return
	}
	defer p.fileChecks.waiting.Add(-1)
	if p.fileChecks.waiting.Add(1) > maxFileChecks {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	p.commands.run(ctx, func(id uint64) ipc.Message { return &ipc.CheckFile{ID: id} }) // if it is late, the status says that it is checking
}
