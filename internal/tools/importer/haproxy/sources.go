package haproxy

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/tandem-lb/tandem/internal/sys/netlist"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// A file of "src -f" stays a file, so that whatever updates it goes on working. Its networks are copied only where no key can
// name it.

// maxCopied limits the networks of files that are copied into one key.
const maxCopied = 1000

// patternFiles reads the files that conditions name.
type patternFiles struct {
	read     func(string) ([]byte, error)
	dir      string                  // see Options.Dir
	networks map[string]*networkFile // by their names in the conditions
}

type networkFile struct {
	path     string
	networks []netip.Prefix
	copied   bool // some of the output depends on what it has now
}

func (f *patternFiles) networkFile(name string) (*networkFile, error) {
	if known := f.networks[name]; known != nil {
		return known, nil
	}
	text, err := draft.ReadText(f.read, name)
	if err != nil {
		return nil, err
	}
	file := &networkFile{path: phrase.Either(filepath.IsAbs(name), name, filepath.Join(f.dir, name))}
	if file.networks, err = netlist.Parse(text); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	f.networks[name] = file
	return file, nil
}

// examples returns the first, a middle and the last network.
func (f *networkFile) examples() []string {
	if n := len(f.networks); n > 3 {
		return networksOf([]netip.Prefix{f.networks[0], f.networks[n/2], f.networks[n-1]})
	}
	return networksOf(f.networks)
}

// sourceSet is the clients in some networks and files.
type sourceSet struct {
	networks []netip.Prefix
	files    []*networkFile
}

// empty is false for an empty file, which may be filled later.
func (s sourceSet) empty() bool { return len(s.networks)+len(s.files) == 0 }

func (s sourceSet) String() string { return fmt.Sprint(s.networks, s.paths()) }

func (s sourceSet) paths() (all []string) {
	for _, f := range s.files {
		all = append(all, f.path)
	}
	return all
}

// present returns all networks that the set has now.
func (s sourceSet) present() []netip.Prefix {
	all := slices.Clone(s.networks)
	for _, f := range s.files {
		all = append(all, f.networks...)
	}
	return all
}

// copyable reports whether the files are short enough to be written into a key.
func (s sourceSet) copyable() bool { return len(s.present())-len(s.networks) <= maxCopied }

// copied returns the present networks for use in the output.
func (s sourceSet) copied() []netip.Prefix {
	for _, f := range s.files {
		f.copied = true
	}
	return union(s.present(), nil)
}

func (s sourceSet) or(o sourceSet) sourceSet {
	if o.empty() {
		return s
	}
	return sourceSet{union(s.networks, o.networks), joined(s.files, o.files)}
}

// and returns the clients in both sets, where an empty set stands for all. ok is false if there are none.
func (s sourceSet) and(o sourceSet) (both sourceSet, ok bool) {
	switch {
	case s.empty():
		return o, true
	case o.empty(), s.String() == o.String():
		return s, true
	}
	both.networks = intersect(s.copied(), o.copied())
	return both, !both.empty()
}

// write passes the values of a key such as "source", and of its twin for files, to put.
func (s sourceSet) write(key string, put func(key string, values ...string)) {
	if len(s.networks) > 0 {
		put(key, networksOf(s.networks)...)
	}
	if len(s.files) > 0 {
		put(key+"_files", s.paths()...)
	}
}

// sources returns the match for a sample of src.
func (s sample) sources(what string) ([]match, error) {
	var all []netip.Prefix
	for _, p := range s.patterns {
		n, ok := netlist.Network(p)
		if !ok {
			return nil, fmt.Errorf("%q is neither an address nor a network (%s)", p, what)
		}
		all = append(all, n)
	}
	return []match{{sources: sourceSet{union(all, nil), s.files}}}, nil
}

func (m match) bySourcesAlone() bool {
	return !m.sources.empty() && m.equals(match{sources: m.sources})
}

func (c conjunction) hasFiles() bool {
	return slices.ContainsFunc(slices.Concat(c.is, c.except), func(m match) bool { return len(m.sources.files) > 0 })
}

// withNegatedSources turns the exceptions for clients into not_source, if the condition has files. Otherwise these would be
// intersected with other lists, or named in a copy of each later rule.
func (c conjunction) withNegatedSources() conjunction {
	if !c.hasFiles() {
		return c
	}
	out := conjunction{is: slices.Clone(c.is)}
	for _, e := range c.except {
		if !e.bySourcesAlone() || len(e.sources.networks) > route.MaxItems {
			out.except = append(out.except, e)
			continue
		}
		for i, m := range out.is {
			out.is[i].notSources = m.notSources.or(e.sources)
		}
	}
	return out
}

// noteFiles says what becomes of the files from which a line takes its patterns.
func (b *builder) noteFiles(d directive) {
	for i := 3; i < len(d.words); i++ {
		if d.words[i-1] != "-f" {
			continue
		}
		name := d.words[i]
		switch became, _ := b.LastResult(d.Position); {
		case became == report.Left:
		case b.patterns.networks[name] == nil || b.patterns.networks[name].copied:
			b.AddDifference(d.Position, "the lines of "+name+" as they are: import again when it changes")
		default:
			b.AddDifference(d.Position, "keep "+name+", and run tandem apply when it changes")
		}
	}
}
