package arch

import (
	"go/ast"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// harmlessSearches are the words that are no fact in a message of Tandem, with what they are.
var harmlessSearches = map[string]string{
	"static ":         "the beginning of a backend's ID",
	"=vips ":          "the beginning of a group's name in an advert",
	"failed ":         "the beginning of a stored key",
	"harm ":           "the name of a command between balancers",
	"warming up":      "the state of a process in JSON",
	"The ":            "a capital letter that is lowered",
	"unknown command": "a message of cobra",
	" [flags]":        "a message of cobra",
}

// Code that explains or decides must read values, so that a message can be reworded. Only the files that read stored data
// of earlier releases, and the phrases of the election's protocol, may look for words.
func TestNoFactIsReadFromAMessage(t *testing.T) {
	readers := []string{"cmd", "election", "internal/admin", "internal/daemon", "internal/forward", "internal/tools/display", "internal/tools/rehearse"}
	prose := regexp.MustCompile(`[a-zA-Z:;] | [a-z(\[]`)
	files := slices.DeleteFunc(slices.Clone(tree(t)), func(f *file) bool { return f.test || !owns(readers, f) })
	named := namedValues(files)
	for _, f := range files {
		if path.Base(f.path) == "stored.go" || f.path == "election/protocol.go" {
			continue
		}
		for n := range ast.Preorder(f.syntax) {
			for _, words := range named.texts(f.pkg, sought(n)) {
				if prose.MatchString(words) && harmlessSearches[words] == "" {
					t.Errorf("%s searches a text for %q; give that fact a field", f.at(n), words)
				}
			}
		}
	}
}

// sought returns what n looks for in a text, or nil. A comparison with a constant is no search: both sides change together.
func sought(n ast.Node) ast.Expr {
	searches := []string{"Contains", "HasPrefix", "HasSuffix", "Cut", "CutPrefix", "CutSuffix", "TrimPrefix", "TrimSuffix", "Index", "LastIndex", "Split", "Replace", "ReplaceAll"}
	switch n := n.(type) {
	case *ast.CallExpr:
		if function, ok := n.Fun.(*ast.SelectorExpr); ok && len(n.Args) > 1 && slices.Contains(searches, function.Sel.Name) {
			return n.Args[1]
		}
	case *ast.BinaryExpr:
		switch n.Y.(type) {
		case *ast.BasicLit, *ast.BinaryExpr:
			if n.Op == token.EQL || n.Op == token.NEQ {
				return n.Y
			}
		}
	}
	return nil
}

// values has the values of constants and variables, by package and name.
type values map[[2]string]ast.Expr

func namedValues(files []*file) values {
	named := values{}
	for _, f := range files {
		for n := range ast.Preorder(f.syntax) {
			if spec, ok := n.(*ast.ValueSpec); ok {
				for i, value := range spec.Values {
					named[[2]string{f.pkg, spec.Names[i].Name}] = value
				}
			}
		}
	}
	return named
}

// texts returns the literals from which an expression in a package is joined.
func (named values) texts(pkg string, e ast.Expr) []string {
	switch e := e.(type) {
	case *ast.BasicLit:
		return []string{strings.Trim(e.Value, "`\"")}
	case *ast.BinaryExpr:
		return append(named.texts(pkg, e.X), named.texts(pkg, e.Y)...)
	case *ast.Ident:
		return named.texts(pkg, named[[2]string{pkg, e.Name}])
	case *ast.SelectorExpr:
		if other, ok := e.X.(*ast.Ident); ok {
			return named.texts(other.Name, e.Sel)
		}
	}
	return nil
}
