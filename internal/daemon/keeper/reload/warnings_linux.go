package reload

import (
	"cmp"
	"fmt"
	"log/slog"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/mount"
	"github.com/tandem-lb/tandem/internal/sys/program"
)

// shownWarnings bounds the warnings in the result of a reload.
const shownWarnings = 5

// withWarnings appends a line for each warning to the result of a reload. It does not quote the file, which may
// have secrets.
func withWarnings(message string, warnings config.Errors) string {
	for i, w := range warnings {
		if i == shownWarnings {
			return message + "\nwarning: there are more; 'tandem check FILE' shows them"
		}
		at := w.File
		if w.Line > 0 {
			at += fmt.Sprintf(":%d", w.Line)
		}
		message += fmt.Sprintf("\nwarning: %s: %s", at, w.Msg)
	}
	return message
}

// withRefusals appends the first reasons for which clients would refuse the new certificates.
func withRefusals(message string, refusals []string) string {
	for _, why := range refusals[:min(len(refusals), shownWarnings)] {
		message += "\nwarning: " + why
	}
	return message
}

func notLoaded(e status.Edit) string { return "the edit of " + e.Path + " is not loaded: " + e.Why }

// LogWarnings logs the warnings about a configuration that is about to take effect.
func LogWarnings(log *slog.Logger, c *config.Config) {
	for _, w := range c.Warnings {
		log.Warn(w.Msg, "file", w.File, "line", w.Line, "remedy", w.Remedy)
	}
	for _, e := range c.Ignored {
		log.Warn("an edit on disk is not loaded", "file", e.Path, "why", cmp.Or(e.Why, "the balancer has restarted by itself"))
	}
	if table := c.Misnamed(); table != "" {
		log.Warn("a [node] table is not used, since this balancer has another name", "table", table, "node", c.Node.Name)
	}
}

const (
	replacedOnHost = "the file is mounted by itself and was replaced on the host, so the balancer still sees the old one"
	mountTheFolder = "restart the container, and mount the file's folder in future"
)

// hostWarnings returns the programs of a configuration that cannot be run here, and its files that are out of date here.
func hostWarnings(file string, c *config.Config) (all config.Errors) {
	for _, path := range append([]string{file}, c.Files...) {
		if mount.Of(path) == mount.Replaced {
			all = append(all, &config.Error{File: path, Msg: replacedOnHost, Remedy: mountTheFolder})
		}
	}
	for _, name := range c.Programs() {
		if err := program.Check(name); err != nil {
			all = append(all, &config.Error{File: file, Msg: fmt.Sprintf("the program %s cannot be run here: %v", name, err)})
		}
	}
	return all
}

// unchanged is the answer to a reload that has found no change.
func unchanged(file mount.State) string {
	const message = "the file says what is in effect already"
	if file == mount.Single { // an editor may have kept the old file as a backup
		return message + "\nIt is mounted by itself. If you have changed it, " + mountTheFolder + "."
	}
	return message
}
