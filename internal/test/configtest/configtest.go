// Package configtest draws configurations from the schema, for tests that must hold for every key and table.
//
// It takes the keys from docs/tandem.schema.json and example values from the reference, so a new key is tested as soon
// as it is documented.
package configtest

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/pelletier/go-toml/v2"

	"github.com/tandem-lb/tandem/internal/config"
)

// File is a configuration as a tree of TOML values. Its methods never change it.
type File = map[string]any

// Parse returns the tree of a text, which must be valid TOML.
func Parse(text string) (f File) {
	must(toml.Unmarshal([]byte(text), &f))
	return f
}

// Text writes a tree as TOML.
func Text(f File) string {
	text, err := toml.Marshal(f)
	must(err)
	return string(text)
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

// Edit gives one key or table of a file another value.
type Edit struct {
	Key   string // in the schema, without the names of tables: "pool.check.interval"
	Path  []any  // in the file: keys, and indexes of lists
	Value any    // nil removes it
}

func (e Edit) String() string { return fmt.Sprintf("%v = %#v", e.Path, e.Value) }

// Apply returns the edited file.
func (e Edit) Apply(f File) File { return with(f, e.Path, e.Value).(File) }

func with(tree any, path []any, value any) any {
	if len(path) == 0 {
		return value
	}
	if i, ok := path[0].(int); ok {
		list, _ := tree.([]any)
		list = append(slices.Clone(list), make([]any, max(0, i+1-len(list)))...)
		list[i] = with(list[i], path[1:], value)
		return slices.DeleteFunc(list, func(item any) bool { return item == nil })
	}
	old, _ := tree.(File)
	table, key := File{}, path[0].(string)
	maps.Copy(table, old)
	if table[key] = with(table[key], path[1:], value); table[key] == nil {
		delete(table, key)
	}
	return table
}

// schema is the part of a JSON Schema that is needed here.
type schema struct {
	Type                      string
	Properties                map[string]*schema
	Items                     *schema
	AdditionalProperties      json.RawMessage
	Enum                      []any
	Default, Minimum, Maximum any
	Pattern                   string
}

// holdsTables says whether this is a list of tables, or a table of named tables.
func (s *schema) holdsTables() bool {
	return s.Properties == nil && s.Type == "object" || s.Items != nil && s.Items.Properties != nil
}

var root = sync.OnceValue(func() *schema {
	dir, err := os.Getwd()
	must(err)
	for {
		data, err := os.ReadFile(filepath.Join(dir, "docs", "tandem.schema.json"))
		if err == nil || dir == filepath.Dir(dir) {
			s := new(schema)
			must(err)
			must(json.Unmarshal(data, s))
			return s
		}
		dir = filepath.Dir(dir)
	}
})

// visit calls found for each key and table that the file has, or could have in one of its tables. Of a list of tables it
// also visits the place after the last one.
func (s *schema) visit(value any, key string, path []any, found func(s *schema, at Edit)) {
	if len(path) > 0 {
		found(s, Edit{key, path, value})
	}
	below := func(step any) []any { return append(slices.Clone(path), step) }
	table, _ := value.(File)
	switch {
	case s.Properties != nil:
		for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
			s.Properties[name].visit(table[name], strings.TrimPrefix(key+"."+name, "."), below(name), found)
		}
	case s.Type == "object":
		each := new(schema)
		must(json.Unmarshal(s.AdditionalProperties, each))
		for _, name := range slices.Sorted(maps.Keys(table)) {
			each.visit(table[name], key, below(name), found)
		}
		found(each, Edit{Key: key, Path: below("other")})
	case s.Items != nil && s.Items.Properties != nil:
		list, _ := value.([]any)
		for i, item := range list {
			s.Items.visit(item, key, below(i), found)
		}
		found(s.Items, Edit{Key: key, Path: below(len(list))})
	}
}

// examples has the values of the reference and of the other files here, by key.
var examples = sync.OnceValue(func() map[string][]any {
	all := map[string][]any{}
	for _, text := range []string{config.Reference, Sparse, Rare} {
		root().visit(Parse(text), "", nil, func(s *schema, at Edit) {
			if at.Value != nil && !s.holdsTables() {
				all[at.Key] = append(all[at.Key], at.Value)
			}
		})
	}
	return all
})

// similar returns a text or a list with another last letter or digit, and nil for any other value.
func similar(value any) any {
	switch v := value.(type) {
	case string:
		if i := strings.LastIndexAny(v, "0123456789abcdefghijklmnopqrstuvwxy"); i >= 0 {
			return v[:i] + string(v[i]+1) + v[i+1:]
		}
	case []any:
		if len(v) > 0 && similar(v[0]) != nil {
			return append([]any{similar(v[0])}, v[1:]...)
		}
	}
	return nil
}

// values returns what to try for a key or table, valid or not.
func (s *schema) values(key string) []any {
	all := slices.Concat([]any{nil, s.Default, s.Minimum, s.Maximum}, s.Enum)
	switch {
	case s.Properties != nil:
		all = append(all, File{})
	case s.holdsTables():
		return nil // its tables are edited one by one
	case s.Type == "array":
		all = append(all, []any{})
	case s.Type == "boolean":
		all = append(all, true, false)
	case s.Pattern != "":
		all = append(all, "1s", "1500ms")
	}
	for _, v := range examples()[key] {
		all = append(all, v, similar(v))
	}
	var values []any
	for _, v := range all {
		if n, ok := v.(float64); ok {
			v = int64(n)
		}
		if !slices.ContainsFunc(values, func(known any) bool { return reflect.DeepEqual(known, v) }) {
			values = append(values, v)
		}
	}
	return values
}

// Edits returns all edits of one key or table: it is left out, is empty, or gets its default, a bound or an example. Many of
// them make the file invalid.
func Edits(f File) (all []Edit) {
	root().visit(f, "", nil, func(s *schema, at Edit) {
		for _, v := range s.values(at.Key) {
			if !reflect.DeepEqual(v, at.Value) {
				all = append(all, Edit{at.Key, at.Path, v})
			}
		}
	})
	return all
}

// Draw makes n edits that keep the file valid, and that allow accepts. Each table of the top level is as likely as any other.
func Draw(r *rand.Rand, f File, n int, allow func(Edit) bool) (_ File, made []Edit) {
	for len(made) < n {
		byTable := map[string][]Edit{}
		for _, e := range Edits(f) {
			if table := e.Path[0].(string); allow(e) {
				byTable[table] = append(byTable[table], e)
			}
		}
		tables := slices.Sorted(maps.Keys(byTable))
		edits := byTable[tables[r.IntN(len(tables))]]
		for _, i := range r.Perm(len(edits)) {
			e := edits[i]
			if _, err := Load(Text(e.Apply(f))); err == nil {
				f, made = e.Apply(f), append(made, e)
				break
			}
		}
	}
	return f, made
}

// Explains says whether a difference with this name can come from the edit. That is so if it names the edited key, a table
// that came or went with it, or a key of the edited table.
func (e Edit) Explains(name string) bool {
	steps := strings.Split(e.Key, ".")
	_, isKey := e.Path[len(e.Path)-1].(string)
	switch last := len(steps) - 1; {
	case !strings.HasPrefix(name, steps[0]+"."):
		return false
	case last == 0 || !isKey || slices.Contains(naming, steps[last]):
		return true
	default:
		return strings.Contains(name+".", "."+steps[last]+".") || strings.HasSuffix(name, "."+steps[last-1])
	}
}

// naming are the keys from which a table of a list gets its name.
var naming = []string{"name", "listen", "address", "target", "command"}
