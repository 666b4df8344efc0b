package apply

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// The endings of files that are kept aside.
const (
	keptSuffix     = ".before-apply" // it was overwritten, and no version has its content
	RejectedSuffix = ".rejected"     // it was proposed here, and undone
)

// Installation puts the files of a bundle where config.Load reads them.
//
// After a kill or a power cut at any moment, Load returns the old files or the new ones, all of them. First every file gets
// a copy, and one rename makes these count (config.Copies). Then the files in the configuration's directory are
// replaced one by one, which changes nothing that Load sees, and their copies go. The others stay copies, and so do those
// with a renewal that was never applied.
type Installation struct {
	Path     string // of the configuration
	Bundle   *config.Bundle
	Over     *config.Bundle // files that may be overwritten without a trace; may be nil
	Rejected bool           // Over was proposed on this machine, and is kept aside

	Kept func(path, as string) // if set, it is told of each file that is kept aside since no version has it

	wrote func() // called after each change to the disk, for tests
}

// byPath returns the files of a bundle by where they belong.
func byPath(path string, b *config.Bundle) map[string]config.File {
	if b == nil {
		return nil
	}
	all := map[string]config.File{}
	for name, f := range b.Files {
		all[config.Resolve(path, name)] = f
	}
	all[config.Resolve(path, filepath.Base(path))] = config.File{Data: b.Text}
	return all
}

// Run installs the files.
func (in Installation) Run() error {
	files, over := byPath(in.Path, in.Bundle), byPath(in.Path, in.Over)
	before, _ := config.ReadCopies(in.Path) // a damaged list is replaced
	if err := errors.Join(makeDir(config.AppliedDir(in.Path), 0o711), makeDir(config.CopiesDir(in.Path), 0o711)); err != nil {
		return err
	}
	copies, renewed := config.Copies{}, sync.OnceValue(in.renewedOnDisk)
	for _, path := range in.Bundle.RivalKeys(in.Path) { // an empty copy is passed over, and the file may serve another program
		copies[path] = config.Copy{Digest: config.Digest(nil), Over: config.Stamp(path), Waits: true}
		if err := in.write(copies[path].Path(in.Path), config.File{}); err != nil {
			return err
		}
	}
	for path, f := range files {
		c := config.Copy{Digest: config.Digest(f.Data), Over: config.Stamp(path)}
		if was, known := before[path]; c.Over != "" && !c.Same(c.Over) {
			proposed := config.Copy{Digest: config.Digest(over[path].Data)}
			c.Waits = in.Rejected && proposed.Same(c.Over) || known && (was.Waits || !was.Covers(c.Over))
			if (c.Waits || !known) && renewed()[path] != "" {
				c.Waits, c.Renewal = true, renewed()[path]
			}
		}
		copies[path] = c
		if err := in.write(c.Path(in.Path), f); err != nil {
			return err
		}
	}
	if err := copies.Write(in.Path); err != nil {
		return err
	}
	in.changed()
	for _, path := range slices.Sorted(maps.Keys(files)) {
		// A file that cannot be replaced, such as a mount point in a container, stays covered by its copy.
		if in.inside(path) && copies[path].Renewal == "" && in.replace(path, files[path], over) == nil {
			delete(copies, path)
		}
	}
	if err := copies.Write(in.Path); err != nil {
		return err
	}
	in.changed()
	var used []string
	for _, c := range copies {
		used = append(used, c.Digest)
	}
	for _, c := range before { // a runner may still open these
		used = append(used, c.Digest)
	}
	return removeOthers(config.CopiesDir(in.Path), used)
}

// renewedOnDisk returns the paths of the bundle's certificates that have been renewed on this machine and of their keys, each with
// the path of the certificate. One that Over has does not count, since it is replaced on purpose.
func (in Installation) renewedOnDisk() map[string]string {
	over, parts := byPath(in.Path, in.Over), map[string]string{}
	for name, files := range in.Bundle.RenewalsOnDisk(in.Path) {
		path := config.Resolve(in.Path, name)
		if bytes.Equal(files[name].Data, over[path].Data) {
			continue
		}
		for part := range files {
			parts[config.Resolve(in.Path, part)] = path
		}
	}
	return parts
}

func (in Installation) changed() {
	if in.wrote != nil {
		in.wrote()
	}
}

// inside says whether writing to path stays in the configuration's directory, and out of what this package keeps there.
func (in Installation) inside(path string) bool {
	dir := filepath.Dir(config.AppliedDir(in.Path))
	rel, err := filepath.Rel(dir, path)
	if err != nil || !filepath.IsLocal(rel) || strings.HasPrefix(path+"/", config.AppliedDir(in.Path)+"/") {
		return false
	}
	for ; path != dir; path = filepath.Dir(path) {
		if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			return false
		}
	}
	return true
}

