package display

import (
	"fmt"
	"io"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// Keys prints which member has which gossip keys, after the files that were added.
func Keys(w io.Writer, k api.Keys, added []string) error {
	for _, f := range added {
		fmt.Fprintf(w, "added %s\n", f)
	}
	t := newTable(w, "MEMBER", "ADDRESS", "ENCRYPTS WITH", "ACCEPTS TOO", "KEPT", "NOTE")
	for _, h := range k.Holders {
		using, others := "", ""
		if len(h.Keys) > 0 {
			using, others = h.Keys[0], strings.Join(h.Keys[1:], " ")
		}
		kept := phrase.Either(h.Kept, "yes", "no")
		if len(h.Keys) == 0 {
			kept = ""
		}
		t.row(h.Name, h.Addr.String(), using, others, kept, h.Error)
	}
	for _, name := range k.Failed {
		t.row(name, "", "", "", "", "failed; not asked")
	}
	return t.flush()
}
