package profile

import (
	"context"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
)

func pair(t *testing.T) (a, b *os.File) {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	return os.NewFile(uintptr(fds[0]), "a"), os.NewFile(uintptr(fds[1]), "b")
}

func TestOnlyValidRequestsOfRootAreServed(t *testing.T) {
	source := Source(func(ctx context.Context, _ string, r Request) ([]byte, error) { return Take(ctx, r) })
	for query, asRoot := range map[string]int{"kind=heap": 200, "kind=block": 400, "": 400, "kind=cpu&seconds=31": 400, "kind=cpu&seconds=0": 400, "kind=cpu&seconds=x": 400} {
		for ctx, want := range map[context.Context]int{WithRoot(t.Context(), true): asRoot, WithRoot(t.Context(), false): 403, t.Context(): 403} {
			w := httptest.NewRecorder()
			if source.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", "/?"+query, nil)); w.Code != want {
				t.Errorf("%q: status %d, want %d", query, w.Code, want)
			}
		}
	}
}

// Of two profiles, one is refused. The other one ends when its reader no longer sends.
func TestOneProfileIsTakenAtATimeAndOnlyWhileItIsWanted(t *testing.T) {
	results := make(chan error)
	var readers []int
	for range 2 {
		a, b := pair(t)
		reader, _ := syscall.Dup(int(b.Fd()))
		defer syscall.Close(reader)
		readers = append(readers, reader)
		go Send(a, Request{CPU, MaxSeconds})
		go func() { _, err := Receive(t.Context(), b); results <- err }()
	}
	for _, want := range []error{errBusy, context.Canceled} {
		if err := <-results; err == nil || err.Error() != want.Error() {
			t.Errorf("%v, want %v", err, want)
		}
		for _, reader := range readers {
			syscall.Shutdown(reader, syscall.SHUT_WR)
		}
	}
}

func TestACutOrEndlessProfileIsAnError(t *testing.T) {
	for want, size := range map[string]int{"no whole profile": 8, "more than 16 MiB": maxResult} {
		a, b := pair(t)
		go func() { a.WriteString(`{"profile":"` + strings.Repeat("A", size)); a.Close() }()
		if _, err := Receive(t.Context(), b); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
