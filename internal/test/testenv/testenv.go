// Package testenv has what tests of all packages need: the one way to wait for a condition, and the only ways to skip.
//
// A test skips on a machine that lacks something, and a slow test skips in a lower [Tier] than its own. Both say what to do.
// With TANDEM_TEST_REQUIRE=all in the environment, as in CI, a test that lacks something fails. TANDEM_TEST_REQUIRE=user is
// the same for an ordinary user: only the tests that need root may skip.
package testenv

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"syscall"
)

// T is the part of testing.TB that this package needs. With it no program links package testing.
type T interface {
	Helper()
	Skip(args ...any)
	Fatal(args ...any)
}

// Missing ends the test. The message names what is missing and the remedy. With TANDEM_TEST_REQUIRE=all in the
// environment the test fails, otherwise it skips.
func Missing(t T, format string, args ...any) {
	t.Helper()
	message := "missing: " + fmt.Sprintf(format, args...)
	if All() {
		t.Fatal(message)
	}
	t.Skip(message)
}

// NeedRoot ends a test that is not run by root, as [Missing] does.
func NeedRoot(t T, what string) {
	t.Helper()
	switch {
	case os.Geteuid() == 0:
	case os.Getenv(requireVar) == "user":
		t.Skip("only root can " + what)
	default:
		Missing(t, "root, to %s", what)
	}
}

// OnRequest ends a test that has a switch of its own, unless that is on. how names the switch.
func OnRequest(t T, requested bool, how string) {
	t.Helper()
	if !requested {
		t.Skip("not requested: " + how)
	}
}

// All reports whether every test of the tier must run.
func All() bool { return os.Getenv(requireVar) == "all" || os.Getenv(requireVar) == "user" }

const requireVar = "TANDEM_TEST_REQUIRE"

// FreePort chooses from these ports. They lie below the range from which the kernel picks ports by itself
// (net.ipv4.ip_local_port_range). So neither a connection nor a listener on port 0 can take the port before the test
// does.
const firstPort, lastPort = 15_000, 32_767

// FreePort returns a TCP port on which no process listens, on any address of this host.
func FreePort(t T) uint16 {
	t.Helper()
	for range 100 {
		port := firstPort + rand.N(lastPort-firstPort+1)
		if isFree(port) {
			return uint16(port)
		}
	}
	t.Fatal(fmt.Sprintf("no port from %d to %d is free", firstPort, lastPort))
	return 0
}

// isFree tries to listen at a port. Meanwhile no process may start: it would inherit the socket, and keep the port for a
// moment longer. (Only on Linux does net.Listen not take that lock itself.)
func isFree(port int) bool {
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	l, err := net.Listen("tcp", fmt.Sprintf(":%d", port))
	if err != nil {
		return false
	}
	l.Close()
	return true
}
