package segment

import (
	"net/netip"
	"testing"
)

func FuzzParse(f *testing.F) {
	for _, ends := range [][2]string{{"192.0.2.1:80", "192.0.2.2:61000"}, {"[2001:db8::1]:443", "[2001:db8::2]:1"}} {
		from, to := netip.MustParseAddrPort(ends[0]), netip.MustParseAddrPort(ends[1])
		packet := Build(from, to, RST, 1, 2)
		if a, b, flags, ok := Parse(packet); !ok || a != from || b != to || flags != RST {
			f.Errorf("%v → %v is read as %v → %v, flags %#x, %v", from, to, a, b, flags, ok)
		}
		f.Add(packet)
		f.Add(packet[:len(packet)-1])
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		from, to, flags, ok := Parse(data)
		if !ok {
			return
		}
		if a, b, again, ok := Parse(Build(from, to, flags, 0, 0)); !ok || a != from || b != to || again != flags {
			t.Errorf("%v → %v, flags %#x, becomes %v → %v, flags %#x, %v", from, to, flags, a, b, again, ok)
		}
	})
}
