package conntrack

import (
	"net/netip"
	"testing"
)

func FuzzParseEntry(f *testing.F) {
	for _, addr := range []string{"192.0.2.1:80", "[fd42::1]:80"} {
		at := netip.MustParseAddrPort(addr)
		e := Entry{Client: at, Service: at, Backend: at, Source: at, State: Established}
		var r request
		r.begin(msgNew, 0, e.Client.Addr())
		r.tuple(attrOriginal, e.UDP, e.Client, e.Service)
		r.tuple(attrReply, e.UDP, e.Backend, e.Source)
		r.progress(e)
		f.Add(r.finish())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		_, body, _ := nextMessage(b)
		if e, ok := parseEntry(body); ok && !(e.Client.IsValid() && e.Service.IsValid() && e.Backend.IsValid() && e.Source.IsValid()) {
			t.Errorf("accepted %+v", e)
		}
	})
}
