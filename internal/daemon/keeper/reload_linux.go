package keeper

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reload"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
)

// reloadRequested is an event: a signal asks for a reload.
type reloadRequested struct{}

// Reload makes the keeper load the configuration from source again, whenever asked delivers a value or an operator
// orders it. Without a source, such orders are refused. It must be called before Run.
func (k *Keeper) Reload(source *reload.Source, asked <-chan os.Signal) {
	k.loop.reloads.SetSource(source)
	k.reloadSignals = asked
}

// listenForReloads passes signals on to the loop.
func (k *Keeper) listenForReloads(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-k.reloadSignals:
			k.loop.emit(reloadRequested{})
		}
	}
}

// newReloader returns the reloader of a loop that starts with this configuration.
func (l *loop) newReloader(first *reload.Loaded, version string, level *slog.LevelVar) *reload.Reloader {
	return reload.New(first, l.supervisor, reload.Host{
		Log: l.log, Version: version, KeepsCertificates: l.certifier.dir != "", WouldStart: wouldStart,
		Emit:      func(ev reload.Event) { l.emit(ev) },
		Go:        func(f func(context.Context)) { l.goBackground(f) },
		Commit:    func(next *config.Config, change *supervise.Change) error { return l.commit(next, change, level) },
		Changed:   func() { l.changed = true },
		SendState: func() { l.supervisor.Control.Send(l.state(time.Now())) },
	})
}

// commit puts a configuration into effect that all processes have accepted.
func (l *loop) commit(cfg *config.Config, change *supervise.Change, level *slog.LevelVar) error {
	if err := l.peers.SetKeys(cfg.Cluster.BalancerKeys); err != nil {
		return err
	}
	change.Apply()
	l.peers.SetJoin(cfg.Cluster.Join, time.Now())
	l.configureGroups(cfg)
	l.tracks.set(cfg.Tracks)
	level.Set(cfg.Log.Level)
	change.Commit()
	proxies := l.supervisor.Proxies
	proxies.Issue(l.certifier.kept, proxies.Settings().Issued)
	l.certifier.configure(certifyConfig(cfg))
	return nil
}
