package doctest

import (
	"regexp"
	"strings"
)

// Shows reports whether the output of a command has these lines in this order, among others. … stands for anything within a
// line, and the amount of white space does not count.
func Shows(output string, lines ...string) bool {
	squeeze := func(s string) string { return strings.Join(strings.Fields(s), " ") }
	for line := range strings.Lines(output) {
		if len(lines) == 0 {
			break
		}
		pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(squeeze(lines[0])), "…", ".*") + "$"
		if regexp.MustCompile(pattern).MatchString(squeeze(line)) {
			lines = lines[1:]
		}
	}
	return len(lines) == 0
}
