package phrase

import "strings"

// FirstLine returns a text without its further lines. In an error about a configuration, those quote the file and may
// have secrets.
func FirstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}
