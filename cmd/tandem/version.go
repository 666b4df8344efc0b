package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/tandem-lb/tandem/internal/tools/display"
)

// release is the version of this source. A clone without tags knows no other. Raise it in the first commit after a release.
const release = "v1.8.0"

// linked is set by the linker if a package is built without the repository: -ldflags '-X main.linked=v1.2.3'. Otherwise
// Go takes the version from the commit.
var linked string

// version is the version of this binary, on the command line and for other members.
var version = readBuild().Version

// A build contains everything that a binary knows about its own build. It is also the form of 'tandem version --json'.
type build struct {
	Version    string    `json:"version"`              // see versionOf
	Commit     string    `json:"commit,omitempty"`     // empty if it was built without the repository
	CommitDate time.Time `json:"commit_date,omitzero"` // UTC
	Modified   bool      `json:"modified"`             // the files differed from the commit's
	Go         string    `json:"go"`                   // of the compiler
	Platform   string    `json:"platform"`             // GOOS/GOARCH
	Modules    []module  `json:"modules"`              // linked modules, by path
}

type module struct {
	Path    string `json:"path"`
	Version string `json:"version"`
	Sum     string `json:"sum,omitempty"` // as in go.sum
}

func readBuild() build {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = new(debug.BuildInfo)
	}
	return buildOf(info)
}

// versionOf turns what Go has stamped into the version. A tag stays, and so does Go's name for a commit after a tag.
// Where Go has seen no tag of this release, the time and the commit follow the release, because balancers must tell two
// builds apart.
func versionOf(stamped string) string {
	if stamped == "" || stamped == "(devel)" {
		return release + "+dev"
	}
	if base, commit, untagged := strings.Cut(stamped, "-"); untagged && slices.Compare(numbersOf(base), numbersOf(release)) < 0 {
		commit = strings.TrimPrefix(commit, "0.")
		return release + "+" + strings.NewReplacer("-", ".", "+", ".").Replace(commit)
	}
	return stamped
}

// numbersOf returns the three numbers of a version.
func numbersOf(version string) []int {
	n := make([]int, 3)
	fmt.Sscanf(version, "v%d.%d.%d", &n[0], &n[1], &n[2])
	return n
}

// buildOf reads the build information from the compiler.
func buildOf(info *debug.BuildInfo) build {
	b := build{Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH, Modules: []module{}}
	b.Version = cmp.Or(linked, versionOf(info.Main.Version))
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Commit = s.Value
		case "vcs.time":
			if at, err := time.Parse(time.RFC3339Nano, s.Value); err == nil {
				b.CommitDate = at.UTC()
			}
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	for _, d := range info.Deps {
		if d.Replace != nil {
			d = d.Replace
		}
		b.Modules = append(b.Modules, module{d.Path, d.Version, d.Sum})
	}
	return b
}

func newVersion() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "version",
		Short:   "print the version and build information",
		GroupID: groupSetup,
		Args:    cobra.NoArgs,
		Long: `Print the version, commit, commit date, Go version, platform and linked modules. An untagged
build has its commit in the version, or "+dev" if it was built outside the repository.`,
		Example: "  tandem version\n  tandem version --json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			b := readBuild()
			if asJSON {
				return display.JSON(cmd.OutOrStdout(), b)
			}
			return b.write(cmd.OutOrStdout())
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

// write prints the build for people.
func (b build) write(w io.Writer) error {
	commit := cmp.Or(b.Commit, "unknown: built without the repository")
	if !b.CommitDate.IsZero() {
		commit += " of " + b.CommitDate.Format(time.DateTime) + " UTC"
	}
	if b.Modified {
		commit += ", and changes that are in no commit"
	}
	_, err := fmt.Fprintf(w, "tandem %s\n\ncommit    %s\ngo        %s\nplatform  %s\n", b.Version, commit, b.Go, b.Platform)
	for i, m := range b.Modules {
		head := ""
		if i == 0 {
			head = "modules"
		}
		if err == nil {
			_, err = fmt.Fprintf(w, "%-8s  %s %s\n", head, m.Path, m.Version)
		}
	}
	return err
}

// newMan is a command for people who make packages. Others do not need the pages as files.
func newMan() *cobra.Command {
	return &cobra.Command{
		Use:     "man DIRECTORY",
		Short:   "write the manual pages of all commands into a directory",
		Hidden:  true,
		Args:    cobra.ExactArgs(1),
		Example: "  tandem man debian/man",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			date, err := manDate()
			if err != nil {
				return err
			}
			root := cmd.Root()
			eachCommand(root, func(c *cobra.Command) { c.DisableAutoGenTag = true }) // the tag would contain the date of the build
			root.DisableAutoGenTag = true
			return doc.GenManTree(root, &doc.GenManHeader{Section: "1", Source: "Tandem " + version, Manual: "Tandem", Date: &date}, args[0])
		},
	}
}

// manDate returns SOURCE_DATE_EPOCH if it is set, so that builds are reproducible.
func manDate() (time.Time, error) {
	epoch := os.Getenv("SOURCE_DATE_EPOCH")
	if epoch == "" {
		return time.Now(), nil
	}
	n, err := strconv.ParseInt(epoch, 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("SOURCE_DATE_EPOCH: %w; it is seconds since 1970", err)
	}
	return time.Unix(n, 0).UTC(), nil
}
