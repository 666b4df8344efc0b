package reload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/ipctest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// readerDoes selects how this test binary misbehaves when the keeper's code starts it as the reader; empty: not at all.
const readerDoes = "TANDEM_TEST_READER"

func TestMain(m *testing.M) {
	if len(os.Args) != 2 || os.Args[1] != readerName {
		os.Exit(m.Run())
	}
	switch os.Getenv(readerDoes) {
	case "hang":
		time.Sleep(time.Hour)
	case "be killed":
		unix.Kill(os.Getpid(), unix.SIGKILL)
	case "say nothing":
		os.Exit(0)
	}
	if err := Read(os.NewFile(3, "keeper"), new(slog.LevelVar), slog.New(slog.DiscardHandler)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// readRequestFor returns a question for the reader, about a file with this text.
func readRequestFor(t *testing.T, text string) *readRequest {
	t.Helper()
	file := filepath.Join(t.TempDir(), "tandem.toml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return &readRequest{Source: Source{file, config.Overrides{Name: "lb1", LogLevel: "warn"}}, For: conversion{Version: "v", Loops: 2, Reload: 7}}
}

// largeText returns a configuration with 2,000 backends and 500 rules.
func largeText(retries int) string {
	var b strings.Builder
	fmt.Fprintf(&b, "[[vip]]\naddress = \"192.168.42.42\"\n[pool.web]\nretries = %d\nbackends = [", retries)
	for i := range 2000 {
		fmt.Fprintf(&b, "\"10.0.%d.%d:3000\", ", i/250, i%250+1)
	}
	b.WriteString("]\n[[frontend]]\nlisten = \":80\"\npool = \"web\"\n")
	for i := range 500 {
		fmt.Fprintf(&b, "[[frontend.rule]]\npath = [\"/app%d/\"]\npool = \"web\"\n", i)
	}
	return b.String()
}

func TestAProcessReadsALargeFile(t *testing.T) {
	q := readRequestFor(t, largeText(1))
	first, err := readInChild(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := q.Source.load(q.View)
	if err != nil {
		t.Fatal(err)
	}
	control, proxy := controlStart(cfg, "v", int(slog.LevelWarn)), proxyStart(cfg, 2, int(slog.LevelWarn))
	control.Programs = 7
	for _, told := range []struct{ got, want *ipc.Encoded }{{first.Control, ipctest.Encode(t, &control)}, {first.Proxy, ipctest.Encode(t, &proxy)}} {
		if !reflect.DeepEqual(told.got, told.want) {
			t.Errorf("a process is told\n%.2000s\nwant\n%.2000s", told.got.Body, told.want.Body)
		}
	}
	if first.Hash != cfg.Hash() || len(first.Changed) != 0 {
		t.Errorf("hash %s, changed %v", first.Hash, first.Changed)
	}
	next := readRequestFor(t, largeText(2))
	next.For.Before = first.Summary
	second, err := readInChild(t.Context(), next)
	if err != nil {
		t.Fatal(err)
	}
	var told ipc.Outcome
	if err := json.Unmarshal(second.Changes.Done(3, `"done"`).Body, &told); err != nil {
		t.Fatal(err)
	}
	want := ipc.Outcome{ID: 3, Message: `"done"`, Changes: []status.Change{{
		Key: "pool.web.retries", From: "1", To: "2", What: "changed", Live: true, Text: "~ pool.web.retries: 1 → 2",
	}}}
	if !reflect.DeepEqual(told, want) || !slices.Equal(second.Changed, []string{"pool.web.retries"}) || second.Fixed != nil {
		t.Errorf("told %+v; changed %v, fixed %v", told, second.Changed, second.Fixed)
	}
}

func TestAReaderThatFailsIsNamedAndAMistakeIsToldAsItIs(t *testing.T) {
	q := readRequestFor(t, "[pool.web]\nretires = 1\n")
	_, want := q.Source.load(q.View)
	if _, err := readInChild(t.Context(), q); err == nil || err.Error() != want.Error() || !errors.As(err, new(badConfig)) {
		t.Errorf("a mistake in the file: %v", err)
	}
	for does, want := range map[string]string{"be killed": "signal: killed", "say nothing": ""} {
		t.Setenv(readerDoes, does)
		if _, err := readInChild(t.Context(), q); err == nil || !strings.Contains(err.Error(), "the process that reads the configuration has failed") || !strings.Contains(err.Error(), want) || errors.As(err, new(badConfig)) {
			t.Errorf("told to %s: %v", does, err)
		}
	}
}

// readers returns the reader processes of this process.
func readers() (all []int) {
	found, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range found {
		line, _ := os.ReadFile(file)
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		stat, _ := os.ReadFile(filepath.Join(filepath.Dir(file), "stat"))
		_, rest, _ := strings.Cut(string(stat), ") ")
		if f := strings.Fields(rest); len(f) > 1 && f[1] == strconv.Itoa(os.Getpid()) && string(line) == "tandem\x00"+readerName+"\x00" {
			all = append(all, pid)
		}
	}
	return all
}

// The reader is killed in time. Until then every user of the host can see its arguments and environment, so they must
// contain no secret.
func TestAReaderThatHangsIsKilledAndShowsNoSecret(t *testing.T) {
	t.Setenv(readerDoes, "hang")
	late, end := context.WithDeadline(t.Context(), time.Now())
	defer end()
	if _, err := readInChild(late, readRequestFor(t, "")); err == nil || !strings.Contains(err.Error(), "could not be read within") {
		t.Errorf("after the time limit: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	failed := make(chan error, 1)
	go func() {
		_, err := readInChild(ctx, readRequestFor(t, "[pool.web]\n"))
		failed <- err
	}()
	var pids []int
	testenv.Until(t, "a process with the usual arguments reads the configuration", func() bool {
		pids = readers()
		return len(pids) > 0
	})
	environ, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pids[0]))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(strings.TrimSuffix(string(environ), "\x00"), "\x00") {
		if !slices.Contains(os.Environ(), line) {
			t.Errorf("it was given %s", line)
		}
	}
	cancel()
	if err := <-failed; err == nil {
		t.Error("it has read a configuration")
	}
	if left := readers(); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
}

// The certificates are added to the encoded configuration when a proxy starts again or is adopted.
func TestWhatTheReaderEncodedIsCompletedWithoutBeingRead(t *testing.T) {
	issued := settings.Issued{Certificates: map[string]settings.Certificate{"a.example": {Chain: []byte("chain")}}}
	start := ipc.ProxyStart{Loops: 2, Frontends: []settings.Frontend{{Name: "http", Listen: ":80"}}}
	var got ipc.ProxyStart
	if err := json.Unmarshal(ipctest.Encode(t, &start).WithIssued(issued).Body, &got); err != nil {
		t.Fatal(err)
	}
	if start.Issued = issued; !reflect.DeepEqual(got, start) {
		t.Errorf("got %+v, want %+v", got, start)
	}
	control := ipc.ControlStart{Node: "lb1"}
	for _, m := range []ipc.Prepare{{ID: 3, Proxy: &start}, {ID: 4, Control: &control}} {
		e := ipctest.Encode(t, &control)
		if m.Proxy != nil {
			e = ipctest.Encode(t, &start)
		}
		if got, want := e.Preparing(m.ID), ipctest.Encode(t, &m); !reflect.DeepEqual(got, want) {
			t.Errorf("got %s, want %s", got.Body, want.Body)
		}
	}
}
