package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/sys/netlist"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/sys/program"
	"github.com/tandem-lb/tandem/internal/tools/compare"
	"github.com/tandem-lb/tandem/internal/tools/display"
	"github.com/tandem-lb/tandem/internal/tools/importer"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// maxImport limits a file to import, in bytes.
const maxImport = config.MaxFile / 2 // the result is longer

func newImport() *cobra.Command {
	var (
		node                    string
		asJSON, all, comparison bool
		accepted                []string
	)
	cmd := &cobra.Command{
		Use:     "import FILE…",
		Short:   "convert haproxy.cfg and keepalived.conf",
		GroupID: groupSetup,
		Args:    cobra.MinimumNArgs(1),
		Long: `Convert haproxy.cfg, keepalived.conf or both, and print the Tandem configuration. A report on
standard error marks lines as "changed" if they now behave slightly differently, or "left" if
they were left out. The result names two key files, which 'tandem keygen' makes in its folder.

The exit code is 1 if a line was left out, unless it is harmless, such as tuning. The result
then lists these lines in unaccepted_losses, and Tandem does not start with it. Once you have
dealt with them, delete that key, or import again with --accept FILE:LINE for each.

--compare runs HAProxy and Tandem against mock servers, sends both the same requests, and
shows the differences. It needs haproxy and read access to the certificates, but not root.

If the files use environment variables, set them as the service does. Relative paths are
resolved from the file that contains them.`,
		Example: `  tandem import /etc/haproxy/haproxy.cfg /etc/keepalived/keepalived.conf > tandem.toml
  tandem import --compare /etc/haproxy/haproxy.cfg > tandem.toml
  tandem import --node lb1 keepalived.conf`,
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, at := range accepted {
				if !aLine.MatchString(at) { // another flag, if --accept has no value
					return fmt.Errorf("--accept %s: write the line to accept as FILE:LINE", at)
				}
			}
			if comparison {
				if inside, err := enterLab(); !inside || err != nil {
					return err
				}
			}
			var sources []draft.Source
			for _, name := range args {
				data, err := readBounded(name, maxImport)
				if err != nil {
					return err
				}
				sources = append(sources, draft.Source{Name: name, Data: data})
			}
			here, err := os.Getwd()
			if err != nil {
				return err
			}
			o := draft.Options{
				Node: node, Glob: filepath.Glob, Getenv: os.LookupEnv, Dir: here, Replaceable: program.Replaceable,
				ReadFile: readNamed,
			}
			r, err := importer.Import(sources, o)
			if err != nil {
				return err
			}
			accepted, warnings := resolveAccepted(r.Report, accepted)
			warnings = append(warnings, checkWarnings(r.TOML)...)
			result := r.Locked(func(i report.Item) bool { return slices.Contains(accepted, placeOf(i)) })
			if asJSON {
				err = display.JSON(cmd.OutOrStdout(), result)
			} else if _, err = io.WriteString(cmd.OutOrStdout(), result.TOML); err == nil {
				err = printImport(cmd.ErrOrStderr(), r.Report, accepted, all)
			}
			if err == nil && comparison {
				err = compared(cmd, compare.Options{Sources: sources, Import: o, TOML: r.TOML})
			}
			if err != nil {
				return err
			}
			for _, w := range warnings {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning:", w)
			}
			return checkAccepted(r.Report, accepted)
		},
	}
	f := cmd.Flags()
	f.StringVar(&node, "node", "", "name of the balancer that keepalived.conf is from, for its priority")
	f.BoolVar(&asJSON, "json", false, "print configuration and report as JSON")
	f.BoolVar(&all, "all", false, "also list the lines that were converted")
	f.BoolVar(&comparison, "compare", false, "send the same requests to HAProxy and Tandem, and show the differences")
	f.StringArrayVar(&accepted, "accept", nil, "accept that FILE:LINE is left out; may be repeated")
	return cmd
}

var aLine = regexp.MustCompile(`.:[0-9]+$`)

// enterLab says whether this process is the one inside the lab. The process outside ends with the exit code of the
// other one.
func enterLab() (inside bool, err error) {
	if err := lab.Preflight(); err != nil {
		return false, err
	}
	inside, code, err := lab.Enter()
	if err == nil && !inside {
		err = &exitError{code: code}
	}
	return inside, err
}

func compared(cmd *cobra.Command, o compare.Options) error {
	r, err := compare.Run(cmd.Context(), o)
	if err != nil {
		return err
	}
	return r.Print(cmd.ErrOrStderr())
}

// checkWarnings says why 'tandem check' would refuse a configuration. Unlike the import, it looks at the modes of files.
func checkWarnings(text string) (warnings []string) {
	err := loadText(text)
	refusals, refused := errors.AsType[config.Errors](err)
	if err != nil && !refused {
		return []string{"run 'tandem check' on the result, which was not possible here: " + err.Error()}
	}
	for _, e := range refusals {
		warnings = append(warnings, fmt.Sprintf("'tandem check' will refuse the result: %s; %s", e.Msg, e.Remedy))
	}
	return warnings
}

