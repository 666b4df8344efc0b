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
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/rangetable"
)

// MaxBundle limits the bytes of a configuration and all files that it names, if they travel between balancers.
const MaxBundle = 24 << 20

// Bundle is a configuration together with every file that it names. It is what 'tandem apply' sends and stores.
type Bundle struct {
	Text  []byte          `json:"text"`
	Files map[string]File `json:"files,omitempty"` // by their names as the configuration writes them
}

// File is one file of a bundle.
type File struct {
	Data   []byte `json:"data"`
	Public bool   `json:"public,omitempty"` // every user may read it
}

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
	cfg, named, err := parseBundle(path, b.Text, b.read)
	if err == nil && len(named.Files) != len(b.Files) {
		return nil, Errors{{File: path, Msg: "it comes with files that it does not name", Remedy: "run the same version of Tandem on all balancers"}}
	}
	return cfg, err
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
func parseBundle(path string, text []byte, read func(string) ([]byte, error)) (*Config, *Bundle, error) {
	b := &Bundle{Text: text, Files: map[string]File{}}
	uses := map[string]int{}
	cfg, err := parseWithSlips(path, text, func(name string) ([]byte, error) {
		uses[name]++
		data, err := read(name)
		if err == nil || errors.Is(err, errTooOpen) {
			b.Files[name] = File{Data: data, Public: err != nil}
		}
		return data, err
	})
	if err != nil {
		return nil, nil, err
	}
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

// Resolve returns the path of a file that the configuration at path names.
func Resolve(path, name string) string {
	if !filepath.IsAbs(name) {
		name = filepath.Join(filepath.Dir(path), name)
	}
	if abs, err := filepath.Abs(name); err == nil {
		return abs
	}
	return name
}

// Collect reads the configuration in file and all that it names, for the balancer whose own configuration is at home. A
// relative name that is not found beside file is looked for beside home. The notes say where a file was not taken from
// the place that its name suggests.
func Collect(file, home string) (b *Bundle, notes []string, err error) {
	copies, err := ReadCopies(home)
	if err != nil {
		return nil, nil, err
	}
	note := func(format string, args ...any) {
		if text := fmt.Sprintf(format, args...); !slices.Contains(notes, text) {
			notes = append(notes, text)
		}
	}
	find := func(path string) string {
		c, copied := copies[path]
		switch stamp := Stamp(path); {
		case !copied || !c.Covers(stamp) || c.Waits && stamp != "":
			return path
		case stamp == "" || c.Same(stamp):
		case path == Resolve(home, filepath.Base(home)): // once it is touched, a reload or a start would undo the versions since
			note("%s is older than the applied copy of it, so the copy is taken; before you edit the file, bring it up to date from %s", path, c.Path(home))
		default:
			note("%s is older than the applied copy of it, so the copy is taken; to apply the file, touch it", path)
		}
		return c.Path(home)
	}
	text, err := readMain(file, find(Resolve(file, filepath.Base(file))))
	if err != nil {
		return nil, nil, err
	}
	cfg, b, err := parseBundle(file, text, func(name string) ([]byte, error) {
		data, err := readKeyFile(find(Resolve(file, name)))
		if other := Resolve(home, name); errors.Is(err, fs.ErrNotExist) && other != Resolve(file, name) {
			if data, err = readKeyFile(find(other)); !errors.Is(err, fs.ErrNotExist) {
				note("%s is not beside %s, so %s is taken", name, file, other)
			}
		}
		return data, err
	})
	if err == nil {
		err = cfg.refuseNewSlips(home, text)
	}
	if err != nil {
		return nil, nil, err
	}
	for _, w := range cfg.Warnings {
		note("%v", w)
	}
	return b, notes, nil
}

// load is [Load]. It takes the copies that 'tandem apply' has left in place of the files that they cover.
func load(path string) (*Config, error) {
	copies, err := ReadCopies(path)
	if err != nil {
		return nil, err
	}
	find := func(name string) string { return copies.find(path, name) }
	text, err := readMain(path, find(filepath.Base(path)))
	if err != nil {
		return nil, err
	}
	var files []string
	cfg, _, err := parseBundle(path, text, func(name string) ([]byte, error) {
		files = append(files, Resolve(path, name))
		return readKeyFile(find(name))
	})
	if err == nil {
		err = cfg.refuseNewSlips(path, text)
	}
	if err != nil {
		return nil, err
	}
	if cfg.Files = files; len(copies) > 0 {
		cfg.Files = append(files, copiesFile(path))
	}
	cfg.waiting = copies.waitingRenewals(cfg, path)
	for i := range cfg.Templates { // the runner opens these itself
		if t := &cfg.Templates[i]; find(t.Source) != Resolve(path, t.Source) {
			t.Source = find(t.Source)
		}
	}
	return cfg, nil
}

// readMain reads the text of the configuration called name.
func readMain(name, from string) ([]byte, error) {
	data, err := readConfig(from)
	if err != nil {
		return nil, Errors{{File: name, Msg: "cannot read the configuration: " + withoutPath(err).Error(), Remedy: readConfigRemedy(err)}}
	}
	return data, nil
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
