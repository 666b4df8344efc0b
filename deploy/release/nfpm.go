package main

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
)

// toolsFile has the version of nfpm, which writes the packages.
const toolsFile = "deploy/release/tools.mod"

//go:embed nfpm.yaml
var nfpmHead string

// nfpmEntry is an item of the list "contents" in nfpm's configuration.
type nfpmEntry struct {
	Source   string       `json:"src,omitempty"`
	Path     string       `json:"dst"`
	Type     string       `json:"type,omitempty"`
	Packager format       `json:"packager,omitempty"`
	Info     nfpmFileInfo `json:"file_info"`
}

type nfpmFileInfo struct {
	Mode fs.FileMode `json:"mode"`
}

// pack writes packages with these files. The ending of each package's name selects its format.
func (r *release) pack(architecture string, files []file, packages ...string) error {
	entries := ownFolders(files)
	for i, f := range files {
		staged := filepath.Join(r.work, strconv.Itoa(i))
		if err := os.WriteFile(staged, f.data, 0o600); err != nil {
			return err
		}
		for _, format := range []format{deb, rpm} {
			if f.only == "" || f.only == format {
				entries = append(entries, nfpmEntry{staged, f.path, typeOf(f.path, format), format, nfpmFileInfo{f.mode}})
			}
		}
	}
	list, err := json.Marshal(entries) // JSON is YAML
	if err != nil {
		return err
	}
	config := filepath.Join(r.work, "nfpm.yaml")
	if err := os.WriteFile(config, fmt.Appendf(nil, "%scontents: %s\n", nfpmHead, list), 0o600); err != nil {
		return err
	}
	env := append(r.epoch(), "VERSION="+r.packageVersion(), "ARCHITECTURE="+architecture)
	for _, target := range packages {
		if _, err := run(env, "go", "tool", "-modfile="+toolsFile, "nfpm", "package", "--config", config, "--target", target); err != nil {
			return err
		}
	}
	return nil
}

// typeOf returns how a package marks a file.
func typeOf(name string, f format) string {
	switch {
	case strings.HasPrefix(name, "/etc/"):
		return "config|noreplace"
	case f == rpm && strings.HasPrefix(name, "/usr/share/licenses/"):
		return "license"
	case f == rpm && (strings.HasPrefix(name, docDir) || strings.HasPrefix(name, "/usr/share/man/")):
		return "doc"
	}
	return ""
}

// ownFolders returns the folders that belong to Tandem alone. rpm removes only the folders that a package lists.
func ownFolders(files []file) (entries []nfpmEntry) {
	listed := map[string]bool{}
	for _, f := range files {
		for dir := path.Dir(f.path); f.only != deb && strings.Contains(dir, "/tandem") && !listed[dir]; dir = path.Dir(dir) {
			listed[dir] = true
			entries = append(entries, nfpmEntry{Path: dir, Type: "dir", Packager: rpm, Info: nfpmFileInfo{0o755}})
		}
	}
	return entries
}
