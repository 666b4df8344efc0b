package config

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// keyPaths lists every key and table below a table of the schema.
func keyPaths(t reflect.Type, path string) (all []string) {
	for t.Kind() == reflect.Map || t.Kind() == reflect.Slice || t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return nil
	}
	for _, f := range reflect.VisibleFields(t) {
		if key := f.Tag.Get("toml"); key != "" {
			all = append(append(all, path+"."+key), keyPaths(f.Type, path+"."+key)...)
		}
	}
	return all
}

// The files are the references of that release without their comments. The list also has keys that exclude each other.
func TestEveryKeyOfTheSecondReleaseStillParses(t *testing.T) {
	read := func(name string) []byte {
		text, err := os.ReadFile(filepath.Join("testdata", "5ffb9af", name))
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	var now []string
	for _, r := range references {
		if _, err := r.parse(r.file, read(r.file)); err != nil {
			t.Errorf("a file that was good is refused:\n%v", err)
		}
		now = append(now, keyPaths(r.root, strings.TrimSuffix(r.file, ".toml"))...)
	}
	for key := range strings.FieldsSeq(string(read("keys.txt"))) {
		if !slices.Contains(now, key) {
			t.Errorf("%s is gone", key)
		}
	}
}
