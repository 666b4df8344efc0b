package agent

import (
	"log/slog"

	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// DefaultStateDir is the StateDirectory of the agent's systemd unit.
const DefaultStateDir = "/var/lib/tandem-agent"

// FindStateDir returns the directory that the environment names, or else the default one; "" if nothing can be stored.
// Several agents may share the default one, since its files are named after their members, seeds and engines.
func FindStateDir(byDefault string, log *slog.Logger) string {
	if dir, set := statefile.NamedDir(); set {
		return dir
	}
	if err := statefile.OwnDir(byDefault); err != nil {
		log.Info("there is no state directory; "+statefile.DirVariable+" can name one", "err", err)
		return ""
	}
	return byDefault
}
