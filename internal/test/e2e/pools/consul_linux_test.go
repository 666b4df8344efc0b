package pools

import (
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func set(c *rig.Catalog, states map[string]string) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.States = states
	c.Index++
	close(c.Changed)
	c.Changed = make(chan struct{})
}

// Instances come and go as Consul reports, and stay while Consul does not answer.
func TestAPoolFollowsAConsulCatalog(t *testing.T) {
	s := rig.NewSite(t)
	one, two := "192.168.42.21", "192.168.42.22"
	c := &rig.Catalog{Index: 1, States: map[string]string{one: "passing", two: "critical"}, Changed: make(chan struct{})}
	l, err := s.Hosts["web3"].Listen("tcp", netip.MustParseAddrPort("192.168.42.23:8500"))
	s.Must(err)
	server := &http.Server{Handler: c}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	for _, app := range []string{"web1", "web2"} {
		s.Start(app, "webapp", "--listen", ":3000", "--name", app)
	}
	s.Conf = rig.PairConf("") + "backends = [\"consul:web\"]\n[consul]\naddress = \"http://192.168.42.23:8500\"\n"
	s.StartLB("lb1", "lb2")
	s.UntilOwnedBy("")
	s.UntilServedBy("web1")
	set(c, map[string]string{one: "passing", two: "warning"})
	s.UntilServedBy("web1", "web2")
	set(c, map[string]string{one: "critical", two: "passing"})
	s.UntilServedBy("web2")
	s.Must(server.Close())
	s.Until("the silence is told", func() (bool, string) {
		var st struct{ Consul struct{ Error string } }
		err := s.GetJSON("lb1", "/v1/status", &st)
		return strings.Contains(st.Consul.Error, "does not answer"), fmt.Sprintf("%+v, %v", st, err)
	})
	s.UntilServedBy("web2")
}
