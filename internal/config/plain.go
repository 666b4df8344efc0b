package config

import (
	"net/netip"
	"reflect"
	"time"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// A plain key is declared in the type that its user gets, such as settings.Pool or route.Filter, by a field with the tags
// of the schema. The raw type of its table embeds that type, so the binder writes the value where it is needed. The table
// keeps the leaf, for messages and for the comparison of configurations.

// plainType says how the field of a plain key is filled.
type plainType struct {
	leaf    reflect.Type
	convert func(r *report, leaf any) any // leaf is a pointer; it reports invalid items of a list
}

// plainTypes are the types that a plain key can have.
var plainTypes = map[reflect.Type]*plainType{
	reflect.TypeFor[string]():             plainOf(valueOf[string]),
	reflect.TypeFor[bool]():               plainOf(valueOf[bool]),
	reflect.TypeFor[int]():                plainOf(valueOf[int]),
	reflect.TypeFor[int64]():              plainOf(func(_ *report, n number) int64 { return int64(n.V) }),
	reflect.TypeFor[time.Duration]():      plainOf(valueOf[time.Duration]),
	reflect.TypeFor[[]string]():           plainOf(func(_ *report, l list) []string { return words(l) }),
	reflect.TypeFor[[]netip.Prefix]():     plainOf((*report).networks),
	reflect.TypeFor[[][2]string]():        plainOf(func(_ *report, l list) [][2]string { return headerLines(l) }),
	reflect.TypeFor[[]route.HeaderEdit](): plainOf(func(_ *report, l list) []route.HeaderEdit { return headerEdits(l) }),
}

func plainOf[L, T any](convert func(*report, L) T) *plainType {
	return &plainType{reflect.TypeFor[L](), func(r *report, l any) any { return convert(r, *l.(*L)) }}
}

func valueOf[T any](_ *report, l leaf[T]) T { return l.V }

// plain fills the field of a plain key in the raw table v. n is nil if the key is missing.
func (b binder) plain(n *node, v reflect.Value, f *keyField, owner position, path string) {
	field, l := v.FieldByIndex(f.Index), f.missing
	if n != nil || l == nil {
		bound, t := reflect.New(f.Type), tableOf(v)
		b.field(n, bound.Elem(), f.Tag, owner, join(path, f.key))
		if l = bound.Interface(); t.leaves == nil {
			t.leaves = map[any]value{}
		}
		t.leaves[field.Addr().Interface()] = l.(value)
	} else if f.zeroDefault {
		return
	}
	field.Set(reflect.ValueOf(f.plain.convert(b.report, l)))
}

func (t *table) self() *table { return t }

func tableOf(raw reflect.Value) *table {
	return raw.Addr().Interface().(interface{ self() *table }).self()
}

// leafOf says whether and where a plain key was given. field is the address of its field in this table.
func (t *table) leafOf(field any) leaf[struct{}] {
	found := leaf[struct{}]{At: t.Key}
	if l, ok := t.leaves[field]; ok {
		found.key, found.At, found.Set = l.isSet()
	}
	return found
}

// listOf is leafOf for a list, whose items have places of their own.
func (t *table) listOf(field any) list {
	if l, ok := t.leaves[field]; ok {
		return *l.(*list)
	}
	return list{}
}

// in returns the leaf or the tables of this key in the raw table v.
func (f *keyField) in(v reflect.Value) reflect.Value {
	field := v.FieldByIndex(f.Index)
	if f.plain == nil {
		return field
	}
	if l, ok := tableOf(v).leaves[field.Addr().Interface()]; ok {
		return reflect.ValueOf(l).Elem()
	}
	return reflect.ValueOf(f.missing).Elem()
}
