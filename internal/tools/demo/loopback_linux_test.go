package demo

import (
	"bytes"
	"encoding/json"
	"errors"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

var noLab = &lab.Problem{Cause: "namespaces are forbidden", Remedy: "allow them"}

func TestTheLoopbackDemoFailsOverAndSaysWhatItIsNot(t *testing.T) {
	testenv.ForCI(t)
	testenv.StartsTandem(t)
	exe := filepath.Join(t.TempDir(), "tandem")
	if err := testenv.Tandem(exe); err != nil {
		t.Fatal(err)
	}
	var out, progress bytes.Buffer
	err := RunOnLoopback(t.Context(), Options{JSON: true, Exe: exe}, noLab, &out, &progress)
	t.Log(progress.String())
	var small LoopbackReport
	var full Report
	if err := errors.Join(err, json.Unmarshal(out.Bytes(), &small), json.Unmarshal(out.Bytes(), &full)); err != nil {
		t.Fatal(err)
	}
	f := small.Loopback
	if !isBalancer(f.ActiveBefore) || !isBalancer(f.ActiveAfter) || f.ActiveBefore == f.ActiveAfter || f.Requests <= f.Failed {
		t.Errorf("got %+v, want good answers from the other balancer", f)
	}
	if full.OK {
		t.Errorf("%s passes for a result of the full demo", &out)
	}
	for _, part := range []string{"no address moves by netlink or ARP", noLab.Cause, noLab.Remedy} {
		if !strings.Contains(progress.String(), part) {
			t.Errorf("nothing says %q", part)
		}
	}
}

func TestTheLoopbackDemoFailsIfAProcessEnds(t *testing.T) {
	exe, err := exec.LookPath("false")
	if err != nil {
		testenv.Missing(t, "false: apt-get install coreutils")
	}
	var out bytes.Buffer
	err = RunOnLoopback(t.Context(), Options{Exe: exe}, noLab, &out, &out)
	if err == nil || !strings.Contains(err.Error(), "ended unexpectedly") {
		t.Errorf("got %v, want the process that has ended:\n%s", err, &out)
	}
}
