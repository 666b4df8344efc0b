package h3

import (
	"net"
	"testing"

	"golang.org/x/net/ipv4"
)

// Packets from other processes and from clients never break the reader. An id of ours is found in both kinds of
// headers.
func FuzzPackets(f *testing.F) {
	own := newProcessID([idNode]byte{1, 2, 3, 4})
	id, err := own.GenerateConnectionID()
	if err != nil {
		f.Fatal(err)
	}
	short := append([]byte{0x40}, id.Bytes()...)
	long := append([]byte{0xe0, 0, 0, 0, 1, idLength}, id.Bytes()...)
	for _, p := range [][]byte{short, long} {
		if got, ok := processOf(p); !ok || got != own {
			f.Errorf("%x: %x, %v", p, got, ok)
		}
		f.Add(p)
		f.Add(append(make([]byte, 20), p...))
	}
	f.Fuzz(func(t *testing.T, p []byte) {
		processOf(p)
		m := ipv4.Message{Buffers: [][]byte{make([]byte, 1452)}, OOB: make([]byte, 128)}
		if parseForwarded(p, &m) && (m.N == 0 || m.N > 1452 || m.NN > 128 || m.Addr.(*net.UDPAddr).IP == nil) {
			t.Errorf("%x: %+v", p, m)
		}
	})
}
