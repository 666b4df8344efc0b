package config

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// A site file is a part of the main file that stands alone. Its tables are put into the main file's tree before that is
// bound, so every check sees one configuration, and every value keeps its own place. check_sites.go keeps sites apart.

const (
	maxSites     = 10_000
	maxSiteBytes = 16 << 20 // of all site files together

	includeExample = `"sites/*.toml"`
	siteContents   = "a site file may have [[frontend.rule]], [[frontend.filter]], [pool.NAME], [auth.NAME], " +
		"and certificates and names in [frontend.tls]"
)

// site is one included file.
type site struct {
	name string // of the file, without folder and ending
	file string // as the main file writes it
	sum  []byte // of its tables and values

	rules, filters      *node // lists; nil if it has none
	certificates, names *node // likewise
	tls                 *node
	hasTLS              bool // a frontend with TLS includes it
}

// key is the name of the site among the settings. With the file's ending, no site's key begins with that of another.
func (s *site) key() string { return sitePrefix + path.Base(s.file) }

const sitePrefix = "site."

// SiteFiles returns the names of the site files, as the main file writes them.
func (c *Config) SiteFiles() []string { return c.siteFiles }

// includeCount says how many sites a pattern has found.
type includeCount struct {
	Pattern string
	Sites   int
}

// includer puts site files into the tree of a main file.
type includer struct {
	*checker
	path   string
	root   *node
	byName map[string]*site // nil for one that cannot be read
	bytes  int
}

// include reads the files that the frontends include, and adds their tables to root.
func (c *checker) include(path string, root *node) {
	in := includer{checker: c, path: path, root: root, byName: map[string]*site{}}
	for _, frontend := range root.fields["frontend"].list() {
		seen := map[*site]bool{}
		for _, item := range frontend.fields["include"].list() {
			if item.kind != kindText || item.text == "" {
				continue // the binder reports it
			}
			t := text{V: item.text, Set: true, At: item.at}
			for _, file := range in.find(t) {
				if s := in.site(t, file); s != nil && !seen[s] {
					seen[s] = true
					s.addTo(frontend)
				}
			}
		}
	}
	for _, s := range c.sites {
		if s.tls != nil && !s.hasTLS {
			c.add(s.tls.key, "no frontend that includes this file speaks TLS",
				"add [frontend.tls] to one in the main file")
		}
	}
}

// list returns the items of a list. n may be nil, or of another kind.
func (n *node) list() []*node {
	if n == nil {
		return nil
	}
	return n.items
}

// find returns the files that one item of include stands for.
func (in *includer) find(t text) []string {
	if strings.HasSuffix(t.V, "/") {
		in.refuse(t.At, "include takes files or patterns, and this is a folder", fmt.Sprintf("write %q", t.V+"*.toml"))
		return nil
	}
	p, ok := in.filePattern(t, t.V, includeExample)
	switch {
	case !ok:
		in.partial = true
		return nil
	case resolvePattern(in.path, p).Matches(Absolute(in.path)):
		in.refuse(t.At, "this would include the main file itself",
			"give the sites a folder of their own: "+includeExample)
		return nil
	case !hasWildcard(t.V):
		return []string{t.V}
	}
	files, err := in.list(p)
	switch {
	case err != nil:
		in.refuse(t.At, fmt.Sprintf("cannot read the folder of %s: %v", t.V, withoutPath(err)),
			cmp.Or(deniedRemedy(err), "make the folder, or "+relativeRemedy(t.At)))
		return nil
	case len(files) == 0:
		in.warn(t.At, t.V+" finds no file, so it adds no site", "")
	}
	in.includes = append(in.includes, includeCount{t.V, len(files)})
	return files
}

// refuse reports an error because of which some tables are missing.
func (in *includer) refuse(at position, msg, remedy string) {
	in.partial = true
	in.add(at, msg, remedy)
}

