package delivery

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// systemsVar requests the tests that build a release and boot systems. They keep both processors busy for minutes.
const systemsVar = "TANDEM_TEST_SYSTEMS"

func isAsked() bool { return os.Getenv(systemsVar) == "1" }

// asked skips a test that was not requested. It does so even with TANDEM_TEST_REQUIRE, since nothing is missing.
func asked(t *testing.T) {
	t.Helper()
	testenv.OnRequest(t, isAsked(), "it builds a release or boots systems; as root, "+systemsVar+"=1 go test -timeout 25m ./internal/test/delivery")
}

func TestMain(m *testing.M) { os.Exit(testMain(m)) }

func testMain(m *testing.M) int {
	if code, ended := inside(); ended {
		return code
	}
	flag.Parse()
	if isAsked() {
		testenv.DefaultToFull()
	}
	// These tests spend half of their time waiting for machines, not for a processor. But a booting machine needs a
	// processor for two seconds.
	if err := flag.Set("test.parallel", "4"); err != nil {
		panic(err)
	}
	defer func() {
		removeDist()
		removeSource()
		removeBare()
	}()
	return m.Run()
}

// command runs a program and returns its output. The error contains what the program wrote to stderr.
func command(dir string, env []string, name string, args ...string) (string, error) {
	c := exec.Command(name, args...)
	c.Dir = dir
	c.Env = append(os.Environ(), env...)
	var out, complaints strings.Builder
	c.Stdout, c.Stderr = &out, &complaints
	if err := c.Run(); err != nil {
		return out.String(), fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, out.String(), complaints.String())
	}
	return out.String(), nil
}
