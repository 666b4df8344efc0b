package reload

import (
	"bytes"
	"compress/flate"
	"encoding/gob"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
	"github.com/tandem-lb/tandem/internal/sys/mount"
)

// Loaded is a configuration in the keeper's form. The keeper itself needs only a small part of a large configuration.
// The rest is for other processes, and stays in the encoded form that they are sent.
type Loaded struct {
	Config  *config.Config // the part that the keeper uses: see keeperPart
	Control *ipc.Encoded   // an ipc.ControlStart
	Proxy   *ipc.Encoded   // an ipc.ProxyStart, without issued certificates
	Hash    string
	Summary []byte // for comparison with the next configuration
	Service Service

	SystemRoots string // digest of the system's root certificates; "": the configuration does not use them

	Bundle *ipc.Encoded // an ipc.InEffect; nil: the balancer does not take part in 'tandem apply'

	// Differences to the configuration in effect; all empty at the start.
	Changed  []string     // keys
	Fixed    []string     // those keys that cannot change while the balancer runs
	Changes  *ipc.Encoded // an ipc.Reloaded
	Refusals []string     // why clients would refuse its certificates
	Renewed  []string     // files with certificates that last longer
	CutLists []string     // which files of networks look like failed downloads

	Ignored []status.Edit // edits on disk that the configuration lacks

	stamps []fileStamp // of the files that a reload has read; nil at the start

	Mount mount.State // of the file
}

// conversion is the input for a [Loaded] besides the configuration.
type conversion struct {
	Version string
	Loops   int    // of the proxy
	Reload  uint64 // number of the reload; 0: the start
	Before  []byte // summary of the configuration in effect; nil: there is none

	SystemRoots string // as in the Loaded that is in effect; "": they are not compared

	Trial bool // the configuration is only judged, so nothing is encoded for other processes
}

// convert puts a configuration into the keeper's form.
func (p *conversion) convert(cfg *config.Config) (made *Loaded, err error) {
	made = &Loaded{Config: keeperPart(cfg)}
	for _, e := range cfg.Ignored[:min(len(cfg.Ignored), maxChangedKeys)] {
		made.Ignored = append(made.Ignored, status.Edit{Path: e.Path, Accepted: e.Copy, Why: e.Why})
	}
	if usesSystemRoots(cfg) {
		made.SystemRoots = certchain.SystemRootsSum()
	}
	if p.Trial && p.Before == nil {
		return made, nil
	}
	now := cfg.Summary()
	var before config.Summary
	if p.Before != nil {
		if err := unpack(p.Before, &before); err != nil {
			return nil, err
		}
		changes := before.Diff(now)
		if p.SystemRoots != "" && made.SystemRoots != "" && p.SystemRoots != made.SystemRoots {
			changes = append(changes, config.Change{Key: "system.roots", What: "changed", Detail: "their files have changed; the log says if they cannot be read", Live: true})
		}
		if err := made.compare(changes); err != nil {
			return nil, err
		}
		made.Refusals, made.Renewed = before.Refusals(now), before.Renewed(now)
		made.CutLists = before.CutLists(now)
	}
	if p.Trial {
		return made, nil
	}
	control, proxy := controlStart(cfg, p.Version, int(cfg.Log.Level)), proxyStart(cfg, p.Loops, int(cfg.Log.Level))
	control.Programs = p.Reload
	made.Hash, made.Service = control.ConfigHash, serviceOf(cfg, control.Certificates)
	flaws := now.FindFlaws(&before)
	for i, c := range control.Certificates {
		control.Certificates[i].Flaw = flaws[c.File]
	}
	var errs [4]error
	made.Control, errs[0] = ipc.Encode(&control)
	made.Proxy, errs[1] = ipc.Encode(&proxy)
	made.Summary, errs[2] = pack(now)
	made.Bundle, errs[3] = inEffectOf(cfg)
	return made, errors.Join(errs[:]...)
}

