package keeper

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/listen"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
	"github.com/tandem-lb/tandem/vip"
)

// Control asks whether the balancer would start again whenever it answers for the balancer's state. Reading the
// configuration takes a process, so a result holds while none of its files changes, and for a limited time, since users,
// interfaces and ports change as well.
const (
	goodFileFor   = 10 * time.Minute
	brokenFileFor = 10 * time.Second // the remedy may be in a file that is not known yet
	// maxChangedKeys limits status.File.Changed.
	maxChangedKeys = 8
)

// diskFile knows whether the balancer would start with its configuration as it is on disk.
type diskFile struct {
	result *status.File // nil: the configuration came from flags
	stamps []fileStamp  // of the files that the result is for
	plan   *plan        // what was in effect then
	until  time.Time    // when the result ends

	busy            bool
	answering, next []uint64 // questions for the present check, and those that came after it began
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
		plan   *plan
	}
)

// startedWith records that the balancer has just started with these files.
func (d *diskFile) startedWith(source *Source, p *plan) {
	if source != nil {
		d.result = &status.File{Path: source.File, State: status.FileGood}
		d.stamps, d.plan, d.until = stampsOf(append([]string{source.File}, p.Config.Files...)), p, time.Now().Add(goodFileFor)
	}
}

// reloaded records that a reload has just brought these files into effect, so that no check has to read them again. A
// result that was bad must be checked again, since a reload does not try all that a start needs.
func (d *diskFile) reloaded(p *plan) {
	if d.result != nil && d.result.State != status.FileBroken && p.stamps != nil {
		d.result = &status.File{Path: d.result.Path, State: status.FileGood}
		d.stamps, d.plan = p.stamps, p
	}
}

// checkFile answers an ipc.CheckFile.
func (l *loop) checkFile(id uint64) {
	d := &l.diskFile
	switch {
	case d.result == nil:
		l.supervisor.Control.Send(&ipc.Outcome{ID: id})
	case d.busy:
		d.next = append(d.next[max(0, len(d.next)-maxFileQuestions):], id)
	default:
		d.answering = []uint64{id}
		l.beginFileCheck()
	}
}

// maxFileQuestions limits the questions that wait. Control gives older ones up long before.
const maxFileQuestions = 16

func (l *loop) beginFileCheck() {
	d, r := &l.diskFile, l.reloads
	d.busy = true
	stamps, running, due := d.stamps, r.plan, d.plan != r.plan || time.Now().After(d.until)
	q := &readRequest{Source: *r.source, For: planInput{Version: r.version, Loops: l.supervisor.Proxies.Settings().Loops, Before: running.Summary}}
	l.goBackground(func(ctx context.Context) {
		switch changed := slices.ContainsFunc(stamps, fileStamp.outdated); {
		case changed:
			l.emit(fileChanged{})
		case !due:
			l.emit(fileChecked{})
			return
		}
		result := &status.File{Path: q.Source.File, State: status.FileGood}
		var paths []string
		for _, s := range stamps {
			paths = append(paths, s.path)
		}
		stamps := stampsOf(paths) // before the files are read, so that a change meanwhile leads to another check
		p, err := r.read(ctx, q)
		if err == nil {
			stamps = keepStamps(stamps, append([]string{q.Source.File}, p.Config.Files...))
			result.Changed = slices.Clone(p.Changed[:min(len(p.Changed), maxChangedKeys)])
			err = wouldStart(p.Config, running.Config)
		}
		if err != nil {
			result.State, result.Changed = status.FileBroken, nil
			result.Error, _, _ = strings.Cut(err.Error(), "\n") // further lines quote the file, which may have secrets
		}
		l.emit(fileChecked{result, stamps, running})
	})
}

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

func (l *loop) fileChanged() {
	l.diskFile.result, l.changed = &status.File{Path: l.diskFile.result.Path, State: status.FileChecking}, true
}

// fileChecked stores a result, and answers those who wait for it.
func (l *loop) fileChecked(ev fileChecked) {
	d, now := &l.diskFile, time.Now()
	if ev.result != nil {
		d.result, d.stamps, d.plan, d.until = ev.result, ev.stamps, ev.plan, now.Add(goodFileFor)
		if ev.result.State == status.FileBroken {
			d.until = now.Add(brokenFileFor)
		}
		l.supervisor.Control.Send(l.state(now))
	}
	for _, id := range d.answering {
		l.supervisor.Control.Send(&ipc.Outcome{ID: id})
	}
	if d.busy, d.answering, d.next = false, d.next, nil; len(d.answering) > 0 {
		l.beginFileCheck()
	}
}

// wouldStart tries what a start with a valid configuration needs of this host: interfaces, users and ports. Ports that
// the running configuration has are free by then.
func wouldStart(next, running *config.Config) error {
	for _, g := range groupConfigs(next) {
		if _, err := vip.Find(g.vip.Addrs[0], g.iface); err != nil {
			return err
		}
	}
	if len(next.ACME.Names) > 0 && stateDir(next.Control.StateDir) == "" {
		return errNoStateForCertificates
	}
	if err := supervise.CheckUsers(next); err != nil {
		return err
	}
	type port struct {
		number uint16
		tcp    bool
	}
	portOf := func(f *settings.Frontend) port { return port{f.Addr().Port(), f.Connects()} }
	own := map[port]bool{{running.Control.Status.Port(), true}: true}
	for _, f := range running.Served() {
		own[portOf(&f)] = true
	}
	var errs []error
	for _, f := range next.Served() {
		if own[portOf(&f)] {
			continue
		}
		files, err := listen.Frontend(&f, 1)
		if listen.Close(files); err != nil {
			errs = append(errs, fmt.Errorf("frontend %s: %w", f.Name, err))
		}
	}
	if addr := next.Control.Status; addr.Port() != 0 && !own[port{addr.Port(), true}] {
		f, err := listen.Status(addr)
		f.Close() // may be nil
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
