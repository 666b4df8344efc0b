package compare

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

// Options are what Run compares.
type Options struct {
	Sources []draft.Source
	Import  draft.Options
	TOML    string // what the sources became
	Tandem  string // the program to compare with; empty: this one

	limit time.Duration       // replaces timeLimit; 0: it does not
	adapt func([]byte) []byte // rewrites a source for the HAProxy that is installed; may be nil
}

// Difference is a question that the two programs answered differently.
type Difference struct {
	Question string
	What     []string // in plain words
}

// Report is the result of a comparison.
type Report struct {
	Asked       int
	Differences []Difference
	Intended    map[string]int // how often each of Tandem's general differences was seen
	NotAsked    []string
	Unreached   []string // backends in use whose servers got no request from HAProxy
}

// neverAsked is what no comparison covers.
const neverAsked = "timeouts, limits of connections, and logs"

// maxExamples limits the questions that are printed for one difference.
const maxExamples = 3

// Print writes the report for a person.
func (r Report) Print(w io.Writer) error {
	var b strings.Builder
	list := func(title string, items []string) {
		if len(items) > 0 {
			fmt.Fprintf(&b, "%s\n    %s\n", title, strings.Join(items, "\n    "))
		}
	}
	var order []string
	questions := map[string][]string{}
	for _, d := range r.Differences {
		what := strings.Join(d.What, "\n    ")
		if questions[what] == nil {
			order = append(order, what)
		}
		questions[what] = append(questions[what], d.Question)
	}
	for _, what := range order {
		all := questions[what]
		if more := len(all) - maxExamples; more > 0 {
			all = append(all[:maxExamples], fmt.Sprintf("and %d more", more))
		}
		list(strings.Join(all, "\n"), []string{what})
	}
	var intended []string
	for _, what := range slices.Sorted(maps.Keys(r.Intended)) {
		intended = append(intended, fmt.Sprintf("%s (%s)", what, plural.Count(r.Intended[what], "question")))
	}
	list("Tandem differs on purpose:", intended)
	notAsked := slices.Clone(r.NotAsked)
	for _, name := range r.Unreached {
		notAsked = append(notAsked, "backend "+name+": HAProxy sent no request to its servers")
	}
	list("Not asked:", append(notAsked, neverAsked))
	fmt.Fprintf(&b, "%d of %d questions were answered as HAProxy answers them", r.Asked-len(r.Differences), r.Asked)
	if len(intended) > 0 {
		b.WriteString(", apart from what differs on purpose")
	}
	_, err := io.WriteString(w, b.String()+"\n")
	return err
}
