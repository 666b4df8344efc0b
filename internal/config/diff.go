package config

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// Change is one difference between two configurations.
type Change struct {
	// Key is the changed key, or the added or removed table, with the table's own name in it:
	// "frontend.http.idle_timeout", "pool.web", "vip.192.168.42.42".
	Key string `json:"key"`
	// From and To are the old and the new value, as written in the file, with stars for what may be secret. Both are empty
	// if only the contents of a named file have changed, and for a table, where What says "added" or "removed".
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
	What string `json:"what"` // added, removed, changed
	// Live says that a reload is enough; otherwise the balancer must be restarted.
	Live bool `json:"live"`
}

// String returns the change as one line of a diff.
func (c Change) String() string {
	line := map[string]string{"added": "+ ", "removed": "- "}[c.What]
	switch {
	case line != "":
		line += c.Key
	case c.From == "" && c.To == "":
		line = "~ " + c.Key + ": the file holds something else"
	default:
		line = fmt.Sprintf("~ %s: %s → %s", c.Key, c.From, c.To)
	}
	if !c.Live {
		line += "  (needs a restart)"
	}
	return line
}

// Summary is the part of a configuration that is needed for comparing a later one with it.
type Summary struct {
	Node     Node
	Settings []setting
	Contents []content
}

// content is a digest of a file's contents, which may change while the file's name stays the same.
type content struct {
	Key string // the key that names the file
	Sum []byte
}

// Summary returns the summary of a configuration. Call [Config.Apply] first.
func (c *Config) Summary() *Summary {
	return &Summary{Node: c.Node, Settings: c.settings, Contents: contentsOf(c)}
}

// Diff returns the changes from old to new, as [Summary.Diff] does.
func Diff(old, new *Config) []Change { return old.Summary().Diff(new.Summary()) }

// Diff returns the changes from s to new in the order of the schema, with removed tables and returns to a
// default last. Settings of other nodes than new.Node.Name do not count.
func (s *Summary) Diff(new *Summary) []Change {
	var changes []Change
	before, after := byName(s.Settings), byName(new.Settings)
	walk := func(list []setting, others map[string]*setting, what string) {
		table := "" // the present table, if it is new as a whole
		for _, s := range list {
			if table != "" && strings.HasPrefix(s.Name, table+".") || strings.HasPrefix(s.Name, "node.") {
				continue
			}
			table = ""
			o, known := others[s.Name]
			switch {
			case !known && s.Table:
				table = s.Name
				changes = append(changes, Change{Key: s.Name, What: what, Live: s.Live})
			case !known && what == "added":
				changes = append(changes, s.change(s.Default, s.Value))
			case !known:
				changes = append(changes, s.change(s.Value, s.Default))
			case what == "added" && o.Value != s.Value:
				changes = append(changes, s.change(o.Value, s.Value))
			}
		}
	}
	changes = append(changes, nodeChanges(&s.Node, &new.Node)...)
	walk(new.Settings, before, "added")
	walk(s.Settings, after, "removed")
	held := make(map[string][]byte)
	for _, c := range s.Contents {
		held[c.Key] = c.Sum
	}
	for _, is := range new.Contents {
		was, known := held[is.Key]
		covered := func(c Change) bool { return c.Key == is.Key || strings.HasPrefix(is.Key, c.Key+".") }
		if known && !bytes.Equal(was, is.Sum) && !slices.ContainsFunc(changes, covered) {
			changes = append(changes, Change{Key: is.Key, What: "changed", Live: true})
		}
	}
	for i := range changes { // whether there is a key or a certificate at all is decided at the start
		c := &changes[i]
		if strings.HasPrefix(c.Key, "bgp.") {
			c.Live = false // no process can change its password
		}
		if c.Key == "cluster.gossip_key_file" || c.Key == "cluster.balancer_key_file" || c.Key == "control.status_certificate" {
			c.Live = c.From != "none" && c.To != "none"
		}
	}
	return changes
}

func (s setting) change(from, to string) Change {
	key := s.Name[strings.LastIndexByte(s.Name, '.')+1:]
	return Change{Key: s.Name, What: "changed", From: hideValue(key, from), To: hideValue(key, to), Live: s.Live}
}

func byName(list []setting) map[string]*setting {
	m := make(map[string]*setting, len(list))
	for i := range list {
		m[list[i].Name] = &list[i]
	}
	return m
}

