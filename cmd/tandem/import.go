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

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/sys/netlist"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/sys/program"
	"github.com/tandem-lb/tandem/internal/tools/compare"
	"github.com/tandem-lb/tandem/internal/tools/display"
	"github.com/tandem-lb/tandem/internal/tools/importer"
)

// maxImport limits a file to import, in bytes.
const maxImport = 1 << 20

func newImport() *cobra.Command {
	var (
		node                    string
		asJSON, all, comparison bool
		accepted                []string
	)
	cmd := &cobra.Command{
		Use:     "import FILE…",
		Short:   "turn haproxy.cfg and keepalived.conf into a configuration",
		GroupID: groupSetup,
		Args:    cobra.MinimumNArgs(1),
		Long: `Read haproxy.cfg, keepalived.conf or both, and write a Tandem configuration that does the
same to standard output. It always passes 'tandem check'. The report on standard error says
what became of each line: "changed" lines now mean something slightly different, and "left"
lines have no counterpart. --all also lists the lines that were converted.

--compare tests the result, if haproxy is installed: it starts HAProxy with the old file and
Tandem with the new one, in namespaces with a mock in place of each server. It sends both the
same requests, shows where clients or servers see a difference, and lists what it could not
ask. It needs no root, but must be able to read the certificates.

Variables in the files come from the environment of this command, so run it with that of the
service (systemd: EnvironmentFile). Relative names of certificates and other files are looked
up beside the file that names them.

The exit code is 1 if anything is left out of either file, unless it is known to be harmless,
as tuning is. When you have dealt with such a line, accept it by --accept FILE:LINE.
Then make the key files: tandem keygen.`,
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
			var sources []importer.Source
			for _, name := range args {
				data, err := readBounded(name, maxImport)
				if err != nil {
					return err
				}
				sources = append(sources, importer.Source{Name: name, Data: data})
			}
			here, err := os.Getwd()
			if err != nil {
				return err
			}
			o := importer.Options{
				Node: node, Glob: filepath.Glob, Getenv: os.LookupEnv, Dir: here, Replaceable: program.Replaceable,
				ReadFile: func(name string) ([]byte, error) { return readBounded(name, netlist.MaxBytes) },
			}
			r, err := importer.Import(sources, o)
			if err != nil {
				return err
			}
			if asJSON {
				err = display.JSON(cmd.OutOrStdout(), r)
			} else if _, err = io.WriteString(cmd.OutOrStdout(), r.TOML); err == nil {
				err = printImport(cmd.ErrOrStderr(), r.Report, all)
			}
			if err == nil && comparison {
				err = compared(cmd, compare.Options{Sources: sources, Import: o, TOML: r.TOML})
			}
			if err != nil {
				return err
			}
			return checkAccepted(r.Report, accepted)
		},
	}
	f := cmd.Flags()
	f.StringVar(&node, "node", "", "name of the balancer that keepalived.conf is from, for its priority")
	f.BoolVar(&asJSON, "json", false, "print configuration and report as JSON")
	f.BoolVar(&all, "all", false, "report what was taken, too")
	f.BoolVar(&comparison, "compare", false, "ask HAProxy and Tandem the same requests, and show what differs")
	f.StringArrayVar(&accepted, "accept", nil, "a line, as FILE:LINE, whose loss you agree to")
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

// checkAccepted returns an error if the new configuration lacks something important of its sources. So a script does
// not use it by accident.
func checkAccepted(report []importer.Item, accepted []string) error {
	var open, unserved, lost []string
	for _, i := range report {
		switch at := fmt.Sprintf("%s:%d", i.File, i.Line); {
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
		errs = append(errs, fmt.Errorf("the new configuration lets in more than %s did: see the report, add allow, deny or rules to the frontend, then import again with --accept %s", strings.Join(open, ", "), open[0]))
	}
	if len(unserved) > 0 {
		errs = append(errs, fmt.Errorf("the new configuration does not serve what %s served: see the report, add what is missing, then import again with --accept %s", strings.Join(unserved, ", "), unserved[0]))
	}
	if len(lost) > 0 {
		errs = append(errs, fmt.Errorf("the new configuration does not do what %s did, which may let in more or hide a failure: see the report, add what you need, then import again with --accept %s", strings.Join(lost, ", "), lost[0]))
	}
	return errors.Join(errs...)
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

func printImport(w io.Writer, report []importer.Item, all bool) error {
	counts := map[string]int{}
	note := "" // consecutive lines with the same note share it
	flushNote := func(next string) {
		if note != "" && next != note {
			fmt.Fprintf(w, "    %s\n", note)
		}
		note = next
	}
	for _, i := range report {
		counts[i.Became]++
		if i.Became == importer.Taken && !all {
			continue
		}
		flushNote(i.Note)
		if i.Line > 0 {
			fmt.Fprintf(w, "%s:%d: %s: %s\n", i.File, i.Line, i.Became, i.Text)
		} else {
			fmt.Fprintf(w, "%s:\n", i.Became)
		}
	}
	flushNote("")
	_, err := fmt.Fprintf(w, "%s taken, %d changed, %d left\n", plural.Count(counts[importer.Taken], "line"), counts[importer.Changed], counts[importer.Left])
	return err
}
