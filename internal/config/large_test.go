package config

import (
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/pelletier/go-toml/v2"

	"github.com/tandem-lb/tandem/internal/test/certtest"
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

func TestTablesAreRefusedAsByTheLibrary(t *testing.T) {
	lines := []string{
		"[a]", "[a.b]", "[a.b.c]", "[[a]]", "[[a.b]]", "a = 1", "a = {}", "a.b = 1", "a.b.c = 1",
		"a = { b.c = 1, b.d = 1 }", "a = [{}]", "b = {}", "b.c = 1", "b.d = 1", "a = { b = {}, b.c = 1 }",
	}
	var try func(before []string)
	try = func(before []string) {
		text := []byte(strings.Join(before, "\n"))
		_, _, errs := readTree("f", text)
		if err := toml.Unmarshal(text, &map[string]any{}); (err == nil) != (errs == nil) {
			t.Fatalf("the library: %v; the tree: %v, in\n%s", err, errs, text)
		}
		for _, line := range lines {
			if errs == nil && len(before) < 4 {
				try(append(before, line))
			}
		}
	}
	try(nil)
}

func repeated(n int, format string) (text string) {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}

const (
	oneFrontend = "[[frontend]]\nlisten = \":80\"\n"
	ruleOfHost  = "[[frontend.rule]]\nhost = [\"site%[1]d.example.com\"]\n"
	poolOfHost  = "[pool.website-%[1]d]\nbackends = [\"127.0.0.1:80\"]\ncheck.http = \"/healthz\"\n"
)

func TestOneFileHasRoomForAllRulesAndPools(t *testing.T) {
	text := oneFrontend + repeated(10_000, ruleOfHost+"pool = \"website-%[1]d\"\n") + repeated(10_000, poolOfHost)
	if _, err := Parse("large.toml", []byte(text), nil); err != nil {
		t.Error(err)
	}
}

func TestTheWorkOfACheckGrowsNoFasterThanTheFile(t *testing.T) {
	for name, pool := range map[string]string{"misspelt": "websiet", "looping": "website"} {
		allocations := func(n int) float64 {
			text := oneFrontend + repeated(n, ruleOfHost+"pool = \""+pool+"-%[1]d\"\n") + repeated(n, poolOfHost)
			return testing.AllocsPerRun(1, func() { Parse("large.toml", []byte(text), nil) })
		}
		if few, many := allocations(100), allocations(400); many > 5*few {
			t.Errorf("%s: %.0f allocations for 100 pools, and %.0f for 400", name, few, many)
		}
	}
}

func TestAFileThatManyNameIsReadOnce(t *testing.T) {
	files := map[string]string{"list.txt": "10.0.0.0/8\n", "ca.pem": certtest.PEM(certtest.Issue(nil, "ca"))}
	text := oneFrontend + repeated(3, ruleOfHost+"pool = \"website-%[1]d\"\nsource_files = [\"list.txt\"]\n") +
		repeated(3, poolOfHost+"tls.ca_file = \"ca.pem\"\n")
	reads := 0
	_, err := Parse("large.toml", []byte(text), func(name string) ([]byte, error) {
		reads++
		return []byte(files[name]), nil
	})
	if err != nil || reads != len(files) {
		t.Errorf("%d reads: %v", reads, err)
	}
}

func TestWhatIsWrittenDoesNotDependOnTheChecks(t *testing.T) {
	cfg, err := Parse("reference.toml", []byte(Reference), readTestKey)
	if err != nil {
		t.Fatal(err)
	}
	written, err := (&Bundle{Text: []byte(Reference)}).Written("f")
	if err != nil || !reflect.DeepEqual(written, cfg.settings) {
		t.Errorf("%v: %s", err, cmp.Diff(cfg.settings, written))
	}
}

func TestAFileWithVeryManyErrorsGetsAShortAnswer(t *testing.T) {
	for text, want := range map[string]string{
		repeated(5000, "key%d = 1\n"):                                     "only the first 1000",
		repeated(5000, "[[frontend]] # %d\n"):                             "more than the 256",
		"a = [" + strings.Repeat("1,", maxValues) + "]":                   "more than 500000 keys and items",
		repeated(2000, "[t%d]\ntoken = \"hunter\"\ntoken = \"hunter\"\n"): "is given twice",
		strings.Repeat("a.", 5000) + "a = 1":                              "more than 16 parts",
		"a = {" + repeated(5000, `token = "hunter%d", `) + "b = 1}":       "is given twice",
	} {
		_, err := Parse("large.toml", []byte(text), nil)
		errs, _ := errors.AsType[Errors](err)
		said := errs.Error()
		if len(errs) > maxErrors || !strings.Contains(said, want) || strings.Contains(said, "hunter") {
			t.Errorf("%.20q: %d errors, want %q: %.200s", text, len(errs), want, said)
		}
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

func TestALineWithManySecretsShowsNoneThatHasAQuotationMark(t *testing.T) {
	bad := "\"X-Key: `hunter(\", "
	good := repeated(maxSecretsOfLine+10, `"X-%d: value", `)
	for _, items := range []string{bad + good, good + bad} {
		text := "[pool.web]\n[[frontend]]\nlisten = \":80\"\n[[frontend.rule]]\npool = \"web\"\nheader_regex = ["
		_, err := Parse("large.toml", []byte(text+items+"]\n"), nil)
		if said := fmt.Sprint(err); !strings.Contains(said, "header_regex: ") || strings.Contains(said, "hunter") {
			t.Errorf("%.300s", said)
		}
	}
}

func TestManyWarningsDoNotHideAnother(t *testing.T) {
	text := "[[frontend]]\nlisten = \":443\"\npool = \"p0\"\n" +
		repeated(maxErrors, "[pool.p%d]\ntls.verify = false\n")
	cfg, err := Parse("large.toml", []byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	said := cfg.Warnings.Error()
	if strings.Count(said, "are not verified") != maxErrors || !strings.Contains(said, "browsers speak TLS") {
		t.Errorf("there are only %d warnings", len(cfg.Warnings))
	}
}
