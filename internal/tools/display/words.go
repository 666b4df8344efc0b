package display

import (
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"regexp"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// colours matches the escape sequences for colours, which many logs contain.
var colours = regexp.MustCompile("\x1b\\[[0-9;]*m")

// PlainText removes colour sequences, and shows other control characters as dots. So a line from an app cannot
// manipulate the operator's terminal.
func PlainText(s string) string {
	return phrase.ForTerminal(colours.ReplaceAllString(s, ""), "\t")
}

// JSON prints a value, indented.
func JSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

func addrs(list []netip.Addr) string {
	words := make([]string, len(list))
	for i, a := range list {
		words[i] = a.String()
	}
	return strings.Join(words, ", ")
}

// ago rounds a time in the past to a precision that is useful to people.
func ago(now, then time.Time) string {
	d := max(0, now.Sub(then)) // the clock may have been set back
	switch {
	case then.IsZero():
		return "-"
	case d < time.Minute:
		return d.Round(time.Millisecond * 100).String()
	case d < 48*time.Hour:
		return d.Round(time.Second).String()
	}
	return fmt.Sprintf("%dd", int(d.Hours()/24))
}

func short(d time.Duration) time.Duration {
	if d > 10*time.Millisecond {
		return d.Round(time.Millisecond)
	}
	return d.Round(10 * time.Microsecond)
}
