package draft

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tandem-lb/tandem/internal/config"
)

// Quote writes a text as a TOML string. It leaves out control characters without an escape sequence of their own.
func Quote(s string) string {
	var w strings.Builder
	w.WriteByte('"')
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			w.WriteByte('\\')
			w.WriteRune(r)
		case r == '\r':
			w.WriteString(`\r`)
		case r == '\n':
			w.WriteString(`\n`)
		case r == '\t':
			w.WriteString(`\t`)
		case r < ' ' || r == 0x7f || r == utf8.RuneError:
		case unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r): // a terminal would act on it
			fmt.Fprintf(&w, `\u%04X`, r)
		default:
			w.WriteRune(r)
		}
	}
	w.WriteByte('"')
	return w.String()
}

// QuoteList writes texts as a TOML list.
func QuoteList(words []string) string {
	all := make([]string, len(words))
	for i, w := range words {
		all[i] = Quote(w)
	}
	return "[" + strings.Join(all, ", ") + "]"
}

// Label converts a name of a pool or frontend into a valid one; "" if nothing is left.
func Label(s string) string {
	s = strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '_', r == '.':
			return r
		}
		return '-'
	}, s)
	if len(s) > 63 {
		s = s[:63]
	}
	return strings.Trim(s, "-_.")
}

// TableKey writes a name as a part of a table's name.
func TableKey(name string) string {
	if strings.Contains(name, ".") {
		return Quote(name)
	}
	return name
}

// ClampNumber returns the value nearest to n that a key allows.
func ClampNumber(key string, n int) int {
	l := config.LimitsOf(key)
	lowest, _ := strconv.Atoi(l.Min)
	highest, _ := strconv.Atoi(l.Max)
	return min(max(n, lowest), highest)
}

// Number writes a number as in TOML, and everything else as a text.
func Number(s string) string {
	if _, err := strconv.ParseUint(s, 10, 31); err == nil {
		return s
	}
	return Quote(s)
}
