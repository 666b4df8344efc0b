package certchain

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Lockout says why a server that replaces the authorities for its clients would refuse them, or returns "". To remove some of the
// authorities is taken to be meant. present may be empty.
func (cl Clients) Lockout(present, next Chain) string {
	inDate := func(c *x509.Certificate) bool { return cl.outOfDate(c) == "" }
	was, is := present.where(inDate), next.where(inDate)
	for _, c := range next {
		if len(is) == 0 || was.hasAuthority(c) && !is.hasAuthority(c) {
			return fmt.Sprintf("the clients of the authority %q would be refused: it %s", Name(c.Subject), cl.outOfDate(c))
		}
	}
	stays := func(old *x509.Certificate) bool {
		return is.hasAuthority(old) || slices.ContainsFunc(is, func(c *x509.Certificate) bool { return signed(c, old) || signed(old, c) })
	}
	if len(was) == 0 || slices.ContainsFunc(was, stays) {
		return ""
	}
	return "all present clients may be refused: the file has none of their authorities with the same key (" + was.subjects() + ")"
}

// hasAuthority reports whether one of the certificates has the name and the key of a.
func (c Chain) hasAuthority(a *x509.Certificate) bool {
	return slices.ContainsFunc(c, func(b *x509.Certificate) bool {
		return bytes.Equal(a.RawSubject, b.RawSubject) && bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo)
	})
}

func (c Chain) subjects() string {
	var names []string
	for _, cert := range c {
		names = append(names, strconv.Quote(Name(cert.Subject)))
	}
	return list(names)
}

// AuthorityDifference says what has changed from one PEM text with authorities and revocation lists to another.
func AuthorityDifference(was, is []byte) string {
	var parts []string
	only := func(verb string, a, b Chain) {
		var names []string
		for _, c := range a {
			if !slices.ContainsFunc(b, c.Equal) {
				names = append(names, fmt.Sprintf("%q (valid until %s)", Name(c.Subject), date(c.NotAfter)))
			}
		}
		if names != nil {
			parts = append(parts, verb+" "+list(names))
		}
	}
	old, next := Parse(was), Parse(is)
	only("removes", old, next)
	only("adds", next, old)
	if HasCRL(was) || HasCRL(is) {
		parts = append(parts, fmt.Sprintf("revoked certificates %d → %d", len(revokedIn(was)), len(revokedIn(is))))
	}
	if freed := Unrevoked(was, is); freed > 0 {
		parts = append(parts, fmt.Sprintf("%d no longer revoked", freed))
	}
	return cmp.Or(strings.Join(parts, "; "), "the same authorities")
}

// Unrevoked counts the certificates that the lists of one PEM text revoke, and those of the next do not.
func Unrevoked(was, is []byte) (n int) {
	still := revokedIn(is)
	for id := range revokedIn(was) {
		if !still[id] {
			n++
		}
	}
	return n
}

type certificateID struct{ issuer, serial string }

func revokedIn(text []byte) map[certificateID]bool {
	all := map[certificateID]bool{}
	for der := range blocks(text, CRLBlock) {
		if l, err := ParseCRL(der); err == nil {
			issuer := string(l.rawIssuer)
			for serial := range l.serials {
				all[certificateID{issuer, serial}] = true
			}
		}
	}
	return all
}
