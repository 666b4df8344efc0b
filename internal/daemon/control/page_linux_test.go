package control

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/control/labels"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// People who may see the page may not know the header values that rules require.
func TestThePageExplainsARouteWithoutTheValuesOfHeaders(t *testing.T) {
	var routes settings.Routes
	if err := json.Unmarshal([]byte(`{"Frontend": "http", "Listen": ":80", "Pool": "web", "Rules": [
		{"name": "exact", "header": [["X-Token", "s3cret"]], "pool": "admin"},
		{"name": "pattern", "header_regex": [["X-Key", "^s3cret"]], "pool": "admin"},
		{"name": "any", "header": [["X-Debug", ""]], "pool": "admin"}]}`), &routes); err != nil {
		t.Fatal(err)
	}
	p := &Process{pools: &poolSet{labels: labels.New(nil, failedGrace)}}
	p.config.Store(&ipc.ControlStart{Routes: []settings.Routes{routes}})
	b, err := p.trace("http://example.com/", "GET")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"the header X-Token does not fit", "the header X-Key does not fit", "there is no header X-Debug"} {
		if !strings.Contains(string(b), want) {
			t.Errorf("%s does not contain %q", b, want)
		}
	}
	if strings.Contains(string(b), "s3cret") {
		t.Errorf("%s tells the value of a header", b)
	}
}
