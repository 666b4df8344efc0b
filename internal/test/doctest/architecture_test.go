package doctest

import (
	"go/ast"
	goparser "go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// declared reads all Go files of the repository. It returns for each package whether go doc shows a comment for it, and
// the types, functions and methods, as "name", "type.method" and "package.name".
func declared(t *testing.T, root string) (commented, names map[string]bool) {
	t.Helper()
	commented, names = map[string]bool{}, map[string]bool{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			if err == nil && (d.Name() == "testdata" || strings.HasPrefix(d.Name(), ".") && path != root) {
				return filepath.SkipDir
			}
			return err
		}
		if !strings.HasSuffix(path, ".go") {
			return nil
		}
		file, err := goparser.ParseFile(token.NewFileSet(), path, nil, goparser.SkipObjectResolution|goparser.ParseComments)
		if err != nil {
			return err
		}
		dir, err := filepath.Rel(root, filepath.Dir(path))
		commented[dir] = commented[dir] || file.Doc.Text() != "" && !strings.HasSuffix(path, "_test.go")
		for _, decl := range file.Decls {
			for _, name := range namesOf(decl) {
				names[name], names[file.Name.Name+"."+name] = true, true
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return commented, names
}

func namesOf(decl ast.Decl) (names []string) {
	switch d := decl.(type) {
	case *ast.FuncDecl:
		if d.Recv == nil {
			return []string{d.Name.Name}
		}
		of := d.Recv.List[0].Type
		if star, ok := of.(*ast.StarExpr); ok {
			of = star.X
		}
		if id, ok := of.(*ast.Ident); ok {
			return []string{id.Name + "." + d.Name.Name}
		}
	case *ast.GenDecl:
		for _, s := range d.Specs {
			if s, ok := s.(*ast.TypeSpec); ok {
				names = append(names, s.Name.Name)
			}
		}
	}
	return names
}

// inCode matches names that can only come from the code: they contain a dot or an upper-case letter.
var inCode = regexp.MustCompile(`^[A-Za-z]+\.[A-Za-z]+$|^[a-z]+[A-Z][A-Za-z]*$`)

// Newcomers use the architecture page to find their way through the code. Everything it names must exist.
func TestTheArchitecturePageNamesWhatIsThere(t *testing.T) {
	const root = "../../.."
	doc, err := Read(filepath.Join(root, "docs/about/architecture.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, names := declared(t, root)
	for _, m := range doc.Code {
		if inCode.MatchString(m.Text) && !strings.HasSuffix(m.Text, ".toml") && !names[m.Text] {
			t.Errorf("%s: there is no %s in the code", m.At(), m.Text)
		}
	}
}

// The architecture page leaves the job of each package to go doc.
func TestEveryPackageHasAComment(t *testing.T) {
	commented, _ := declared(t, "../../..")
	if len(commented) == 0 {
		t.Fatal("no package was found")
	}
	for dir, ok := range commented {
		if !ok {
			t.Errorf("%s has no package comment", dir)
		}
	}
}
