package config

import (
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/pelletier/go-toml/v2"
)

func manyPools(n int) []byte {
	b := []byte("[[vip]]\naddress = \"192.168.42.42\"\n[[frontend]]\nlisten = \":80\"\npool = \"p0\"\n")
	for i := range n {
		b = fmt.Appendf(b, "[pool.p%d]\ncheck.interval = \"1h\"\nbackends = [\"10.1.%d.%d:80\"]\n", i, i/250, i%250+1)
	}
	return b
}

// readAsReload does what a reload does with a file.
func readAsReload(t testing.TB, text []byte) {
	cfg, err := Parse("large.toml", text, nil)
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Hash() == "" || cfg.Inventory().Digest == "" || len(Diff(cfg, cfg)) > 0 {
		t.Error("no hash, no inventory, or changes to itself")
	}
}

func TestAPoolIsReadWithFewAllocations(t *testing.T) {
	const pools = 1000
	text := manyPools(pools)
	if n := testing.AllocsPerRun(1, func() { readAsReload(t, text) }) / pools; n > 150 {
		t.Errorf("%.0f allocations for each pool", n)
	}
}

func BenchmarkManyPools(b *testing.B) {
	text := manyPools(10_000)
	b.ReportAllocs()
	for b.Loop() {
		readAsReload(b, text)
		runtime.GC()
	}
}

// The library looks only at files that are not usual, so it must have nothing against any other.
func TestUsualFilesAreTOML(t *testing.T) {
	lines := []string{
		"[a]", "[a.b]", "[a.b.c]", "[[a]]", "[[a.b]]", "a = 1", "a = {}", "a.b = 1", "a.b.c = 1", "a = { b.c = 1, b.d = 1 }", "a = [{}]",
		"b = {}", "b.c = 1", "b.d = 1", "a = { b = {}, b.c = 1 }", "n = 99999999999999999999", "n = 1979-13-45", "n = 1e999",
	}
	usual := 0
	var try func(before []string)
	try = func(before []string) {
		text := []byte(strings.Join(before, "\n"))
		if _, src, errs := readTree("f", text); len(errs) > 0 || !src.usual {
			return
		}
		usual++
		if err := toml.Unmarshal(text, &map[string]any{}); err != nil {
			t.Fatalf("%v in\n%s", err, text)
		}
		for _, line := range lines {
			if len(before) < 4 {
				try(append(before, line))
			}
		}
	}
	try(nil)
	if _, src, _ := readTree("f", manyPools(2)); !src.usual || usual < 1000 {
		t.Errorf("%d files were usual; one with pools: %v", usual, src.usual)
	}
}

func TestPlainValuesHaveNoSecrets(t *testing.T) {
	for _, k := range schema(reflect.TypeFor[rawConfig]()) {
		for _, value := range []string{`"a b: c"`, `["a:b", "-c", "d e"]`, "none", "12"} {
			if hides, has := hideValue(k.name, value) != value, len(findSecrets(k.name+"="+value)) > 0; hides != has {
				t.Errorf("%s = %s: it has a secret: %v; it is hidden: %v", k.name, value, has, hides)
			}
		}
	}
}
