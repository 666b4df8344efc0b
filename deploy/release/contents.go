package main

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"debug/buildinfo"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"
	"time"
)

const (
	docDir   = "/usr/share/doc/tandem"
	shareDir = "/usr/share/tandem"
)

// format is a format of packages, as nfpm names it.
type format string

const (
	deb format = "deb"
	rpm format = "rpm"
)

// file is a file of a package.
type file struct {
	path   string // where it is installed
	data   []byte
	mode   fs.FileMode
	only   format // empty: all packages have it
	source string // its path in the repository; empty: it is generated
}

// copied lists the files of the repository that packages have. If to ends with a slash, from is a pattern. Without to,
// files keep their paths below docDir, so that a message can name a page of the manual in one way.
var copied = []struct {
	from, to string
	only     format
}{
	{from: "deploy/systemd/*.service", to: "/usr/lib/systemd/system/"},
	{from: "deploy/systemd/sysusers.conf", to: "/usr/lib/sysusers.d/tandem.conf"},
	{from: "deploy/release/default", to: "/etc/default/tandem"},
	{from: "deploy/examples/logrotate", to: "/etc/logrotate.d/tandem"},
	{from: "deploy/release/agent.toml", to: shareDir + "/"},
	{from: "deploy/cloud/floating-ip", to: shareDir + "/"},
	{from: "docs/tandem.schema.json", to: shareDir + "/"},
	{from: "docs/tandem.toml.5", to: "/usr/share/man/man5/tandem.toml.5.gz"},
	{from: "README.md"},
	{from: "CHANGELOG.md"},
	{from: "docs/README.md"},
	{from: "docs/*/*"},
	{from: "deploy/examples/*", to: docDir + "/examples/"},
	{from: "internal/config/*reference.toml", to: docDir + "/examples/"},
	{from: "deploy/grafana/*", to: docDir + "/examples/grafana/"},
	{from: "deploy/prometheus/*", to: docDir + "/examples/prometheus/"},
	{from: "deploy/deb/needrestart.conf", to: "/etc/needrestart/conf.d/tandem.conf", only: deb},
	{from: "deploy/deb/apparmor", to: shareDir + "/", only: deb},
	{from: "deploy/deb/copyright", to: docDir + "/", only: deb},
	{from: "deploy/deb/lintian-overrides", to: "/usr/share/lintian/overrides/tandem", only: deb},
	{from: "LICENSE", to: "/usr/share/licenses/tandem/", only: rpm},
}

// commonFiles returns the files that do not depend on the architecture.
func (r *release) commonFiles() ([]file, error) {
	files, err := copiedFiles(os.DirFS("."))
	if err != nil {
		return nil, err
	}
	relink(files, r.Commit)
	generated, err := r.generatedFiles()
	if err != nil {
		return nil, err
	}
	return finish(append(files, generated...)), nil
}

// binaryFiles returns a binary and the licences of its modules.
func binaryFiles(binary string) ([]file, error) {
	program, err := os.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	info, err := buildinfo.Read(bytes.NewReader(program))
	if err != nil {
		return nil, err
	}
	text, err := licences(info)
	if err != nil {
		return nil, err
	}
	return finish([]file{{path: "/usr/bin/tandem", data: program}, {path: docDir + "/modules-copyright.gz", data: text}}), nil
}

// finish gives files their modes, and compresses those whose names end with .gz.
func finish(files []file) []file {
	for i := range files {
		f := &files[i]
		if f.mode = 0o644; f.path == "/usr/bin/tandem" || bytes.HasPrefix(f.data, []byte("#!")) { // Windows has no modes to copy
			f.mode = 0o755
		}
		if strings.HasSuffix(f.path, ".gz") {
			f.data = compress(f.data)
		}
	}
	return files
}

