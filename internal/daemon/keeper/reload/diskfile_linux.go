package reload

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// Control asks whether the balancer would start again whenever it answers for the balancer's state. Reading the
// configuration takes a process, so a result holds while none of its files changes, and for a limited time, since users,
// interfaces and ports change as well.
const (
	goodFileFor   = 10 * time.Minute
	brokenFileFor = 10 * time.Second // the remedy may be in a file that is not known yet
	// maxChangedKeys limits status.File.Changed, Renewed and Refusals.
	maxChangedKeys = 8
)

// diskFile knows whether the balancer would start with its configuration as it is on disk.
type diskFile struct {
	result *status.File // nil: the configuration came from flags
	stamps []fileStamp  // of the files that the result is for
	loaded *Loaded      // what was in effect then
	until  time.Time    // when the result ends

	busy            bool
	answering, next []uint64 // requests for the present check, and those that came after it began
}

// fileStamp changes whenever a file does. It is empty but for Path if the file cannot be found.
type fileStamp struct {
	path         string
	device, node uint64
	size         int64
	changed      unix.Timespec
}

func stampOf(path string) fileStamp {
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil {
		return fileStamp{path: path}
	}
	return fileStamp{path, uint64(st.Dev), st.Ino, st.Size, st.Ctim}
}

func (s fileStamp) outdated() bool { return stampOf(s.path) != s }

func stampsOf(paths []string) (all []fileStamp) {
	for _, path := range paths {
		all = append(all, stampOf(path))
	}
	return all
}

// Events of a check.
type (
	fileChanged struct{} // the last result no longer holds
	fileChecked struct {
		result *status.File // nil: the last result still holds
		stamps []fileStamp
		loaded *Loaded
	}
)

// startedWith records that the balancer has just started with these files.
func (d *diskFile) startedWith(source *Source, p *Loaded) {
	if source == nil {
		return
	}
	d.result = &status.File{Path: source.File, State: status.FileGood}
	d.stamps, d.loaded = stampsOf(append([]string{source.File}, p.Config.Files...)), p
	if p.Ignored == nil { // otherwise only a check can tell why they are ignored
		d.until = time.Now().Add(goodFileFor)
	}
}

// reloaded records that a reload has just brought these files into effect, so that no check has to read them again. A
// result that was bad must be checked again, since a reload does not try all that a start needs.
func (d *diskFile) reloaded(p *Loaded) {
	wasGood := d.result != nil && d.result.State != status.FileBroken
	if wasGood && p.stamps != nil && p.Ignored == nil {
		d.result = &status.File{Path: d.result.Path, State: status.FileGood}
		d.stamps, d.loaded = p.stamps, p
	}
}

// File returns the last result of a check, for the status; nil: the configuration came from flags.
func (r *Reloader) File() *status.File { return r.diskFile.result }

// CheckFile answers an ipc.CheckFile.
func (r *Reloader) CheckFile(id uint64) {
	d := &r.diskFile
	switch {
	case d.result == nil:
		r.supervisor.Control.Send(&ipc.Outcome{ID: id})
	case d.busy:
		d.next = append(d.next[max(0, len(d.next)-maxFileRequests):], id)
	default:
		d.answering = []uint64{id}
		r.beginFileCheck()
	}
}

// maxFileRequests limits the requests that wait. Control gives older ones up long before.
const maxFileRequests = 16

func (r *Reloader) beginFileCheck() {
	d := &r.diskFile
	d.busy = true
	stamps, running, due := d.stamps, r.inEffect, d.loaded != r.inEffect || time.Now().After(d.until)
	q := &readRequest{Source: *r.source, For: conversion{Trial: true, Before: running.Summary}}
	r.host.Go(func(ctx context.Context) {
		switch changed := slices.ContainsFunc(stamps, fileStamp.outdated); {
		case changed:
			r.emit(fileChanged{})
		case !due:
			r.emit(fileChecked{})
			return
		}
		var paths []string
		for _, s := range stamps {
			paths = append(paths, s.path)
		}
		stamps := stampsOf(paths) // before the files are read, so that a change meanwhile leads to another check
		result, read := r.tryStart(ctx, *q, running)
		if result.State == status.FileGood {
			paths = append([]string{q.Source.File}, read...)
		}
		r.emit(fileChecked{result, keepStamps(stamps, paths), running})
	})
}

// tryStart finds out what a start would load. It also returns the files that it has read.
func (r *Reloader) tryStart(ctx context.Context, q readRequest, running *Loaded) (*status.File, []string) {
	try := func(view accepted.View) (*Loaded, error) {
		q.View, q.Start = view, true
		p, err := r.read(ctx, &q)
		if err != nil {
			return nil, err
		}
		return p, r.host.WouldStart(p.Config, running.Config)
	}
	p, err := try(accepted.Saved)
	if err != nil && p != nil && p.Config.HasFallback { // the keeper would start again, without any edit
		if fallback, fails := try(accepted.Only); fails == nil {
			for i, e := range fallback.Ignored {
				fallback.Ignored[i].Why = cmp.Or(e.Why, phrase.FirstLine(err.Error()))
			}
			p, err = fallback, nil
		}
	}
	if err != nil {
		return &status.File{Path: q.Source.File, State: status.FileBroken, Error: phrase.FirstLine(err.Error())}, nil
	}
	return &status.File{
		Path: q.Source.File, State: status.FileGood, Ignored: p.Ignored,
		Changed: firstKeys(p.Changed), Renewed: firstKeys(p.Renewed), Refusals: firstKeys(p.Refusals),
	}, p.Config.Files
}

func firstKeys(all []string) []string { return slices.Clone(all[:min(len(all), maxChangedKeys)]) }

// keepStamps returns a stamp for each path: the known one if there is one.
func keepStamps(known []fileStamp, paths []string) (all []fileStamp) {
	byPath := make(map[string]fileStamp, len(known))
	for _, s := range known {
		byPath[s.path] = s
	}
	for _, path := range paths {
		s, ok := byPath[path]
		if !ok {
			s = stampOf(path)
		}
		all = append(all, s)
	}
	return all
}

func (r *Reloader) fileChanged() {
	r.diskFile.result = &status.File{Path: r.diskFile.result.Path, State: status.FileChecking}
	r.host.Changed()
}

// fileChecked stores a result, and answers those who wait for it.
func (r *Reloader) fileChecked(ev fileChecked) {
	d, now := &r.diskFile, time.Now()
	if ev.result != nil {
		d.result, d.stamps, d.loaded, d.until = ev.result, ev.stamps, ev.loaded, now.Add(goodFileFor)
		if ev.result.State == status.FileBroken || ev.result.Ignored != nil {
			d.until = now.Add(brokenFileFor)
		}
		r.host.SendState()
	}
	for _, id := range d.answering {
		r.supervisor.Control.Send(&ipc.Outcome{ID: id})
	}
	if d.busy, d.answering, d.next = false, d.next, nil; len(d.answering) > 0 {
		r.beginFileCheck()
	}
}
