package main

import (
	"fmt"
	"io"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// printLabels prints what the balancer has not followed of containers' labels.
func printLabels(w io.Writer, labels []status.Label) {
	for _, l := range labels {
		fmt.Fprintf(w, "labels of %s: %s\n", l.Member, l.Text)
	}
}
