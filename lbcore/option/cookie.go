package option

import "strings"

// MaxCookieValue bounds a backend's own value for the sticky cookie, in bytes.
const MaxCookieValue = 128

// IsCookieValue reports whether s can be a backend's own value for the sticky cookie (RFC 6265, 4.1.1). The value must
// not contain "|", because HAProxy uses that character to append dates to it.
func IsCookieValue(s string) bool {
	return s != "" && len(s) <= MaxCookieValue && !strings.ContainsFunc(s, func(r rune) bool {
		return r <= ' ' || r > '~' || strings.ContainsRune(`",;\|`, r)
	})
}
