package report

import (
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
)

// People paste reports into tickets and read them in terminals. So a report repeats a line only up to where a secret may
// begin, and has no control characters.

// secretWords come before values that a report must not repeat.
var secretWords = []string{"auth_pass", "password", "insecure-password", "auth", "auth_hmac", "key", "dynamic-cookie-key"}

// secretName matches the names of headers, cookies, parameters and variables whose values are secret.
const secretName = `[\w.-]*(?:auth|token|key|secret|pass|cookie|session|signature|credential)[\w.-]*`

// beforeSecret matches the text that a secret follows.
var beforeSecret = lazyregexp.New(`(?i)` + strings.Join([]string{
	`\b(?:bearer|basic)\\? `,
	`(?:set-header|add-header|replace-header|replace-value|\bhdr|setenv)\s+"?` + secretName + `"?\s`,
	`set-var\(` + secretName + `\)\s`,
	`(?:hdr|cook|urlp|url_param|var)\w*\(` + secretName + `[^)]*\)\S*\s`,
	secretName + `:\\? `,
	`(?:httpchk|http-check)\s(?:[^?]*\s)?"?/[^\s?]*\?`,
	`tcp-check\s+send\S*\s+"?(?:auth|pass|login|a\d+\\? login)\\? `,
}, "|"))

// urlSecret matches the user of a URL, or a query with a secret.
var urlSecret = lazyregexp.New(`(?i)://[^/@\s]+@|\?(?:[^\s"']*&)?` + secretName + `=[^\s"')]+`)

// hideSecrets returns a line without its secrets, and the text that it has left out.
func hideSecrets(s string) (shown, hidden string) {
	words := strings.Fields(s)
	for i, w := range words {
		if slices.Contains(secretWords, w) && !(w == "auth" && strings.HasPrefix(s, "http-request")) {
			s, hidden = strings.Join(words[:i+1], " ")+" …", strings.Join(words[i+1:], " ")
			break
		}
	}
	for _, m := range beforeSecret().FindAllStringIndex(s, -1) {
		if rest := s[m[1]:]; rest != "-m found" && !strings.HasPrefix(rest, "-m found }") { // these compare with no value
			s, hidden = s[:m[1]]+"…", rest+" "+hidden
			break
		}
	}
	return hideURLs(s), hidden
}

func hideURLs(s string) string {
	return urlSecret().ReplaceAllStringFunc(s, func(part string) string {
		if part[0] == '?' {
			return "?…"
		}
		return "://…@"
	})
}

// secretWord matches what is long enough to be a secret by itself.
var secretWord = lazyregexp.New(`[\w+/=.~-]{6,}`)

// Sanitize removes secrets and control characters from a report. A note may quote another line than its own.
func Sanitize(report []Item) []Item {
	secrets := map[string]bool{}
	for i := range report {
		shown, hidden := hideSecrets(report[i].Text)
		report[i].Text = Printable(cut(shown))
		for _, end := range []string{" if ", " unless ", " }", " groups "} {
			hidden, _, _ = strings.Cut(hidden, end)
		}
		for _, w := range secretWord().FindAllString(hidden, -1) {
			secrets[w] = true
		}
	}
	for i := range report {
		note := secretWord().ReplaceAllStringFunc(hideURLs(report[i].Note), func(w string) string {
			if secrets[w] {
				return "…"
			}
			return w
		})
		report[i].File, report[i].Note = Printable(report[i].File), Printable(note)
	}
	return report
}

// Printable writes the characters that a terminal would not just show as Go's escapes.
func Printable(s string) string {
	var b strings.Builder
	for _, r := range s {
		if r == '\t' || unicode.IsGraphic(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		}
	}
	return b.String()
}
