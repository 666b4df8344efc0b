// Package timeline records what happened on one balancer, each event with its reason and its evidence. It returns the
// events as a list, or as a story such as a person would write.
//
// An entry is one line: a checksum and a JSON object, at most [MaxLine] bytes. Lines that are damaged, for example by a
// power cut, are skipped and counted; the others are still read.
//
// There are two files, because the process that writes them may lack the right to rename. When one file reaches its
// limit ([MaxFile]), the other one is emptied and used from then on. Only its newest entries about moves of
// a VIP stay in it, with their numbers, so that a flood of other events does not displace them.
//
// [Log.Append] only changes the memory, so it never waits for the disk. The owner of the Log calls [Log.Write] at once,
// on another goroutine: then the entries survive the death of the process. [Log.Sync] makes them survive a power cut.
// The owner calls it within a second, so a power cut loses the last second at most.
package timeline

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

const (
	// MaxFile bounds each of the two files, in bytes. About 3,000 entries fit.
	MaxFile = 1 << 20
	// maxKept bounds the newest entries in memory, and maxMoves the older ones about moves. Queries read only these.
	maxKept  = 4096
	maxMoves = 256
	// movesPart is the part of a file, as a divisor, that older entries about moves may fill.
	movesPart = 4
)

// File is the part of *os.File that a Log needs.
type File interface {
	io.ReaderAt
	io.WriterAt
	Truncate(size int64) error
	Sync() error
}

// Log is the timeline of one node. It is safe for concurrent use. Only Write and Sync wait for the disk.
type Log struct {
	mu      sync.Mutex     // protects what follows
	count   uint64         // of all entries, also those that are not kept any more
	base    uint64         // what is added to the count to number an entry
	kept    []status.Entry // oldest first
	moves   []status.Entry // older than all of kept, oldest first: see explainsMove
	damaged int
	lost    uint64

	noTransition bool // kept is known to have none, as on a balancer without VIPs

	disk  sync.Mutex // protects what follows; held while a file is used
	files []File     // two, or none
	now   int        // index of the file being written
	size  int64      // of that file
	most  int64      // MaxFile
	saved uint64     // number of the newest entry that was written, or lost
	dirty bool
}

// Open reads the two files and continues to write them. Without files, the Log exists only in memory. Damaged lines are
// skipped. The caller still has to close the files.
func Open(files ...File) (*Log, error) { return open(MaxFile, files) }

func open(most int64, files []File) (*Log, error) {
	if len(files) != 0 && len(files) != 2 {
		return nil, fmt.Errorf("timeline: %d files, want two or none", len(files))
	}
	l := &Log{files: files, most: most}
	if len(files) == 0 { // the last run's numbers are forgotten, and none may come again: readers ask for higher ones
		l.base = uint64(time.Now().UnixMilli())
	}
	for i, f := range files {
		size, newest, err := l.read(f)
		if err != nil {
			return nil, err
		}
		if newest > l.count || i == 0 {
			l.now, l.size, l.count = i, size, newest
		}
	}
	slices.SortStableFunc(l.kept, func(a, b status.Entry) int { return cmp.Compare(a.Seq, b.Seq) })
	l.bound()
	l.saved = l.count
	return l, nil
}

// read reads one file and removes an incomplete last line. It returns the file's length and the number of its newest
// entry.
func (l *Log) read(f File) (size int64, newest uint64, err error) {
	data, err := io.ReadAll(io.NewSectionReader(f, 0, l.most+MaxLine))
	if err != nil {
		return 0, 0, fmt.Errorf("timeline: %w", err)
	}
	whole := data[:bytes.LastIndexByte(data, '\n')+1]
	if len(whole) < len(data) {
		l.damaged++
		if err := f.Truncate(int64(len(whole))); err != nil {
			return 0, 0, fmt.Errorf("timeline: %w", err)
		}
	}
	for line := range bytes.Lines(whole) {
		e, err := Decode(line)
		if err != nil {
			l.damaged++
			continue
		}
		newest = max(newest, e.Seq)
		l.kept = append(l.kept, e)
	}
	return int64(len(whole)), newest, nil
}

