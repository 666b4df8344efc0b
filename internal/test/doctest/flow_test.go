package doctest

import (
	"go/ast"
	"go/build"
	"go/constant"
	goparser "go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"testing"
)

// A flow finds the constants that can reach a variable of one package, such as all IDs of troubles. It follows
// assignments, composite literals, arguments and results. It does not read the package's imports.
type flow struct {
	t       *testing.T
	fset    *token.FileSet
	pkg     *types.Package
	info    types.Info
	sources map[value][]value // what is assigned to each variable
}

// A value is a constant.Value, a types.Object, an importedField, or an ast.Expr that cannot be followed.
type value any

// An importedField is the name of a field whose type another package declares.
type importedField string

// readFlow reads the package in a folder of the repository, as it is built for Linux.
func readFlow(t *testing.T, dir string) *flow {
	t.Helper()
	f := &flow{t: t, fset: token.NewFileSet(), sources: map[value][]value{}, info: types.Info{
		Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{},
	}}
	linux := build.Default
	linux.GOOS = "linux"
	found, err := linux.ImportDir(filepath.Join(repository, dir), 0)
	if err != nil {
		t.Fatal(err)
	}
	var files []*ast.File
	for _, name := range found.GoFiles {
		file, err := goparser.ParseFile(f.fset, filepath.Join(found.Dir, name), nil, goparser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	withoutImports := types.Config{Error: func(error) {}}
	f.pkg, _ = withoutImports.Check(dir, f.fset, files, &f.info)
	for _, file := range files {
		f.walk(file, nil)
	}
	return f
}

// walk records the assignments below a node, which is part of the function fn.
func (f *flow) walk(root ast.Node, fn *types.Signature) {
	ast.Inspect(root, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			if n.Body != nil {
				f.walk(n.Body, f.signature(n.Name))
			}
			return false
		case *ast.FuncLit:
			f.walk(n.Body, f.signature(n))
			return false
		case *ast.ReturnStmt:
			f.assign(variables(fn.Results()), f.values(n.Results...))
		case *ast.CallExpr:
			f.assign(variables(f.signature(n.Fun).Params()), f.values(n.Args...))
		case *ast.AssignStmt:
			f.assign(f.values(n.Lhs...), f.values(n.Rhs...))
		case *ast.ValueSpec:
			var names []value
			for _, name := range n.Names {
				names = append(names, f.value(name))
			}
			f.assign(names, f.values(n.Values...))
		case *ast.CompositeLit:
			f.literal(n)
		}
		return true
	})
}

// literal assigns the elements of a literal to their fields, and to the literal itself, which may be indexed.
func (f *flow) literal(lit *ast.CompositeLit) {
	var fields *types.Struct
	if typ := f.info.TypeOf(lit); typ != nil {
		fields, _ = typ.Underlying().(*types.Struct)
	}
	for i, element := range lit.Elts {
		if pair, keyed := element.(*ast.KeyValueExpr); keyed {
			element = pair.Value
			f.assign(f.values(pair.Key), f.values(element))
		} else if fields != nil {
			f.assign([]value{fields.Field(i)}, f.values(element))
		}
		f.assign([]value{lit}, f.values(element))
	}
}

func (f *flow) assign(to, from []value) {
	for i := range min(len(to), len(from)) {
		f.sources[to[i]] = append(f.sources[to[i]], from[i])
	}
}

// signature returns that of a function, or an empty one if the function is imported.
func (f *flow) signature(fn ast.Expr) *types.Signature {
	if s, known := f.info.TypeOf(fn).(*types.Signature); known {
		return s
	}
	return new(types.Signature)
}

func variables(tuple *types.Tuple) (all []value) {
	for v := range tuple.Variables() {
		all = append(all, v)
	}
	return all
}

// values returns one value for each expression, and for each result of a call.
func (f *flow) values(list ...ast.Expr) (all []value) {
	for _, e := range list {
		if call, is := e.(*ast.CallExpr); is && f.signature(call.Fun).Results().Len() > 0 {
			all = append(all, variables(f.signature(call.Fun).Results())...)
		} else {
			all = append(all, f.value(e))
		}
	}
	return all
}

func (f *flow) value(e ast.Expr) value {
	switch e := e.(type) {
	case *ast.BasicLit:
		return constant.MakeFromLiteral(e.Value, e.Kind, 0)
	case *ast.SelectorExpr:
		return f.value(e.Sel)
	case *ast.IndexExpr:
		return f.value(e.X)
	case *ast.Ident:
		if object := f.info.ObjectOf(e); object != nil {
			return object
		}
		return importedField(e.Name)
	}
	return e
}

// member returns a field or a method of one of the package's types.
func (f *flow) member(typeName, name string) (member types.Object) {
	f.t.Helper()
	if typ := f.pkg.Scope().Lookup(typeName); typ != nil {
		member, _, _ = types.LookupFieldOrMethod(typ.Type(), true, f.pkg, name)
	}
	if member == nil {
		f.t.Fatalf("%s has no %s.%s", f.pkg.Path(), typeName, name)
	}
	return member
}

// elements returns the values in all literals of a type.
func (f *flow) elements(typeName string) (all []value) {
	for v, elements := range f.sources {
		if lit, is := v.(*ast.CompositeLit); is && lit.Type != nil && types.ExprString(lit.Type) == typeName {
			all = append(all, elements...)
		}
	}
	return all
}

// constants returns the strings and characters that can reach a variable, other than through except. A value that it
// cannot follow fails the test, since the list would be incomplete.
func (f *flow) constants(variable value, except ...value) []string {
	f.t.Helper()
	found, seen := map[string]bool{}, map[value]bool{}
	for queue := []value{variable}; len(queue) > 0; queue = queue[1:] {
		v := queue[0]
		switch c, isConstant := v.(constant.Value); {
		case seen[v] || slices.Contains(except, v):
		case isConstant && c.Kind() == constant.String:
			found[constant.StringVal(c)] = true
		case isConstant:
			char, _ := constant.Int64Val(c)
			found[string(rune(char))] = true
		case len(f.sources[v]) > 0:
			seen[v], queue = true, append(queue, f.sources[v]...)
		default:
			if placed, is := v.(interface{ Pos() token.Pos }); is {
				v = f.fset.Position(placed.Pos())
			}
			f.t.Fatalf("%s: %v gets a value that is no constant of the package: %v", f.pkg.Path(), variable, v)
		}
	}
	delete(found, "")
	return slices.Sorted(maps.Keys(found))
}

// texts returns all constant strings of the package.
func (f *flow) texts() (all []string) {
	for _, e := range f.info.Types {
		if e.Value != nil && e.Value.Kind() == constant.String {
			all = append(all, constant.StringVal(e.Value))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
