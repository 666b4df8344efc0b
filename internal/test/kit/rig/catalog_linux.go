package rig

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
)

// Catalog answers like the documented API of Consul, for one service.
type Catalog struct {
	Mu      sync.Mutex // protects what follows
	Index   int
	States  map[string]string // of the instances, by their addresses
	Changed chan struct{}
}

func (c *Catalog) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	for r.FormValue("index") == fmt.Sprint(c.Index) {
		changed := c.Changed
		c.Mu.Unlock()
		select {
		case <-changed:
		case <-r.Context().Done():
		}
		c.Mu.Lock()
		if r.Context().Err() != nil {
			return
		}
	}
	var all []string
	for addr, state := range c.States {
		all = append(all, fmt.Sprintf(`{"Node": {"Address": %q}, "Service": {"Port": 3000, "Weights": {"Passing": 1, "Warning": 1}}, "Checks": [{"Status": %q}]}`, addr, state))
	}
	w.Header().Set("X-Consul-Index", fmt.Sprint(c.Index))
	fmt.Fprintf(w, "[%s]", strings.Join(all, ","))
}
