package draft

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// Repair removes parts that package config does not accept, until it accepts the rest, and returns that. hasSections says
// whether a source had sections of HAProxy.
func (d *Draft) Repair(hasSections bool) (string, error) {
	readFile := WithTrialKeys(d.ReadFile)
	d.trim()
	for range maxRounds {
		d.Blocks = slices.DeleteFunc(d.Blocks, func(x *Block) bool { return len(x.Lines) == 0 && x.Head == "[proxy]" })
		text, at := d.Text()
		_, err := config.Parse("imported.toml", []byte(text), readFile)
		if err == nil {
			return text, nil
		}
		var errs config.Errors
		if !errors.As(err, &errs) || len(errs) == 0 {
			return "", err
		}
		losses := slices.DeleteFunc(slices.Clone(errs), func(e *config.Error) bool { return e.Gap != config.NoGap })
		if len(losses) == 0 { // only now, since a removal may close a gap
			d.declareGaps(errs, at)
		}
		done := map[*Block]bool{}
		for _, e := range losses { // each round is a whole check, so handle as many errors as possible
			o := at[e.Line]
			if o.block != nil && done[o.block] {
				continue // its lines have moved
			}
			if o.block != nil {
				d.removeCause(e, o)
			} else if !d.complete(hasSections) {
				return "", fmt.Errorf("this cannot be imported: %w", err)
			}
			if done[o.block] = true; o.block == nil {
				break
			}
		}
	}
	return "", errors.New("this cannot be imported: too much of it is wrong")
}

// maxRounds is far more than any file needs, since each round removes errors.
const maxRounds = 1000

// trim removes the tables of each kind that a configuration has no room for.
func (d *Draft) trim() {
	for _, kind := range []string{"[[frontend]]", "[[vip]]", "[pool.", "[[hook]]", "[track.", "[[vrrp]]"} {
		limit := ClampNumber(strings.Trim(kind, "[]."), math.MaxInt)
		n := 0
		for _, x := range slices.Clone(d.Blocks) {
			if !strings.HasPrefix(x.Head, kind) || kind == "[pool." && !IsPoolHead(x.Head) {
				continue
			}
			if n++; n > limit {
				d.Drop(x, fmt.Sprintf("at most %d of these are allowed", limit))
			}
		}
	}
	groups := map[string]bool{}
	for _, x := range slices.Clone(d.Blocks) {
		if x.Head != "[[vip]]" {
			continue
		}
		if group := x.Value("group"); len(groups) < election.MaxGroups || groups[group] {
			groups[group] = true
		} else {
			d.Drop(x, fmt.Sprintf("at most %d VIP groups are allowed: put VIPs that may move together into one group", election.MaxGroups))
		}
	}
}

// removeCause removes the part of the configuration that an error is about.
func (d *Draft) removeCause(e *config.Error, o origin) {
	blk := o.block
	if o.line < 0 || blk.Lines[o.line].Required && len(blk.Lines[o.line].Items) < 2 {
		if o.line >= 0 {
			d.Record(blk.Lines[o.line].From, report.Left, e.Msg)
		}
		d.Drop(blk, e.Msg)
		return
	}
	if l := &blk.Lines[o.line]; len(l.Items) > 1 && o.item >= 0 { // keep the other items
		if !l.Apart {
			l.Apart = true // the next error will then name the item
			return
		}
		d.Record(l.Items[o.item].From, report.Left, phrase.Either(l.Key == "deny" || strings.HasSuffix(l.Key, "_files"), report.LetsIn, "")+e.Msg)
		l.Items = slices.Delete(l.Items, o.item, o.item+1)
		return
	}
	d.skipLine(blk.Lines[o.line], e.Msg)
	blk.Lines = slices.Delete(blk.Lines, o.line, o.line+1)
}

// skipLine reports all sources of an output line as left out.
func (d *Draft) skipLine(l Line, why string) {
	if slices.Contains([]string{"allow", "deny", "allow_files", "deny_files", "connect_from", "users", "source_rate", "source_maxconn"}, l.Key) {
		why = report.LetsIn + why
	}
	d.Record(l.From, report.Left, why)
	for _, x := range l.Items {
		d.Record(x.From, report.Left, why)
	}
}

// Drop removes a block, together with the block that it is a part of, or with its own parts. For example, a frontend
// without its certificates would serve unencrypted.
func (d *Draft) Drop(blk *Block, why string) {
	i := slices.Index(d.Blocks, blk)
	if i < 0 {
		return // already removed, together with the block that it belongs to
	}
	if strings.HasPrefix(blk.Head, "[pool.") {
		d.dropPoolParts(blk, why)
		i = slices.Index(d.Blocks, blk)
	}
	from, to := i, i+1
	for blk.Head == TlsHead && from > 0 && d.Blocks[from].Head != "[[frontend]]" {
		from--
	}
	for d.Blocks[from].Head == "[[frontend]]" && to < len(d.Blocks) && strings.HasPrefix(strings.TrimLeft(d.Blocks[to].Head, "["), "frontend.") {
		to++
	}
	for _, x := range d.Blocks[from:to] {
		x.Gone = true
		if blk.Head == FilterHead { // several lines may share it
			for _, l := range x.Lines {
				d.skipLine(l, why)
			}
		}
		d.Record(x.From, report.Left, phrase.Either(x.Protects(), report.LetsIn, "")+why)
	}
	d.Blocks = slices.Delete(d.Blocks, from, to)
}

// dropPoolParts removes the TLS settings of a pool that is dropped, or the backends of one that loses those settings.
func (d *Draft) dropPoolParts(blk *Block, why string) {
	pool, isTLS := strings.CutSuffix(blk.Head, ".tls]")
	poolHead, tlsHead := pool+"]", PoolTLSHead(blk.Head)
	for _, x := range slices.Clone(d.Blocks) {
		if isTLS && x.Head == poolHead {
			d.removeBackends(x, why)
		}
		if x.Head == tlsHead {
			d.Drop(x, why)
		}
	}
}

// removeBackends removes the backends of a pool. Without the pool's TLS settings, the connections to them would not be
// encrypted.
func (d *Draft) removeBackends(pool *Block, why string) {
	pool.Lines = slices.DeleteFunc(pool.Lines, func(l Line) bool {
		if l.Key == "backends" {
			d.skipLine(l, why)
		}
		return l.Key == "backends"
	})
}

// complete adds a frontend and its pool if the sources have none, as keepalived.conf may.
func (d *Draft) complete(hasSections bool) bool {
	if d.Has("[[frontend]]") {
		return false
	}
	f := d.Add("[[frontend]]", report.Position{})
	f.SetRequired("listen", Quote(":80"), report.Position{})
	f.SetRequired("pool", Quote("web"), report.Position{})
	d.Table("[pool.web]", report.Position{})
	note := `a frontend on :80 and the pool "web" were added, since a balancer needs one`
	if !hasSections {
		note += "; import haproxy.cfg together with this file to get your own"
	}
	d.Remark(note)
	return true
}
