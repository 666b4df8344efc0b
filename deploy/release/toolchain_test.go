package main

import (
	"strings"
	"testing"
)

func TestAnotherGoThanTheTestedOneGetsAWarning(t *testing.T) {
	for building, want := range map[string]string{
		"go1.26.0":            "lacks the security fixes of go1.26.8;",
		"go1.26.8":            "",
		"go1.26.8 X:nodwarf5": "",
		"go1.26.10":           "",
		"go1.27.3":            "not with go1.27.3",
	} {
		got := toolchainWarning("go 1.26.0\r\n\r\ntoolchain go1.26.8\r\n\r\nrequire ()\r\n", building)
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("built with %s: the warning is %q, want %q", building, got, want)
		}
	}
}