func (l *Log) bound() {
	if over := len(l.kept) - maxKept; over > 0 {
		for _, e := range l.kept[:over] {
			if explainsMove(e) {
				l.moves = append(l.moves[max(0, len(l.moves)+1-maxMoves):], e)
			}
		}
		clear(l.kept[:over])
		l.kept = l.kept[over:] // moves no entry, which would be slow when thousands of backends come up
	}
}

// explainsMove reports whether an entry is a move of a VIP, or a rare event that the story of a move needs.
func explainsMove(e status.Entry) bool {
	switch e.Kind {
	case KindState, KindServed, KindPause:
		return true
	case KindMember:
		return !e.Agent
	case KindCommand:
		command, _, _ := strings.Cut(e.Subject, " ")
		return command == "handover" || command == "rehearse" || command == "rehearsal"
	}
	return false
}

// Damaged returns how many lines Open could not read.
func (l *Log) Damaged() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.damaged
}

// Count returns how many entries there were so far. With files, those of earlier runs count, too.
func (l *Log) Count() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.count
}

// Lost returns how many entries are missing in the files, since Open.
func (l *Log) Lost() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lost
}

// Append adds an entry and numbers it. An entry that is no transition gets the Boot and ID of the last one before it,
// so that Newest finds them even when newer entries have displaced the transition.
func (l *Log) Append(e status.Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.count++
	e.Seq = l.base + l.count
	if e.ID == 0 && !l.noTransition {
		e.Boot, e.ID = l.transition()
	}
	l.noTransition = e.ID == 0
	l.kept = append(l.kept, e)
	l.bound()
}

// transition identifies the newest transition. The caller must hold l.mu.
func (l *Log) transition() (boot, id uint64) {
	for _, e := range slices.Backward(l.kept) {
		if e.ID != 0 {
			return e.Boot, e.ID
		}
	}
	return 0, 0
}

// Write writes the new entries to the files. Those that cannot be written are lost there, but stay in memory.
func (l *Log) Write() error {
	l.disk.Lock()
	defer l.disk.Unlock()
	return l.write()
}

// write does it. The caller must hold l.disk.
func (l *Log) write() error {
	if l.files == nil {
		return nil
	}
	l.mu.Lock()
	first := len(l.kept)
	for first > 0 && l.kept[first-1].Seq > l.saved {
		first--
	}
	fresh := slices.Clone(l.kept[first:])
	l.mu.Unlock()
	var errs []error
	lost := uint64(0)
	for _, e := range fresh {
		if missed := e.Seq - l.saved - 1; missed > 0 {
			lost += missed
			errs = append(errs, fmt.Errorf("timeline: the disk was too slow for %d entries", missed))
		}
		if err := l.writeEntry(e); err != nil {
			lost++
			errs = append(errs, err)
		}
		l.saved = e.Seq
	}
	l.mu.Lock()
	l.lost += lost
	l.mu.Unlock()
	return errors.Join(errs...)
}

func (l *Log) writeEntry(e status.Entry) error {
	line, err := Encode(e)
	if err != nil {
		return err
	}
	if l.size+int64(len(line)) > l.most {
		other := 1 - l.now
		line = append(l.movesIn(l.files[other]), line...)
		if err := l.files[other].Truncate(0); err != nil {
			return fmt.Errorf("timeline: %w", err)
		}
		l.now, l.size = other, 0
	}
	if _, err := l.files[l.now].WriteAt(line, l.size); err != nil {
		return fmt.Errorf("timeline: %w", err) // the next entry overwrites what was written of this one
	}
	l.size += int64(len(line))
	l.dirty = true
	return nil
}

// movesIn returns the lines that stay when a file is emptied.
func (l *Log) movesIn(f File) (lines []byte) {
	data, _ := io.ReadAll(io.NewSectionReader(f, 0, l.most+MaxLine)) // what cannot be read must not keep new entries out
	for line := range bytes.Lines(data) {
		if e, err := Decode(line); err == nil && explainsMove(e) && bytes.HasSuffix(line, []byte("\n")) {
			lines = append(lines, line...)
		}
	}
	for int64(len(lines)) > l.most/movesPart {
		_, lines, _ = bytes.Cut(lines, []byte("\n"))
	}
	return lines
}

