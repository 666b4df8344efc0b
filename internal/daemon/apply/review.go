package apply

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// Review makes the decisions of a command for which the contents of files count, since package rollout cannot read them.
type Review struct {
	Home       string // the configuration of the balancer on this host
	Node, User string
	Files      func(sum string) ([]byte, error) // returns the bundle of a version
	Note       func(string)                     // tells the operator
}

// Renew is rollout.Order.Renew.
func (r Review) Renew(old, current []byte) (bundle []byte, sum string, renewed []string, err error) {
	was, err := decodeBundle(old)
	if err != nil {
		return nil, "", nil, err
	}
	is, err := decodeBundle(current)
	if err != nil {
		return nil, "", nil, err
	}
	if was, renewed, err = was.Renewed(is, r.Home); err != nil {
		return nil, "", nil, err
	}
	bundle, err = json.Marshal(was)
	return bundle, was.Sum(), renewed, err
}

// Warn is the rollout.Order.Review of a rollback. It shows the warnings that an apply of these files would show today.
func (r Review) Warn(bundle []byte, _ rollout.Line) error {
	if cfg := r.parse(bundle); cfg != nil {
		for _, w := range cfg.Warnings {
			r.Note(w.Error())
		}
	}
	return nil
}

// parse returns nil for files that are not valid. The balancers say why when they check them.
func (r Review) parse(bundle []byte) *config.Config {
	b, err := decodeBundle(bundle)
	if err != nil {
		return nil
	}
	cfg, _ := b.Parse(r.Home)
	return cfg
}

// Stale returns the rollout.Order.Review of an apply of a file. It refuses a file that would undo the work of somebody else.
// Where that is more likely meant than overlooked, it only says so.
func (r Review) Stale(file string, force bool) func([]byte, rollout.Line) error {
	return func(bundle []byte, line rollout.Line) error {
		cfg := r.parse(bundle)
		if cfg == nil {
			return nil
		}
		had := r.lastHad(file, line)
		a := findBase(cfg.Facts(), line.Versions, r.factsReader(), had)
		var refused []string
		for _, v := range a.lacks {
			what := fmt.Sprintf("version %d, by %s", v.Number, strings.TrimSpace(v.User+" on "+v.Node))
			if v.User == "" {
				what = fmt.Sprintf("version %d, which was made by hand on %s", v.Number, v.Node)
			}
			switch {
			case r.made(v, file):
			case force, v.Rollback, !a.edited && had == "", r.mayKnow(v, file, line):
				r.Note("this undoes " + what)
			default:
				refused = append(refused, what)
			}
		}
		if refused == nil {
			return nil
		}
		return fmt.Errorf("%s is based on version %d, and would undo %s\n%s\nif that is what you want, use --force",
			file, a.base.Number, strings.Join(refused, ", and "), r.howToMerge(file, a.base, line.Head()))
	}
}

// made says whether this operator has made a version from this very file.
func (r Review) made(v rollout.Version, file string) bool {
	return v.Node == r.Node && !v.Rollback && (v.User == r.User || v.User == "") && (v.File == file || v.File == "" && file == r.Home)
}

// mayKnow says whether a file was written for the occasion, by a program or by the operator who has made a version.
func (r Review) mayKnow(v rollout.Version, file string, line rollout.Line) bool {
	info, err := os.Stat(file)
	if err != nil || !info.Mode().IsRegular() {
		return err == nil // a pipe
	}
	used := slices.ContainsFunc(line.Versions, func(old rollout.Version) bool { return old.Node == r.Node && old.File == file })
	return v.User == r.User && file != r.Home && !used && !info.ModTime().Before(v.Time)
}

// lastHad returns the ID of the version that the balancer's own file had when later ones could not be written into it, as
// with a link. It is "" for any other file.
func (r Review) lastHad(file string, line rollout.Line) string {
	copies, _ := config.ReadCopies(r.Home) // the file could not have been read without them
	c, covered := copies[file]
	if file != r.Home || !covered || c.Same(c.Over) {
		return ""
	}
	for _, v := range slices.Backward(line.Versions) {
		if text := r.text(v); text != nil && (config.Copy{Digest: config.Digest(text)}).Same(c.Over) {
			return v.ID
		}
	}
	return ""
}

