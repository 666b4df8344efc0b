package reload

import (
	"fmt"
	"log/slog"

	"github.com/tandem-lb/tandem/internal/config"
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
		message += fmt.Sprintf("\nwarning: %s:%d: %s", w.File, w.Line, w.Msg)
	}
	return message
}

// LogWarnings logs the warnings about a configuration that is about to take effect.
func LogWarnings(log *slog.Logger, c *config.Config) {
	for _, w := range c.Warnings {
		log.Warn(w.Msg, "file", w.File, "line", w.Line, "remedy", w.Remedy)
	}
	if table := c.Misnamed(); table != "" {
		log.Warn("a [node] table is not used, since this balancer has another name", "table", table, "node", c.Node.Name)
	}
}
