package api

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/tandem-lb/tandem/internal/sys/textfile"
)

// howToStart is the remedy if no balancer listens at a socket. It depends on how the host, whose files are below root, is
// set up.
func howToStart(socket, root string) string {
	const balancer, agent = "/etc/tandem/tandem.toml", "/etc/tandem/agent.toml"
	exists := func(path string) bool {
		_, err := os.Stat(filepath.Join(root, path))
		return err == nil
	}
	configured := func(path string) bool { return textfile.MayHaveSettings(filepath.Join(root, path)) }
	units := []string{"/etc/systemd/system/tandem.service", "/lib/systemd/system/tandem.service"}
	hasService := exists("/run/systemd/system") && slices.ContainsFunc(units, exists)
	const orSocket = ", or name its socket with --socket"
	switch {
	case socket != DefaultSocket:
		return "start the balancer" + orSocket
	case configured(balancer) && hasService:
		return "start it with 'sudo systemctl start tandem'" + orSocket
	case configured(balancer) && exists("/run/systemd/system"):
		return "install its unit with 'sudo tandem init --invite --wait 0', and start it with 'sudo systemctl enable --now tandem'" + orSocket
	case configured(balancer):
		return "start it with 'sudo tandem lb --config " + balancer + "'" + orSocket
	case configured(agent):
		return "this host is set up for an agent, so run the command on a balancer"
	}
	return "run the command on a balancer" + orSocket + "; 'tandem help init' says how to set one up"
}
