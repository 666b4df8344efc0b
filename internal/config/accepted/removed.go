package accepted

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// A file that a pattern finds would return with the next start if it stayed on the disk after a version has deleted it.
// So it keeps an entry without a digest, which stands for its absence, until it is gone.

// whyLeftOver is the reason for setting aside a file that a version's new pattern finds on this machine only.
const whyLeftOver = "the applied version has no such file"

// stampOf returns the stamp of a file of the draft.
func (r *Record) stampOf(path string, file draftFile) stamp {
	c := r.Copies[path]
	wasHere := c.Digest != "" && c.Over != ""
	if file.stamp == "" && wasHere && patterns(r.Patterns).find(path) && isMissing(path) {
		return deleted
	}
	return file.stamp
}

func (r *Record) stamp(path string) stamp { return r.stampOf(path, readDraft(path)) }

// absences returns the entries for the files that are on the disk, but that a version lacks. For failure, see
// [Record.Accept].
func (r *Record) absences(v Version, failure func(path string) string) map[string]Copy {
	all, stems := r.lastingAbsences(v), map[string]bool{}
	for _, path := range patterns(v.Patterns).onDisk() {
		if _, stays := v.Files[path]; stays {
			continue
		}
		file := readDraft(path).stamp
		switch was, listed := r.Copies[path]; {
		case file == "":
		case listed:
			if all[path] = was.succeededBy("", file, failure(path)); all[path].state(file) == Behind {
				stems[stemOf(path)], stems[path] = true, true
			}
		case !patterns(r.Patterns).find(path): // otherwise somebody has added it to the draft
			all[path] = Copy{}.setAside(file, whyLeftOver)
		}
	}
	// What only a deleted file has needed goes with it if it has the same name, as the key of a certificate does.
	for path, was := range r.Copies {
		_, stays := v.Files[path]
		if _, decided := all[path]; stays || decided || !stems[stemOf(path)] || !r.Manages(path) {
			continue
		}
		if file := readDraft(path).stamp; file.has(was.Digest) {
			all[path] = Copy{Over: file}
		}
	}
	return all
}

// stemOf returns what a certificate's file and that of its key have in common.
func stemOf(path string) string {
	if dir, name := filepath.Split(path); name == "fullchain.pem" || name == "privkey.pem" {
		return dir
	}
	return strings.TrimSuffix(path, filepath.Ext(path))
}

// lastingAbsences returns the entries without a digest that still matter with a version.
func (r *Record) lastingAbsences(v Version) map[string]Copy {
	all := map[string]Copy{}
	for path, c := range r.Copies {
		if _, returns := v.Files[path]; returns || c.Digest != "" {
			continue
		}
		file := readDraft(path).stamp
		awaitsRemoval := c.state(file) == Behind && r.Manages(path)
		if awaitsRemoval || file != "" && patterns(v.Patterns).find(path) {
			all[path] = c
		}
	}
	return all
}

// makeEmptyFolders makes the folders of the patterns that find no file. The other folders come with their files.
func (r *Record) makeEmptyFolders() {
	paths := slices.Collect(maps.Keys(r.Copies))
	for _, p := range r.Patterns {
		if dir := filepath.Clean(p.Dir); r.Manages(dir) && !slices.ContainsFunc(paths, p.Matches) {
			_ = statefile.MakeDir(dir, 0o755) // a reading does without it
		}
	}
}
