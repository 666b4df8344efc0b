package lbcore

import (
	"bytes"
	"net/netip"
	"strconv"
	"testing"

	"github.com/tandem-lb/tandem/lbcore/route"
)

type headerList [][2][]byte

func (h headerList) NumFields() int                   { return len(h) }
func (h headerList) Field(i int) (name, value []byte) { return h[i][0], h[i][1] }

func FuzzSchemeAndPort(f *testing.F) {
	f.Add([]byte(`for=1.2.3.4;proto="https", for=10.0.0.1;proto=http`))
	f.Add([]byte("[::1]:8443"))
	fwd := forwardedHeaders{trusted: route.NewNetworks([]netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")})}
	f.Fuzz(func(t *testing.T, value []byte) {
		s := fwd.scheme(headerList{{forwarded, value}, {forwardedProto, value}})
		if s != nil && !bytes.Equal(s, protoHTTP) && !bytes.Equal(s, protoHTTPS) {
			t.Errorf("scheme %q", s)
		}
		if port := portIn(value); port != nil {
			if _, err := strconv.ParseUint(string(port), 10, 32); err != nil {
				t.Error(err)
			}
		}
	})
}