func copiedFiles(repository fs.FS) (files []file, err error) {
	for _, c := range copied {
		names, _ := fs.Glob(repository, c.from)
		if len(names) == 0 {
			return nil, fmt.Errorf("there is no %s", c.from)
		}
		for _, name := range names {
			if strings.HasPrefix(path.Base(name), ".") { // left by an editor or a file manager
				continue
			}
			f := file{path: cmp.Or(c.to, path.Join(docDir, name)), only: c.only, source: name}
			if strings.HasSuffix(c.to, "/") {
				f.path += path.Base(name)
			}
			if f.data, err = fs.ReadFile(repository, name); err != nil {
				return nil, err
			}
			files = append(files, f)
		}
	}
	return files, nil
}

func (r *release) generatedFiles() ([]file, error) {
	var errs []error
	check := func(data []byte, err error) []byte {
		errs = append(errs, err)
		return data
	}
	completion := func(shell string) []byte { return check(run(nil, r.tandem, "completion", shell)) }
	zsh := completion("zsh")
	files := []file{
		{path: shareDir + "/tandem.toml", data: check(commentedExample())},
		{path: docDir + "/changelog.gz", data: r.changelog(), only: deb},
		{path: "/usr/share/bash-completion/completions/tandem", data: completion("bash")},
		{path: "/usr/share/fish/vendor_completions.d/tandem.fish", data: completion("fish")},
		{path: "/usr/share/zsh/vendor-completions/_tandem", data: zsh, only: deb},
		{path: "/usr/share/zsh/site-functions/_tandem", data: zsh, only: rpm},
	}
	man := filepath.Join(r.work, "man")
	check(run(r.epoch(), r.tandem, "man", man))
	pages, err := os.ReadDir(man)
	for _, page := range pages {
		files = append(files, file{path: "/usr/share/man/man1/" + page.Name() + ".gz", data: check(os.ReadFile(filepath.Join(man, page.Name())))})
	}
	return files, errors.Join(append(errs, err)...)
}

// commentedExample returns a configuration with only comments, so a balancer refuses to start until somebody has
// described the site. The package's script copies it to /etc once. If it were a configuration file of the package,
// dpkg would ask everybody which file to keep whenever a comment changes.
func commentedExample() ([]byte, error) {
	head, err := os.ReadFile("deploy/release/head-tandem.toml")
	if err != nil {
		return nil, err
	}
	example, err := os.ReadFile("deploy/examples/small.toml")
	_, body, _ := bytes.Cut(example, []byte("\n\n"))
	return append(head, regexp.MustCompile(`(?m)^.`).ReplaceAll(body, []byte("#$0"))...), err
}

func (r *release) changelog() []byte {
	return fmt.Appendf(nil, "tandem (%s) unstable; urgency=medium\n\n  * Commit\n    %s\n\n -- Tandem maintainers <maintainers@users.noreply.github.com>  %s\n",
		r.packageVersion(), r.Commit, r.Date.Format(time.RFC1123Z))
}

// licences returns the licences of Go's library and of the modules in a binary.
func licences(info *debug.BuildInfo) ([]byte, error) {
	names := []string{"Go"}
	list := []string{"list", "-m", "-f", "{{.Dir}}"}
	for _, m := range info.Deps {
		names, list = append(names, m.Path+"@"+m.Version), append(list, m.Path)
	}
	root, err := run(nil, "go", "env", "GOROOT")
	if err != nil {
		return nil, err
	}
	modules, err := run(nil, "go", list...)
	if err != nil {
		return nil, err
	}
	var all []byte
	for i, dir := range strings.Split(strings.TrimSpace(string(root)+string(modules)), "\n") {
		for _, pattern := range []string{"LICENSE*", "COPYING*", "NOTICE*"} {
			found, _ := fs.Glob(os.DirFS(dir), pattern)
			for _, name := range found {
				text, err := os.ReadFile(filepath.Join(dir, name))
				if err != nil {
					return nil, err
				}
				all = fmt.Appendf(all, "\n=== %s: %s\n\n%s", names[i], name, text)
			}
		}
	}
	return all, nil
}

func compress(data []byte) []byte {
	var b bytes.Buffer
	w, _ := gzip.NewWriterLevel(&b, gzip.BestCompression) // the level is valid, and a buffer never fails
	w.Write(data)
	w.Close()
	return b.Bytes()
}
