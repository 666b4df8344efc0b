// Package phrase helps to put messages together.
package phrase

import "strings"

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
