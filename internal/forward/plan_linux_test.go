package forward

import (
	"reflect"
	"testing"
)

func TestTablesDifferByEachField(t *testing.T) {
	empty := func() *Table { return &Table{Members: []Member{{}}} }
	table := empty()
	for _, part := range []any{table, &table.Device, &table.Members[0]} {
		for field, v := range reflect.ValueOf(part).Elem().Fields() {
			before := v.Interface()
			switch v.Kind() {
			case reflect.Struct:
				continue
			case reflect.Bool:
				v.SetBool(true)
			case reflect.Slice:
				v.Set(reflect.MakeSlice(v.Type(), 2, 2))
			case reflect.Pointer:
				v.Set(reflect.New(v.Type().Elem()))
			default:
				v.Set(reflect.ValueOf(1).Convert(v.Type()))
			}
			if table.equal(empty()) || !table.equal(table) {
				t.Errorf("%s is not compared", field.Name)
			}
			v.Set(reflect.ValueOf(before))
		}
	}
}