// site returns the site in a file that t includes, or nil after an error. Each file is read once.
func (in *includer) site(t text, file string) *site {
	name := strings.TrimSuffix(path.Base(file), path.Ext(file))
	s, known := in.byName[name]
	switch {
	case known && s != nil && s.file != file:
		in.refuse(t.At, fmt.Sprintf("the site %q is both in %s and in %s", name, s.file, file),
			"rename one of the files")
		return nil
	case known:
		return s
	case len(in.byName) > maxSites || in.bytes > maxSiteBytes || in.isFull():
		return nil // it has been reported
	}
	s = in.readSite(t, name, file)
	if in.byName[name] = s; s != nil {
		in.sites = append(in.sites, s)
	}
	if len(in.byName) > maxSites || in.bytes > maxSiteBytes {
		in.refuse(t.At, fmt.Sprintf("there may be %d site files with %d bytes together, and %s is beyond that",
			maxSites, maxSiteBytes, file), "")
	}
	return s
}

func (in *includer) readSite(t text, name, file string) *site {
	if !label().MatchString(name) {
		in.refuse(t.At, fmt.Sprintf("the file %q cannot give a site its name", file),
			"rename or remove it; a name has 1 to 63 letters, digits, dots, dashes and underscores")
		return nil
	}
	data, err := in.read(file)
	if err != nil && !errors.Is(err, errTooOpen) {
		in.refuse(t.At, fmt.Sprintf("cannot read %s: %v", file, withoutPath(err)),
			cmp.Or(deniedRemedy(err), "it must be a file, or a link that leads to one"))
		return nil
	}
	in.bytes += len(data)
	shown := file
	if !filepath.IsAbs(file) {
		shown = filepath.Join(filepath.Dir(in.path), file)
	}
	root, src, errs := readTree(shown, data)
	if in.errs = append(in.errs, errs...); root == nil {
		in.partial = true
		return nil
	}
	src.site = name
	sum := sha256.New()
	root.writeTo(sum)
	s := &site{name: name, file: file, sum: sum.Sum(nil)}
	if len(root.order) == 0 {
		in.warn(whole(shown), "this site file has no settings", "")
	}
	in.split(s, root)
	return s
}

// writeTo writes what a node says, without its layout and the order of its keys.
func (n *node) writeTo(w io.Writer) {
	fmt.Fprintf(w, "%s %q %d %d\n", n.kind, n.text, len(n.items), len(n.fields))
	for _, item := range n.items {
		item.writeTo(w)
	}
	for _, key := range slices.Sorted(maps.Keys(n.fields)) {
		fmt.Fprintf(w, "%q ", key)
		n.fields[key].writeTo(w)
	}
}

// split takes the tree of a site file apart, and refuses all that belongs to the main file.
func (in *includer) split(s *site, root *node) {
	for _, key := range root.order {
		switch n := root.fields[key]; {
		case key == "pool" || key == "auth":
			in.addNamedTables(key, n)
		case key == "frontend" && n.kind == kindList:
			in.refuse(n.key, "a site file cannot have a frontend of its own",
				"leave [[frontend]] and its keys out: the site belongs to the frontends that include it")
		case key == "frontend" && in.is(kindTable, key, n):
			in.splitFrontend(s, n)
		case key != "frontend":
			in.refuseKey(key, n)
		}
	}
}

func (in *includer) splitFrontend(s *site, frontend *node) {
	take := func(to **node, want kind, key string, n *node) {
		if in.is(want, key, n) {
			*to = n
		}
	}
	for _, key := range frontend.order {
		switch n := frontend.fields[key]; key {
		case "rule":
			take(&s.rules, kindList, "frontend.rule", n)
		case "filter":
			take(&s.filters, kindList, "frontend.filter", n)
		case "tls":
			take(&s.tls, kindTable, "frontend.tls", n)
		default:
			in.refuseKey("frontend."+key, n)
		}
	}
	if s.tls == nil {
		return
	}
	for _, key := range s.tls.order {
		switch n := s.tls.fields[key]; key {
		case "certificates":
			take(&s.certificates, kindList, "frontend.tls.certificates", n)
		case "names":
			take(&s.names, kindList, "frontend.tls.names", n)
		default:
			in.refuseKey("frontend.tls."+key, n)
		}
	}
}

