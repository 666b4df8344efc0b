package config

import (
	"reflect"
	"slices"
	"strings"
)

// NeedsRestart reports whether a reload refuses a change of a balancer's key, such as "vip.prefix" or "pool.check.http".
// It panics if there is no such key.
func NeedsRestart(key string) bool {
	table, live := reflect.TypeFor[rawConfig](), false
	for name := range strings.SplitSeq(key, ".") {
		for table.Kind() != reflect.Struct {
			table = table.Elem()
		}
		fields := reflect.VisibleFields(table)
		i := slices.IndexFunc(fields, func(f reflect.StructField) bool { return f.Tag.Get("toml") == name })
		if i < 0 {
			panic("config: there is no key " + key)
		}
		table, live = fields[i].Type, live || fields[i].Tag.Get("reload") == "live"
	}
	return !live
}