// text returns the configuration of a version, or nil if no balancer has it.
func (r Review) text(v rollout.Version) []byte { return r.bundle(v).Text }

// bundle returns the files of a version. They are empty if no balancer has them.
func (r Review) bundle(v rollout.Version) *config.Bundle {
	if _, b, err := (store{r.Home}).files(v.Sum); err == nil {
		return b
	}
	data, _ := r.Files(v.Sum)
	b, _ := decodeBundle(data)
	return b
}

// factsReader returns a function that gives the settings of a version, or nil if they cannot be read. A list that is updated
// daily fills the history with large versions of one text, which is parsed only once.
func (r Review) factsReader() func(rollout.Version) facts {
	byText := map[string]facts{}
	return func(v rollout.Version) facts {
		b := r.bundle(v)
		text := string(b.Text)
		if byText[text] == nil {
			if cfg, err := b.Parse(r.Home); err == nil {
				byText[text] = cfg.Facts()
			}
		}
		return byText[text]
	}
}

// Merge returns the rollout.Order.Merge of an apply of a file.
func (r Review) Merge(file string) func(bundle []byte, node, base, edit string) (bool, string) {
	return func(bundle []byte, node, base, edit string) (bool, string) {
		old, _ := r.Files(base)
		was, is := r.parse(old), r.parse(bundle)
		if was == nil || is == nil || was.Bundle() == nil || is.Bundle() == nil {
			return false, ""
		}
		edited, err := config.Parse(r.Home, []byte(edit), func(name string) ([]byte, error) {
			for _, b := range []*config.Bundle{is.Bundle(), was.Bundle()} {
				if f, found := b.Files[name]; found {
					return f.Data, nil
				}
			}
			return nil, os.ErrNotExist
		})
		if err == nil {
			theirs, ours := edited.Facts(), is.Facts()
			changed := differing(was.Facts(), theirs)
			if changed != nil && !slices.ContainsFunc(changed, func(fact string) bool { return ours[fact] != theirs[fact] }) {
				return true, ""
			}
		}
		command, err := r.mergeCommand(file, "merge-"+url.PathEscape(node), mergeText{"base.toml", was.Bundle().Text}, mergeText{"edit.toml", []byte(edit)})
		if err != nil {
			return false, ""
		}
		return false, "merge that edit into your file, and apply it again:\n    " + command
	}
}

// howToMerge returns the advice for merging what lies between two versions into a file.
func (r Review) howToMerge(file string, base, head rollout.Version) string {
	text := func(v rollout.Version) mergeText { return mergeText{fmt.Sprintf("%d.toml", v.Number), r.text(v)} }
	command, err := r.mergeCommand(file, "merge", text(base), text(head))
	if err != nil {
		return "add what 'tandem history' shows for those versions to the file; their texts could not be written: " + err.Error()
	}
	return "merge the newer changes into the file, and apply it again ('diff3 -m' takes the same files, and prints the result):\n    " + command
}

// mergeText is a file for a merge.
type mergeText struct {
	name string
	text []byte
}

// mergeCommand writes two texts into a directory beside the history, and returns the command that merges what lies between them
// into a file. Texts that an earlier command has left there are removed.
func (r Review) mergeCommand(file, dir string, base, other mergeText) (string, error) {
	dir = filepath.Join(config.AppliedDir(r.Home), dir)
	err := errors.Join(makeDir(config.AppliedDir(r.Home), 0o711), makeDir(dir, 0o700))
	command := "git merge-file " + phrase.ForShell(file)
	for _, t := range []mergeText{base, other} {
		err = errors.Join(err, statefile.Replace(filepath.Join(dir, t.name), t.text, 0o600))
		command += " " + phrase.ForShell(filepath.Join(dir, t.name))
	}
	return command, errors.Join(err, removeOthers(dir, []string{base.name, other.name}))
}
