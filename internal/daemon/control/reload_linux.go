package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/membership"
)

// prepareReload gets the configuration of a planned reload. The proxy gets the new backends, so that it can check them,
// and runners try the changed templates. Nothing else changes yet.
func (p *Process) prepareReload(m *ipc.Prepare) {
	answer := func(failed string) { p.keeper.Send(&ipc.Prepared{ID: m.ID, Error: failed}) }
	if err := p.mayReload(m.Control); err != nil {
		answer(err.Error())
		return
	}
	p.pools.setReload(m)
	chans.Wake(p.listsStale)
	var data []byte
	if len(m.Control.Templates) > 0 {
		data = p.dataAfter()
	}
	p.programs.Prepare(m.Control, data, answer)
}

func (p *Process) mayReload(next *ipc.ControlStart) error {
	if next == nil {
		return fmt.Errorf("the keeper sent a reload without a configuration for control")
	}
	if key := p.config.Load().Fixed(next); key != "" {
		return fmt.Errorf("control cannot change its %s while it runs", key)
	}
	if !p.running.Load() {
		return fmt.Errorf("control is still starting")
	}
	return cmp.Or(p.gossipKeys().CheckFile(membership.Fingerprints(next.GossipKeys)), p.cluster.CheckSeeds(next.Join))
}

// gossipKeys returns the keys in use, and those of the configuration.
func (p *Process) gossipKeys() status.GossipKeys {
	own := p.cluster.OwnKeys()
	return status.GossipKeys{InUse: own.Keys, InFile: membership.Fingerprints(p.config.Load().GossipKeys), Kept: own.Kept && own.Keys != nil}
}

// commitReload puts the prepared configuration into effect.
func (p *Process) commitReload(m *ipc.Commit, files []*os.File) {
	next := p.pools.commit(m.ID)
	if next == nil {
		p.keeper.Send(&ipc.Committed{ID: m.ID, Error: "control is not prepared for it"})
		return
	}
	certchain.ReloadSystemRoots(p.log)
	was := p.config.Swap(next)
	if !reflect.DeepEqual(was.Consul, next.Consul) {
		p.pools.resolver.names.Restart() // or queries would go on waiting at the old server
	}
	p.level.Set(slog.Level(next.LogLevel))
	answer := &ipc.Committed{ID: m.ID}
	if err := p.cluster.SetSeeds(next.Join); err != nil { // the seeds were checked before
		answer.Error = err.Error()
	}
	if len(files) > 0 || was.StatsSocket && !next.StatsSocket {
		if err := p.replaceStatsSocket(files); err != nil {
			answer.Error = err.Error()
		}
	}
	if err := p.cluster.Rebase(next.GossipKeys); err != nil {
		p.log.Error("after a restart, this process may use old gossip keys", "err", err)
	}
	p.programs.Commit(next)
	chans.Wake(p.listsStale)
	chans.Wake(p.announceDue)
	p.keeper.Send(answer)
}

// replaceStatsSocket makes serveStats close its socket, and use the one in files if there is one.
func (p *Process) replaceStatsSocket(files []*os.File) (err error) {
	var l net.Listener
	if len(files) > 0 {
		if l, err = listener(files[0], "[stats] socket"); err != nil {
			return err
		}
	}
	select {
	case p.statsSockets <- l:
		return nil
	default: // the keeper then starts another process
		return errors.New("the [stats] socket of the last reload is not in use yet")
	}
}

func (p *Process) abortReload() {
	p.pools.setReload(nil)
	chans.Wake(p.listsStale)
	if p.running.Load() {
		p.programs.Abort()
	}
}

type reloads struct {
	mu              sync.Mutex // protects what follows
	loaded, refused uint64
	last            time.Time // when the configuration was last loaded
}

func (r *reloads) count(loaded bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if loaded {
		r.loaded, r.last = r.loaded+1, time.Now()
	} else {
		r.refused++
	}
}

// addTo writes the counts into c. Without a reload, the configuration was loaded when this process began.
func (r *reloads) addTo(c *status.Config, began time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c.Loaded, c.Refused, c.Since = r.loaded, r.refused, cmp.Or(r.last, began)
}

// recordReload counts a reload by its outcome, and writes it into the timeline.
func (p *Process) recordReload(m *ipc.Reloaded) {
	p.reloads.count(m.Error == "")
	e := status.Entry{Kind: timeline.KindReload, Subject: "configuration", To: "loaded", Detail: m.Error}
	if m.Error != "" {
		e.To = "refused"
	} else {
		keys := make([]string, len(m.Changes))
		for i, c := range m.Changes {
			keys[i] = c.Key
		}
		e.Detail = strings.Join(keys, ", ")
	}
	p.timeline.Record(e)
}

var reloadCommands = map[api.ReloadOptions]string{
	{}:                          cmdReload,
	{DryRun: true}:              cmdReloadDryRun,
	{Force: true}:               cmdReloadForce,
	{DryRun: true, Force: true}: cmdReloadDryRunForce,
}

// reload makes the keeper load its configuration again, or sends the command to another balancer.
func (p *Process) reload(ctx context.Context, node string, options api.ReloadOptions) (api.Reload, error) {
	if there, err := p.isRemote(node); there || err != nil {
		if err != nil {
			return api.Reload{}, err
		}
		return p.forward(ctx, node, reloadCommands[options])
	}
	ask := func() (api.Reload, error) {
		o, err := p.commands.run(ctx, func(id uint64) ipc.Message {
			return &ipc.Reload{ID: id, DryRun: options.DryRun, Force: options.Force}
		})
		if err == nil && options.DryRun {
			err = p.gossipKeys().CheckFile(membership.Fingerprints(o.GossipKeys))
		}
		if err != nil {
			return api.Reload{}, err
		}
		return api.Reload{Message: o.Message, Changes: append([]status.Change{}, o.Changes...)}, nil
	}
	if options.DryRun {
		return ask()
	}
	var out api.Reload
	_, err := p.audited(ctx, reloadCommands[options], "", func() (api.Done, error) {
		var err error
		out, err = ask()
		return api.Done{Message: out.Message}, err
	})
	return out, err
}