// nodeChanges compares the effective settings of this node, from its table and from flags. It does not matter whether
// the node has a table, or what other nodes' tables contain.
func nodeChanges(old, new *Node) (changes []Change) {
	raw, was, is := reflect.TypeFor[rawNode](), reflect.ValueOf(*old), reflect.ValueOf(*new)
	for i := range raw.NumField() {
		f := raw.Field(i)
		key := f.Tag.Get("toml")
		if key == "" {
			continue
		}
		if from, to := fmt.Sprint(was.FieldByName(f.Name)), fmt.Sprint(is.FieldByName(f.Name)); from != to {
			changes = append(changes, Change{Key: "node." + new.Name + "." + key, What: "changed", Live: f.Tag.Get("reload") == "live", From: from, To: to})
		}
	}
	return changes
}

// Hash returns 16 hexadecimal digits. Balancers compare them to find out whether their files differ. The hash covers
// the value of every key, including those in [node.NAME] tables. It does not cover the order of the file, comments,
// whether a default is written down, flags, or the contents of named files.
func (c *Config) Hash() string {
	lines := make([]string, len(c.settings))
	for i, s := range c.settings {
		lines[i] = s.Name + " = " + s.Value + "\n"
	}
	slices.Sort(lines)
	h := sha256.New()
	for _, line := range lines {
		io.WriteString(h, line)
	}
	return hex.EncodeToString(h.Sum(nil)[:8])
}

// sortedKeys returns the sorted keys of a map with text keys.
func sortedKeys(m reflect.Value) []reflect.Value {
	keys := m.MapKeys()
	slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
	return keys
}

// contentsOf returns the digests of all files whose contents belong to the configuration.
func contentsOf(c *Config) (all []content) {
	add := func(key string, parts ...[]byte) {
		h := sha256.New()
		for _, part := range parts {
			fmt.Fprintf(h, "%d ", len(part))
			h.Write(part)
		}
		all = append(all, content{key, h.Sum(nil)})
	}
	certificates := func(key string, list ...settings.Certificate) {
		var parts [][]byte
		for _, c := range list {
			parts = append(parts, c.Chain, c.Key)
		}
		add(key, parts...)
	}
	add("cluster.gossip_key_file", c.Cluster.GossipKeys...)
	add("cluster.balancer_key_file", c.Cluster.BalancerKeys...)
	add("control.admin_token_file", c.Control.AdminTokens...)
	for _, f := range c.Frontends {
		var pages [][]byte
		for _, p := range f.ErrorPages {
			pages = append(pages, []byte(strconv.Itoa(p.Status)), []byte(p.Type), p.Body)
		}
		add("frontend."+f.Name+".error_pages", pages...)
		if f.TLS != nil {
			certificates("frontend."+f.Name+".tls.certificates", f.TLS.Certificates...)
			add("frontend."+f.Name+".tls.client_ca_file", f.TLS.ClientCAs)
		}
	}
	for _, p := range c.Pools {
		var pages [][]byte
		for _, page := range p.ErrorPages {
			pages = append(pages, []byte(strconv.Itoa(page.Status)), []byte(page.Type), page.Body)
		}
		if len(pages) > 0 {
			add("pool."+p.Name+".error_pages", pages...)
		}
		if p.TLS == nil {
			continue
		}
		add("pool."+p.Name+".tls.ca_file", p.TLS.CAs)
		if p.TLS.Certificate != nil {
			certificates("pool."+p.Name+".tls.certificate", *p.TLS.Certificate)
		}
	}
	add("consul.token_file", []byte(c.Consul.Token))
	add("consul.ca_file", c.Consul.CAs)
	for _, n := range c.BGP.Neighbours {
		add("bgp.neighbour."+n.Addr.Addr().String()+".password_file", []byte(n.Password))
	}
	add("acme.ca_file", c.ACME.CAs)
	add("acme.eab_key_file", c.ACME.EABKey)
	add("tracing.headers_file", []byte(c.Tracing.Headers))
	if c.Control.StatusCert != nil {
		certificates("control.status_certificate", *c.Control.StatusCert)
	}
	for _, t := range c.Templates {
		add("template."+t.Target+".source", []byte(t.Sum))
	}
	return all
}

// setting is one key whose value is not the default, or one optional table. Its name is that of the key. For
// tables in a list, it contains the table's own name or address: frontend.http.listen, vip.192.168.42.42.group.
type setting struct {
	Name    string
	Value   string // as a person would write it
	Default string // likewise
	Table   bool   // the setting stands for a whole table
	Live    bool   // a reload is enough to change it; for a table: to add or remove it
}

