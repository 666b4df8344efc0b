package display

import (
	"io"
	"os"
	"regexp"
	"strings"

	"golang.org/x/term"

	"github.com/tandem-lb/tandem/internal/tools/color"
)

// Columns returns the width of a terminal; 0 if w is none, or does not know its size.
func Columns(w io.Writer) int {
	if f, ok := w.(*os.File); ok {
		if columns, _, err := term.GetSize(int(f.Fd())); err == nil {
			return columns
		}
	}
	return 0
}

// Wrapped writes the output of show to w, in lines of at most width columns. With a width of 0 it changes nothing.
func Wrapped(w io.Writer, width int, show func(io.Writer) error) error {
	if width == 0 {
		return show(w)
	}
	var text strings.Builder
	failed := show(color.With(&text, color.To(w)))
	for line := range strings.Lines(text.String()) {
		if _, err := io.WriteString(w, wrap(strings.TrimSuffix(line, "\n"), width)+"\n"); err != nil {
			return err
		}
	}
	return failed
}

// The pieces of a line that stay whole. A command without quotes ends with its clause.
const (
	program       = `(?:sudo|tandem|systemctl|journalctl|docker|sysctl|nft|ufw) `
	quotedCommand = `\(?'` + program + `[^']*'\S*`
	bareCommand   = `\(?` + program + `(?:\S*[^\s,;:.)] )*\S*`
)

var piece = regexp.MustCompile(` *(?:` + quotedCommand + `|` + bareCommand + `|[^ ]+)`)

// wrap breaks a line between words, but not within a command, and indents the further lines. A command that is too
// long for any line is left to the terminal, from which it can still be copied in one piece.
func wrap(line string, width int) string {
	indent := strings.Repeat(" ", len(line)-len(strings.TrimLeft(line, " "))+2)
	var done, last string
	for _, p := range piece.FindAllString(line, -1) {
		if last != "" && color.Width(last+p) > width {
			done, last, p = done+last+"\n", indent, strings.TrimLeft(p, " ")
		}
		last += p
	}
	return done + last
}
