package delivery

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestTheFailoverScriptRefusesAWrongStart(t *testing.T) {
	t.Parallel()
	need(t, "bash", "bash")
	for kind, want := range map[string]string{"podman": "Steps are stop, kill", "client": "not the lab's client"} {
		// The function stands in for ssh, so no request leaves this machine if the script goes on.
		_, err := command("../../../deploy/demo", nil, "bash", "-c", "ssh() { exit 1; }; export -f ssh; ./failover.sh "+kind)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("failover.sh %s: got %v, want %q", kind, err, want)
		}
	}
}

func TestTheLabWaitsForTheSiteOrShowsItsLogs(t *testing.T) {
	t.Parallel()
	need(t, "curl", "curl")
	for failures, serves := range map[int32]bool{0: true, 3: true, 1000: false} {
		var requests atomic.Int32
		site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if requests.Add(1) <= failures {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		}))
		_, err := command("", []string{"COMPOSE=echo"}, "sh", "-c", `PATH="$PWD/testdata/standins:$PATH" ../../../deploy/docker/await.sh `+site.URL)
		site.Close()
		switch {
		case serves && (err != nil || requests.Load() <= failures):
			t.Errorf("with %d failures, it ends after %d requests: %v", failures, requests.Load(), err)
		case !serves && !regexp.MustCompile(`(?s) logs .*does not serve`).MatchString(fmt.Sprint(err)):
			t.Errorf("got %v, want the logs and an error", err)
		}
	}
}

func TestTheFailoverScriptCountsAGapThatIsStillOpen(t *testing.T) {
	t.Parallel()
	need(t, "bash", "bash")
	const script = `eval "$(sed -n '/^measure() {/,/^}/p' failover.sh)"
logs=$1
printf '%s\n' '10 10 200' '10 10.1 200' '11 12 000' '14 15.1 000' '19 19.5 200' > "$logs/client"
measure $2`
	for lines, want := range map[string]string{"1 2": "100 0 2", "2 4": "5000 2 3", "3 5": "9400 2 3"} {
		got, err := command("../../../deploy/demo", nil, "bash", "-c", script, "bash", t.TempDir(), lines)
		if err != nil || strings.TrimSpace(got) != want {
			t.Errorf("lines %s: got %q (%v), want %q", lines, got, err, want)
		}
	}
}

func TestTheFailoverScriptUndoesItsFaultAndPrintsItsTableWhateverHappens(t *testing.T) {
	t.Parallel()
	need(t, "bash", "bash")
	const onlyThePause = "pause lb1\nunpause lb1\n"
	for _, c := range []struct {
		quirks, steps string
		code          int
		calls, table  string
	}{
		{"none", "pause kill", 0, onlyThePause + "kill lb2\nstart lb2\n", `pause +lb1 → lb2 +0 .*\nkill +lb2 → lb1 +0 `},
		{"third", "pause kill", 0, onlyThePause + "kill lb3\nstart lb3\n", `pause +lb1 → lb3 +0 .*\nkill +lb3 → lb2 +0 `},
		{"move-back", "pause kill", 0, onlyThePause + "kill lb1\nstart lb1\n", `pause +lb1 → lb2 → lb1 .*\nkill +lb1 → lb2 → lb1 `},
		{"busy no-takeover", "kill", 0, "kill lb1\nstart lb1\n", `This host was too busy to judge.*: kill \(97 %\)`},
		{"no-takeover", "kill", 0, "kill lb1\nstart lb1\n", `kill +lb1 +0 .*\n\nAn outage`},
		{"interrupt-fault", "pause kill", 130, onlyThePause, `pause +lb1 .*\nThe step pause was cut short`},
		{"interrupt-report", "pause kill", 130, onlyThePause, `pause +lb1 → lb2 .*\nThe step pause was cut short`},
		{"interrupt-report interrupt-undoing", "pause kill", 130, onlyThePause, `pause +lb1 → lb2 .*\nThe step pause was cut short`},
	} {
		t.Run(c.quirks, func(t *testing.T) {
			t.Parallel()
			out, calls, code := failOverStandIns(t, c.quirks, c.steps)
			if code != c.code || calls != c.calls || !regexp.MustCompile(`(?m)^`+c.table).MatchString(out) {
				t.Errorf("got exit code %d after %q, want %d after %q, and a table with %s:\n%s", code, calls, c.code, c.calls, c.table, out)
			}
		})
	}
}

// failOverStandIns runs the script with the programs of testdata/standins, in a process group of its own, as a terminal does.
func failOverStandIns(t *testing.T, quirks, steps string) (out, calls string, code int) {
	t.Helper()
	testenv.Watch(t, "../../../deploy", "testdata")
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	// A shell cannot trap a signal that is ignored at its start, as SIGINT is in a background job.
	c := exec.CommandContext(ctx, "sh", "-c", `echo $$ > "$SITE/group"; echo lb1 > "$SITE/active"
exec env --default-signal=INT PATH="$PWD/testdata/standins:$PATH" ../../../deploy/demo/failover.sh docker `+steps)
	site := t.TempDir()
	c.Env = append(os.Environ(), "SITE="+site, "LOGS="+site, "QUIRKS="+quirks, "COMPOSE=docker compose")
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
	printed, ended := c.CombinedOutput()
	called, err := os.ReadFile(filepath.Join(site, "calls"))
	if err != nil {
		t.Fatalf("the script has made no fault: %v, %v\n%s", err, ended, printed)
	}
	return string(printed), string(called), c.ProcessState.ExitCode()
}
