package config

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/pinned"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The reference pages, the manual page and the JSON Schema are generated. Their words come from reference.toml and
// agent-reference.toml, and their structure from the raw types.
const (
	regenerate = "go test ./internal/config -run TestTheManualIsUpToDate -update"
	manPath    = "../../docs/tandem.toml.5"
	reloadPath = "../../docs/operate/configure.md"
	schemaPath = "../../docs/tandem.schema.json"
)

func TestTheManualIsUpToDate(t *testing.T) {
	balancer, agent := readManual(references[0]), readManual(references[1])
	jsonSchema, err := json.MarshalIndent(balancer.jsonSchema(), "", " ")
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"../../docs/reference/configuration.md": balancer.markdown("Configuration reference", balancerIntro, true),
		"../../docs/reference/agent.md":         agent.markdown("Configuration reference of the agent", agentIntro, false),
		reloadPath:                              withRestartTable(t, balancer),
		manPath:                                 balancer.roff(),
		schemaPath:                              string(jsonSchema) + "\n",
	} {
		if *update {
			if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("docs/%s is out of date; run: %s", filepath.Base(path), regenerate)
		}
	}
}

// withRestartTable returns the page about reloads with the present list of the keys that need a restart.
func withRestartTable(t *testing.T, file *entry) string {
	page, err := os.ReadFile(reloadPath)
	const head = "| table | keys |\n|---|---|\n"
	above, rest, found := strings.Cut(string(page), head)
	if err != nil || !found {
		t.Fatalf("%s has no table of keys: %v", reloadPath, err)
	}
	rows := ""
	for _, table := range file.tables() {
		var names []string
		for _, key := range table.keys() {
			if !key.live {
				names = append(names, "`"+key.name+"`")
			}
		}
		if names != nil {
			rows += "| `" + table.header + "` | " + strings.Join(names, ", ") + " |\n"
		}
	}
	_, below, _ := strings.Cut(rest, "\n\n")
	return above + head + rows + "\n" + below
}

// An entry is a table or a key of the manual. The whole file is a table without a name.
type entry struct {
	name    string       // as in "interval"
	path    string       // as in "pool.NAME.check.interval"
	header  string       // of a table, as in "[pool.NAME.check]"; empty for a key
	kind    reflect.Kind // of a table: a struct, a slice of tables, or a map of them
	leaf    reflect.Type // of a key
	tag     reflect.StructTag
	live    bool // a reload can change it
	entries []*entry
	note
}

// A note is what a reference file says about a table or a key.
type note struct {
	text    []string // paragraphs; one that begins with "- " is an item of a list
	example string   // the line of a key
	line    int      // for the order
}

func readManual(r reference) *entry {
	file := &entry{kind: reflect.Struct}
	file.fill(r.root, readNotes(r))
	return file
}

func (table *entry) fill(t reflect.Type, notes map[string]note) {
	for _, f := range keysOf(t).fields {
		e := &entry{name: f.key, path: join(table.path, f.key), kind: f.Type.Kind(), tag: f.Tag, live: table.live || f.Tag.Get("reload") == "live"}
		switch {
		case e.kind == reflect.Map:
			e.path += ".NAME"
			e.header = "[" + e.path + "]"
			e.fill(f.Type.Elem().Elem(), notes)
		case e.kind == reflect.Slice:
			e.header = "[[" + e.path + "]]"
			e.fill(f.Type.Elem().Elem(), notes)
		case keysOf(f.Type).header != nil:
			e.header = "[" + e.path + "]"
			e.fill(f.Type, notes)
		default:
			e.leaf = f.Type
		}
		e.note = notes[e.path]
		table.entries = append(table.entries, e)
	}
	slices.SortStableFunc(table.entries, func(a, b *entry) int { return cmp.Compare(a.line, b.line) })
}

// tables returns all tables below this one, each before those within it.
func (table *entry) tables() (all []*entry) {
	for _, e := range table.entries {
		if e.leaf == nil {
			all = append(append(all, e), e.tables()...)
		}
	}
	return all
}

func (table *entry) keys() []*entry {
	return slices.DeleteFunc(slices.Clone(table.entries), func(e *entry) bool { return e.leaf == nil })
}

var (
	headerLine = regexp.MustCompile(`^\[+([^\]]+)\]+$`)
	valueLine  = regexp.MustCompile(`^([a-z0-9_]+) += (.*)`)
)

// readNotes returns the comments of a reference file by the path of their table or key. A table or key that occurs
// again is only another example, so its first comment counts.
func readNotes(r reference) map[string]note {
	notes := map[string]note{}
	var comment []string
	var table string
	for i, line := range strings.Split(r.text, "\n") {
		if text, ok := strings.CutPrefix(line, "#"); ok {
			if !strings.Contains(text, "──") {
				comment = append(comment, strings.TrimPrefix(text, " "))
			}
			continue
		}
		n, path := note{text: paragraphs(comment), line: i + 1}, ""
		comment = nil
		if m := headerLine.FindStringSubmatch(line); m != nil {
			table = tablePath(r.root, m[1])
			path = table
		} else if m := valueLine.FindStringSubmatch(line); m != nil {
			path, n.example = join(table, m[1]), m[1]+" = "+m[2]
		}
		if old, seen := notes[path]; path != "" && (!seen || old.text == nil && n.example != "") {
			notes[path] = n
		}
	}
	return notes
}

