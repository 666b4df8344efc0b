package doctor

import (
	"encoding/binary"
	"net"
	"net/netip"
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
	all := listenersHere()
	i := slices.IndexFunc(all, func(l Listener) bool { return l.Network == "tcp" && l.Addr == want })
	if i < 0 || all[i].Process == "" {
		t.Errorf("%v is not among %v, or without its process", want, all)
	}
}

func TestTablesOfTheKernelAreRead(t *testing.T) {
	got := parseSockets("tcp6", `  sl  local_address  remote_address st tx rx tr tm retr uid timeout inode
   0: 00000000000000000000000001000000:1F0A 00000000000000000000000000000000:0000 0A 0 0 0 0 0 77 1
   1: 0100007F:0050 0200007F:0051 01 0 0 0 0 0 78 1
   2: nonsense:1F0A 0:0 0A 0 0 0 0 0 79 1
`)
	if len(got) != 1 || got[0].addr != netip.MustParseAddrPort("[::1]:7946") || got[0].inode != "77" || got[0].network != "tcp" {
		t.Errorf("read %+v", got)
	}
}

func TestSourcesWithRoutesOfTheirOwnAreFound(t *testing.T) {
	rule := func(sourceBits byte, attrs ...byte) []byte {
		b := binary.NativeEndian.AppendUint32(nil, uint32(unix.SizeofNlMsghdr+unix.SizeofRtMsg+len(attrs)))
		b = binary.NativeEndian.AppendUint16(b, unix.RTM_NEWRULE)
		b = append(b, make([]byte, 10)...) // flags, sequence, port
		return append(append(b, unix.AF_INET, 0, sourceBits, 0, 42, 0, 0, 1, 0, 0, 0, 0), attrs...)
	}
	source := binary.NativeEndian.AppendUint16(binary.NativeEndian.AppendUint16(nil, 8), unix.FRA_SRC)
	got := parseRules(slices.Concat(rule(0), rule(24, append(source, 192, 168, 42, 0)...)))
	if want := []netip.Prefix{netip.MustParsePrefix("192.168.42.0/24")}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
