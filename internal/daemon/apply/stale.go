package apply

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// A stale file was begun before a version, and would undo that version without anybody meaning to.

// Stale returns the rollout.Order.Review of an apply of a file, which is "" if the text stays as it is. It refuses
// stale files. With force, it only says what they undo.
func (r Review) Stale(file string, force bool) func([]byte, rollout.Line) error {
	return func(bundle []byte, line rollout.Line) error {
		b, err := decodeBundle(bundle)
		if err != nil {
			return nil // the balancers say why when they check it
		}
		if file == r.Home {
			if err := r.staleFolders(b); err != nil {
				return err
			}
		}
		if file != "" {
			if err := r.staleText(file, b, line, force); err != nil {
				return err
			}
		}
		if file != "" && file != r.Home {
			if err := r.staleCopies(file, b, line); err != nil {
				return err
			}
		}
		return r.staleDraft(b)
	}
}

// staleFolders refuses a draft whose folders have gained or lost a file since it was read. That happens while the
// command waits for somebody else's version, whose new site it would then delete.
func (r Review) staleFolders(b *config.Bundle) error {
	read, draft := b.At(r.Home), store{r.Home}.record().Look(accepted.Draft)
	for _, p := range read.Patterns {
		found, _ := draft.List(p) // the files of a folder that cannot be read count as removed
		for _, path := range found {
			if _, has := read.Files[path]; !has {
				return fmt.Errorf("%s was added while this command waited; run it again", path)
			}
		}
		for path := range read.Files {
			if _, stays := slices.BinarySearch(found, path); !stays && p.Matches(path) {
				return fmt.Errorf("%s was removed while this command waited; run it again", path)
			}
		}
	}
	return nil
}

// staleText finds from its settings whether a configuration would undo a version that somebody else has made.
func (r Review) staleText(file string, b *config.Bundle, line rollout.Line, force bool) error {
	if len(line.Versions) < 2 {
		return nil
	}
	var written config.Written
	// An apply puts each new site into the draft. If one is missing there, that is meant, and no old editor is the
	// cause.
	if file == r.Home && len(b.Patterns) > 0 {
		written, _ = b.WithSitesOf(r.bundle(line.Head())).Written(r.Home) // nil if the sites contradict each other
	}
	if written == nil {
		var err error
		if written, err = b.Written(r.Home); err != nil {
			return nil
		}
	}
	a := findBase(written.Facts(), line.Versions, r.factsReader())
	var undone []string
	for _, v := range a.lacks {
		what := fmt.Sprintf("version %d, by %s on %s", v.Number, v.User, v.Node)
		if v.User == "" {
			what = fmt.Sprintf("version %d, which was made by hand on %s", v.Number, v.Node)
		}
		switch {
		case r.isOwn(v, file):
		case force || v.Rollback && v.User == r.User: // whoever has gone back may try again
			r.Note("this undoes " + what)
		default:
			undone = append(undone, what)
		}
	}
	if undone == nil {
		return nil
	}
	site := staleSite(b, r.bundle(a.base), r.bundle(line.Head()))
	if site != "" {
		file = config.Resolve(file, site)
	}
	return fmt.Errorf("%s is based on version %d, and would undo %s\n%s", file, a.base.Number,
		strings.Join(undone, ", and "), r.mergeVersions(file, site, a.base, line.Head()))
}

// staleSite returns a site file that has changed from base to head, and that b has otherwise than head. It returns ""
// if the same is true of the main file.
func staleSite(b, base, head *config.Bundle) string {
	if !bytes.Equal(base.Text, head.Text) && !bytes.Equal(b.Text, head.Text) {
		return ""
	}
	for _, name := range slices.Concat(b.Sites, head.Sites) {
		newer := head.Files[name].Data
		if !bytes.Equal(base.Files[name].Data, newer) && !bytes.Equal(b.Files[name].Data, newer) {
			return name
		}
	}
	return ""
}

// isOwn reports whether the same operator has made a version from the same source. Several people may all be root,
// so the user's name is not enough.
func (r Review) isOwn(v rollout.Version, file string) bool {
	switch {
	case v.Rollback:
		return false
	case v.File == "": // made by hand
		return v.Node == r.Node && file == r.Home
	}
	// Each balancer has a draft of its own, but a pipe or a script's file may be used on any.
	return v.User == r.User && v.File == file && (v.Node == r.Node || file != r.Home)
}

