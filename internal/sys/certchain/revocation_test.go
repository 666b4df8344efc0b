package certchain

import (
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"math/big"
	"strings"
	"testing"

	ct "github.com/tandem-lb/tandem/internal/test/certtest"
)

// version1 removes the version and the extensions of a revocation list.
func version1(t *testing.T, list string) string {
	b, _ := pem.Decode([]byte(list))
	var raw struct {
		Fields               []asn1.RawValue
		Algorithm, Signature asn1.RawValue
	}
	if _, err := asn1.Unmarshal(b.Bytes, &raw); err != nil {
		t.Fatal(err)
	}
	raw.Fields = raw.Fields[1 : len(raw.Fields)-1]
	b.Bytes, _ = asn1.Marshal(raw)
	return string(pem.EncodeToMemory(b))
}

func TestRevokedCertificatesDoNotVerify(t *testing.T) {
	root, other := ct.Issue(nil, "Root", ct.CA), ct.Issue(nil, "Other", ct.CA)
	firm := ct.Issue(root, "Firm", ct.CA)
	staff := ct.Issue(firm, "Staff", ct.CA)
	ann := ct.Issue(staff, "ann")
	for name, c := range map[string]struct {
		more    string
		revoked bool
	}{
		"an empty list":              {staff.Revoke(ct.Day), false},
		"somebody else":              {staff.Revoke(ct.Day, ct.Issue(staff, "bob")), false},
		"the same serial elsewhere":  {other.Revoke(ct.Day, ann), false},
		"the serial of the root":     {root.Revoke(ct.Day, root), false},
		"listed":                     {staff.Revoke(ct.Day, ann), true},
		"an outdated list":           {staff.Revoke(-ct.Day, ann), true},
		"version 1":                  {version1(t, staff.Revoke(ct.Day, ann)), true},
		"the intermediate":           {firm.Revoke(ct.Day, staff), true},
		"above the end of the chain": {ct.PEM(staff, firm) + root.Revoke(ct.Day, firm), true},
	} {
		check, err := Revocations([]byte(ct.PEM(root, other) + c.more))
		if err == nil {
			err = check(Chain{root.Certificate})
		}
		if err == nil {
			err = check(Chain{ann.Certificate, staff.Certificate})
		}
		if (err != nil) != c.revoked || strings.Contains(fmt.Sprint(err), "is revoked") != c.revoked {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAnExpiredListRefusesTheClientsOfItsAuthority(t *testing.T) {
	root, other := ct.Issue(nil, "Root", ct.CA), ct.Issue(nil, "Other", ct.CA)
	staff := ct.Issue(root, "Staff", ct.CA)
	ann := Chain{ct.Issue(staff, "ann").Certificate, staff.Certificate, root.Certificate}
	old, fresh := staff.Revoke(-ct.Day), staff.Revoke(ct.Day)
	for name, c := range map[string]struct {
		lists   string
		refused bool
	}{
		"of the issuer":                {old, true},
		"of the root":                  {root.Revoke(-ct.Day) + fresh, true},
		"of another authority":         {other.Revoke(-ct.Day), false},
		"of another key with the name": {ct.Issue(root, "Staff", ct.CA).Revoke(-ct.Day) + fresh, false},
		"before a fresh one":           {old + fresh, false},
		"after a fresh one":            {fresh + old, false},
	} {
		check, err := Revocations([]byte(ct.PEM(root, other) + c.lists))
		if err != nil {
			t.Fatal(err)
		}
		if err := check(ann); (err != nil) != c.refused || c.refused && !strings.Contains(err.Error(), "has expired") {
			t.Errorf("an expired list %s: %v", name, err)
		}
	}
}

func TestASerialIsWrittenAsOpenSSLDoes(t *testing.T) {
	root := ct.Issue(nil, "Root", ct.CA)
	bob := ct.Issue(root, "bob", func(c *ct.Cert) { c.SerialNumber = big.NewInt(0x8c6) })
	check, _ := Revocations([]byte(root.Revoke(ct.Day, bob)))
	if err := check(Chain{bob.Certificate}); !strings.Contains(fmt.Sprint(err), "serial 08C6,") {
		t.Error(err)
	}
}

func TestANegativeSerialIsRevokedApartFromThePositiveOne(t *testing.T) {
	root := ct.Issue(nil, "Root", ct.CA)
	ann, bob := ct.Issue(root, "ann", ct.Serial(-0x8c6)), ct.Issue(root, "bob", ct.Serial(0x8c6))
	for _, c := range []struct {
		revoked, other *ct.Cert
		want           string
	}{{ann, bob, "serial -08C6, is revoked"}, {bob, ann, "serial 08C6, is revoked"}} {
		check, err := Revocations([]byte(ct.PEM(root) + root.Revoke(ct.Day, c.revoked)))
		if err != nil {
			t.Fatal(err)
		}
		if err := check(Chain{c.revoked.Certificate, root.Certificate}); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
		if err := check(Chain{c.other.Certificate, root.Certificate}); err != nil {
			t.Error(err)
		}
	}
}

func TestAListWithAnotherIssuerCountsWhereItCanMeanNobodyElse(t *testing.T) {
	root := ct.Issue(nil, "Our Root", ct.CA)
	respelled := ct.Issue(nil, "our  root", ct.CA, func(c *ct.Cert) { c.Key = root.Key })
	rekeyed, stranger := ct.Issue(nil, "Our Root", ct.CA), ct.Issue(nil, "Stranger", ct.CA)
	random, counted := ct.Issue(root, "ann"), ct.Issue(root, "bob", func(c *ct.Cert) { c.SerialNumber = big.NewInt(2) })
	for i, c := range []struct {
		issuer, client *ct.Cert
		stray, revoked bool
	}{
		{respelled, counted, false, true},
		{rekeyed, random, true, true},
		{stranger, random, true, true},
		{stranger, counted, true, false},
	} {
		text := []byte(ct.PEM(root) + c.issuer.Revoke(ct.Day, c.client))
		check, err := Revocations(text)
		if err != nil {
			t.Fatal(err)
		}
		err = check(Chain{c.client.Certificate, root.Certificate})
		if stray := StrayLists(text); (err != nil) != c.revoked || (stray != nil) != c.stray {
			t.Errorf("case %d: %v, stray lists %q", i, err, stray)
		}
	}
}

func TestAnAuthorityWhoseNameIsNoKnownTextStillRevokes(t *testing.T) {
	const universalString = 28
	name, _ := asn1.Marshal(pkix.RDNSequence{{{Type: asn1.ObjectIdentifier{2, 5, 4, 3}, Value: asn1.RawValue{Tag: universalString, Bytes: []byte{0, 0, 0, 'a'}}}}})
	root := ct.Issue(nil, "", ct.CA, func(c *ct.Cert) { c.RawSubject = name })
	ann, bob := ct.Issue(root, "ann", ct.Serial(7)), ct.Issue(root, "bob", ct.Serial(8))
	check, err := Revocations([]byte(ct.PEM(root) + root.Revoke(ct.Day, ann)))
	if err != nil {
		t.Fatal(err)
	}
	if listed, other := check(Chain{ann.Certificate, root.Certificate}), check(Chain{bob.Certificate, root.Certificate}); listed == nil || other != nil {
		t.Errorf("the revoked client gets %v, and the other one %v", listed, other)
	}
}
