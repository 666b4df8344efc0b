package config

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/election/quorum"
	"github.com/tandem-lb/tandem/internal/test/pinned"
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

// The files are the references of the last release without their comments. The list also has keys that exclude each other.
func TestEveryReleasedKeyStillParses(t *testing.T) {
	var keys []string
	for _, r := range references {
		keys = append(keys, keyPaths(r.root, strings.TrimSuffix(r.file, ".toml"))...)
		text, err := os.ReadFile(filepath.Join("testdata", pinned.Last, r.file))
		if err == nil {
			_, err = r.parse(r.file, text)
		}
		if err != nil {
			t.Errorf("a file that was good in the last release is refused:\n%v", err)
		}
	}
	pinned.Lines(t, "testdata/%s/keys.txt", keys)
}

// 'tandem keygen --witness judge' of the release has made the file, from a balancer key of 32 times the letter a.
func TestAReleasedWitnessKeyIsReadAndWrittenAsBefore(t *testing.T) {
	balancerKey := bytes.Repeat([]byte("a"), 32)
	for _, release := range pinned.Since("140785cc") {
		path := filepath.Join(t.TempDir(), "witness.key")
		err := WriteWitnessKey(path, "judge", [][]byte{balancerKey})
		now, err2 := os.ReadFile(path)
		released, err3 := os.ReadFile(filepath.Join("testdata", release, "witness.key"))
		if err := errors.Join(err, err2, err3); err != nil || !bytes.Equal(now, released) {
			t.Fatalf("%s wrote\n%sand this version writes\n%s%v", release, released, now, err)
		}
		if w, err := LoadWitness(path, ":7947"); err != nil || !reflect.DeepEqual(w.Keys, [][]byte{quorum.Key(balancerKey, "judge")}) {
			t.Errorf("%s: %+v, %v", release, w, err)
		}
	}
}
