package arch

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// GitHub's runner mounts the host's Docker socket into a job's container. Here a file with the name of its daemon
// stands for each socket.
func TestTheWorkflowUsesADockerDaemonOfItsOwn(t *testing.T) {
	testenv.NeedCapability(t, unix.CAP_SYS_ADMIN, "SYS_ADMIN")
	step := regexp.MustCompile(`(?s)Start a Docker daemon.*?run: \|\n(.*?)\n +- `).
		FindStringSubmatch(read(t, ".github/workflows/steps.yml"))
	if step == nil {
		t.Fatal("the workflow starts no Docker daemon")
	}
	dir := t.TempDir()
	for name, text := range map[string]string{
		"socket":  "the host's daemon\n",
		"dockerd": "#!/bin/sh -e\nrm -f /var/run/docker.sock\necho our daemon > /var/run/docker.sock\n",
		"docker":  "#!/bin/sh\ngrep daemon /var/run/docker.sock\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	const runner = `mount -n -t tmpfs run /var/run
touch /var/run/docker.sock
mount --bind "$RUNNER_TEMP/socket" /var/run/docker.sock
`
	job := exec.Command("sh", "-ec", runner+step[1])
	job.Env = []string{"RUNNER_TEMP=" + dir, "PATH=" + dir + ":" + os.Getenv("PATH")}
	job.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS}
	if out, err := job.CombinedOutput(); err != nil || !strings.Contains(string(out), "our daemon") {
		t.Errorf("the step does not reach the job's own daemon: %v\n%s", err, out)
	}
}
