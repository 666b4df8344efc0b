package main

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/pinned"
)

// Users have copied the commands of a manual into their scripts. Those that run the project's own tests are left out.
func TestWhatReleasedManualsNameIsStillThere(t *testing.T) {
	pinned.EachLine(t, "fe7f843", "testdata/%s-manual.txt", manualLines(t), checkManualLine)
}

var deployed = regexp.MustCompile(`^(?:\.\.?/)*((?:deploy|cmd)/[\w./-]*\w|\.ci/run)$`)

// manualLines returns the documents' commands of tandem, the scripts that they run, and the files that they name. Tabs
// separate the words of a line. What a command has yet to make is left out.
func manualLines(t *testing.T) (lines []string) {
	add := func(kind, word string) {
		if m := deployed.FindStringSubmatch(word); m != nil && !strings.HasSuffix(word, ".go") {
			lines = append(lines, kind+"\t"+m[1])
		}
	}
	for _, d := range documents(t) {
		for _, link := range d.Links {
			add("file", link.Text)
		}
		for _, s := range commandsOf(d) {
			if s.words[0] == "tandem" && s.whole {
				lines = append(lines, strings.Join(s.words, "\t"))
			}
			for _, word := range s.words {
				add("file", word)
				add("script", word)
			}
		}
	}
	slices.Sort(lines)
	return slices.DeleteFunc(slices.Compact(lines), func(line string) bool { return checkManualLine(line) != nil })
}

func checkManualLine(line string) error {
	words := strings.Split(line, "\t")
	if words[0] == "tandem" {
		return understood(words[1:], true)
	}
	info, err := os.Stat(filepath.Join(repository, words[1]))
	if err == nil && words[0] == "script" && (info.IsDir() || info.Mode()&0o100 == 0) {
		return errors.New("it cannot be executed")
	}
	return err
}