// settingsOf lists all settings of a checked configuration.
func settingsOf(raw *rawConfig) []setting {
	const perPool = 3 // its table, its backends and another key
	return settingsIn(slices.Grow([]setting(nil), perPool*len(raw.Pool)), reflect.ValueOf(raw).Elem(), "", false)
}

// settingsIn appends the settings of one table to all.
func settingsIn(all []setting, v reflect.Value, path string, inLive bool) []setting {
	defaults := defaultsOf(v.Type())
	fields := keysOf(v.Type()).fields
	for i := range fields {
		field := &fields[i]
		f := v.FieldByIndex(field.Index)
		if field.missing != nil && f.Addr().Interface().(defaulted).hasValueOf(field.missing) {
			continue
		}
		var text string
		if defaults[i] != "" {
			if text = valueText(f.Interface()); text == defaults[i] {
				continue
			}
		}
		name := join(path, field.key)
		live := inLive || field.Tag.Get("reload") == "live"
		each := func(element reflect.Value, own string) {
			own = join(name, own)
			all = append(all, setting{Name: own, Table: true, Live: live})
			all = settingsIn(all, element.Elem(), own, live)
		}
		switch {
		case f.Kind() == reflect.Map:
			for _, key := range sortedKeys(f) {
				each(f.MapIndex(key), key.String())
			}
		case f.Kind() == reflect.Slice:
			if rules, ok := f.Interface().([]*rawRule); ok {
				all = append(all, setting{Name: name, Value: order(rules), Live: live})
			}
			if filters, ok := f.Interface().([]*rawFilter); ok && len(filters) > 0 {
				all = append(all, setting{Name: name, Value: order(filters), Default: "[]", Live: live})
			}
			for i := range f.Len() {
				each(f.Index(i), elementName(f.Index(i).Interface(), i))
			}
		case defaults[i] == "":
			all = settingsIn(all, f, name, live)
		default:
			all = append(all, setting{Name: name, Value: text, Default: defaults[i], Live: live})
		}
	}
	return all
}

// defaultsOfTypes caches the results of defaultsOf.
var defaultsOfTypes sync.Map // reflect.Type → []string

// defaultsOf returns the default of each key of a raw type as text, and "" for keys of tables.
func defaultsOf(t reflect.Type) []string {
	if texts, ok := defaultsOfTypes.Load(t); ok {
		return texts.([]string)
	}
	empty, fields := reflect.New(t), keysOf(t).fields
	new(report).fill(empty.Interface(), nil, "") // it reports the keys that have no default
	texts := make([]string, len(fields))
	for i, field := range fields {
		if l, ok := empty.Elem().FieldByIndex(field.Index).Interface().(value); ok {
			texts[i] = valueText(l)
		}
	}
	defaultsOfTypes.Store(t, texts)
	return texts
}

// elementName returns a unique name for one table of a list.
func elementName(element any, i int) string {
	switch e := element.(type) {
	case *rawVIP:
		return e.Address.V
	case *rawFrontend:
		return cmp.Or(e.Name.V, e.Listen.V)
	case *rawRule:
		return e.name(i)
	case *rawFilter:
		return e.name(i)
	case *rawHook:
		return hookName(e)
	case *rawTemplate:
		return e.Target.V
	}
	return strconv.Itoa(i + 1)
}

// order is a separate setting, since the same rules or filters in another order mean something else.
func order[T interface{ name(int) string }](rules []T) string {
	names := make([]string, len(rules))
	for i, r := range rules {
		names[i] = r.name(i)
	}
	return "[" + strings.Join(names, ", ") + "]"
}

func valueText(leaf any) string {
	switch l := leaf.(type) {
	case text:
		return quoted(l.V)
	case list:
		words := make([]string, len(l.V))
		for i, t := range l.V {
			words[i] = quoted(t.V)
		}
		return "[" + strings.Join(words, ", ") + "]"
	case number:
		return strconv.Itoa(l.V)
	case boolean:
		return strconv.FormatBool(l.V)
	case duration:
		return quoted(durationText(l.V))
	}
	return fmt.Sprint(leaf)
}

// durationText writes a duration as people do: 1h, not 1h0m0s.
func durationText(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

func quoted(s string) string {
	if s == "" {
		return "none"
	}
	return strconv.Quote(s)
}
