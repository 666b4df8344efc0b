package keeper

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

func TestABookThatCannotBeReadStaysAsItIs(t *testing.T) {
	issued := settings.Issued{Certificates: map[string]settings.Certificate{"www.example.com": {}}}
	s, _ := supervised(t, new(config.Config), ipc.ProxyStart{Loops: 1, Issued: issued})
	c := &certifier{node: new(node), proxies: s.Proxies, store: []byte("a later version")}
	c.handleStore(&ipc.StoreCerts{States: []status.Certificate{{Names: []string{"www.example.com"}}}})
	if string(c.store) != "a later version" || c.writing || len(c.proxies.Settings().Issued.Certificates) != 1 || len(c.states) != 1 || !c.changed {
		t.Errorf("book %s, being written: %v, in use %v, states %v", c.store, c.writing, c.proxies.Settings().Issued, c.states)
	}
}
