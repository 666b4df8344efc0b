package reload

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/readiness"
)

// labels adds the hosts for which a frontend takes routes from labels.
func (b *serviceBuilder) labels(f *settings.Frontend, group string, at netip.AddrPort) {
	if f.Labels == nil {
		return
	}
	key := func(host string) string { return fmt.Sprint("labels ", at.Port(), " ", host) }
	for _, host := range f.Labels.Hosts {
		_, parent, _ := strings.Cut(host, ".")
		b.add(readiness.Need{
			Level: readiness.LevelPool, Group: group, Within: portKey("tcp", at), AnyOf: []string{key(host), key("*." + parent), key("*")},
			Missing: fmt.Sprintf("takes no routes from labels for %s on %s", host, f.Listen),
		})
	}
}
