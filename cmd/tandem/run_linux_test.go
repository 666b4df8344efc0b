package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A balancer started by root gives up the right to read other users' files, so 'check' must not use that right either.
func TestCheckReadsKeysWithTheRightsOfABalancer(t *testing.T) {
	dir := t.TempDir()
	file, key := filepath.Join(dir, "tandem.toml"), filepath.Join(dir, "balancer.key")
	text := fmt.Sprintf("[cluster]\nbalancer_key_file = %q\n[[vip]]\naddress = \"192.168.42.42\"\n[[frontend]]\nlisten = \":80\"\npool = \"web\"\n[pool.web]\n", key)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if code, shown := ran("keygen", key); code != exitDone {
		t.Fatal(shown)
	}
	if code, shown := ran("check", file); code != exitDone {
		t.Fatalf("of root's own key it says %s", shown)
	}
	if os.Geteuid() != 0 {
		return // other users have no such right
	}
	for _, foreign := range []struct{ path, at string }{{key, "tandem.toml:2"}, {file, file}, {dir, file}} {
		if err := errors.Join(os.Chmod(foreign.path, 0o700), os.Chown(foreign.path, 1000, 1000)); err != nil {
			t.Fatal(err)
		}
		code, shown := ran("check", file)
		for _, want := range []string{foreign.at, "permission denied", "chown root " + foreign.path + "\n"} {
			if code != exitFailed || !strings.Contains(shown, want) {
				t.Errorf("exit code %d, want %q in\n%s", code, want, shown)
			}
		}
		if strings.Contains(shown, "run this as root") {
			t.Errorf("root is told to be root:\n%s", shown)
		}
	}
}

// ran runs a command line in this process.
func ran(args ...string) (code int, shown string) {
	var b strings.Builder
	code = execute(args, &b, &b)
	return code, b.String()
}

// If systemd starts the program, each log line gets a priority for the journal. Elsewhere lines stay unchanged.
func TestTheJournalLearnsHowImportantALineIs(t *testing.T) {
	for _, in := range []struct {
		journal bool
		want    string
	}{{true, `^<6>time=\S+ level=INFO .*\n(<[346]>time=.*\n)*<4>time=\S+ level=WARN `}, {false, `^time=\S+ level=INFO `}} {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		var st syscall.Stat_t
		if err := syscall.Fstat(int(w.Fd()), &st); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command("tandem", "agent", "--pool", "web", "--port", "1", "--join", "127.0.0.1:1", "--gossip", "127.0.0.1:0", "--restart", "never", "--", "false")
		cmd.Stderr = w
		if cmd.Env = append(os.Environ(), "JOURNAL_STREAM=1:1"); in.journal {
			cmd.Env = append(os.Environ(), fmt.Sprintf("JOURNAL_STREAM=%d:%d", st.Dev, st.Ino))
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		w.Close()
		b, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		cmd.Wait() // the error is only the app's exit code
		if !regexp.MustCompile(in.want).Match(b) {
			t.Errorf("want %s in\n%s", in.want, b)
		}
	}
}

func TestTheJournalLearnsWhyAProcessEnded(t *testing.T) {
	var b strings.Builder
	text := "tandem: control: no address\nIs the network up?\n"
	if n, err := (journal{&b}).Write([]byte(text)); n != len(text) || err != nil {
		t.Errorf("Write took %d of %d bytes: %v", n, len(text), err)
	}
	if want := "<3>tandem: control: no address\n<3>Is the network up?\n"; b.String() != want {
		t.Errorf("the journal got %q, want %q", b.String(), want)
	}
}

// As in "nohup tandem agent … | logger": neither the death of logger nor the end of the terminal may end the apps.
func TestAnAgentOutlivesTheReaderOfItsOutputAndItsTerminal(t *testing.T) {
	t.Parallel()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "pids")
	agent := []string{
		"tandem", "agent", "--pool", "web", "--port", "1", "--join", "127.0.0.1:1", "--gossip", "127.0.0.1:0",
		"--", "sh", "-c", `while :; do echo $$ >> "$0"; echo to a dead reader; echo to another >&2; sleep 0.01; done`, file,
	}
	cmd := exec.Command("sh", append([]string{"-c", `trap "" HUP; exec "$@"`, "sh"}, agent...)...)
	cmd.Stdout, cmd.Stderr = w, w
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	w.Close()
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	defer cmd.Process.Kill()
	pids := func() []string {
		b, _ := os.ReadFile(file)
		return strings.Fields(string(b))
	}
	untilWritten := func(n int) {
		testenv.Until(t, fmt.Sprintf("the app has written %d lines", n), func() bool {
			if len(ended) > 0 {
				t.Fatalf("the agent has ended: %v", <-ended)
			}
			return len(pids()) >= n
		})
	}
	untilWritten(1)
	r.Close()
	untilWritten(len(pids()) + 50)
	cmd.Process.Signal(syscall.SIGHUP)
	untilWritten(len(pids()) + 50)
	if all := pids(); all[0] != all[len(all)-1] {
		t.Error("the app was started again")
	}
	cmd.Process.Signal(syscall.SIGTERM)
	if err := <-ended; err != nil {
		t.Errorf("the agent ends with %v", err)
	}
}
