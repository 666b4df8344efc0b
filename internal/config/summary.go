package config

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// Summary is the part of a configuration that is needed for comparing a later one with it.
type Summary struct {
	Node      Node
	Settings  []setting
	Contents  []content
	Tables    []content // of what the processes get from each table of the top level
	Listeners []listener
	Chains    []chainSet
	Expiries  []Expiry
	Cutting   []string // the keys whose changes may end sessions, sorted
	Pools     []poolOutline

	NetworkFiles []networkFile
	Includes     []includeCount
}

// content is a digest of a file's contents, which may change while the file's name stays the same.
type content struct {
	Key string // the key that names the file
	Sum []byte

	Networks int    // in a list of them
	State    string // in words, if it stands for no file
}

// listener says who carries the connections of a frontend.
type listener struct {
	Table   string // the name of its setting
	Addr    netip.AddrPort
	Carrier string // "proxy", or the mode in which the kernel does
	Pool    string
}

// Summary returns the summary of a configuration. Call [Config.Apply] first.
func (c *Config) Summary() *Summary {
	s := &Summary{Node: c.Node, Settings: c.settings, Contents: contentsOf(c), Tables: tablesOf(c), Chains: append(chainSetsOf(c), clientAuthoritiesOf(c)...), Expiries: c.expiries}
	s.NetworkFiles, s.Includes = c.networkFiles, c.includes
	const presencesPerPool = 3
	s.Pools, s.Contents = slices.Grow(s.Pools, len(c.Pools)), slices.Grow(s.Contents, presencesPerPool*len(c.Pools))
	for _, p := range c.Pools {
		s.Pools = append(s.Pools, outlineOf(&p))
		if p.CloseOnDown {
			s.Cutting = append(s.Cutting, "pool."+p.Name+".backends")
		}
		if p.Failback != "" {
			s.Cutting = append(s.Cutting, "pool."+p.Name+".failback")
		}
	}
	slices.Sort(s.Cutting)
	s.Contents = append(s.Contents, presenceOf("proxy.drain_time", c.Proxy.DrainTimeSet, "set", "left out"))
	for _, p := range c.Pools {
		s.Contents = append(s.Contents, presenceOf("pool."+p.Name+".retry_delay", p.RestartWait == 0, "set", "left out"),
			presenceOf("pool."+p.Name+".one_backup", p.OneBackup, "true", "false"),
			presenceOf("pool."+p.Name+".failback", p.Failback == "", `"new"`, strconv.Quote(p.Failback)))
	}
	for _, f := range c.Frontends {
		s.Contents = append(s.Contents,
			windowOf("frontend."+f.Name+".http2.stream_window_bytes", f.HTTP2.StreamWindowSet),
			windowOf("frontend."+f.Name+".http2.window_bytes", f.HTTP2.WindowSet))
		l := listener{"frontend." + strings.TrimSuffix(f.Name, settings.Suffix(f.Mode)), f.Addr(), "proxy", f.Pool}
		if f.Forwards() {
			l.Carrier = f.Mode
		}
		s.Listeners = append(s.Listeners, l)
	}
	for i, f := range c.Frontends {
		table := s.Listeners[i].Table
		if f.Mode == "udp" && table != "frontend."+f.Name && slices.ContainsFunc(c.Frontends, func(o settings.Frontend) bool { return "frontend."+o.Name == table }) {
			s.rename(i, "frontend."+f.Name)
		}
	}
	return s
}

func windowOf(key string, set bool) content { return presenceOf(key, set, "fixed", "growing") }

// presenceOf tells a key that is set to its default from one that is left out. The result is no setting, since the list of
// settings is part of the protocol between balancers.
func presenceOf(key string, set bool, ifSet, ifLeftOut string) content {
	state := ifLeftOut
	if set {
		state = ifSet
	}
	return content{Key: key, Sum: []byte(state), State: state}
}

// rename gives the settings of a frontend another name. Those of two frontends for TCP and UDP on one port have the same.
func (s *Summary) rename(frontend int, table string) {
	s.Settings = slices.Clone(s.Settings)
	old, at := s.Listeners[frontend].Table, -1
	for i, one := range s.Settings {
		if at+1 < len(s.Listeners) && one.Name == s.Listeners[at+1].Table {
			at++
		}
		if rest, ok := strings.CutPrefix(one.Name, old); ok && at == frontend {
			s.Settings[i].Name = table + rest
		}
	}
	s.Listeners[frontend].Table = table
}

// Written is what the text of a configuration sets.
type Written []setting

