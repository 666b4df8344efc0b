package proxy

import (
	"bytes"
	"encoding/pem"
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

func TestAPlaceholderNeverHidesACertificate(t *testing.T) {
	for _, tc := range []struct {
		why                  string
		files, names, issued []string
		want                 []string // in order; "?" marks a placeholder
	}{
		{"a wildcard file", []string{"*.lab.test"}, []string{"www.lab.test"}, nil, []string{"*.lab.test"}},
		{"a file for the name", []string{"WWW.lab.test"}, []string{"www.lab.test"}, nil, []string{"WWW.lab.test"}},
		{"an ordered wildcard", nil, []string{"www.lab.test", "*.lab.test"}, []string{"*.lab.test"}, []string{"*.lab.test"}},
		{"the default is real", nil, []string{"a.test", "b.test"}, []string{"b.test"}, []string{"b.test", "?a.test"}},
		{"a wildcard has one label", []string{"*.test"}, []string{"www.lab.test"}, nil, []string{"*.test", "?www.lab.test"}},
	} {
		made := map[string]settings.Certificate{}
		for _, name := range append(tc.files, tc.issued...) {
			made[name], _ = placeholderCert(name)
		}
		start := &ipc.ProxyStart{Loops: 1, Frontends: []settings.Frontend{{Name: "https", TLS: &settings.TLS{Names: tc.names}}}}
		start.Issued.Certificates = map[string]settings.Certificate{}
		for _, name := range tc.files {
			start.Frontends[0].TLS.Certificates = append(start.Frontends[0].TLS.Certificates, made[name])
		}
		for _, name := range tc.issued {
			start.Issued.Certificates[name] = made[name]
		}
		out, err := new(Process).frontends(start, []int{-1})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, c := range out[0].TLS.Certificates {
			name := c.Leaf.DNSNames[0]
			if block, _ := pem.Decode(made[name].Chain); block == nil || !bytes.Equal(block.Bytes, c.Leaf.Raw) {
				name = "?" + name
			}
			got = append(got, name)
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: %q, want %q", tc.why, got, tc.want)
		}
	}
}
