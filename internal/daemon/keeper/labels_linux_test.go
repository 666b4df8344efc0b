package keeper

import (
	"fmt"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

func TestLabelsOrderOnlyAllowedNamesAndNotWithoutEnd(t *testing.T) {
	start := ipc.ProxyStart{Loops: 1}
	start.Frontends = []settings.Frontend{{}, {Labels: &settings.FrontendLabels{Hosts: []string{"*.example"}, Orders: true}}}
	start.Issued.Certificates = map[string]settings.Certificate{"www.example": {}}
	for i := range settings.MaxLabelNames - 1 {
		start.Issued.Certificates[fmt.Sprint("old", i, ".example")] = settings.Certificate{}
	}
	s, _ := supervised(t, new(config.Config), start)
	c := &certifier{cfg: ipc.Certify{Names: []string{"www.example"}, ForLabels: true}, proxies: s.Proxies}
	c.labelled = []string{"a.bank", "a.example", "b.example", "old1.example"}
	if got := fmt.Sprint(c.names()); got != "[a.example old1.example www.example]" {
		t.Error(got)
	}
}
