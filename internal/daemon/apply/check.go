package apply

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
)

// maxSettle limits the wait for changed health checks and tracks.
const maxSettle = 30 * time.Second

// outline is what the applier needs of a configuration.
type outline struct {
	summary *config.Summary
	cluster config.Cluster
	socket  string
	vips    []config.VIP
	drain   time.Duration
	pools   map[string]string        // by frontend
	settle  map[string]time.Duration // by the key of a pool or a track: how long it takes to find a failure or a recovery
	uses    map[string]poolUse
	routes  []routing

	stateDir string
	keyNames config.KeyFiles
	keyFiles keyFiles
}

func outlineOf(bundle []byte, path string, o config.Overrides) (*outline, error) {
	b, err := decodeBundle(bundle)
	if err != nil {
		return nil, err
	}
	cfg, err := b.Parse(path)
	if err == nil {
		err = cfg.Apply(o)
	}
	if err == nil {
		err = cfg.Cluster.Voters.Require(cfg.Node.Name)
	}
	if err != nil {
		return nil, err
	}
	out := &outline{
		summary: cfg.Summary(), cluster: cfg.Cluster, socket: cfg.Control.Socket, vips: cfg.VIPs, drain: cfg.Proxy.DrainTime,
		pools: map[string]string{}, settle: map[string]time.Duration{}, uses: poolUses(cfg),
		stateDir: cfg.Control.StateDir, keyNames: cfg.KeyFiles(), keyFiles: keyFilesOf(b, cfg.KeyFiles()),
	}
	for _, f := range cfg.Frontends {
		out.pools[f.Name], out.routes = f.Pool, append(out.routes, routingOf(&f))
	}
	for _, p := range cfg.Pools {
		c := &p.Check // checks that get no answer follow one another by their timeout
		toFall := time.Duration(c.Fall)*max(c.Interval, c.Timeout) + min(c.Interval, c.Timeout)
		out.settle["pool."+p.Name] = max(toFall, time.Duration(c.Rise)*c.Interval)
	}
	for _, t := range cfg.Tracks {
		out.settle["track."+t.Name] = time.Duration(t.Fall)*t.Interval + t.Timeout
	}
	return out, nil
}

func (o *outline) keys() (k keys) {
	for i, key := range o.cluster.BalancerKeys {
		own := config.ApplyKey(key)
		if i == 0 {
			k.Own = own
		}
		k.Known = append(k.Known, own.Public().(ed25519.PublicKey))
	}
	return k
}

// compare returns what changes from o to next.
func (o *outline) compare(next *outline) (r rollout.Report) {
	for _, c := range o.summary.Diff(next.summary) {
		r.Changes, r.Headings = append(r.Changes, c.String()), append(r.Headings, c.Heading())
		r.Restart, r.Cuts = r.Restart || !c.Live, r.Cuts || c.Cuts
		// Backends and tracks that stay keep their state, so it takes a while until a wrong check shows.
		for _, part := range []string{".check.", ".tls.", ".protocol", ".send_proxy", ".command"} {
			if i := strings.Index(c.Key+".", part); i > 0 {
				r.Settle = min(max(r.Settle, next.settle[c.Key[:i]]), maxSettle)
				if name, ok := strings.CutPrefix(c.Key[:i], "pool."); ok {
					r.Awaited = append(r.Awaited, rollout.EmptyPool(name))
				} else if name, ok := strings.CutPrefix(c.Key[:i], "track."); ok {
					r.Awaited = append(r.Awaited, rollout.FailingTrack(name))
				}
			}
		}
		r.ChangedPools = append(r.ChangedPools, o.poolsChangedBy(c.Key)...)
	}
	r.ChangedPools = slices.Compact(slices.Sorted(slices.Values(r.ChangedPools)))
	r.AddedPools, r.IdlePools = addedAndIdlePools(o.uses, next.uses)
	r.NewPools = poolsForNewApps(o.uses, next.uses)
	if r.Restart {
		r.Drain = max(o.drain, next.drain)
	}
	return r
}

// poolsChangedBy returns the pools whose backends may come up by a change of this key.
func (o *outline) poolsChangedBy(key string) (pools []string) {
	switch table, rest, _ := strings.Cut(key, "."); table {
	case "consul":
		return slices.Collect(maps.Keys(o.uses))
	case "pool":
		for name, _, ok := strings.CutLast(rest, "."); ok; name, _, ok = strings.CutLast(name, ".") {
			if _, exists := o.uses[name]; exists {
				pools = append(pools, name)
			}
		}
	}
	return pools
}

// byHandError refuses a change that an operator may make on each balancer instead.
type byHandError string

func (e byHandError) Error() string { return string(e) }

// compatible says why a balancer with o and one with next could not work together, as they must while the version is
// on its way.
func (o *outline) compatible(next *outline) error {
	const byHand = "; change it by hand on each balancer"
	switch was, is := o.cluster, next.cluster; {
	case !is.Apply:
		return byHandError("the new configuration lacks apply = true in [cluster], so it could not be undone; " +
			"add that line, or turn it off by hand on each balancer")
	case was.AdvertPort != is.AdvertPort:
		return byHandError("with another advert_port the balancers would not hear each other meanwhile" + byHand)
	case !was.Voters.Overlaps(is.Voters):
		return errors.New("the old and the new voters could each elect a balancer meanwhile; " +
			"add or remove one voter with each apply")
	case o.socket != next.socket:
		return byHandError("with another control socket the command would lose the balancer" + byHand)
	case !hasKey(is.BalancerKeys, was.BalancerKeys[0]) || !hasKey(was.BalancerKeys, is.BalancerKeys[0]):
		return errors.New("with this balancer key the balancers would not trust each other meanwhile; apply three times: " +
			"add the new key below the old one, move it to the top, remove the old one")
	case (len(was.GossipKeys) == 0) != (len(is.GossipKeys) == 0):
		return byHandError("members with and without a gossip key do not hear each other" + byHand)
	}
	for _, v := range next.vips {
		moves := func(old config.VIP) bool { return old.Address == v.Address && old.Group != v.Group }
		if slices.ContainsFunc(o.vips, moves) {
			return fmt.Errorf("%v moves to another group, so two balancers would hold it meanwhile; remove it first, "+
				"and add it with a second apply", v.Address)
		}
	}
	return nil
}