// replace writes one file in its place, and keeps aside what would be lost by that.
func (in Installation) replace(path string, f config.File, over map[string]config.File) error {
	old, err := os.ReadFile(path)
	switch known, replaced := over[path]; {
	case errors.Is(err, fs.ErrNotExist):
		err = makeDir(filepath.Dir(path), 0o755)
	case err != nil, bytes.Equal(old, f.Data):
	case !replaced || !bytes.Equal(old, known.Data):
		if err = in.keep(path+keptSuffix, old); err == nil && in.Kept != nil {
			in.Kept(path, path+keptSuffix)
		}
	case in.Rejected:
		err = in.keep(path+RejectedSuffix, old)
	}
	if err != nil {
		return err
	}
	if info, err := os.Stat(path); err == nil && path == config.Resolve(in.Path, filepath.Base(in.Path)) {
		f.Public = info.Mode()&0o004 != 0 // the configuration keeps its mode
	}
	return in.write(path, f)
}

// keep writes the contents of a file under another name. What was kept there before gets a number.
func (in Installation) keep(as string, data []byte) error {
	if earlier, err := os.ReadFile(as); err == nil && !bytes.Equal(earlier, data) {
		n := 1
		for config.Stamp(fmt.Sprint(as, ".", n)) != "" {
			n++
		}
		if err := os.Rename(as, fmt.Sprint(as, ".", n)); err != nil {
			return err
		}
	}
	return in.write(as, config.File{Data: data})
}

// Edits returns the files whose contents would no longer count afterwards, and are not those of Over.
func (in Installation) Edits() (all []rollout.Edit) {
	files, over := byPath(in.Path, in.Bundle), byPath(in.Path, in.Over)
	copies, _ := config.ReadCopies(in.Path) // a damaged list covers nothing
	renewed := sync.OnceValue(in.renewedOnDisk)
	for _, path := range slices.Sorted(maps.Keys(files)) {
		stamp := config.Stamp(path)
		has := func(f config.File) bool { return config.Copy{Digest: config.Digest(f.Data)}.Same(stamp) }
		was, used := over[path]
		c, copied := copies[path]
		if stamp == "" || has(files[path]) || used && has(was) || copied && c.Covers(stamp) {
			continue
		}
		e := rollout.Edit{Path: path, Main: path == config.Resolve(in.Path, filepath.Base(in.Path))}
		if e.Main {
			e.Text = textOf(path)
		}
		switch certificate := renewed()[path]; {
		case certificate == path:
			e.Renewed = true
		case certificate != "": // a key stays with its certificate
			continue
		case in.inside(path):
			e.KeptAs = path + keptSuffix
		}
		if used || e.KeptAs != "" || e.Renewed {
			all = append(all, e)
		}
	}
	return all
}

// textOf returns the text of a file, or "" if it cannot be read or is too large to be sent along with a report.
func textOf(path string) string {
	const limit = 1 << 20
	if info, err := os.Stat(path); err != nil || info.Size() > limit {
		return ""
	}
	data, _ := os.ReadFile(path)
	return string(data)
}

// write gives a file this content, unless it has it. A file that was private is never made public. The group keeps its
// rights if this process may give the new file to it.
func (in Installation) write(path string, f config.File) error {
	mode := fs.FileMode(0o600)
	if f.Public {
		mode = 0o644
	}
	info, err := os.Lstat(path)
	exists := err == nil && info.Mode().IsRegular()
	if exists {
		if mode = info.Mode().Perm(); !f.Public {
			mode &^= 0o007
		}
		if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, f.Data) && mode == info.Mode().Perm() {
			return nil
		}
	}
	d, err := statefile.NewDraft(path, f.Data, func(draft *os.File) error {
		if exists && keepGroup(draft, info) != nil {
			mode &^= 0o070
		}
		return draft.Chmod(mode)
	})
	if err != nil {
		return err
	}
	defer in.changed()
	defer d.Discard()
	return d.Commit()
}

// makeDir makes a directory and its parents with this mode, whatever the umask, and waits until they are on the disk.
func makeDir(dir string, mode fs.FileMode) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := makeDir(filepath.Dir(dir), mode); err != nil {
		return err
	}
	if err := os.Mkdir(dir, mode); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	parent, err := os.Open(filepath.Dir(dir))
	if err != nil {
		return err
	}
	return errors.Join(os.Chmod(dir, mode), parent.Sync(), parent.Close())
}

// removeOthers removes the files of dir that have none of these names.
func removeOthers(dir string, names []string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if !slices.Contains(names, e.Name()) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, e.Name())))
		}
	}
	return err
}
