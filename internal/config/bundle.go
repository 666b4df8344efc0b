package config

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/rangetable"

	"github.com/tandem-lb/tandem/internal/config/accepted"
)

// MaxBundle limits the bytes of a configuration and all files that it names, if they travel between balancers.
const MaxBundle = accepted.MaxBytes

// Bundle is a configuration together with every file that it names. It is what 'tandem apply' sends and stores.
type Bundle struct {
	Text  []byte          `json:"text"`
	Files map[string]File `json:"files,omitempty"` // by their names as the configuration writes them

	// These follow from the text and the files.
	Sites    []string           `json:"sites,omitempty"`    // the names of the site files
	Patterns []accepted.Pattern `json:"patterns,omitempty"` // that have found files, or might
}

// clone returns a bundle whose list of files can be changed.
func (b *Bundle) clone() *Bundle {
	next := *b
	next.Files = maps.Clone(b.Files)
	return &next
}

// TextSum is like [Bundle.Sum], but only for the main file and the site files.
func (b *Bundle) TextSum() string {
	texts := Bundle{Text: b.Text, Files: map[string]File{}}
	for _, name := range b.Sites {
		texts.Files[name] = b.Files[name]
	}
	return texts.Sum()
}

// File is one file of a bundle.
type File = accepted.File

