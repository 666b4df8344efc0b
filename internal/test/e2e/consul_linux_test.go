package e2e

import (
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
)

// catalog answers like the documented API of Consul, for one service.
type catalog struct {
	mu      sync.Mutex // protects what follows
	index   int
	states  map[string]string // of the instances, by their addresses
	changed chan struct{}
}

func (c *catalog) set(states map[string]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.states = states
	c.index++
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *catalog) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for r.FormValue("index") == fmt.Sprint(c.index) {
		changed := c.changed
		c.mu.Unlock()
		select {
		case <-changed:
		case <-r.Context().Done():
		}
		c.mu.Lock()
		if r.Context().Err() != nil {
			return
		}
	}
	var all []string
	for addr, state := range c.states {
		all = append(all, fmt.Sprintf(`{"Node": {"Address": %q}, "Service": {"Port": 3000, "Weights": {"Passing": 1, "Warning": 1}}, "Checks": [{"Status": %q}]}`, addr, state))
	}
	w.Header().Set("X-Consul-Index", fmt.Sprint(c.index))
	fmt.Fprintf(w, "[%s]", strings.Join(all, ","))
}

// Instances come and go as Consul reports, and stay while Consul does not answer.
func TestAPoolFollowsAConsulCatalog(t *testing.T) {
	s := newSite(t)
	one, two := "192.168.42.21", "192.168.42.22"
	c := &catalog{index: 1, states: map[string]string{one: "passing", two: "critical"}, changed: make(chan struct{})}
	l, err := s.hosts["web3"].Listen("tcp", netip.MustParseAddrPort("192.168.42.23:8500"))
	s.must(err)
	server := &http.Server{Handler: c}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	for _, app := range []string{"web1", "web2"} {
		s.start(app, "webapp", "--listen", ":3000", "--name", app)
	}
	s.conf = pairConf("") + "backends = [\"consul:web\"]\n[consul]\naddress = \"http://192.168.42.23:8500\"\n"
	s.startLB("lb1", "lb2")
	s.untilOwnedBy("")
	s.untilServedBy("web1")
	c.set(map[string]string{one: "passing", two: "warning"})
	s.untilServedBy("web1", "web2")
	c.set(map[string]string{one: "critical", two: "passing"})
	s.untilServedBy("web2")
	s.must(server.Close())
	s.until("the silence is told", func() (bool, string) {
		var st struct{ Consul struct{ Error string } }
		err := s.getJSON("lb1", "/v1/status", &st)
		return strings.Contains(st.Consul.Error, "does not answer"), fmt.Sprintf("%+v, %v", st, err)
	})
	s.untilServedBy("web2")
}
