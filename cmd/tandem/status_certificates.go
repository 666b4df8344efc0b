package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

// maxCertificates limits the certificates that the status prints for one frontend.
const maxCertificates = 20

// printCertificates says which certificates a frontend has, and how long they are valid.
func printCertificates(w io.Writer, all []status.Certificate, frontend string, now time.Time) {
	ink, n := color.To(w), 0
	for _, c := range all {
		if c.Frontend != frontend {
			continue
		}
		if n++; n > maxCertificates {
			continue
		}
		end := c.NotAfter.Local().Format("2006-01-02 15:04 MST")
		valid := "valid until " + end
		switch {
		case c.NotAfter.IsZero():
			valid = ink.Yellow("not issued yet")
		case !c.NotAfter.After(now):
			valid = ink.Red("expired") + " at " + end
		}
		fmt.Fprintf(w, "  certificate for %s: %s\n", strings.Join(c.Names, ", "), valid)
	}
	if n > maxCertificates {
		fmt.Fprintf(w, "  and %s; --json lists all\n", plural.Count(n-maxCertificates, "more certificate"))
	}
}
