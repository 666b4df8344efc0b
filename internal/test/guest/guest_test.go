package main

import (
	"io"
	"os/exec"
	"strings"
	"testing"
)

func TestOnlyAGuestThatSaysSoHasPassed(t *testing.T) {
	for console, want := range map[string]error{
		"ok   ./vip\r\nguest: passed\r\nreboot: Restarting system\r\n": nil,
		"FAIL ./vip\r\nguest: failed\r\n":                              errFailed,
		"ok   ./vip\r\nKernel panic":                                   errNoResult,
		"":                                                             errNoResult,
	} {
		if got := follow(strings.NewReader(console), io.Discard); got != want {
			t.Errorf("%q: %v, want %v", console, got, want)
		}
	}
}

func TestFlagsReachTheTestsAsTheyWereTyped(t *testing.T) {
	const typed = `-test.run=Matrix$/(a|b) 'c' "$d" \`
	if got, err := output(exec.Command("sh", "-c", quote("printf", "%s", typed))); got != typed || err != nil {
		t.Errorf("%q, %v", got, err)
	}
}
