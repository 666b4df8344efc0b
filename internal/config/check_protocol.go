package config

import (
	"fmt"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// protocol refuses the key protocol in the modes that have only one. The default is left out of the settings, so that a
// file without the key has the same digest in the last release.
func (c *frontendChecker) protocol(f *settings.Frontend) {
	if f.Protocol == "both" {
		f.Protocol = ""
	} else if !f.Forwards() {
		why := fmt.Sprintf(`applies only to the modes "nat" and "forward", but the mode is %q`, f.Mode)
		c.noEffect(why, "leave it out", c.raw.leafOf(&c.raw.Protocol))
	}
}
