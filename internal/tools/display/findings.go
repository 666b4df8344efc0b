package display

import (
	"fmt"
	"io"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/tools/color"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
)

// HostFindings prints the doctor's findings about a host, on which a balancer may be running.
func HostFindings(w io.Writer, found []doctor.Finding, running bool) error {
	fmt.Fprintln(w, phrase.Either(running, "A balancer runs on this host.", "No balancer runs on this host."))
	return Findings(w, found)
}

// Findings prints the doctor's findings, and counts them by level.
func Findings(w io.Writer, found []doctor.Finding) error {
	ink := color.To(w)
	levels := map[string]alarm{doctor.Error: broken, doctor.Warning: warn, doctor.Good: good}
	counts := map[string]int{}
	for _, f := range found {
		counts[f.Level]++
		fmt.Fprintf(w, "\n%s  %s  [%s]\n", alarmed(ink, levels[f.Level], fmt.Sprintf("%-7s", f.Level)), f.What, ink.Dim(f.ID))
		if f.Why != "" {
			fmt.Fprintf(w, "         why: %s\n", f.Why)
		}
		if f.Fix != "" {
			fmt.Fprintf(w, "         fix: %s\n", f.Fix)
		}
	}
	_, err := fmt.Fprintf(w, "\n%s, %s, %s, %d good\n", plural.Count(counts[doctor.Error], "error"), plural.Count(counts[doctor.Warning], "warning"), plural.Count(counts[doctor.Note], "note"), counts[doctor.Good])
	return err
}
