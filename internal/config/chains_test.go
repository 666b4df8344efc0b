package config

import (
	"encoding/pem"
	"fmt"
	"net"
	"strings"
	"testing"

	ct "github.com/tandem-lb/tandem/internal/test/certtest"
)

func summaryWith(t *testing.T, site, clients string) *Summary {
	t.Helper()
	const conf = `frontend = [{ listen = ":443", pool = "web", tls = { certificates = ["site.pem"], client_ca_file = "clients.pem" } }]
[pool.web]`
	b := Bundle{Text: []byte(conf), Files: map[string]File{"site.pem": {Data: []byte(site)}, "clients.pem": {Data: []byte(clients)}}}
	cfg, err := b.Parse("tandem.toml")
	if err != nil {
		t.Fatal(err)
	}
	return cfg.Summary()
}

func TestAChangeOfTheClientsAuthoritiesIsDescribedAndJudged(t *testing.T) {
	a, b, site := ct.Issue(nil, "A", ct.CA), ct.Issue(nil, "B", ct.CA), ct.Issue(nil, "www").File()
	sameKey := func(c *ct.Cert) { c.Key = a.Key }
	expired, sub := ct.Issue(nil, "A", ct.CA, sameKey, ct.Valid(-9*ct.Day, -ct.Day)), ct.Issue(a, "Sub", ct.CA)
	revoked := ct.PEM(a) + a.Revoke(ct.Day, sub)
	block, _ := pem.Decode([]byte(a.Revoke(ct.Day, sub)))
	der := string(block.Bytes)
	for i, c := range []struct{ was, is, difference, refusal string }{
		{ct.PEM(a), ct.PEM(a, b), `adds "B"`, ""},
		{ct.PEM(a, b), ct.PEM(b), `removes "A"`, ""},
		{ct.PEM(a), ct.PEM(ct.Issue(nil, "A", ct.CA, sameKey)), `adds "A"`, ""},
		{ct.PEM(a), ct.PEM(expired, a), `adds "A"`, ""},
		{ct.PEM(expired), ct.PEM(b), `adds "B"`, ""},
		{ct.PEM(a), ct.PEM(sub), `adds "Sub"`, ""},
		{ct.PEM(a), revoked, "revoked certificates 0 → 1", ""},
		{revoked, ct.PEM(a) + der, "revoked certificates 1 → 1", ""},
		{revoked, der + ct.PEM(a), "revoked certificates 1 → 1", ""},
		{revoked, "\ufeff" + strings.TrimSpace(ct.PEM(b)) + der + der + ct.PEM(a), "revoked certificates 1 → 1", ""},
		{revoked, ct.PEM(a) + der[:len(der)/2], "1 no longer revoked", "damaged"},
		{revoked, revoked[:len(revoked)-50], "1 no longer revoked", "damaged"},
		{revoked, ct.PEM(a) + b.Revoke(ct.Day, sub), "1 no longer revoked", `"B" matches no authority`},
		{ct.PEM(a), ct.PEM(a) + ct.Issue(nil, "A", ct.CA).Revoke(ct.Day, sub), "0 → 1", `"A" matches no authority`},
		{ct.PEM(a), ct.PEM(a) + a.Revoke(-ct.Day, sub), "0 → 1", `"A" has expired`},
		{ct.PEM(a) + a.Revoke(-ct.Day), ct.PEM(a) + a.Revoke(-ct.Day, sub), "0 → 1", ""},
		{ct.PEM(a) + sub.Revoke(ct.Day), ct.PEM(a) + sub.Revoke(ct.Day, b), "0 → 1", ""},
		{revoked, ct.PEM(a), "1 no longer revoked", ""},
		{ct.PEM(a), ct.PEM(expired), `removes "A"`, "it expired"},
		{ct.PEM(a, b), ct.PEM(expired, b), `removes "A"`, "it expired"},
		{ct.PEM(a), ct.PEM(b), `adds "B"`, "all present clients"},
		{ct.PEM(a), ct.PEM(ct.Issue(nil, "A", ct.CA)), `adds "A"`, "all present clients"},
	} {
		was, is := summaryWith(t, site, c.was), summaryWith(t, site, c.is)
		difference, refusal := fmt.Sprint(was.Diff(is)), strings.Join(was.Refusals(is), "")
		if !strings.Contains(difference, c.difference) || !strings.Contains(refusal, c.refusal) || (refusal == "") != (c.refusal == "") {
			t.Errorf("case %d: %s, %q", i, difference, refusal)
		}
	}
}

// Both versions of a pair must let in the same clients.
func TestAnAuthorityOfClientsWithANegativeSerialIsLeftOut(t *testing.T) {
	a, site := ct.Issue(nil, "A", ct.CA), ct.Issue(nil, "www").File()
	negative := ct.Issue(nil, "B", ct.CA, ct.Serial(-1))
	if got := fmt.Sprint(summaryWith(t, site, ct.PEM(a)).Diff(summaryWith(t, site, ct.PEM(a, negative)))); strings.Contains(got, `"B"`) {
		t.Errorf("it counts: %s", got)
	}
}

func TestALoneCertificateOfANewIssuerIsAFlawWithAWayBack(t *testing.T) {
	root, stranger := ct.Issue(nil, "Root", ct.CA), ct.Issue(nil, "Stranger", ct.CA)
	one, two := ct.Issue(root, "One", ct.CA), ct.Issue(root, "Two", ct.CA)
	with := func(by *ct.Cert, more ...*ct.Cert) *Summary {
		return summaryWith(t, ct.Issue(by, "www").File(more...), ct.PEM(root))
	}
	for _, now := range []*Summary{with(one, one), with(root)} {
		for range 2 {
			next := with(two)
			if flaw := next.FindFlaws(now)["site.pem"]; !strings.Contains(flaw, `issuer "Two"`) {
				t.Errorf("the flaw is %q", flaw)
			}
			now = next
		}
		for i, good := range []*Summary{with(one, one), with(two, two), with(root)} {
			if refusals, flaws := now.Refusals(good), good.FindFlaws(now); len(refusals)+len(flaws) > 0 {
				t.Errorf("way %d: %q, %q", i, refusals, flaws)
			}
		}
		if now.Refusals(with(stranger, stranger)) == nil {
			t.Error("another root is accepted")
		}
	}
}

func TestACertificateForAnAddressCausesNoWarning(t *testing.T) {
	site := ct.Issue(nil, "", ct.Hosts(), func(c *ct.Cert) { c.IPAddresses = []net.IP{{192, 0, 2, 1}} })
	const conf = "frontend = [{ listen = ':443', pool = 'web', tls.certificates = ['site.pem'] }]\n[pool.web]"
	cfg, err := Parse("tandem.toml", []byte(conf), func(string) ([]byte, error) { return []byte(site.File()), nil })
	if err != nil {
		t.Fatal(err)
	}
	if len(cfg.Warnings) > 0 {
		t.Errorf("got %v, want no warning", cfg.Warnings)
	}
}