func (in *includer) refuseKey(key string, n *node) {
	if key == "include" || key == "frontend.include" {
		in.refuse(n.key, "a site file cannot include other files", "add the pattern to include in the main file")
		return
	}
	in.refuse(n.key, fmt.Sprintf("%q cannot be in a site file", key), siteContents)
}

// is reports whether a node has the kind that its key needs, and says so if not.
func (in *includer) is(want kind, key string, n *node) bool {
	switch {
	case n.broken:
		in.partial = true
	case n.kind == kindTable && want == kindList:
		in.refuse(n.key, key+" is a table, but must be a list", fmt.Sprintf("write [[%s]] with two brackets", key))
	case n.kind == kindText && want == kindList:
		in.refuse(n.at, key+" "+wrongKind(n, want).msg, "write "+suggestList(n.text, false))
	case n.kind != want:
		in.refuse(n.at, key+" "+wrongKind(n, want).msg, "")
	default:
		return true
	}
	return false
}

// addNamedTables adds a site's [pool.NAME] or [auth.NAME] to those of the main file.
func (in *includer) addNamedTables(key string, tables *node) {
	if !in.is(kindTable, key, tables) {
		return
	}
	if in.root.fields[key] == nil {
		in.root.put(key, newTable(tables.key))
	}
	all := in.root.fields[key]
	for _, name := range tables.order {
		switch n, first := tables.fields[name], all.fields[name]; {
		case first != nil:
			in.add(n.key, fmt.Sprintf("[%s] is given twice", join(key, name)), listedBefore(first.key, n.key))
		case all.kind == kindTable: // otherwise the binder reports it
			all.put(name, n)
		}
	}
}

// addTo appends the site's lists to those of a frontend.
func (s *site) addTo(frontend *node) {
	frontend.extend("rule", s.rules)
	frontend.extend("filter", s.filters)
	if tls := frontend.fields["tls"]; tls != nil && tls.kind == kindTable {
		s.hasTLS = true
		tls.extend("certificates", s.certificates)
		tls.extend("names", s.names)
	}
}

// extend appends items to the list that a table has under a key. more may be nil.
func (n *node) extend(key string, more *node) {
	if len(more.list()) == 0 {
		return
	}
	if n.fields[key] == nil {
		n.put(key, &node{kind: kindList, key: n.key, at: n.key})
	}
	n.fields[key].items = append(n.fields[key].items, more.items...)
}

// settingsOfSites returns what each site adds to the lists of its frontends. The frontend's own settings leave that
// out, so that a new site does not show as a change of a list with a thousand items.
func settingsOfSites(sites []*site) (all []setting) {
	for _, s := range sites {
		all = append(all, setting{Name: s.key(), Table: true, Live: true})
		add := func(key string, l *node, word func(i int, item *node) string) {
			var words []string
			for i, item := range l.list() {
				words = append(words, word(i, item))
			}
			if words != nil {
				value := "[" + strings.Join(words, ", ") + "]"
				all = append(all, setting{Name: join(s.key(), key), Value: value, Default: "[]", Live: true})
			}
		}
		name := func(i int, entry *node) string {
			if own := entry.fields["name"]; own != nil {
				return own.text
			}
			return defaultName(s.name, i+1)
		}
		value := func(_ int, item *node) string { return quoted(item.text) }
		add("rule", s.rules, name)
		add("filter", s.filters, name)
		add("certificates", s.certificates, value)
		add("names", s.names, value)
	}
	return all
}

// sitesFirst moves the changes of sites to the front, since a long list of changes is cut.
func sitesFirst(changes []Change) {
	rank := func(c Change) int {
		if strings.HasPrefix(c.Key, sitePrefix) {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(changes, func(a, b Change) int { return rank(a) - rank(b) })
}

// emptiedFolders says which patterns have lost all of several sites at once, as they do if a disk is not mounted.
func (s *Summary) emptiedFolders(next *Summary) (all []string) {
	for _, was := range s.Includes {
		if was.Sites > 1 && slices.Contains(next.Includes, includeCount{Pattern: was.Pattern}) {
			all = append(all, fmt.Sprintf("%s has lost all its %d sites, so its folder may be incomplete",
				was.Pattern, was.Sites))
		}
	}
	return slices.Compact(all)
}
