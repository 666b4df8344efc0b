package testenv

import (
	"fmt"
	"os"
)

// Announce shows a line to the person who runs the tests. 'go test ./...' hides the output of a package that passes, so the
// line goes to the standard error of the go command itself. Where that is a file, two writers would overwrite each other;
// then, and without /proc, the line is ordinary output, which -v shows.
func Announce(line string) {
	out := os.Stdout
	parent := fmt.Sprintf("/proc/%d/fd/2", os.Getppid())
	if info, err := os.Stat(parent); err == nil && !info.Mode().IsRegular() {
		if f, err := os.OpenFile(parent, os.O_WRONLY, 0); err == nil {
			defer f.Close()
			out = f
		}
	}
	fmt.Fprintln(out, line)
}
