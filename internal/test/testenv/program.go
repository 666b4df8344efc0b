package testenv

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

const program = "github.com/tandem-lb/tandem/cmd/tandem"

// Tandem builds the program of this module at path. It uses go run because go caches the linked program for go run, but
// not for go build. So the program is linked once, and not for each package that starts it.
func Tandem(path string) error {
	out, err := exec.Command("go", "run", "-exec", "cp", program, path).CombinedOutput()
	if err != nil {
		return fmt.Errorf("build tandem: %w\n%s", err, out)
	}
	return nil
}

// StartsTandem is for tests that start the program, if TestMain has built it. It looks at the program's sources: go test keeps
// the result of a test until a file changes that the test has looked at, and knows nothing of the programs that it starts.
func StartsTandem(t T) {
	t.Helper()
	if flag.Lookup("test.testlogfile").Value.String() == "" { // go keeps no result of this run
		return
	}
	if err := statSources(); err != nil {
		t.Fatal(err)
	}
}

// Watch is for tests whose programs read files in these folders. It lists them, so that go test notices a change there.
func Watch(t T, dirs ...string) {
	t.Helper()
	for _, dir := range dirs {
		if err := filepath.WalkDir(dir, func(_ string, _ fs.DirEntry, err error) error { return err }); err != nil {
			t.Fatal(err)
		}
	}
}

var statSources = sync.OnceValue(func() error {
	files, err := sources()
	for _, file := range files {
		if _, err := os.Stat(file); err != nil { // go notes this call
			return err
		}
	}
	return err
})

// sources returns go.mod, and the folders and files of this module that the program is made of. A folder changes when it
// gets a new file.
func sources() ([]string, error) {
	const format = `{{if and .Module .Module.Main}}{{println .Module.GoMod}}{{println .Dir}}` +
		`{{range .GoFiles}}{{$.Dir}}/{{println .}}{{end}}{{range .SFiles}}{{$.Dir}}/{{println .}}{{end}}` +
		`{{range .EmbedFiles}}{{$.Dir}}/{{println .}}{{end}}{{end}}`
	var complaints strings.Builder
	list := exec.Command("go", "list", "-deps", "-f", format, program)
	list.Stderr = &complaints
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("list tandem's sources: %w\n%s", err, &complaints)
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' }), nil
}
