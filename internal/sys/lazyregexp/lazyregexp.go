// Package lazyregexp has regular expressions that are compiled when they are first used. All processes of a balancer are
// the same program, and most of them never need those of the configuration.
package lazyregexp

import (
	"regexp"
	"sync"
)

// New returns a function that returns the compiled expression. It panics if there is a mistake in it.
func New(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}