// Sum identifies the contents of a bundle. The modes of its files do not count.
func (b *Bundle) Sum() string {
	h := sha256.New()
	fmt.Fprintf(h, "%d %s", len(b.Text), b.Text)
	for _, name := range slices.Sorted(maps.Keys(b.Files)) {
		data := b.Files[name].Data
		fmt.Fprintf(h, "%s %d %s", quoteForSum(name), len(data), data)
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// quoteForSum is strconv.Quote as of Unicode 15, which escapes all later characters. Stored versions are known by their sums,
// so these must not change when Go learns new characters.
func quoteForSum(name string) string {
	known := rangetable.Assigned("15.0.0")
	var quoted strings.Builder
	for _, r := range strconv.Quote(name) {
		if unicode.Is(known, r) {
			quoted.WriteRune(r)
		} else {
			quoted.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		}
	}
	return quoted.String()
}

// Parse checks the configuration of a bundle as [Load] would after the bundle was put at path. A bundle with a file that
// its configuration does not name is refused. One with [Config.Slips] is not, since it may be a stored version.
func (b *Bundle) Parse(path string) (*Config, error) {
	cfg, named, err := parseBundle(path, b.Text, b.reader())
	if err == nil && len(named.Files) != len(b.Files) {
		return nil, Errors{{File: path, Msg: "it comes with files that it does not name", Remedy: "run the same version of Tandem on all balancers"}}
	}
	return cfg, err
}

// Written returns what the bundle's text and sites set. It checks no more than single values and reads no other file,
// so it is much quicker than [Bundle.Parse].
func (b *Bundle) Written(path string) (Written, error) {
	root, _, errs := readTree(path, b.Text)
	c := &checker{errs: errs, read: b.read, list: b.list}
	if root == nil {
		return nil, c.sorted()
	}
	c.include(path, root)
	raw := c.bind(root)
	if err := c.sorted(); err != nil {
		return nil, err
	}
	return c.written(raw), nil
}

// WithSitesOf returns the bundle with the sites of other that b lacks. It may have files that it does not name.
func (b *Bundle) WithSitesOf(other *Bundle) *Bundle {
	both := &Bundle{Text: b.Text, Files: map[string]File{}}
	maps.Copy(both.Files, other.Files)
	maps.Copy(both.Files, b.Files)
	return both
}

func (b *Bundle) read(name string) ([]byte, error) {
	f, found := b.Files[name]
	switch {
	case !found:
		return nil, fs.ErrNotExist
	case f.Public:
		return f.Data, errTooOpen
	}
	return f.Data, nil
}

// Bundle returns the files that the configuration was read from, or nil unless it says apply = true.
func (c *Config) Bundle() *Bundle { return c.bundle }

// parseBundle is parseWithSlips, and also returns the files that it uses.
func parseBundle(path string, text []byte, from reader) (*Config, *Bundle, error) {
	b := &Bundle{Text: text, Files: map[string]File{}}
	uses := map[string]int{}
	read := func(name string) ([]byte, error) {
		uses[name]++
		data, err := from.read(name)
		if err == nil || errors.Is(err, errTooOpen) {
			b.Files[name] = File{Data: data, Public: err != nil}
		}
		return data, err
	}
	list := func(p accepted.Pattern) ([]string, error) {
		b.Patterns = append(b.Patterns, p)
		return from.list(p)
	}
	cfg, err := parseWithSlips(path, text, reader{read, list})
	if err != nil {
		return nil, nil, err
	}
	b.Sites = cfg.siteFiles
	for _, name := range cfg.passedOver {
		if uses[name]--; uses[name] == 0 {
			delete(b.Files, name)
		}
	}
	if !cfg.Cluster.Apply {
		return cfg, b, nil
	}
	size := len(text)
	for name, f := range b.Files {
		if size += len(f.Data); len(f.Data) > maxNamedFile {
			return nil, nil, Errors{{File: path, Msg: fmt.Sprintf("%s is larger than %d bytes, too large for 'tandem apply'", name, maxNamedFile), Remedy: "make it smaller, or set apply = false"}}
		}
	}
	if size > MaxBundle {
		return nil, nil, Errors{{File: path, Msg: fmt.Sprintf("with the files that it names it has %d bytes, and 'tandem apply' carries at most %d", size, MaxBundle), Remedy: "name fewer files, or set apply = false"}}
	}
	cfg.bundle = b
	return cfg, b, nil
}

// At returns the files of the bundle by their paths, for a balancer whose configuration is at home.
func (b *Bundle) At(home string) accepted.Version {
	files := map[string]File{}
	for name, f := range b.Files {
		files[Resolve(home, name)] = f
	}
	files[Absolute(home)] = File{Data: b.Text}
	v := accepted.Version{Sum: b.Sum(), Files: files}
	for _, p := range b.Patterns {
		v.Patterns = append(v.Patterns, resolvePattern(home, p))
	}
	return v
}

// Programs returns the paths of all programs that the configuration names, sorted.
func (c *Config) Programs() (all []string) {
	add := func(commands ...[]string) {
		for _, argv := range commands {
			all = append(all, argv[:min(1, len(argv))]...)
		}
	}
	for _, v := range c.VIPs {
		add(v.Hook)
	}
	for _, t := range c.Tracks {
		add(t.Command)
	}
	for _, h := range c.Hooks {
		add(h.Argv)
	}
	for _, t := range c.Templates {
		add(t.Check, t.Reload)
	}
	for _, check := range c.CheckCommands {
		add(check.Argv)
	}
	add(c.ACME.DNS)
	slices.Sort(all)
	return slices.Compact(all)
}

// ApplyKey returns the key with which holders of this balancer key prove themselves for 'tandem apply'. It differs from
// [ProofKey], which processes without rights hold, since it can replace the configuration.
func ApplyKey(balancerKey []byte) ed25519.PrivateKey {
	seed, err := hkdf.Key(sha256.New, balancerKey, nil, "tandem: a balancer applies a configuration, 1", ed25519.SeedSize)
	if err != nil {
		panic(err) // only if the seed were longer than 8 KiB
	}
	return ed25519.NewKeyFromSeed(seed)
}

// apply checks cluster.apply.
func (c *checker) apply(raw *rawCluster) bool {
	if raw.Apply.V && !raw.BalancerKeyFile.Set {
		c.add(raw.Apply.At, "apply needs balancer_key_file, or any host could replace the configuration", "make a key with 'tandem keygen balancer.key', and name it in balancer_key_file")
	}
	return raw.Apply.V
}
