package main

import (
	"encoding"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/tools/demo"
	"github.com/tandem-lb/tandem/internal/tools/display"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
)

// The routes on this page are tested in the packages that serve them.
const scriptsPage = repository + "/docs/reference/scripts.md"

func TestTheFieldsForScriptsAreInTheJSON(t *testing.T) {
	type statusWithTroubles struct { // package display appends the field
		status.Status
		Troubles []diagnose.Trouble `json:"troubles"`
	}
	printed := map[string]reflect.Type{
		"tandem status --json":           reflect.TypeFor[statusWithTroubles](),
		"tandem status --cluster --json": reflect.TypeFor[status.Cluster](),
		"tandem backends --json":         reflect.TypeFor[display.BackendList](),
		"tandem members --json":          reflect.TypeFor[[]status.Member](),
		"tandem timeline --json":         reflect.TypeFor[status.Timeline](),
		"tandem doctor --json":           reflect.TypeFor[[]doctor.Finding](),
		"tandem demo --json":             reflect.TypeFor[demo.LoopbackReport](),
	}
	tables, err := doctest.Tables(scriptsPage)
	if err != nil {
		t.Fatal(err)
	}
	for heading := range tables {
		if strings.HasPrefix(heading, "tandem ") && printed[heading] == nil {
			t.Errorf("this test does not know what %q prints", heading)
		}
	}
	for command, root := range printed {
		if len(tables[command]) == 0 {
			t.Errorf("%s has no table under %q", scriptsPage, command)
		}
		for _, row := range tables[command] {
			if len(row.Names()) == 0 || len(row.Cells) < 2 {
				t.Errorf("%s: the row has no path or no type", row.At())
				continue
			}
			for _, path := range row.Names() {
				if field, err := typeAtJSONPath(root, path); err != nil {
					t.Errorf("%s: %s: %v", row.At(), path, err)
				} else if got := jsonTypeName(field); got != row.Cells[1] {
					t.Errorf("%s: %s has the type %s, not %s", row.At(), path, got, row.Cells[1])
				}
			}
		}
	}
}

func TestTheExitCodesForScriptsAreThoseOfTheProgram(t *testing.T) {
	got, err := doctest.Names(scriptsPage, "Exit codes")
	if err != nil {
		t.Fatal(err)
	}
	if want := strings.Fields(fmt.Sprint(exitDone, exitFailed, exitUsage, exitUnreachable)); !slices.Equal(got, want) {
		t.Errorf("the page lists %v, want %v", got, want)
	}
}

// typeAtJSONPath follows a path in jq's notation, such as .groups[].state, by the json tags. It never returns a pointer.
func typeAtJSONPath(at reflect.Type, path string) (reflect.Type, error) {
	for step := range strings.SplitSeq(strings.ReplaceAll(path, "[]", ".[]"), ".") {
		switch {
		case step == "":
		case step == "[]" && at.Kind() == reflect.Slice:
			at = at.Elem()
		case step != "[]" && at.Kind() == reflect.Struct:
			fields := reflect.VisibleFields(at)
			i := slices.IndexFunc(fields, func(f reflect.StructField) bool {
				name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
				return f.IsExported() && name == step
			})
			if i < 0 {
				return nil, fmt.Errorf("%v has no field %q", at, step)
			}
			at = fields[i].Type
		default:
			return nil, fmt.Errorf("%q cannot follow a %v", step, at)
		}
		if at.Kind() == reflect.Pointer {
			at = at.Elem()
		}
	}
	return at, nil
}

// jsonTypeName returns the page's word for a type.
func jsonTypeName(of reflect.Type) string {
	switch kind := of.Kind(); {
	case of == reflect.TypeFor[time.Time]():
		return "time"
	case kind == reflect.String, of.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return "string"
	case kind == reflect.Bool:
		return "boolean"
	case kind == reflect.Slice:
		return "array"
	case kind == reflect.Struct, kind == reflect.Map:
		return "object"
	}
	return "number"
}
