package main

import (
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

const repositoryURL = "https://github.com/tandem-lb/tandem"

// link matches what opens a relative link or picture, its path, and the character after that.
var link = regexp.MustCompile(`(\]\(|<img src=")([\w./-]+)([#)"])`)

// relink makes the links of the documents among files lead to where their targets are installed. What no package has, such
// as the labs, is linked in the repository at that commit.
func relink(files []file, commit string) {
	installed := map[string]string{} // by path in the repository
	for _, f := range files {
		if f.only == "" {
			installed[f.source] = f.path
		}
		if strings.HasPrefix(f.path, docDir+"/docs/") {
			installed[path.Dir(f.source)] = path.Dir(f.path)
		}
	}
	for _, c := range copied {
		if dir, whole := strings.CutSuffix(c.from, "/*"); whole {
			installed[dir] = c.to
		}
	}
	for i, f := range files {
		if path.Ext(f.source) != ".md" {
			continue
		}
		files[i].data = link.ReplaceAllFunc(f.data, func(match []byte) []byte {
			parts := link.FindStringSubmatch(string(match))
			source := path.Join(path.Dir(f.source), parts[2])
			target := repositoryURL + "/tree/" + commit + "/" + source
			if place, ok := installed[source]; ok {
				relative, _ := filepath.Rel(path.Dir(f.path), place) // both begin at the root
				target = filepath.ToSlash(relative)
			}
			return []byte(parts[1] + target + parts[3])
		})
	}
}
