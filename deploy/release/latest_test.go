package main

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

func TestOnlyEarlierBuildsAreRemovedFromLatest(t *testing.T) {
	for name, stays := range map[string]bool{
		"tandem.toml": true, "tandem_1.2.0_amd64.deb": true,
		"tandem_arm64.deb": false, "tandem.aarch64.rpm": false, "tandem_linux_arm64": false,
	} {
		out := t.TempDir()
		file := filepath.Join(out, "latest", name)
		err := errors.Join(os.Mkdir(filepath.Dir(file), 0o755), os.WriteFile(file, nil, 0o644))
		if err := errors.Join(err, new(release).linkLatest(out, nil)); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(file); (err == nil) != stays {
			t.Errorf("%s: %v, want it to stay: %v", name, err, stays)
		}
	}
}

func TestTheManualInstallsTheLatestOfSeveralBuilds(t *testing.T) {
	page, err := os.ReadFile("../../docs/start/install.md")
	lines := regexp.MustCompile(`(?m)^    sudo .*dist/(\S+)`).FindAllStringSubmatch(string(page), -1)
	if len(lines) != 3 {
		t.Fatalf("the manual installs with %q, %v", lines, err)
	}
	out := t.TempDir()
	for _, version := range []string{"1.2.0+20261229.abc", "1.2.1-0.20261230-def", "1.2.0"} {
		r := &release{Version: version}
		files := r.paths("amd64", out)
		for _, file := range files {
			if err := os.WriteFile(file, []byte(version), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if err := r.linkLatest(out, files); err != nil {
			t.Fatal(err)
		}
		for _, line := range lines {
			found, _ := filepath.Glob(filepath.Join(out, line[1]))
			if len(found) != 1 {
				t.Fatalf("%s matches %v", line[1], found)
			}
			if got, err := os.ReadFile(found[0]); string(got) != version {
				t.Errorf("%s is %s, want %s: %v", line[1], got, version, err)
			}
		}
	}
}
