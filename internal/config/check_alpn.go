package config

import (
	"fmt"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// alpn checks the protocols that a frontend offers in the TLS handshake.
func (c *frontendChecker) alpn(f *settings.Frontend) {
	names := c.raw.TLS.listOf(&c.raw.TLS.ALPN)
	if names.Set && !names.Bad && f.Mode == "http" {
		c.add(names.At, `alpn is for mode = "tcp"`, "leave it out: a frontend for HTTP offers the versions that it speaks")
	}
	for _, t := range names.V {
		if t.V == "" || len(t.V) > 255 || t.V == "acme-tls/1" || strings.ContainsAny(t.V, ", ") {
			c.add(t.At, fmt.Sprintf("%q cannot be offered as a protocol", t.V), `write each name by itself, as in ["h2", "http/1.1"]`)
		}
	}
}
