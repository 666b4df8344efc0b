package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// latestName matches the names that linkLatest gives. Other files in its folder are the user's.
var latestName = regexp.MustCompile(`^tandem(_linux_[a-z0-9]+|_[a-z0-9]+\.deb|\.\w+\.rpm)$`)

// linkLatest gives the files of this build a second name without the version, in the folder latest. A pattern would
// also match earlier builds, which stay for the way back.
func (r *release) linkLatest(out string, files []string) error {
	dir := filepath.Join(out, "latest")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	earlier, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, f := range earlier {
		if !latestName.MatchString(f.Name()) {
			continue
		}
		if err := os.Remove(filepath.Join(dir, f.Name())); err != nil {
			return err
		}
	}
	plain := strings.NewReplacer("_"+r.Version, "", "_"+r.packageVersion(), "", "-"+r.packageVersion()+"-1", "")
	for _, file := range files {
		if err := linkOrCopy(file, filepath.Join(dir, plain.Replace(filepath.Base(file)))); err != nil {
			return err
		}
	}
	return nil
}

// linkOrCopy copies the file where the file system has no hard links.
func linkOrCopy(from, to string) error {
	if os.Link(from, to) == nil {
		return nil
	}
	data, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, data, 0o755)
}
