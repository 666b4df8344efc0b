package config

import (
	"fmt"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// protocol demands the key protocol in the modes that the host's firewall does not filter, and refuses it in those that
// have only one. "both" is left out of the settings, so that the file has the same digest in the last release.
func (c *frontendChecker) protocol(f *settings.Frontend) {
	given := c.raw.leafOf(&c.raw.Protocol)
	if f.Forwards() && !given.Set {
		c.slip(c.raw.Mode.At,
			fmt.Sprintf("mode %q needs protocol: it would open the port for TCP and UDP, past this host's firewall", f.Mode),
			`add protocol = "tcp", "udp" or "both"`)
	}
	if f.Protocol == "both" {
		f.Protocol = ""
	} else if !f.Forwards() {
		why := fmt.Sprintf(`applies only to the modes "nat" and "forward", but the mode is %q`, f.Mode)
		c.noEffect(why, "leave it out", given)
	}
}
