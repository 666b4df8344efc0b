package reach

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// longestMessages returns the longest message of each kind.
func longestMessages() [][]byte {
	addr := netip.MustParseAddrPort("[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff]:65535")
	port, mac, name := status.Port{Addr: addr, UDP: true}, make([]byte, macLen), strings.Repeat("n", 63)
	endpoint := Endpoint{Forward, mac, netip.PrefixFrom(addr.Addr(), 128), 65535, true, addr.Addr(), true, true, true}
	node := status.Reach{Node: name, Drops: slices.Repeat([]status.Drop{{Port: port, Source: addr.Addr(), PassesAt: name}}, maxListed)}
	return [][]byte{
		message{Collect: slices.Repeat([]Probe{{port, status.FromOutside, addr, addr, mac}}, maxBatch)}.encode(),
		message{Response: &response{Endpoints: slices.Repeat([]Endpoint{endpoint}, maxBatch)}}.encode(),
		encodeReport(Report{Active: name, Nodes: slices.Repeat([]status.Reach{node}, 64)}, name),
	}
}

func TestEachMessageFitsTheChannel(t *testing.T) {
	for _, b := range longestMessages() {
		if _, err := decode(b); err != nil || len(b) > MaxMessage {
			t.Errorf("%.30s has %d bytes: %v", b, len(b), err)
		}
	}
}

func FuzzMessages(f *testing.F) {
	f.Add([]byte(`{"id":1,"send":[{"p":{"addr":"10.0.0.42:80"},"o":"subnet","f":"10.0.0.9:61000","t":"10.0.0.42:80","m":"AAAAAAAA"}]}`))
	f.Add([]byte(`{"report":{"active":"lb1","yields":true,"nodes":[{"node":"lb1","blocked":1,"drops":[{"port":{"addr":"10.0.0.42:80"}}]}]}}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decode(b)
		if err != nil {
			return
		}
		for _, p := range m.Send {
			if n := len(p.packet()); n != 20+36 && n != 40+36 {
				t.Errorf("%+v is a packet of %d bytes", p, n)
			}
		}
		if m.Report != nil {
			if why, _ := m.Report.Blocked("lb1", true); why != "" && m.Report.Active != "lb1" {
				t.Errorf("another balancer's report makes the active yield: %s", why)
			}
		}
	})
}
