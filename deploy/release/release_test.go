package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestLinksLeadToWhereTheirTargetsAreInstalled(t *testing.T) {
	for text, want := range map[string]string{
		"[a](../../README.md#run-it)":      "[a](../README.md#run-it)",
		"[a](../../deploy/grafana)":        "[a](../examples/grafana)",
		`<img src="../../README.md">`:      `<img src="../README.md">`,
		"[a](../../Vagrantfile)":           "[a](" + repositoryURL + "/tree/abc/Vagrantfile)",
		"[a](#b) [c](https://example.com)": "[a](#b) [c](https://example.com)",
	} {
		files := []file{{source: "docs/recipes/a.md", path: docDir + "/recipes/a.md", data: []byte(text)}, {source: "README.md", path: docDir + "/README.md"}}
		if relink(files, "abc"); string(files[0].data) != want {
			t.Errorf("%s becomes %s, want %s", text, files[0].data, want)
		}
	}
}

func TestAVersionBeforeAReleaseSortsBeforeIt(t *testing.T) {
	r := release{Version: "1.2.4-0.20261130144954-c453f47aa001"}
	if got, want := r.packageVersion(), "1.2.4~0.20261130144954.c453f47aa001"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestTheDockerLabSharesTheBuildCache(t *testing.T) {
	script, err := os.ReadFile("../docker/build.sh")
	if err != nil {
		t.Fatal(err)
	}
	// The stand-in for go knows what $CACHED names, and ends the script at its build.
	const standIns = `docker() { echo amd64; }
go() {
	case "$*" in
	build*) echo "$*" && exit ;;
	*-trimpath*) kind=release ;;
	*) kind=demo ;;
	esac
	case $CACHED in *$kind*) echo false ;; *) echo true ;; esac
}
`
	flags := strings.TrimPrefix(goSettings[0], "GOFLAGS=") + " "
	for cached, want := range map[string]string{"": flags, "release": flags, "demo release": flags, "demo": ""} {
		build := exec.Command("sh", "-c", standIns+string(script))
		build.Env = append(os.Environ(), "CACHED="+cached)
		if out, err := build.CombinedOutput(); err != nil || !strings.Contains(string(out), "build -v "+want+"-ldflags") {
			t.Errorf("with %q in the cache, want the flags %q: %v\n%s", cached, want, err, out)
		}
	}
}
