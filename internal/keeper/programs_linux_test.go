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
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/keeper/children"
	"github.com/tandem-lb/tandem/vip"
)

// The programs are real: one fails while a file is missing, and one never ends. A track that is removed from the list
// ends, and one that stays keeps its state.
func TestTracksRunTheirProgramsUntilTheyAreTakenOut(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer func() { cancel(); running.Wait() }()
	events := make(chan event, 1)
	d := newTracks(&node{name: "lb1", log: slog.New(slog.DiscardHandler)})
	d.lasting = func(f func(context.Context)) { running.Go(func() { f(ctx) }) }
	d.emit = func(ev event) {
		select {
		case events <- ev:
		case <-ctx.Done():
		}
	}
	dir := t.TempDir()
	for _, d := range []string{dir, filepath.Dir(dir)} { // the programs run as another user
		if err := os.Chmod(d, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	flag := filepath.Join(dir, "up")
	file := config.Track{
		Name: "file", Command: []string{"/bin/sh", "-c", `[ "$TANDEM_TRACK-$TANDEM_NODE" = file-lb1 ] && [ -e ` + flag + " ]"},
		Interval: 10 * time.Millisecond, Timeout: 10 * time.Second, Rise: 2, Fall: 3, Weight: 64,
	}
	hang := config.Track{
		Name: "hang", Command: []string{"/bin/sleep", "1000"},
		Interval: 10 * time.Millisecond, Timeout: 50 * time.Millisecond, Rise: 1, Fall: 1, Weight: 10,
	}
	until := func(what string, ok func() bool) {
		t.Helper()
		deadline := time.After(30 * time.Second)
		for !ok() {
			select {
			case ev := <-events:
				d.ran(time.Now(), ev.(trackRan))
			case <-deadline:
				t.Fatalf("%s: it did not come to that: %+v", what, d.states())
			}
		}
	}
	d.set([]config.Track{file, hang})
	until("both fail", func() bool { return short(255, d.all) == 255-64-10 })
	if reason := d.states()[1].Reason; !strings.Contains(reason, "deadline") {
		t.Errorf("the one that hangs is down because %q, want its deadline", reason)
	}
	if err := os.WriteFile(flag, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	until("the file's is up", func() bool { return d.states()[0].State == "up" })
	kept := d.all[0]
	d.set([]config.Track{file})
	if len(d.states()) != 1 || d.all[0] != kept || short(255, d.all) != 255 {
		t.Errorf("after a reload: %+v, want the one that stayed with all that is known", d.states())
	}
	if err := os.Remove(flag); err != nil {
		t.Fatal(err)
	}
	until("the file's is down again", func() bool { return d.states()[0].State == "down" })
	d.set(nil)
	running.Wait() // no program of a removed track still runs
}

func TestE10ATrackFailsAndRecoversAfterAsManyResultsAsAreAskedFor(t *testing.T) {
	bad := errors.New("exit status 1")
	for name, tc := range map[string]struct {
		results []error
		want    string // one letter for each result: u(p) or d(own), upper case if the state changed
	}{
		"the first result decides alone":        {[]error{bad, bad}, "Dd"},
		"a success first":                       {[]error{nil, bad, bad, bad, bad}, "UuuDd"},
		"a success between begins anew":         {[]error{nil, bad, bad, nil, bad, bad, bad}, "UuuuuuD"},
		"two successes make it well":            {[]error{bad, nil, nil, nil}, "DdUu"},
		"a failure between the two begins anew": {[]error{bad, nil, bad, nil, nil}, "DdddU"},
	} {
		tr := &tracked{cfg: config.Track{Rise: 2, Fall: 3, Weight: 64}}
		got := ""
		for i, err := range tc.results {
			changed := tr.result(time.Unix(int64(i), 0), err)
			letter := map[[2]bool]string{{false, false}: "u", {false, true}: "U", {true, false}: "d", {true, true}: "D"}[[2]bool{tr.failing, changed}]
			got += letter
			if changed && !tr.since.Equal(time.Unix(int64(i), 0)) {
				t.Errorf("%s: since %v, want the time of result %d", name, tr.since, i)
			}
		}
		if got != tc.want {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
	}
}

func TestE10WhatFailsIsMissingFromTheFitness(t *testing.T) {
	all := []*tracked{
		{cfg: config.Track{Weight: 64}, known: true, failing: true},
		{cfg: config.Track{Weight: 100}, known: true},
		{cfg: config.Track{Weight: 30}},
	}
	if got := short(255, all); got != 191 {
		t.Errorf("fitness %d, want 255 less the 64 of the one that fails", got)
	}
	all[0].cfg.Weight = 255
	if got := short(200, all); got != 0 {
		t.Errorf("fitness %d, want 0: less than nothing is nothing", got)
	}
}

// A check that fails from the start leaves no fitness. If the machine did not learn this, it would claim the VIP.
func TestE10ATrackThatFailsFromTheStartCounts(t *testing.T) {
	now := time.Now()
	m, err := election.New(election.Config{Group: "vip", Node: "lb1", Boot: 1, Addr: netip.MustParseAddr("10.0.0.1")}, now)
	if err != nil {
		t.Fatal(err)
	}
	track := &tracked{cfg: config.Track{Weight: 255, Fall: 1}}
	l := &loop{
		groups: []*group{{machine: m, gate: vip.NewGate(time.Second, time.Second)}}, tracks: &tracks{all: []*tracked{track}},
		proxies: &proxies{now: &proxy{ready: true}},
	}
	m.Step(now, election.FitnessUnknown{})
	l.lookAtFitness()
	if l.measured {
		t.Error("the machine was told of a fitness that nobody has measured")
	}
	track.result(now, errors.New("exit status 1"))
	l.lookAtFitness()
	m.Step(now, election.SeedsTried{})
	for d := m.Deadline(); d.Before(now.Add(5 * time.Second)); d = m.Deadline() {
		for _, a := range m.Tick(d) {
			if _, ok := a.(election.Probe); ok {
				t.Fatalf("it claims after %v, and is not fit", d.Sub(now))
			}
		}
	}
}

// shell returns a mover whose program is a shell script.
func shell(script string, timeout time.Duration) *mover {
	return &mover{
		argv: []string{"/bin/sh", "-c", script}, timeout: timeout, who: children.IdentityFor(moverName, moverUID),
		log: slog.New(slog.DiscardHandler),
		order: moverOrder{
			Group: "web", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")},
			Node: "lb1", Interface: "eth0", Address: netip.MustParseAddr("10.0.0.11"),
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
	m := shell(`cat > `+dir+`/order; env > `+dir+`/env; ls /proc/self/fd > `+dir+`/fd; cat /proc/$$/status > `+dir+`/status; pwd > `+dir+`/pwd`, 20*time.Second)
	began := time.Now()
	if err := m.Claim(t.Context()); err != nil {
		t.Fatal(err)
	}
	var order moverOrder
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
		"TANDEM_INTERFACE=eth0\n", "TANDEM_ADDRESS=10.0.0.11\n",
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
	m := shell(`echo $TANDEM_ACTION >> `+dir+`/calls; test $(wc -l < `+dir+`/calls) -ge 3`, 20*time.Second)
	if err := m.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := read(t, dir+"/calls"); got != "release\nrelease\nrelease\n" {
		t.Errorf("it was called %q, want three times", got)
	}
}

func TestAHookIsGivenUpAtItsDeadlineAndItsErrorIsTold(t *testing.T) {
	began := time.Now()
	err := shell(`echo the API says no; exit 7`, 500*time.Millisecond).Claim(t.Context())
	if err == nil || !strings.Contains(err.Error(), "the API says no") || !strings.Contains(err.Error(), "exit status 7") ||
		!strings.Contains(err.Error(), "hook_timeout") {
		t.Errorf("error %v; want what it said, how it ended, and the remedy", err)
	}
	if took := time.Since(began); took < 500*time.Millisecond {
		t.Errorf("given up after %v, before the deadline", took)
	}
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
	for end := time.Now().Add(10 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		b, err := os.ReadFile(filepath.Join("/proc", child, "stat"))
		if err != nil || strings.Contains(string(b), ") Z ") {
			return // it has ended, or is dead and was not reaped yet
		}
		if time.Now().After(end) {
			t.Fatalf("its child %s lives on", child)
		}
	}
}

func TestAHookThatWritesWithoutEndIsBounded(t *testing.T) {
	err := shell(`head -c 1000000 /dev/zero | tr '\0' x; exit 1`, 300*time.Millisecond).Claim(t.Context())
	if err == nil || len(err.Error()) > 8<<10 {
		t.Errorf("an error of %d bytes", len(err.Error()))
	}
}
