// Package color colours text for people at a terminal. It is also the only place that decides when: if the output is a
// terminal, NO_COLOR is empty or unset (https://no-color.org), and TERM is not "dumb".
//
// It uses the eight colours that every terminal has (ECMA-48, SGR), so that the terminal's theme applies. Colours only
// repeat what the words say: without them no information is lost.
package color

import (
	"io"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"
)

// Ink paints text, or leaves it unchanged if it is false.
type Ink bool

// To returns the ink for text written to w: true for a terminal that shows colours, or as set by [With].
func To(w io.Writer) Ink {
	switch w := w.(type) {
	case colorWriter:
		return w.ink
	case *os.File:
		return Ink(os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" && term.IsTerminal(int(w.Fd())))
	}
	return false
}

// With wraps w so that [To] returns ink for it. Use it for a buffer whose text is sent to a terminal later.
func With(w io.Writer, ink Ink) io.Writer { return colorWriter{w, ink} }

type colorWriter struct {
	io.Writer
	ink Ink
}

const reset = "\x1b[0m"

func (i Ink) wrap(code, s string) string {
	if !i || s == "" {
		return s
	}
	return "\x1b[" + code + "m" + s + reset
}

// Bold is for headings and for the most important text.
func (i Ink) Bold(s string) string { return i.wrap("1", s) }

// Dim is for text that is seldom read.
func (i Ink) Dim(s string) string { return i.wrap("2", s) }

// Red is for failures.
func (i Ink) Red(s string) string { return i.wrap("31", s) }

// Green is for things that are well.
func (i Ink) Green(s string) string { return i.wrap("32", s) }

// Yellow is for things that need a look.
func (i Ink) Yellow(s string) string { return i.wrap("33", s) }

// Cyan is for things that stand out but are neither good nor bad.
func (i Ink) Cyan(s string) string { return i.wrap("36", s) }

var codes = regexp.MustCompile("\x1b\\[[0-9;]*m")

// Width returns the number of visible characters in s. Colour codes have no width.
func Width(s string) int { return utf8.RuneCountInString(codes.ReplaceAllString(s, "")) }

// Cut shortens s to width characters (0 or more). The last one is then an ellipsis. The colour ends with it.
func Cut(s string, width int) string {
	if Width(s) <= width {
		return s
	}
	var b strings.Builder
	painted := false
	for left := width - 1; left > 0; {
		if at := codes.FindStringIndex(s); at != nil && at[0] == 0 {
			b.WriteString(s[:at[1]])
			painted, s = s[:at[1]] != reset, s[at[1]:]
			continue
		}
		_, n := utf8.DecodeRuneInString(s)
		b.WriteString(s[:n])
		s = s[n:]
		left--
	}
	if width > 0 {
		b.WriteString("…")
	}
	if painted {
		b.WriteString(reset)
	}
	return b.String()
}
