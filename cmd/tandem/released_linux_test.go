package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tandem-lb/tandem/internal/admin/api/trace"
	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/web"
	"github.com/tandem-lb/tandem/internal/daemon/acme"
	"github.com/tandem-lb/tandem/internal/test/pinned"
	"github.com/tandem-lb/tandem/internal/tools/display"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
	"github.com/tandem-lb/tandem/internal/tools/importer"
	"github.com/tandem-lb/tandem/internal/tools/rehearse"
)

// commandLines lists each command, and each flag with its letter, type and default.
func commandLines() (lines []string) {
	eachCommand(newRoot(), func(c *cobra.Command) {
		lines = append(lines, c.CommandPath())
		c.Flags().VisitAll(func(f *pflag.Flag) {
			kind := strings.TrimPrefix(f.Value.Type(), "*slog.Level") // the pflag of the release had no name for this type
			lines = append(lines, fmt.Sprintf("%s --%s %q %s %q %q", c.CommandPath(), f.Name, f.Shorthand, kind, f.DefValue, f.NoOptDefVal))
		})
	})
	return lines
}

func TestReleasedCommandsAndFlagsAreStillThere(t *testing.T) {
	t.Setenv("TANDEM_SOCKET", "")
	pinned.Lines(t, "testdata/%s-commands.txt", commandLines())
	if got := []int{exitDone, exitFailed, exitUsage, exitUnreachable}; !slices.Equal(got, []int{0, 1, 2, 3}) {
		t.Errorf("the exit codes are %v", got)
	}
}

// The types of the control socket are pinned in package control.
func TestReleasedJSONOfCommandsIsWrittenAsBefore(t *testing.T) {
	pinned.JSON(t, "testdata/%s.json", map[string]any{
		"backends": display.BackendList{}, "doctor": doctor.Finding{}, "import": importer.Result{}, "logs": display.LogLine{},
		"members --watch": display.MemberChange{}, "rehearse": rehearse.Report{}, "reload --node all": nodeReload{}, "route": trace.Result{},
		"version": build{}, "apply": applyOutput{}, "history": historyOutput{},
		"page: trouble": diagnose.Trouble{}, "page: command": web.Command{}, "certificates": acme.CertStore{},
	})
}
