package route

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"net"
	"strings"
	"testing"
)

func certificateOf(t testing.TB, name pkix.Name, dns ...string) *Certificate {
	der, err := asn1.Marshal(name.ToRDNSequence())
	if err != nil {
		t.Fatal(err)
	}
	return NewCertificate(&x509.Certificate{RawSubject: der, RawIssuer: der, DNSNames: dns, IPAddresses: []net.IP{{192, 0, 2, 1}}})
}

func TestConditionsOnACertificate(t *testing.T) {
	c := certificateOf(t, pkix.Name{CommonName: "Jörg ", Organization: []string{"A, Inc."}}, "A.example", "b.example")
	const subject = `CN=J\C3\B6rg\20,O=A\, Inc.`
	colons := strings.ToUpper(c.Fingerprint[:2] + ":" + c.Fingerprint[2:])
	for i, tc := range []struct {
		rule          Rule
		with, without bool
	}{
		{Rule{Subjects: []string{"CN=x", subject}}, true, false},
		{Rule{Subjects: []string{"*"}}, true, false},
		{Rule{Subjects: []string{subject}, Issuers: []string{"CN=x"}}, false, false},
		{Rule{SANs: []string{"DNS:a.example"}}, true, false},
		{Rule{SANs: []string{"IP:192.0.2.1"}}, true, false},
		{Rule{SANs: []string{"DNS:a"}}, false, false},
		{Rule{Fingerprints: []string{colons}}, true, false},
		{Rule{Fingerprints: []string{strings.Repeat("0", 64)}}, false, false},
		{Rule{NotSubjects: []string{"*"}}, false, true},
		{Rule{NotIssuers: []string{"CN=x"}}, true, true},
		{Rule{NotFingerprints: []string{colons}}, false, true},
	} {
		table, err := Compile([]Rule{tc.rule})
		if err != nil {
			t.Fatal(err)
		}
		with, _ := table.Match(&Request{Certificate: c}, new(Scratch))
		without, _ := table.Match(&Request{}, new(Scratch))
		if (with == 0) != tc.with || (without == 0) != tc.without {
			t.Errorf("case %d: rule %d with %+v, and %d without", i, with, c, without)
		}
	}
}

func FuzzACertificateStaysText(f *testing.F) {
	f.Add("a\r\nb: c", "a,DNS:b")
	f.Add(` "a",O=b\ `, "\x00")
	f.Fuzz(func(t *testing.T, name, dns string) {
		c := certificateOf(t, pkix.Name{CommonName: strings.ToValidUTF8(name, "?"), Organization: []string{"o"}}, dns)
		plain := strings.NewReplacer(`\\`, "", `\,`, "").Replace(c.Subject)
		if !isValue(c.Subject) || !isValue(c.SANs) || strings.Count(plain, ",") > 1 || strings.Count(c.SANs, ",") != 1 {
			t.Errorf("%+v", c)
		}
		if odd := distinguishedName([]byte(name)); odd != escapeBytes(odd, "") {
			t.Errorf("%q", odd)
		}
	})
}

func TestNamesInHAProxysFormCannotEndAHeader(t *testing.T) {
	cn := []int{2, 5, 4, 3}
	c := NewCertificate(&x509.Certificate{Subject: pkix.Name{Names: []pkix.AttributeTypeAndValue{{Type: cn, Value: "zoë\r\nA: b"}, {Type: cn, Value: "ann "}}}})
	if c.SlashedSubject != `/CN=zoë\0D\0AA: b/CN=ann\20` || c.CommonName != `zoë\0D\0AA: b` {
		t.Errorf("subject %q, common name %q", c.SlashedSubject, c.CommonName)
	}
}

func TestNamesThatAreNoKnownTextStayApart(t *testing.T) {
	const universalString = 28
	for value, want := range map[*asn1.RawValue]string{
		{Tag: universalString, Bytes: []byte{0, 0, 0, 'a'}}:       "CN=#1c0400000061",
		{Tag: universalString, Bytes: []byte{0, 0, 0, 'b'}}:       "CN=#1c0400000062",
		{Tag: asn1.TagBMPString, Bytes: []byte{0, 'a'}}:           "CN=a",
		{Tag: asn1.TagT61String, Bytes: []byte{'a'}}:              "CN=a",
		{Tag: asn1.TagIA5String, Bytes: []byte{'a'}}:              "CN=a",
		{Tag: asn1.TagNumericString, Bytes: []byte{'1'}}:          "CN=1",
		{Tag: asn1.TagUTF8String, Bytes: []byte("#1c0400000061")}: `CN=\#1c0400000061`,
	} {
		name := pkix.Name{ExtraNames: []pkix.AttributeTypeAndValue{{Type: asn1.ObjectIdentifier{2, 5, 4, 3}, Value: *value}}}
		if got := certificateOf(t, name).Subject; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