// Facts lists what the file says for all nodes, in parts that people change one by one: tables, keys, and the items of lists.
// No value is empty.
func (w Written) Facts() map[string]string {
	facts := make(map[string]string, len(w))
	for _, s := range w {
		items, isList := strings.CutPrefix(s.Value, "[")
		item, err := strconv.QuotedPrefix(items)
		if !isList || err != nil {
			facts[s.Name] = "=" + s.Value
			continue
		}
		for ; err == nil; item, err = strconv.QuotedPrefix(items) {
			facts[s.Name+" "+item], items = "listed", strings.TrimPrefix(items[len(item):], ", ")
		}
	}
	return facts
}

// tablesOf returns digests of the checked settings.
func tablesOf(c *Config) []content {
	var p Pool
	pools := digestOf("pool", len(c.Pools), func(i int) any {
		p = c.Pools[i]
		p.Listing = settings.Listing{} // it follows from the backends, and is no part of the protocol's digest
		p.Members.Relays = nil         // likewise, from the frontends
		return &p
	})
	all := []content{
		digest("cluster", c.Cluster), digest("vip", c.VIPs...), digest("frontend", c.Frontends...), pools,
		digest("track", c.Tracks...), digest("bgp", c.BGP), digest("consul", c.Consul), digest("hook", c.Hooks...),
		digest("template", c.Templates...), digest[any]("access_log", c.AccessLog, c.Syslog), digest("acme", c.ACME),
		digest("labels", c.Labels), digest("tracing", c.Tracing), digest("control", c.Control), digest("proxy", c.Proxy),
		digest("stats", c.Stats), digest("log", c.Log),
	}
	if len(c.VRRP) > 0 { // the protocol has no digest for a file without this table
		all = append(all, digest("vrrp", c.VRRP...))
	}
	return all
}

// digest identifies some tables, whatever their order.
func digest[T any](key string, tables ...T) content {
	return digestOf(key, len(tables), func(i int) any { return &tables[i] })
}

func digestOf(key string, tables int, table func(int) any) content {
	sums, h := make([][]byte, tables), sha256.New()
	encoder := json.NewEncoder(h)
	for i := range sums {
		h.Reset()
		_ = encoder.Encode(table(i)) // settings always have JSON, in which the processes get them
		sums[i] = h.Sum(nil)
	}
	slices.SortFunc(sums, bytes.Compare)
	sum := sha256.Sum256(bytes.Join(sums, nil))
	return content{Key: key, Sum: sum[:]}
}

// contentsOf returns the digests of all files whose contents belong to the configuration.
func contentsOf(c *Config) (all []content) {
	add := func(key string, parts ...[]byte) {
		h := sha256.New()
		for _, part := range parts {
			fmt.Fprintf(h, "%d ", len(part))
			h.Write(part)
		}
		all = append(all, content{Key: key, Sum: h.Sum(nil)})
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
		if t := p.Check.TLS; t != nil && p.TLS == nil {
			add("pool."+p.Name+".check.ca_file", t.CAs)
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
	return slices.Concat(all, c.lists, c.sites)
}

// setting is one key whose value is not the default, or one optional table. Its name is that of the key. For
// tables in a list, it contains the table's own name or address: frontend.http.listen, vip.192.168.42.42.group.
type setting struct {
	Name    string
	Value   string // as a person would write it
	Default string // likewise
	Table   bool   // the setting stands for a whole table
	Switch  bool   // it has an effect by being there, although all its values may be defaults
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
		f := field.in(v)
		if field.isSwitch {
			if s, ok := switchOf(f); ok {
				s.Name, s.Live = join(path, field.key), inLive
				all = append(all, s)
			}
		}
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
			if filters, ok := f.Interface().([]*rawFilter); ok && order(filters) != "[]" {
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

// switchOf returns the setting for a switch that is there, unless its value shows that anyway.
func switchOf(f reflect.Value) (_ setting, there bool) {
	if b, ok := f.Interface().(boolean); ok {
		return setting{Switch: true, Value: "false", Default: "not set"}, b.Set && !b.V
	}
	return setting{Switch: true, Table: true}, !f.FieldByName("Key").IsZero()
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
		if l, ok := field.in(empty.Elem()).Interface().(value); ok {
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

// order is a separate setting, since the same rules or filters in another order mean something else. For those of
// sites, see settingsOfSites.
func order[T interface {
	name(int) string
	self() *table
}](rules []T) string {
	var names []string
	for i, r := range rules {
		if r.self().Key.site() == "" {
			names = append(names, r.name(i))
		}
	}
	return "[" + strings.Join(names, ", ") + "]"
}

func valueText(leaf any) string {
	switch l := leaf.(type) {
	case text:
		return quoted(l.V)
	case list:
		words := make([]string, 0, len(l.V))
		for _, t := range l.V {
			if t.At.site() == l.At.site() { // see settingsOfSites
				words = append(words, quoted(t.V))
			}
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
