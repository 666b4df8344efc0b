package arch

import (
	"go/ast"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Code that explains or decides must read values, so that a message can be reworded. Only the files that translate what
// earlier builds say may look for words.
func TestNoFactIsReadFromAMessage(t *testing.T) {
	readers := []string{"election", "internal/admin", "internal/daemon", "internal/forward", "internal/tools/display", "internal/tools/rehearse"}
	searches := []string{"Contains", "HasPrefix", "HasSuffix", "Cut", "CutPrefix", "CutSuffix", "Index", "Replace", "ReplaceAll"}
	twoWords := regexp.MustCompile(`[a-zA-Z] [a-z]`)
	for _, f := range tree(t) {
		if f.test || !owns(readers, f) || strings.HasPrefix(path.Base(f.path), "compat") {
			continue
		}
		for n := range ast.Preorder(f.syntax) {
			call, ok := n.(*ast.CallExpr)
			if !ok || len(call.Args) < 2 {
				continue
			}
			function, isCall := call.Fun.(*ast.SelectorExpr)
			words, isText := call.Args[1].(*ast.BasicLit)
			if isCall && isText && slices.Contains(searches, function.Sel.Name) && twoWords.MatchString(words.Value) {
				t.Errorf("%s searches a text for %s; give that fact a field", f.at(call), words.Value)
			}
		}
	}
}