// Sync writes the new entries, and waits until they are on the disk.
func (l *Log) Sync() error {
	l.disk.Lock()
	defer l.disk.Unlock()
	errs := []error{l.write()}
	if l.dirty {
		l.dirty = false
		for _, f := range l.files { // both files: the entries may be in either
			errs = append(errs, f.Sync())
		}
	}
	return errors.Join(errs...)
}

// Newest returns the highest ID among entries from the keeper's boot with this number, or 0 if there is none.
func (l *Log) Newest(boot uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range slices.Backward(l.kept) {
		if e.Boot == boot && e.ID != 0 {
			return e.ID
		}
	}
	return 0
}

// Filter selects entries. Zero fields do not restrict.
type Filter struct {
	Since, Until time.Time // from Since, before Until
	Kinds        []string
	Group        string
	After        uint64 // only entries with a higher Seq
	Before       uint64 // only entries with a lower Seq
	Limit        int    // only the newest entries, this many
}

// Match reports whether the filter selects an entry. It ignores Limit.
func (f Filter) Match(e status.Entry) bool {
	return e.Seq > f.After && (f.Before == 0 || e.Seq < f.Before) && (f.Since.IsZero() || !e.Time.Before(f.Since)) && (f.Until.IsZero() || e.Time.Before(f.Until)) &&
		(len(f.Kinds) == 0 || slices.Contains(f.Kinds, e.Kind)) && (f.Group == "" || e.Group == f.Group)
}

// Query returns the selected entries, oldest first.
func (l *Log) Query(f Filter) []status.Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := []status.Entry{}
	for _, part := range [][]status.Entry{l.moves, l.kept} {
		for _, e := range part {
			if f.Match(e) {
				out = append(out, e)
			}
		}
	}
	if over := len(out) - f.Limit; f.Limit > 0 && over > 0 {
		out = out[over:]
	}
	return out
}

// Bounds of one entry.
const (
	MaxLine    = 4096 // bytes of an encoded entry, with its newline
	maxText    = 256  // bytes of each text in an entry; longer texts are cut
	maxSignals = 8
)

// Kinds of entry.
const (
	KindState   = "state"   // a group of this node changed its state
	KindMember  = "member"  // a member joined, changed, left or failed
	KindBackend = "backend" // a backend of the serving proxy changed its state
	KindCommand = "order"   // an operator asked for something
	KindProcess = "process" // a process of this balancer began to serve, was replaced or ended
	KindReload  = "reload"  // the configuration was reloaded, or a reload was refused
	KindServed  = "served"  // the first request after a claim was served; Epoch is that of the claim
	KindPause   = "pause"   // a balancer that this node has replaced had only stood still; Detail says for how long
	KindClients = "clients" // the clients of a frontend or pool began to fail, or that ended
	KindTrack   = "track"   // a track began to fail, or succeeds again
	KindTrouble = "trouble" // hooks were told that a trouble has begun or ended; Peer is the balancer that told them
)

// ConnectionsLost is the Reason of a pause that has outlasted proxy.pause_time.
const ConnectionsLost = "connections-lost"

// Kinds lists all kinds.
var Kinds = []string{KindState, KindMember, KindBackend, KindCommand, KindProcess, KindReload, KindServed, KindPause, KindClients, KindTrack, KindTrouble}