// usesSystemRoots reports whether the system's root certificates verify some server. They are no part of the
// configuration's hash, since the balancers' systems may differ.
func usesSystemRoots(c *config.Config) bool {
	uses := func(t *settings.PoolTLS) bool { return t != nil && t.Verify && len(t.CAs) == 0 }
	pools := slices.ContainsFunc(c.Pools, func(p config.Pool) bool { return uses(p.TLS) || uses(p.Check.TLS) })
	pools = pools || uses(c.Labels.Pool.TLS)
	acme := (len(c.ACME.Names) > 0 || c.ACME.ForLabels) && len(c.ACME.CAs) == 0
	tracing := strings.HasPrefix(strings.ToLower(c.Tracing.Endpoint), "https:")
	return pools || acme || tracing || c.Consul.UsesSystemRoots()
}

// compare records the differences to the configuration in effect.
func (l *Loaded) compare(changes []config.Change) (err error) {
	told := ipc.Reloaded{Changes: make([]status.Change, len(changes)), GossipKeys: l.Config.Cluster.GossipKeys}
	for i, c := range changes {
		told.Changes[i] = status.Change{Key: c.Key, From: c.From, To: c.To, What: c.What, Live: c.Live, Text: c.String()}
		if l.Changed = append(l.Changed, c.Key); !c.Live {
			l.Fixed = append(l.Fixed, c.Key)
		}
	}
	l.Changes, err = ipc.Encode(&told)
	return err
}

// First converts the configuration of the start, for a proxy with this number of loops. It encodes and decodes the
// keeper's part as for a reload, so that no part of cfg stays in memory.
func First(cfg *config.Config, version string, loops int) (made *Loaded, err error) {
	input := conversion{Version: version, Loops: loops}
	if made, err = input.convert(cfg); err != nil {
		return nil, err
	}
	b, err := toBytes(made.Config)
	if err != nil {
		return nil, err
	}
	made.Config = new(config.Config)
	return made, fromBytes(b, made.Config)
}

// keeperPart returns a configuration without the parts that only other processes use.
func keeperPart(c *config.Config) *config.Config {
	o := *c
	o.Ignored = nil
	o.Nodes, o.Pools = nil, make([]config.Pool, min(1, len(c.Pools))) // the keeper only needs to know whether there are any
	o.Frontends = slices.Clone(c.Frontends)
	for i := range o.Frontends {
		f := &o.Frontends[i]
		f.Rules, f.Filters, f.Auth, f.ErrorPages, f.SNI = nil, nil, nil, nil, nil
		f.Sources.ConnectFrom = nil
		if !f.NAT() {
			f.Sources.Allow = nil
			f.Sources.Deny = nil
		}
		if f.TLS != nil {
			f.TLS = &settings.TLS{Names: f.TLS.Names}
		}
	}
	return &o
}

// ProxyConfig returns the configuration of proxies with this number of loops.
func (l *Loaded) ProxyConfig(loops int) supervise.ProxyConfig {
	c := l.Config
	return supervise.ProxyConfig{
		Start: proxyStart(c, loops, int(c.Log.Level)), Encoded: l.Proxy,
		Timeout: c.Proxy.Timeout, PauseTime: c.Proxy.PauseTime, DrainTime: c.Proxy.DrainTime,
	}
}

// pack compresses a summary to about a tenth, since it contains the same keys many times.
func pack(s *config.Summary) ([]byte, error) {
	var b bytes.Buffer
	w, err := flate.NewWriter(&b, flate.BestSpeed)
	if err == nil {
		err = errors.Join(gob.NewEncoder(w).Encode(s), w.Close())
	}
	return b.Bytes(), err
}

func unpack(b []byte, s *config.Summary) error {
	return gob.NewDecoder(flate.NewReader(bytes.NewReader(b))).Decode(s)
}

// extraTime is added to both limits of a reload: eight seconds for each megabyte that the processes must read, which is enough on a
// busy host. 10,000 pools have several.
func (l *Loaded) extraTime() time.Duration {
	if l == nil || l.Proxy == nil {
		return 0
	}
	return time.Duration(len(l.Proxy.Body)>>20) * 8 * time.Second
}
