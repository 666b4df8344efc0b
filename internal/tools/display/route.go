package display

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/api/trace"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

// Route prints where a request would go, and why.
func Route(w io.Writer, a *trace.Result) error {
	ink := color.To(w)
	fmt.Fprintf(w, "%s, frontend %s\n", ink.Bold(a.Method+" "+a.URL), a.Frontend)
	for _, s := range a.Steps {
		if s.Fits {
			fmt.Fprintf(w, "  %s: %s\n", s.Rule, ink.Green("fits"))
		} else {
			fmt.Fprintf(w, "  %s: %s\n", s.Rule, s.Why)
		}
	}
	for _, f := range a.Filters {
		fmt.Fprintf(w, "  filter %s: %s\n", f.Name, ink.Green(cmp.Or(strings.Join(f.Effects, ", "), "fits")))
	}
	for _, text := range a.Warnings {
		fmt.Fprintf(w, "%s %s\n", ink.Yellow("warning:"), text)
	}
	switch a.Outcome {
	case "refused":
		fmt.Fprintf(w, "%s with %d: %s\n", ink.Red("refused"), a.Status, a.Why)
	case "redirect":
		fmt.Fprintf(w, "redirected to %s (%d)\n", ink.Bold(a.Location), a.Status)
	case "answer":
		fmt.Fprintf(w, "answered with %s\n", ink.Bold(strconv.Itoa(a.Status)))
	default:
		fmt.Fprintf(w, "goes to pool %s as %s\n", ink.Bold(poolsOf(a)), a.Sends)
	}
	if c := a.Changes; c != nil {
		printLines(w, "request", "set", c.SetRequest)
		printLines(w, "request", "added", c.AddRequest)
		printNames(w, "request", c.RemoveRequest)
		printLines(w, "answer", "set", c.SetResponse)
		printLines(w, "answer", "added", c.AddResponse)
		printNames(w, "answer", c.RemoveResponse)
	}
	return nil
}

// poolsOf names the pool of a request, or all pools that it may go to.
func poolsOf(a *trace.Result) string {
	var all []string
	for _, s := range a.Split {
		all = append(all, fmt.Sprintf("%s (weight %d)", s.Pool, s.Weight))
	}
	return cmp.Or(strings.Join(all, " or "), a.Pool)
}

func printLines(w io.Writer, of, what string, lines [][2]string) {
	for _, l := range lines {
		fmt.Fprintf(w, "  %s header %s: %s: %s\n", of, what, l[0], l[1])
	}
}

func printNames(w io.Writer, of string, names []string) {
	for _, n := range names {
		fmt.Fprintf(w, "  %s header removed: %s\n", of, n)
	}
}
