package config

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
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
	// Detail says how the certificates or networks in a named file have changed.
	Detail string `json:"detail,omitempty"`
	// Live says that a reload is enough; otherwise the balancer must be restarted.
	Live bool `json:"live"`
	// Cuts says that the open connections of a frontend do not survive the change.
	Cuts bool `json:"cuts,omitempty"`
	// MayCut says that sessions end if the change removes their server, or makes another one the present server.
	MayCut bool `json:"may_cut,omitempty"`
	// Loses says in words which state hangs on a name that the change takes away, and cannot follow it.
	Loses string `json:"loses,omitempty"`
}

// Heading returns what has changed, without any values: "~ pool.web.retries".
func (c Change) Heading() string {
	switch c.What {
	case "added":
		return "+ " + c.Key
	case "removed":
		return "- " + c.Key
	}
	return "~ " + c.Key
}

// String returns the change as one line of a diff.
func (c Change) String() string {
	line := c.Heading()
	switch {
	case c.What == "added", c.What == "removed":
	case !strings.Contains(c.Key, "."):
		line += ": its settings differ"
	case c.Detail != "":
		line += ": " + c.Detail
	case c.From == "" && c.To == "":
		line += ": the file holds something else"
	default:
		line += fmt.Sprintf(": %s → %s", c.From, c.To)
	}
	if !c.Live {
		line += "  (needs a restart)"
	}
	if c.Cuts {
		line += "  (breaks its open connections)"
	}
	if c.MayCut {
		line += "  (ends the sessions of a server that it removes or replaces)"
	}
	if c.Loses != "" {
		line += "  (" + c.Loses + ")"
	}
	return line
}

// Diff returns the changes from old to new, as [Summary.Diff] does.
func Diff(old, new *Config) []Change { return old.Summary().Diff(new.Summary()) }

// Diff returns the changes from s to new in the order of the schema, with sites first, and removed tables and returns
// to a default last. Settings of other nodes than new.Node.Name do not count.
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
				if !s.Switch { // the keys of a switch are named, too
					table = s.Name
				}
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
	held := make(map[string]content)
	for _, c := range s.Contents {
		held[c.Key] = c
	}
	changed := map[string]bool{}
	for _, c := range changes {
		changed[c.Key] = true
	}
	for _, is := range new.Contents {
		if was, known := held[is.Key]; known && !bytes.Equal(was.Sum, is.Sum) && !isWithin(is.Key, changed) {
			changed[is.Key] = true
			detail := s.chainDifference(new, is.Key)
			if was.Networks != is.Networks {
				detail = fmt.Sprintf("networks %d → %d", was.Networks, is.Networks)
			}
			changes = append(changes, Change{Key: is.Key, What: "changed", From: was.State, To: is.State, Detail: detail, Live: true})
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
	sitesFirst(changes)
	s.markCuts(new, changes)
	s.markLosses(new, changes)
	for i, c := range changes {
		_, changes[i].MayCut = slices.BinarySearch(new.Cutting, c.Key)
	}
	if len(changes) > 0 {
		return changes
	}
	for i, was := range s.Tables { // the settings decide, even if no key accounts for the difference
		if !bytes.Equal(was.Sum, new.Tables[i].Sum) {
			changes = append(changes, Change{Key: was.Key, What: "changed", Live: true})
		}
	}
	return changes
}

// isWithin reports whether a key, or a table that has it, is among some keys.
func isWithin(key string, keys map[string]bool) bool {
	table, _, hasTable := strings.CutLast(key, ".")
	return keys[key] || hasTable && isWithin(table, keys)
}

// markCuts marks the changes by which a port goes from the proxy to the kernel, or back, or from one of the kernel's modes
// to the other. The new carrier knows nothing of the connections that are open.
func (s *Summary) markCuts(new *Summary, changes []Change) {
	for _, is := range new.Listeners {
		if !slices.ContainsFunc(s.Listeners, is.takesOver) {
			continue
		}
		for i, c := range changes {
			changes[i].Cuts = c.Cuts || c.Key == is.Table || c.Key == is.Table+".mode" || c.Key == is.Table+".listen"
		}
	}
}

func (l listener) takesOver(old listener) bool {
	all := func(l listener) bool { return !l.Addr.Addr().IsValid() || l.Addr.Addr().IsUnspecified() }
	return l.Carrier != old.Carrier && l.Addr.Port() == old.Addr.Port() && (l.Addr == old.Addr || all(l) || all(old))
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
	for f := range raw.Fields() {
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
// whether a default is written down, flags, or the contents of named files. Released versions must get the same hash from
// the same file, so switches are left to [Config.Inventory].
func (c *Config) Hash() string {
	lines := make([]string, len(c.settings))
	for i, s := range c.settings {
		if !s.Switch {
			lines[i] = s.Name + " = " + s.Value + "\n"
		}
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
