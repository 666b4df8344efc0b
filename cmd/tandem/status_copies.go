package main

import (
	"fmt"
	"io"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

// printCopies says whether translated connections would outlive the active balancer.
func printCopies(w io.Writer, node string, g status.Group) {
	ink := color.To(w)
	for _, p := range g.Standbys(node) {
		state := ink.Green("in step")
		if !p.InStep {
			state = ink.Yellow("not in step")
		}
		fmt.Fprintf(w, "  copies on %s: %s, %s\n", p.Node, state, plural.Count(p.Entries, "connection"))
	}
	if g.Copies != nil && g.Copies.Error != "" {
		fmt.Fprintf(w, "  %s %s\n", ink.Red("copying connections fails:"), g.Copies.Error)
	}
}
