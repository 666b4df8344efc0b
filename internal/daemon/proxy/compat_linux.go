package proxy

import (
	"strconv"
	"strings"
)

// exitCodeInText returns the exit code with which the text of a failed check begins, or 0. The runner of release 1.0
// sends only that text, and this proxy gets it when it is adopted after a downgrade.
func exitCodeInText(failure string) int {
	status, _, _ := strings.Cut(failure, ":")
	number, ok := strings.CutPrefix(status, "exit status ")
	if !ok {
		return 0
	}
	code, _ := strconv.Atoi(number)
	return code
}
