package control

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

func TestDeletedFilesAreNoticed(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "timeline.0"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if (&eventRecorder{files: []*os.File{f}}).deleted() {
		t.Error("a file that is there counts as deleted")
	}
	if err := os.Remove(f.Name()); err != nil {
		t.Fatal(err)
	}
	if !(&eventRecorder{files: []*os.File{f}}).deleted() || new(eventRecorder).deleted() {
		t.Error("a deleted file is not noticed, or one where there are none")
	}
}

// People who may see the page may not know the header values that rules require.
func TestThePageExplainsARouteWithoutTheValuesOfHeaders(t *testing.T) {
	var routes settings.Routes
	if err := json.Unmarshal([]byte(`{"Frontend": "http", "Listen": ":80", "Pool": "web", "Rules": [
		{"name": "exact", "header": [["X-Token", "s3cret"]], "pool": "admin"},
		{"name": "pattern", "header_regex": [["X-Key", "^s3cret"]], "pool": "admin"},
		{"name": "any", "header": [["X-Debug", ""]], "pool": "admin"}]}`), &routes); err != nil {
		t.Fatal(err)
	}
	p := &Process{pools: &poolSet{labels: newLabelSet(nil)}}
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
