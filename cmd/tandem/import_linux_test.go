package main

import (
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/certtest"
)

func TestAnImportWarnsOfAKeyThatCheckRefuses(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"site.pem": certtest.Issue(nil, "www").File(),
		"h.cfg":    "listen web\n bind :443 ssl crt site.pem ssl-min-ver TLSv1.3\n server a 10.0.0.1:80\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for mode, warns := range map[os.FileMode]bool{0o600: false, 0o644: true} {
		if err := os.Chmod("site.pem", mode); err != nil {
			t.Fatal(err)
		}
		var report strings.Builder
		cmd := newImport()
		cmd.SetOut(io.Discard)
		cmd.SetErr(&report)
		err := cmd.RunE(cmd, []string{"h.cfg"})
		if got := report.String(); err != nil || strings.Contains(got, "will refuse") != warns || !strings.Contains(got, "only TLS 1.3") {
			t.Errorf("mode %o: %v\n%s", mode, err, got)
		}
	}
}

func TestAnImportDoesNotWaitForANamedPipe(t *testing.T) {
	pipe := t.TempDir() + "/list"
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := readNamed(pipe); err == nil {
		t.Error("it was read")
	}
}
