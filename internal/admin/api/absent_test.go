package api

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestTheWayToStartABalancerFitsTheHost(t *testing.T) {
	settings, comments := &fstest.MapFile{Data: []byte("[cluster]\n")}, &fstest.MapFile{Data: []byte("#[cluster]\n")}
	const balancer, agent, unit = "etc/tandem/tandem.toml", "etc/tandem/agent.toml", "lib/systemd/system/tandem.service"
	for want, files := range map[string]fstest.MapFS{
		"systemctl start tandem": {balancer: settings, unit: {}, "run/systemd/system": {}},
		"install its unit":       {balancer: settings, "run/systemd/system": {}},
		"tandem lb --config":     {balancer: settings, unit: {}},
		"set up for an agent":    {balancer: comments, agent: settings},
		"tandem help init":       {balancer: comments, agent: comments},
	} {
		root := t.TempDir()
		if err := os.CopyFS(root, files); err != nil {
			t.Fatal(err)
		}
		if got := howToStart(DefaultSocket, root); !strings.Contains(got, want) {
			t.Errorf("got %q, want it to say %q", got, want)
		}
	}
}
