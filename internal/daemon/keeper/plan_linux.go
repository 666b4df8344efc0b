package keeper

import (
	"bytes"
	"compress/flate"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
)

// A plan is a configuration in the keeper's form. The keeper itself needs only a small part of a large configuration.
// The rest is for other processes, and stays in the encoded form that they are sent.
type plan struct {
	Config  *config.Config // the part that the keeper uses: see outline
	Control *ipc.Encoded   // an ipc.ControlStart
	Proxy   *ipc.Encoded   // an ipc.ProxyStart, without issued certificates
	Hash    string
	Summary []byte // for comparison with the next configuration
	Service service

	InEffect *ipc.Encoded // an ipc.InEffect; nil: the balancer does not take part in 'tandem apply'

	UsesFilters bool // see settings.Frontend.UsesFilters
	UsesFormats bool // see config.Config.UsesFormats

	// Differences to the configuration in effect; all empty at the start.
	Changed []string     // keys
	Fixed   []string     // those keys that cannot change while the balancer runs
	Changes *ipc.Encoded // an ipc.Reloaded

	stamps []fileStamp // of the files that a reload has read; nil at the start
}

// planInput is the input for a plan besides the configuration.
type planInput struct {
	Version string
	Loops   int    // of the proxy
	Reload  uint64 // number of the reload; 0: the start
	Before  []byte // summary of the configuration in effect; nil: there is none
}

// plan makes a plan from a configuration.
func (p *planInput) plan(cfg *config.Config) (made *plan, err error) {
	control, proxy := controlStart(cfg, p.Version, int(cfg.Log.Level)), proxyStart(cfg, p.Loops, int(cfg.Log.Level))
	control.Programs = p.Reload
	made = &plan{Config: keeperPart(cfg), Hash: control.ConfigHash, Service: serviceOf(cfg, control.Certificates)}
	made.UsesFormats = cfg.UsesFormats()
	made.UsesFilters = slices.ContainsFunc(cfg.Frontends, func(f settings.Frontend) bool { return f.UsesFilters() })
	now := cfg.Summary()
	if p.Before != nil {
		var before config.Summary
		if err := unpack(p.Before, &before); err != nil {
			return nil, err
		}
		if err := made.compare(before.Diff(now)); err != nil {
			return nil, err
		}
	}
	var errs [4]error
	made.Control, errs[0] = ipc.Encode(&control)
	made.Proxy, errs[1] = ipc.Encode(&proxy)
	made.Summary, errs[2] = pack(now)
	made.InEffect, errs[3] = inEffectOf(cfg)
	return made, errors.Join(errs[:]...)
}

// compare records the differences to the configuration in effect.
func (p *plan) compare(changes []config.Change) (err error) {
	told := ipc.Reloaded{Changes: make([]status.Change, len(changes))}
	for i, c := range changes {
		told.Changes[i] = status.Change{Key: c.Key, From: c.From, To: c.To, What: c.What, Live: c.Live, Text: c.String()}
		if p.Changed = append(p.Changed, c.Key); !c.Live {
			p.Fixed = append(p.Fixed, c.Key)
		}
	}
	p.Changes, err = ipc.Encode(&told)
	return err
}

// firstPlan makes the plan of the start. It encodes and decodes the plan as for a reload, so that no part of cfg stays
// in memory.
func firstPlan(cfg *config.Config, p *planInput) (made *plan, err error) {
	if made, err = p.plan(cfg); err != nil {
		return nil, err
	}
	b, err := toBytes(made)
	if err != nil {
		return nil, err
	}
	made = new(plan)
	return made, fromBytes(b, made)
}

// keeperPart returns a configuration without the parts that only other processes use.
func keeperPart(c *config.Config) *config.Config {
	o := *c
	o.Nodes, o.Pools = nil, make([]config.Pool, min(1, len(c.Pools))) // the keeper only needs to know whether there are any
	o.Frontends = slices.Clone(c.Frontends)
	for i := range o.Frontends {
		f := &o.Frontends[i]
		f.Rules, f.Filters, f.Auth, f.ErrorPages, f.SNI = nil, nil, nil, nil, nil
		if f.TLS != nil {
			f.TLS = &settings.TLS{Names: f.TLS.Names}
		}
	}
	return &o
}

// The keeper does not read the file of a reload itself. All its threads have real-time priority, and a large file takes
// a tenth of a second of processor time. With one processor, clients would wait that long. A single thread with
// ordinary priority would not help, since the others wait for it in a loop whenever garbage is collected. So a process
// with ordinary priority reads the file, makes a plan from it, and ends.
//
// At the start the keeper makes the plan itself, before it has real-time priority.

const (
	readerName = "reader"
	// readLimit limits the life of that process. The largest file takes seconds of processor time, and the host may be busy.
	readLimit = 30 * time.Second
	// readerHeap is its GOGC. Most of what it allocates stays in use until it ends, so collections would find little.
	readerHeap = 400
)

// Source is the origin of a configuration.
type Source struct {
	File      string
	Overrides config.Overrides // command-line flags
}

// load reads the configuration.
func (s *Source) load() (*config.Config, error) {
	cfg, err := config.Load(s.File)
	if err != nil {
		return nil, err
	}
	return cfg, cfg.Apply(s.Overrides)
}

// readRequest is the input of the reader.
type readRequest struct {
	Source Source
	For    planInput
	Bundle []byte // a config.Bundle to read in place of the file; nil: none

	Running []byte // see ipc.Reload
}

// readResponse is the output of the reader.
type readResponse struct {
	Plan  *plan
	Error string // what is wrong with the configuration
}

// badConfig says what is wrong with a configuration.
type badConfig string

func (e badConfig) Error() string { return string(e) }

// Read runs the process that reads a configuration.
func Read(f *os.File, _ *slog.LevelVar, _ *slog.Logger) error {
	debug.SetGCPercent(readerHeap)
	asked, err := io.ReadAll(f)
	if err != nil {
		return err
	}
	var q readRequest
	if err := fromBytes(asked, &q); err != nil {
		return err
	}
	var a readResponse
	if cfg, bad := q.load(); bad != nil {
		a.Error = bad.Error()
	} else if a.Plan, err = q.For.plan(cfg); err != nil {
		return err
	}
	reported, err := toBytes(&a)
	if err != nil {
		return err
	}
	_, err = f.Write(reported)
	return err
}

// readInChild starts a process that reads a configuration. The error is a badConfig if the configuration is wrong.
func readInChild(ctx context.Context, q *readRequest) (*plan, error) {
	asked, err := toBytes(q)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	reported, err := children.RunOnce(ctx, readerName, asked)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, fmt.Errorf("the configuration could not be read within %v", readLimit)
	}
	var a readResponse
	if err == nil {
		err = fromBytes(reported, &a)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("the process that reads the configuration has failed: %w", err)
	case a.Error != "":
		return nil, badConfig(a.Error)
	}
	return a.Plan, nil
}

func toBytes(v any) ([]byte, error) {
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(v)
	return b.Bytes(), err
}

func fromBytes(b []byte, v any) error { return gob.NewDecoder(bytes.NewReader(b)).Decode(v) }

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

// proxyConfig returns the configuration of proxies with this number of loops.
func (p *plan) proxyConfig(loops int) supervise.ProxyConfig {
	c := p.Config
	return supervise.ProxyConfig{Start: proxyStart(c, loops, int(c.Log.Level)), Encoded: p.Proxy, Timeout: c.Proxy.Timeout, DrainTime: c.Proxy.DrainTime}
}
