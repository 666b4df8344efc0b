package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// systemd must be able to read the units, and they must be removed afterwards.
func TestARehearsalIsRepeatedBySystemd(t *testing.T) {
	bin, units := t.TempDir(), t.TempDir()
	known := filepath.Join(bin, "told")
	if err := os.WriteFile(filepath.Join(bin, "systemctl"), []byte("#!/bin/sh\necho \"$@\" >> "+known+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	run := func(want int, args ...string) string {
		t.Helper()
		var out, errs bytes.Buffer
		if got := execute(append([]string{"rehearse", "--unit-dir", units}, args...), &out, &errs); got != want {
			t.Errorf("%q ended with %d, want %d: %s%s", args, got, want, &out, &errs)
		}
		return out.String() + errs.String()
	}
	run(exitDone, "--every", "30d", "--only", "switch,power", "--url", "http://www.example.com/100%")
	service, err := os.ReadFile(filepath.Join(units, "tandem-rehearse.service"))
	if err != nil {
		t.Fatal(err)
	}
	if want := `"rehearse" "--yes" "--socket" "/run/tandem/control.sock" "--only" "switch,power" "--url" "http://www.example.com/100%%"`; !strings.Contains(string(service), want) {
		t.Errorf("the service is\n%s\nwant %s", service, want)
	}
	timer, err := os.ReadFile(filepath.Join(units, timerName))
	if err != nil || strings.Contains(string(timer), "Persistent=") { // it would make up for a missed rehearsal at the next start, even at night
		t.Errorf("the timer is\n%s%v", timer, err)
	}
	t.Run("systemd reads each calendar", func(t *testing.T) {
		analyze, err := exec.LookPath("systemd-analyze")
		if err != nil {
			testenv.Missing(t, "systemd-analyze: apt-get install systemd")
		}
		for _, when := range calendar {
			if out, err := exec.Command(analyze, "calendar", when).CombinedOutput(); err != nil {
				t.Errorf("%s: %s", when, out)
			}
		}
	})
	if shown := run(exitUsage, "--every", "month"); !strings.Contains(shown, "30d") {
		t.Errorf("it says %q, and no length that is known", shown)
	}
	run(exitDone, "--every", "never")
	run(exitDone, "--every", "never")
	if left, _ := os.ReadDir(units); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
	calls, err := os.ReadFile(known)
	if want := "daemon-reload\nenable --now tandem-rehearse.timer\ndisable --now tandem-rehearse.timer\ndaemon-reload\n"; err != nil || string(calls) != want {
		t.Errorf("systemctl was told %q, %v; want %q", calls, err, want)
	}
}

func TestTheUnitOfARehearsalHasNoSecretAndNoForeignLine(t *testing.T) {
	bin, units := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "systemctl"), []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	every := func(args ...string) (int, string) {
		var out bytes.Buffer
		return execute(append([]string{"rehearse", "--unit-dir", units, "--every"}, args...), &out, &out), out.String()
	}
	for _, flag := range []string{"--url", "--socket"} {
		if code, out := every("7d", flag, "http://anna:s3cret@example.com/\nExecStartPre=/bin/false"); code != exitUsage || strings.Contains(out, "s3cret") {
			t.Errorf("a line feed in %s: exit code %d: %s", flag, code, out)
		}
	}
	for _, url := range []string{"http://anna:s3cret@example.com/", "http://example.com/?token=s3cret"} {
		if code, out := every("7d", "--url", url); code != exitDone {
			t.Fatal(out)
		}
		service, _ := os.ReadFile(filepath.Join(units, "tandem-rehearse.service"))
		file := filepath.Join(units, "tandem-rehearse.url")
		if bytes.Contains(service, []byte("s3cret")) || !bytes.Contains(service, []byte(`"--url-file" "`+file+`"`)) {
			t.Errorf("the service is\n%s", service)
		}
		kept, _ := os.ReadFile(file)
		if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 || strings.TrimSpace(string(kept)) != url {
			t.Errorf("%s has %q: %v, %v", file, kept, info, err)
		}
	}
	every("never")
	if left, _ := os.ReadDir(units); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
}
