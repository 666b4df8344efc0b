// Package phrase helps to put messages together.
package phrase

import (
	"strings"
	"unicode"
)

// Either returns yes if is holds, and otherwise no.
func Either[Text ~string](is bool, yes, no Text) Text {
	if is {
		return yes
	}
	return no
}

// ForShell makes text one word of a command, whatever a shell would otherwise do with it. It quotes only if that is needed.
func ForShell(text string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-:/@"
	if strings.Trim(text, plain) == "" {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// ForTerminal shows the control characters of text as dots, except those in keep. So text from a file, an app or another
// machine cannot control the operator's terminal.
func ForTerminal(text, keep string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && !strings.ContainsRune(keep, r) {
			return '·'
		}
		return r
	}, text)
}
