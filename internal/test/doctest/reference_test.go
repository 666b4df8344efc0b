package doctest

import (
	"flag"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/sys/logformat"
)

var update = flag.Bool("update", false, "write the tables of troubles.md and access-log.md in docs/reference anew; then explain the new rows there")

const repository = "../../.."

func TestTheReferenceListsTheTroubles(t *testing.T) {
	diagnose, doctor, collect := readFlow(t, "internal/admin/diagnose"), readFlow(t, "internal/tools/doctor"), readFlow(t, "internal/tools/doctor/collect")
	trouble := diagnose.member("Trouble", "ID")
	checkTables(t, "troubles.md", map[string]rows{
		"Troubles of the cluster":            named(diagnose.constants(trouble)),
		"Findings about the balancer":        named(diagnose.constants(diagnose.member("Finding", "ID"), trouble)),
		"Findings about the host":            named(doctor.constants(importedField("ID"), doctor.elements("icmp.Echo")...)),
		"Findings about apps and containers": named(collect.constants(importedField("ID"), collect.elements("doctor.Router")...)),
	})
}

func TestTheReferenceDescribesTheAccessLog(t *testing.T) {
	proxy, http1 := readFlow(t, "lbcore"), readFlow(t, "lbcore/internal/http1")
	termination := proxy.member("logRecord", "setTermination").(*types.Func).Signature().Params()
	onlyOfResponses := func(reason string) bool { // the log has bad_gateway or cut for these
		return slices.Contains([]string{"status-line", "tls", "http2", "status-code", "switching-protocols", "truncated"}, reason)
	}
	checkTables(t, "access-log.md", map[string]rows{
		"JSON fields":        named(jsonFields(t)),
		"Who ended it":       named(proxy.constants(termination.At(0))),
		"In which phase":     named(proxy.constants(termination.At(1))),
		"Reasons":            named(proxy.constants(proxy.member("logRecord", "reason"), importedField("Reason"))),
		"Malformed requests": named(slices.DeleteFunc(http1.constants(http1.member("Error", "Reason")), onlyOfResponses)),
		"Placeholders":       placeholders(t),
	})
}

func jsonFields(t *testing.T) (names []string) {
	texts := strings.Join(readFlow(t, "lbcore/internal/accesslog").texts(), "\n")
	for _, m := range regexp.MustCompile(`"([\w.-]+)":`).FindAllStringSubmatch(texts, -1) {
		names = append(names, m[1])
	}
	return names
}

// placeholders offers each word of its own source to the parser of formats. It returns the placeholders that the parser
// accepts, with their other spellings and the headers in which they work.
func placeholders(t *testing.T) rows {
	words := strings.Fields(strings.Join(readFlow(t, "internal/sys/logformat").texts(), " "))
	slices.Sort(words)
	usual, others := map[string]string{}, map[string][]string{} // spellings, by the placeholder's name
	for _, word := range slices.Compact(words) {
		for _, spelling := range []string{"%" + word, "%[" + word + "]", "%[" + word + "(NAME)]"} {
			switch f, err := logformat.Parse(spelling, logformat.InLog); {
			case err != nil || len(f) != 1 || f[0].Name == "":
			case f[0].Name == word:
				usual[word] = spelling
			default:
				others[f[0].Name] = append(others[f[0].Name], "`"+spelling+"`")
			}
		}
	}
	all := rows{}
	for name, spelling := range usual {
		works := func(use logformat.Use) string {
			if _, err := logformat.Parse(spelling, use); err != nil {
				return "no"
			}
			return "yes"
		}
		all[spelling] = []string{works(logformat.InRequest), works(logformat.InResponse), strings.Join(others[name], ", ")}
	}
	return all
}

// rows is what the code says of a table: the name in each row's first cell, and its last cells, if any. The cells between
// them explain the name, and are written in the page.
type rows map[string][]string

func named(names []string) rows {
	all := rows{}
	for _, name := range names {
		all[name] = nil
	}
	return all
}

const unexplained = "(to be explained)"

// generate returns the lines of a table with exactly these rows. It keeps the order and the explanations of the old lines.
func (r rows) generate(old []string, columns int) (lines []string) {
	left := maps.Clone(r)
	add := func(name string, written []string) {
		cells := slices.Repeat([]string{unexplained}, columns-1-len(r[name]))
		for i := range min(len(cells), len(written)) {
			if text := strings.TrimSpace(written[i]); text != "" {
				cells[i] = text
			}
		}
		lines = append(lines, "| `"+name+"` | "+strings.Join(append(cells, r[name]...), " | ")+" |\n")
		delete(left, name)
	}
	for _, line := range old {
		cells := strings.Split(line, "|")[1:]
		name := strings.Trim(cells[0], " `")
		if _, exists := left[name]; exists {
			add(name, cells[1:])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(left)) {
		add(name, nil)
	}
	return lines
}

// checkTables compares the first table below each heading of a page with the code, or with -update writes it.
func checkTables(t *testing.T, page string, tables map[string]rows) {
	t.Helper()
	path := filepath.Join(repository, "docs/reference", page)
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	text := string(data)
	for heading, want := range tables {
		m := regexp.MustCompile(`(# ` + heading + `\n(?s:.*?)\n((?:\|---)+)\|\n)((?:\|.*\n)*)`).FindStringSubmatch(text)
		if m == nil {
			t.Fatalf("%s has no table below %q", page, heading)
		}
		head, columns, old := m[1], strings.Count(m[2], "|"), slices.Collect(strings.Lines(m[3]))
		lines := want.generate(old, columns)
		for _, line := range old {
			if !*update && !slices.Contains(lines, line) {
				t.Errorf("%s, %q: the code does not have this row; run with -update:\n%s", page, heading, line)
			}
		}
		for _, line := range lines {
			if strings.Contains(line, unexplained) {
				t.Errorf("%s, %q: add this row with -update, and explain it in the page:\n%s", page, heading, line)
			}
		}
		text = strings.Replace(text, m[0], head+strings.Join(lines, ""), 1)
	}
	if *update {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func TestATableFollowsTheCodeAndKeepsItsExplanations(t *testing.T) {
	got := rows{"kept": {"yes"}, "added": {"no"}}.generate([]string{"| `gone` | old | no |\n", "| `kept` | why | no |\n"}, 3)
	if want := []string{"| `kept` | why | yes |\n", "| `added` | " + unexplained + " | no |\n"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
