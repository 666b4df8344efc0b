package main

import (
	"os/exec"
	"strings"
	"testing"
)

func TestAskingForHelpIsNoError(t *testing.T) {
	if out, err := exec.Command("go", "run", ".", "--help").Output(); err != nil || !strings.Contains(string(out), "[--no-packages]") {
		t.Errorf("%q, %v", out, err)
	}
}