// tablePath replaces the name that an example gives its table, so that "pool.web.check" becomes "pool.NAME.check".
func tablePath(root reflect.Type, written string) string {
	parts := strings.Split(written, ".")
	for _, f := range keysOf(root).fields {
		if f.key == parts[0] && f.Type.Kind() == reflect.Map {
			parts[1] = "NAME"
		}
	}
	return strings.Join(parts, ".")
}

// paragraphs joins the lines of a comment. An empty line ends a paragraph, and an item of a list goes on in indented
// lines.
func paragraphs(lines []string) (all []string) {
	open := false
	for _, line := range lines {
		switch {
		case line == "":
			open = false
		case open && !strings.HasPrefix(line, "- ") && (line[0] == ' ' || !strings.HasPrefix(all[len(all)-1], "- ")):
			all[len(all)-1] += " " + strings.TrimSpace(line)
		default:
			all, open = append(all, line), true
		}
	}
	return all
}

var (
	factsBegin = regexp.MustCompile(`(Duration\. )?(Default: |Required\.)`)
	typeNames  = map[reflect.Type]string{
		reflect.TypeFor[text](): "String", reflect.TypeFor[number](): "Integer", reflect.TypeFor[boolean](): "Boolean",
		reflect.TypeFor[duration](): "Duration", reflect.TypeFor[list](): "List of strings",
	}
)

// explained returns the paragraphs about a key. The last one has its type, default and bounds.
func (key *entry) explained(withReload bool) []string {
	all := slices.Clone(key.text)
	facts := typeNames[key.leaf] + "."
	if last := len(all) - 1; last >= 0 {
		if at := factsBegin.FindStringIndex(all[last]); at != nil {
			facts += " " + strings.TrimPrefix(all[last][at[0]:], "Duration. ")
			all[last] = strings.TrimSpace(all[last][:at[0]])
		}
	}
	if withReload && !key.live {
		facts += " A change needs a restart."
	}
	return slices.DeleteFunc(append(all, facts), func(p string) bool { return p == "" })
}

func TestTheManualExplainsEveryKey(t *testing.T) {
	eachReference(t, func(t *testing.T, r reference) {
		n := 0
		for _, table := range readManual(r).tables() {
			for _, key := range table.keys() {
				n++
				if len(key.explained(false)) < 2 || key.example == "" || typeNames[key.leaf] == "" {
					t.Errorf("%s has the text %q and the example %q", key.path, key.explained(false), key.example)
				}
			}
		}
		if want := len(schema(r.root)); n != want {
			t.Errorf("%d keys, want %d", n, want)
		}
	})
}

func TestGroffHasNoWarningAboutTheManualPage(t *testing.T) {
	if _, err := exec.LookPath("groff"); err != nil {
		testenv.Missing(t, "groff: apt-get install groff-base")
	}
	groff := exec.Command("groff", "-man", "-Tutf8", "-ww", "-z")
	groff.Stdin = strings.NewReader(readManual(references[0]).roff())
	if out, err := groff.CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("%v\n%s", err, out)
	}
}

// validate reads a schema and texts in TOML, and prints for each text what is wrong with it.
const validate = `
import json, jsonschema, sys, tomllib
given = json.load(sys.stdin)
jsonschema.Draft7Validator.check_schema(given["schema"])
v = jsonschema.Draft7Validator(given["schema"])
json.dump(["; ".join(e.message for e in v.iter_errors(tomllib.loads(text))) for text in given["texts"]], sys.stdout)
`

func TestAValidatorWithTheSchemaJudgesAsTandemDoes(t *testing.T) {
	const python = "/usr/bin/python3"
	if exec.Command(python, "-c", "import jsonschema, tomllib").Run() != nil {
		testenv.Missing(t, "a validator: apt-get install python3-jsonschema")
	}
	released, err := os.ReadFile(filepath.Join("testdata", pinned.Last, "reference.toml"))
	if err != nil {
		t.Fatal(err)
	}
	const small = "[[vip]]\naddress = '192.168.42.42'\n[[frontend]]\nlisten = ':80'\npool = 'web'\n[pool.web]\n"
	good := []string{Reference, string(released), small, small + "check = { http = '/', interval = '1m1.5s' }", small + "retries = 10"}
	bad := []string{
		small + "retrys = 1", small + "retries = 11", small + "retries = '1'", small + "policy = 'fastest'", small + "server_timeout = '30'",
		small + "backends = '10.0.0.1:80'", small + "one_backup = 'yes'", small + "check = { htp = '/' }", small + "hash_on = ''",
		small + "[[vip]]\ngroup = 'b'", small + "[clutser]", small + "[hook]", small + "backup_tags = [" + strings.Repeat("'a=b', ", 17) + "]",
	}
	texts := slices.Concat(good, bad)
	given, err := json.Marshal(object{"schema": readManual(references[0]).jsonSchema(), "texts": texts})
	if err != nil {
		t.Fatal(err)
	}
	validator := exec.Command(python, "-c", validate)
	validator.Stdin = strings.NewReader(string(given))
	out, err := validator.CombinedOutput()
	var objections []string
	if err != nil || json.Unmarshal(out, &objections) != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for i, text := range texts {
		_, err := Parse("tandem.toml", []byte(text), readTestKey)
		if want := i < len(good); (objections[i] == "") != want || (err == nil) != want {
			t.Errorf("%.200q: the validator says %q, and Tandem %v", strings.TrimPrefix(text, small), objections[i], err)
		}
	}
}
