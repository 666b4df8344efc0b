package main

import (
	"os/exec"
	"strings"
	"testing"
)

func TestAskingForHelpIsNoError(t *testing.T) {
	for command, flag := range map[string]string{"../release.sh --help": "[--no-deb]", "../release.sh --no-deb -h": "[--no-deb]", "go run . --help": "[--no-packages]"} {
		words := strings.Fields(command)
		if out, err := exec.Command(words[0], words[1:]...).Output(); err != nil || !strings.Contains(string(out), flag) {
			t.Errorf("%s: %q, %v", command, out, err)
		}
	}
}
