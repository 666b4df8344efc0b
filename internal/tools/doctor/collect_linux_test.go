package doctor

import (
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

func TestSocketsThatListenAreFoundWithTheirProcess(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	want := netip.MustParseAddrPort(l.Addr().String())
	all, err := listenersHere()
	if err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(all, func(l Listener) bool { return l.Network == "tcp" && l.Addr == want })
	if i < 0 || all[i].Process == "" {
		t.Errorf("%v is not among %v, or without its process", want, all)
	}
}

func TestTheLimitOfOpenFilesIsRead(t *testing.T) {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if own, gone := openFiles(os.Getpid()), openFiles(0); own != limit.Cur || gone != 0 {
		t.Errorf("%d of %d for this process, and %d for none", own, limit.Cur, gone)
	}
}
