// Package plural writes a count with the right form of its noun.
package plural

import (
	"fmt"
	"strings"
)

// Count returns "1 VIP" or "2 VIPs". A noun that ends in "s" gets "es". For other irregular nouns, and for phrases with
// a verb, pass the plural, too: Count(n, "request waits", "requests wait").
func Count[N ~int | ~int64 | ~uint64](n N, one string, many ...string) string {
	switch {
	case n == 1:
	case len(many) > 0:
		one = many[0]
	case strings.HasSuffix(one, "s"):
		one += "es"
	default:
		one += "s"
	}
	return fmt.Sprintf("%d %s", n, one)
}
