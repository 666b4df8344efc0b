package keeper

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/vip"
)

// shell returns a mover whose program is a shell script.
func shell(script string, timeout time.Duration) *mover {
	at := new(iface)
	at.set(vip.Interface{Name: "eth0", Addr: netip.MustParsePrefix("10.0.0.11/24")})
	return &mover{
		iface: at,
		argv:  []string{"/bin/sh", "-c", script}, timeout: timeout, identity: supervise.Identity(supervise.HookName),
		log: slog.New(slog.DiscardHandler),
		request: moverRequest{
			Group: "web", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")},
			Node: "lb1",
		},
	}
}

// open returns a directory that any user may write to.
func open(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "tandem-hook-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	return dir
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// field returns one line of a /proc/PID/status.
func field(status, key string) string {
	_, rest, _ := strings.Cut("\n"+status, "\n"+key+":")
	value, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(value)
}

func TestAHookIsToldWhatToDoAndHoldsNothing(t *testing.T) {
	dir := open(t)
	os.Setenv("TANDEM_SECRET", "must not be seen")
	defer os.Unsetenv("TANDEM_SECRET")
	m := shell(`cat > `+dir+`/order; env > `+dir+`/env; ls /proc/self/fd > `+dir+`/fd; cat /proc/$$/status > `+dir+`/status; pwd > `+dir+`/pwd`, testenv.Patience)
	m.iface.set(vip.Interface{Name: "eth0", Addr: netip.MustParsePrefix("10.0.0.12/24")}) // as after a new lease
	began := time.Now()
	if err := m.Claim(t.Context()); err != nil {
		t.Fatal(err)
	}
	var order moverRequest
	if err := json.Unmarshal([]byte(read(t, dir+"/order")), &order); err != nil {
		t.Fatal(err)
	}
	if order.Action != "claim" || order.Group != "web" || order.Node != "lb1" || len(order.VIPs) != 2 || order.Attempt != 1 ||
		order.Deadline.Before(began.Add(19*time.Second)) {
		t.Errorf("standard input says %+v", order)
	}
	env := read(t, dir+"/env")
	for _, want := range []string{
		"TANDEM_ACTION=claim\n", "TANDEM_GROUP=web\n", "TANDEM_VIPS=192.0.2.1 2001:db8::1\n", "TANDEM_NODE=lb1\n",
		"TANDEM_INTERFACE=eth0\n", "TANDEM_ADDRESS=10.0.0.12\n",
	} {
		if !strings.Contains(env, want) {
			t.Errorf("the environment lacks %q:\n%s", want, env)
		}
	}
	if strings.Contains(env, "SECRET") {
		t.Errorf("the environment is inherited:\n%s", env)
	}
	if fds := strings.Fields(read(t, dir+"/fd")); !slices.Equal(fds, []string{"0", "1", "2", "3"}) { // 3 belongs to ls
		t.Errorf("descriptors %v, want the three and the folder that is being listed", fds)
	}
	status := read(t, dir+"/status")
	for _, key := range []string{"CapInh", "CapPrm", "CapEff", "CapAmb"} {
		if got := field(status, key); strings.Trim(got, "0") != "" {
			t.Errorf("%s of the hook is %s, want none", key, got)
		}
	}
	if field(status, "NoNewPrivs") != "1" {
		t.Error("the hook could gain rights")
	}
	if got := read(t, dir+"/pwd"); got != "/\n" {
		t.Errorf("it runs in %q", got)
	}
}

func TestAHookThatFailsIsRepeatedUntilItSucceeds(t *testing.T) {
	dir := open(t)
	m := shell(`echo $TANDEM_ACTION >> `+dir+`/calls; test $(wc -l < `+dir+`/calls) -ge 3`, testenv.Patience)
	if err := m.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := read(t, dir+"/calls"); got != "release\nrelease\nrelease\n" {
		t.Errorf("it was called %q, want three times", got)
	}
}

func TestAHookIsGivenUpAtItsDeadlineAndItsErrorIsTold(t *testing.T) {
	err := failing(t, `echo the API says no; exit 7`, "exit status 7")
	if !strings.Contains(err.Error(), "the API says no") || !strings.Contains(err.Error(), "hook_timeout") {
		t.Errorf("error %v; want what it said, and the remedy", err)
	}
}

// failing runs a hook that never succeeds, with more and more time until its error tells how the script has ended.
func failing(t *testing.T, script, end string) (err error) {
	t.Helper()
	limit := 50 * time.Millisecond
	testenv.Until(t, "the error has "+end, func() (bool, string) {
		limit *= 2
		began := time.Now()
		err = shell(script, limit).Claim(t.Context())
		if took := time.Since(began); err == nil || took < limit {
			t.Fatalf("it ends with %v after %v, and may take %v", err, took, limit)
		}
		return strings.Contains(err.Error(), end), err.Error()
	})
	return err
}

func TestAHookThatHangsIsKilledWithItsChildren(t *testing.T) {
	dir := open(t)
	for limit := 300 * time.Millisecond; ; limit *= 2 { // a busy machine may not even start the program in that time
		err := shell(`sleep 1000 & echo $! > `+dir+`/child; wait`, limit).Claim(t.Context())
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("error %v, want that its time was over", err)
		}
		if b, _ := os.ReadFile(dir + "/child"); len(b) > 0 {
			break
		}
	}
	child := strings.TrimSpace(read(t, dir+"/child"))
	testenv.Until(t, "its child has ended", func() bool {
		b, err := os.ReadFile(filepath.Join("/proc", child, "stat"))
		return err != nil || strings.Contains(string(b), ") Z ") // dead, and not reaped yet
	})
}

func TestAHookThatWritesWithoutEndIsBounded(t *testing.T) {
	err := failing(t, `head -c 1000000 /dev/zero | tr '\0' x; exit 1`, "exit status 1")
	if len(err.Error()) > 8<<10 {
		t.Errorf("an error of %d bytes", len(err.Error()))
	}
}
