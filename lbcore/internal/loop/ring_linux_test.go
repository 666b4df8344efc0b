package loop

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

func needRing(t *testing.T, size uint32) *ring {
	t.Helper()
	r, err := newRing(size)
	if err != nil {
		testenv.Missing(t, "io_uring (%v); allow it with `sysctl kernel.io_uring_disabled=0`, and in a container's seccomp profile", err)
	}
	return r
}

// growStack needs so much stack that the runtime moves it.
func growStack(depth int) byte {
	var frame [1024]byte
	if depth > 0 {
		frame[depth%len(frame)] = growStack(depth - 1)
	}
	return frame[depth*7%len(frame)]
}

func TestABufferStaysWhereTheKernelExpectsIt(t *testing.T) {
	r := needRing(t, 2)
	defer r.close()
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer Close(ends[0])
	defer Close(ends[1])
	var sent [1]byte
	r.add(ringSend, int32(ends[0]), sent[:], 0)
	growStack(1000)
	sent[0] = 42
	r.run(func(int, int32) {})
	got := make([]byte, 1)
	if n, _ := Receive(ends[1], got); n != 1 || got[0] != 42 {
		t.Errorf("the kernel has sent %v from another place", got[:n])
	}
}
