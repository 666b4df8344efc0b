// Command release builds what is released: static binaries for Linux, packages for Debian and RPM, and SHA256SUMS. It runs
// at the top of a clone, on any system with Go and git:
//
//	go run ./deploy/release [--no-packages] [DIRECTORY [ARCHITECTURE…]]
//
// The defaults are dist, and amd64 and arm64. The same commit and the same Go give the same bytes, in any folder and on
// any day.
package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

const usage = "usage, at the top of a clone: go run ./deploy/release [--no-packages] [DIRECTORY [ARCHITECTURE…]]"

// rpmArchitectures has the architectures that get an RPM package, with their names in RPM.
var rpmArchitectures = map[string]string{"amd64": "x86_64", "arm64": "aarch64"}

func main() {
	out, architectures := "dist", []string{"amd64", "arm64"}
	args, packages := os.Args[1:], true
	if slices.Contains(args, "--help") || slices.Contains(args, "-h") {
		fmt.Println(usage)
		return
	}
	if len(args) > 0 && args[0] == "--no-packages" {
		args, packages = args[1:], false
	}
	if len(args) > 0 {
		out = args[0]
	}
	if len(args) > 1 {
		architectures = args[1:]
	}
	_, misplaced := os.Stat(toolsFile)
	if misplaced != nil || strings.HasPrefix(out, "-") || slices.ContainsFunc(architectures, func(a string) bool { return strings.HasPrefix(a, "-") }) {
		fmt.Fprintln(os.Stderr, usage)
		os.Exit(2)
	}
	if err := build(out, architectures, packages); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

// release is one version that is being built. Its exported fields come from 'tandem version --json'.
type release struct {
	Version string // without the v
	Commit  string
	Date    time.Time `json:"commit_date"`

	work   string // a temporary folder
	tandem string // a binary that runs on this system, and writes the manual pages and completions
	common []file // the files that are the same for all architectures
}

// build writes a release into the folder out, and prints the names of its files.
func build(out string, architectures []string, packages bool) error {
	goMod, err := os.ReadFile("go.mod")
	if err != nil {
		return err
	}
	if warning := toolchainWarning(string(goMod), runtime.Version()); warning != "" {
		fmt.Fprintln(os.Stderr, "warning:", warning)
	}
	work, err := os.MkdirTemp("", "tandem-release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	r, err := newRelease(work)
	if err != nil {
		return err
	}
	var sums bytes.Buffer
	var all []string
	for _, architecture := range architectures {
		files, err := r.buildFor(architecture, out, packages)
		if err != nil {
			return err
		}
		all = append(all, files...)
		for _, file := range files {
			data, err := os.ReadFile(file)
			if err != nil {
				return err
			}
			fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(data), filepath.Base(file))
			fmt.Println(file)
		}
	}
	list := filepath.Join(out, "SHA256SUMS")
	if err := os.WriteFile(list, sums.Bytes(), 0o644); err != nil {
		return err
	}
	fmt.Println(list)
	return r.linkLatest(out, all)
}

func newRelease(work string) (*release, error) {
	r := &release{work: work, tandem: filepath.Join(work, "tandem.exe")} // Windows needs the ending, and the others ignore it
	if err := compile(r.tandem, runtime.GOOS, runtime.GOARCH); err != nil {
		return nil, err
	}
	text, err := run(nil, r.tandem, "version", "--json")
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, r); err != nil {
		return nil, err
	}
	if r.Commit == "" {
		return nil, errors.New("the compiler has found no commit: build from a clone made by git clone, with git installed")
	}
	r.Version = strings.TrimPrefix(r.Version, "v")
	r.common, err = r.commonFiles()
	return r, err
}

// buildFor writes the binary and the packages of one architecture, and returns their paths.
func (r *release) buildFor(architecture, out string, packages bool) ([]string, error) {
	paths := r.paths(architecture, out)
	if err := compile(paths[0], "linux", architecture); err != nil || !packages {
		return paths[:1], err
	}
	files, err := binaryFiles(paths[0])
	if err != nil {
		return nil, err
	}
	return paths, r.pack(architecture, slices.Concat(r.common, files), paths[1:]...)
}

// paths returns the path of an architecture's binary, and then those of its packages.
func (r *release) paths(architecture, out string) []string {
	paths := []string{
		filepath.Join(out, fmt.Sprintf("tandem_%s_linux_%s", r.Version, architecture)),
		filepath.Join(out, fmt.Sprintf("tandem_%s_%s.deb", r.packageVersion(), architecture)),
	}
	if name := rpmArchitectures[architecture]; name != "" {
		paths = append(paths, filepath.Join(out, fmt.Sprintf("tandem-%s-1.%s.rpm", r.packageVersion(), name)))
	}
	return paths
}

// packageVersion returns the version as dpkg and rpm sort it: what precedes a release comes after a tilde.
func (r *release) packageVersion() string {
	return strings.ReplaceAll(strings.Replace(r.Version, "-", "~", 1), "-", ".")
}

// epoch is the environment in which programs write the commit's date in place of today's.
func (r *release) epoch() []string {
	return []string{fmt.Sprint("SOURCE_DATE_EPOCH=", r.Date.Unix()), "TZ=UTC"}
}

// compile builds Tandem for a system.
func compile(file, system, architecture string) error {
	fmt.Fprintf(os.Stderr, "compiling for %s/%s; the first time, that takes some minutes\n", system, architecture)
	_, err := run([]string{"GOOS=" + system, "GOARCH=" + architecture},
		"go", "build", "-v", "-buildvcs=true", "-ldflags=-s -w", "-o", file, "./cmd/tandem")
	return err
}

// goSettings replace those of this machine. The compiler saves a third of its time by not making what -w would strip.
var goSettings = []string{"GOFLAGS=-trimpath -gcflags=all=-dwarf=false", "GOEXPERIMENT=", "GOWORK=off", "CGO_ENABLED=0", "GOAMD64=v1", "GOARM64=v8.0"}

// run runs a program and returns its output.
func run(env []string, name string, args ...string) ([]byte, error) {
	c := exec.Command(name, args...)
	c.Env, c.Stderr = slices.Concat(os.Environ(), goSettings, env), os.Stderr
	out, err := c.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", c, err, out)
	}
	return out, nil
}
