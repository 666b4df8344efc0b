package conntrack

import (
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestABatchReadsWholeDatagramsInOrder(t *testing.T) {
	const size = batchSize + 4 // of the longest datagram, and their number
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fds[0])
	defer unix.Close(fds[1])
	send := func(n int) string {
		text := strings.Repeat(string(rune('a'+n)), n)
		if _, err := unix.Write(fds[1], []byte(text)); err != nil {
			t.Fatal(err)
		}
		return text
	}
	var sent, got []string
	for n := range size {
		sent = append(sent, send(n+1))
	}
	b := newBatch(make([]byte, batchSize*size))
	for _, c := range []struct{ limit, want int }{{1, 1}, {100, batchSize}, {100, 3}} {
		datagrams, err := b.read(fds[0], c.limit)
		if err != nil || len(datagrams) != c.want {
			t.Fatalf("limit %d: %d datagrams, %v; want %d", c.limit, len(datagrams), err, c.want)
		}
		for _, d := range datagrams {
			got = append(got, string(d))
		}
	}
	if !slices.Equal(got, sent) {
		t.Errorf("got %q, want %q", got, sent)
	}
	if _, err := b.read(fds[0], 1); err != unix.EAGAIN {
		t.Errorf("nothing waits: %v", err)
	}
	send(size + 1)
	if _, err := b.read(fds[0], 1); err != unix.EMSGSIZE {
		t.Errorf("a datagram that is too long: %v", err)
	}
}
