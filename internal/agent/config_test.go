package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
)

func TestACommandThatCannotBeRunSaysWhatToDo(t *testing.T) {
	script := filepath.Join(t.TempDir(), "my app.sh")
	if err := os.WriteFile(script, []byte("#!/bin/sh\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for want, command := range map[string][]string{
		"chmod +x":                {script},
		"by env in the file":      {"PORT=3000", "node", "server.js"},
		`["no-such" "server.js"]`: {"no-such server.js"},
		"Is the path right?":      {"/no/such/program", "a b"},
	} {
		cfg := Config{
			Processes: []config.Process{{Name: "app", Command: command}},
		}
		if err := cfg.complete(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", command, err, want)
		}
	}
}
