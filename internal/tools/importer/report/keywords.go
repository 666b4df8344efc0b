package report

import (
	"slices"
	"strings"
)

// Keywords is a list of words. One that ends with * stands for all that begin like it.
type Keywords []string

// KeywordsOf splits a text into keywords.
func KeywordsOf(text string) Keywords { return strings.Fields(text) }

// Has reports whether a keyword stands for word.
func (k Keywords) Has(word string) bool {
	return slices.ContainsFunc(k, func(known string) bool {
		prefix, open := strings.CutSuffix(known, "*")
		return word == known || open && strings.HasPrefix(word, prefix)
	})
}