// staleCopies refuses a configuration from another directory if a file beside it has contents that somebody else has
// replaced since, such as an old token.
func (r Review) staleCopies(file string, b *config.Bundle, line rollout.Line) error {
	later, suspects := line.Head(), map[string]bool{}
	for name, f := range r.bundle(later).Files {
		if own, named := b.Files[name]; named && !bytes.Equal(own.Data, f.Data) {
			suspects[name] = true
		}
	}
	for i := len(line.Versions) - 2; i >= 0 && len(suspects) > 0; i-- {
		for name, f := range r.bundle(line.Versions[i]).Files {
			if !suspects[name] || !bytes.Equal(f.Data, b.Files[name].Data) {
				continue
			}
			if delete(suspects, name); !r.isOwn(later, file) && !later.Rollback {
				return fmt.Errorf("%s beside %s is an old copy, which version %d has replaced; "+
					"bring it up to date, or use --force", name, file, later.Number)
			}
		}
		later = line.Versions[i]
	}
	return nil
}

// staleDraft refuses those files of this balancer's draft that a version has changed while they had an edit.
func (r Review) staleDraft(b *config.Bundle) (refusal error) {
	files := b.At(r.Home).Files
	for _, e := range (store{r.Home}).record().Entries() {
		f, named := files[e.Path]
		if e.Base == "" || !named {
			continue
		}
		if data, err := os.ReadFile(e.Path); err == nil && bytes.Equal(data, f.Data) {
			refusal = errors.Join(refusal, fmt.Errorf("%s would undo what a later version has changed in it\n%s",
				e.Path, howToMerge(e.Path, e.Base, e.Copy)))
		}
	}
	return refusal
}

// howToMerge returns the advice for merging what lies between two other files into a file.
func howToMerge(file, base, newer string) string {
	const force = "if you mean to undo them, use --force"
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() { // a pipe
		return fmt.Sprintf("add the newer changes to its source, and apply it again; this shows them:\n    diff %s %s\n%s",
			phrase.ForShell(base), phrase.ForShell(newer), force)
	}
	return fmt.Sprintf("merge the newer changes into the file, and apply it again "+
		"('diff3 -m' takes the same files, and prints the result):\n    git merge-file %s %s %s\n%s",
		phrase.ForShell(file), phrase.ForShell(base), phrase.ForShell(newer), force)
}

// mergeVersions writes the texts of two versions beside the history, and returns the advice for merging them. Texts
// that an earlier command has left there are removed. site is the name of a site file, or "" for the main file.
func (r Review) mergeVersions(file, site string, base, head rollout.Version) string {
	dir := filepath.Join(config.AppliedDir(r.Home), "merge")
	err := errors.Join(statefile.MakeDir(config.AppliedDir(r.Home), 0o711), statefile.MakeDir(dir, 0o700),
		statefile.RemoveOthers(dir, nil))
	write := func(v rollout.Version) string {
		path := filepath.Join(dir, fmt.Sprintf("%d.toml", v.Number))
		b := r.bundle(v)
		text := b.Text
		if site != "" {
			text = b.Files[site].Data
		}
		err = errors.Join(err, statefile.Replace(path, text, 0o600))
		return path
	}
	advice := howToMerge(file, write(base), write(head))
	if err != nil {
		return "add what 'tandem history' shows for those versions to the file; " +
			"their texts could not be written: " + err.Error()
	}
	return advice
}

// bundle returns the files of a version. They are empty if no balancer has them.
func (r Review) bundle(v rollout.Version) *config.Bundle {
	if _, b, err := (store{r.Home}).files(v.Sum); err == nil {
		return b
	}
	data, _ := r.Files(v.Sum)
	b, _ := decodeBundle(data)
	return b
}

// factsReader returns a function that gives the settings of a version, or nil if they cannot be read. A list that is
// updated daily fills the history with large versions of one text, which is parsed only once.
func (r Review) factsReader() func(rollout.Version) facts {
	byText := map[string]facts{}
	return func(v rollout.Version) facts {
		b := r.bundle(v)
		text := b.TextSum()
		if byText[text] == nil {
			if written, err := b.Written(r.Home); err == nil {
				byText[text] = written.Facts()
			}
		}
		return byText[text]
	}
}
