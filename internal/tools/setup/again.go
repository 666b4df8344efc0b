package setup

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// checkUnused makes sure that there is no configuration of a balancer yet, and none of these keys. Its error names all
// that is in the way.
func (s *Setup) checkUnused(ctx context.Context, keys ...string) error {
	configured, err := s.hasSettings(configName)
	if err != nil {
		return err
	}
	var found []string
	if configured {
		found = append(found, s.path(configName))
	}
	for _, name := range keys {
		if exists(s.path(name)) {
			found = append(found, s.path(name))
		}
	}
	if len(found) == 0 {
		return nil
	}
	refusal := found[0] + " already exists, and stays as it is"
	if configured {
		refusal += "; 'tandem init --invite' gives it to another balancer"
		refusal += "\nif it comes from a backup, 'sudo tandem init --invite --wait 0" + s.dirFlag() + "' sets up the service for it"
	}
	running := s.isInUse(ctx)
	if running {
		refusal += "\na balancer runs with it: to change a setting, even the VIP, edit " + configName +
			" and run 'sudo tandem apply'"
	}
	return fmt.Errorf("%s\nto give up this setup and start over, do this and repeat the command:\n  %s",
		refusal, s.howToStartOver(running, found))
}

// howToStartOver returns the commands that remove these files, and the history from which they could come back.
func (s *Setup) howToStartOver(running bool, files []string) string {
	if history := config.AppliedDir(s.path(configName)); exists(history) {
		files = append(files, history)
	}
	var steps []string
	if running {
		steps = append(steps,
			"sudo systemctl stop tandem    # on every balancer, or the old settings come back; no client is served then")
	}
	if len(files) > 0 {
		remove := "sudo rm -r"
		for _, file := range files {
			remove += " " + phrase.ForShell(file)
		}
		steps = append(steps, remove)
	}
	return strings.Join(steps, "\n  ")
}

// isInUse reports whether a balancer on this host runs with the configuration in s.Dir, even if that has been removed.
func (s *Setup) isInUse(ctx context.Context) bool {
	socket := s.Socket
	if cfg, err := config.Load(s.path(configName)); err == nil {
		socket = cfg.Control.Socket
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	st, err := api.NewClient(socket).Status(ctx)
	return err == nil && st.Config.File != nil && st.Config.File.Path == config.Resolve(s.path(configName), configName)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