// Errors of a line that is not an entry.
var (
	ErrTorn = errors.New("timeline: line without a valid checksum")
	ErrLong = errors.New("timeline: entry too long")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sumLen is the length of the checksum: eight hexadecimal digits and a space.
const sumLen = 9

// Encode returns e as one line. It cuts long texts. ErrLong says that the line is still too long.
func Encode(e status.Entry) ([]byte, error) {
	for _, s := range []*string{&e.Node, &e.Kind, &e.Group, &e.Subject, &e.From, &e.To, &e.Reason, &e.Peer, &e.Detail, &e.Who} {
		*s = clip(*s)
	}
	if e.Evidence != nil && len(e.Evidence.Signals) > maxSignals {
		cut := *e.Evidence
		cut.Signals, cut.Observed = cut.Signals[:maxSignals], cut.Observed[:min(len(cut.Observed), maxSignals)]
		e.Evidence = &cut
	}
	body, err := json.Marshal(e)
	if err != nil {
		return nil, fmt.Errorf("timeline: %w", err)
	}
	if len(body)+sumLen+1 > MaxLine {
		if e.Evidence != nil && e.Evidence.Observed != nil { // the texts of the signals say the same
			e.Evidence = new(*e.Evidence)
			e.Evidence.Observed = nil
			return Encode(e)
		}
		return nil, ErrLong
	}
	return fmt.Appendf(nil, "%08x %s\n", crc32.Checksum(body, castagnoli), body), nil
}

// clip cuts a text to its limit, between two characters.
func clip(s string) string {
	if len(s) <= maxText {
		return s
	}
	cut := maxText
	for cut > 0 && s[cut]&0xc0 == 0x80 {
		cut--
	}
	return s[:cut]
}

// Decode reads one line, with or without its newline.
func Decode(line []byte) (status.Entry, error) {
	line = bytes.TrimSuffix(line, []byte("\n"))
	if len(line) >= MaxLine {
		return status.Entry{}, ErrLong
	}
	if len(line) < sumLen || line[sumLen-1] != ' ' {
		return status.Entry{}, ErrTorn
	}
	sum, err := strconv.ParseUint(string(line[:sumLen-1]), 16, 32)
	if err != nil || uint32(sum) != crc32.Checksum(line[sumLen:], castagnoli) {
		return status.Entry{}, ErrTorn
	}
	var e status.Entry
	if err := json.Unmarshal(line[sumLen:], &e); err != nil {
		return status.Entry{}, fmt.Errorf("timeline: %w", err)
	}
	return e, nil
}

// Part is the timeline of one node, in that node's order.
type Part struct {
	Entries []status.Entry
	// Clock is how far the node's clock is ahead of the clock of the merging node. Exact is the possible error, in
	// either direction.
	Clock, Exact time.Duration
}

// Shift is the correction for the times of this part. It is 0 if the two clocks may agree.
func (p Part) Shift() time.Duration {
	if p.Clock.Abs() <= p.Exact {
		return 0
	}
	return -p.Clock
}

// lateTime is how long after an event its entry may be written. If an entry's time is later than the time of the node's
// next entry by more than this, the clock was ahead and was then set back.
const lateTime = time.Minute

// Merge joins the parts into one list, oldest first, by this node's clock. The clock offset of each node was measured
// just now, so it fits the node's newest entries. Earlier entries stay before them, even if the node's clock was set
// back in between.
func Merge(parts ...Part) []status.Entry {
	type placed struct {
		status.Entry
		at time.Time
	}
	var all []placed
	for _, p := range parts {
		var next time.Time // the earliest time among later entries
		for i, e := range slices.Backward(p.Entries) {
			e.Time = e.Time.Add(p.Shift())
			if e.Incident != nil {
				e.Incident = new(*e.Incident)
				e.Incident.Began = e.Incident.Began.Add(p.Shift())
			}
			at := e.Time
			if i < len(p.Entries)-1 && at.Sub(next) > lateTime {
				at = next
			}
			if i == len(p.Entries)-1 || at.Before(next) {
				next = at
			}
			all = append(all, placed{e, at})
		}
	}
	slices.SortStableFunc(all, func(a, b placed) int {
		return cmp.Or(a.at.Compare(b.at), strings.Compare(a.Node, b.Node), cmp.Compare(a.Seq, b.Seq))
	})
	out := make([]status.Entry, len(all))
	for i, p := range all {
		out[i] = p.Entry
	}
	return out
}