func loadText(text string) error {
	dir, err := os.MkdirTemp("", "tandem-import")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "tandem.toml")
	if err = errors.Join(os.WriteFile(path, []byte(text), 0o600), draft.WriteTrialKeys(dir)); err == nil {
		_, err = config.Load(path)
	}
	return err
}

func placeOf(i report.Item) string { return fmt.Sprintf("%s:%d", i.File, i.Line) }

// resolveAccepted returns the lines that --accept names, as the report writes them, and a warning for each other value.
func resolveAccepted(items []report.Item, given []string) (accepted, warnings []string) {
	for _, at := range given {
		colon := strings.LastIndexByte(at, ':')
		files := filesCalled(items, at[:colon])
		named := func(i report.Item) bool { return i.NeedsAccept() && placeOf(i) == files[0]+at[colon:] }
		switch {
		case len(files) != 1:
			warnings = append(warnings, fmt.Sprintf("--accept %s has no effect: %d of the imported files have that name", at, len(files)))
		case !slices.ContainsFunc(items, named):
			warnings = append(warnings, fmt.Sprintf("--accept %s has no effect: that line does not need it", at))
		default:
			accepted = append(accepted, files[0]+at[colon:])
		}
	}
	return accepted, warnings
}

// filesCalled returns the file of a report to which a path leads, or else those whose paths end with it.
func filesCalled(items []report.Item, name string) []string {
	var files []string
	for _, i := range items {
		if i.File == name {
			return []string{name}
		}
		if !slices.Contains(files, i.File) {
			files = append(files, i.File)
		}
	}
	wanted, _ := os.Stat(name) // nil is the same as no file
	for _, file := range files {
		if info, err := os.Stat(file); err == nil && os.SameFile(info, wanted) {
			return []string{file}
		}
	}
	return slices.DeleteFunc(files, func(file string) bool { return !strings.HasSuffix(file, string(filepath.Separator)+name) })
}

// checkAccepted returns an error if the new configuration lacks something important of its sources. So a script does
// not use it by accident.
func checkAccepted(items []report.Item, accepted []string) error {
	var open, unserved, lost []string
	for _, i := range items {
		switch at := placeOf(i); {
		case slices.Contains(accepted, at):
		case i.LetsIn:
			open = append(open, at)
		case i.Unserved:
			unserved = append(unserved, at)
		case i.Lost:
			lost = append(lost, at)
		}
	}
	var errs []error
	if len(open) > 0 {
		errs = append(errs, fmt.Errorf("the new configuration lets in more than %s did", strings.Join(open, ", ")))
	}
	if len(unserved) > 0 {
		errs = append(errs, fmt.Errorf("the new configuration does not serve what %s served", strings.Join(unserved, ", ")))
	}
	if len(lost) > 0 {
		errs = append(errs, fmt.Errorf("the new configuration does not do what %s did, which may let in more or hide a failure", strings.Join(lost, ", ")))
	}
	if len(errs) > 0 {
		all := strings.Join(slices.Concat(accepted, open, unserved, lost), " --accept ")
		errs = append(errs, fmt.Errorf("the result does not start until you accept that: read what the report says about each line, "+
			"import again with --accept %s, and add what you need to the result", all))
	}
	return errors.Join(errs...)
}

// readNamed reads a file that an imported one names.
func readNamed(name string) ([]byte, error) {
	if info, err := os.Stat(name); err == nil && info.Mode()&os.ModeNamedPipe != 0 { // it would wait for its writer
		return nil, fmt.Errorf("%s is not a regular file", name)
	}
	return readBounded(name, netlist.MaxBytes)
}

func readBounded(name string, limit int) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, int64(limit)+1))
	if err == nil && len(data) > limit {
		err = fmt.Errorf("%s is larger than %d bytes; is it the right file?", name, limit)
	}
	return data, err
}

func printImport(w io.Writer, items []report.Item, accepted []string, all bool) error {
	counts, blocking := map[report.Verdict]int{}, 0
	note := "" // consecutive lines with the same note share it
	flushNote := func(next string) {
		if note != "" && next != note {
			fmt.Fprintf(w, "    %s\n", note)
		}
		note = next
	}
	for _, i := range items {
		counts[i.Became]++
		mark := ""
		if i.NeedsAccept() && !slices.Contains(accepted, placeOf(i)) {
			mark = "  [needs --accept]"
			blocking++
		} else if i.Became == report.Taken && !all {
			continue
		}
		flushNote(i.Note)
		if i.Line > 0 {
			fmt.Fprintf(w, "%s:%d: %s: %s%s\n", i.File, i.Line, i.Became, i.Text, mark)
		} else {
			fmt.Fprintf(w, "%s:\n", i.Became)
		}
	}
	flushNote("")
	_, err := fmt.Fprintf(w, "%s taken, %d changed, %d left; %d to accept\n", plural.Count(counts[report.Taken], "line"), counts[report.Changed], counts[report.Left], blocking)
	return err
}
