package certchain

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/x509"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// maxListed limits the names in one message.
const maxListed = 8

// Difference says what has changed from one chain to another.
func Difference(was, is Chain) string {
	var parts []string
	only := func(verb string, a, b []string) {
		if a = slices.DeleteFunc(a, func(host string) bool { return slices.Contains(b, host) }); len(a) > 0 {
			parts = append(parts, verb+" "+list(a))
		}
	}
	compare := func(what string, of func(Chain) string) {
		if from, to := of(was), of(is); from != to {
			parts = append(parts, what+" "+from+" → "+to)
		}
	}
	only("loses", was.Hosts(), is.Hosts())
	only("gains", is.Hosts(), was.Hosts())
	compare("issuer", func(c Chain) string { return strconv.Quote(Name(c[0].Issuer)) })
	compare("intermediates", func(c Chain) string { return cmp.Or(c[1:].subjects(), "none") })
	compare("key", func(c Chain) string { return keyType(c[0]) })
	compare("valid from", func(c Chain) string { return date(c[0].NotBefore) })
	compare("valid until", func(c Chain) string { return date(c[0].NotAfter) })
	return cmp.Or(strings.Join(parts, "; "), "other certificates with the same names, issuer and dates")
}

func keyType(c *x509.Certificate) string {
	switch key := c.PublicKey.(type) {
	case *rsa.PublicKey:
		return fmt.Sprint("RSA ", key.N.BitLen())
	case *ecdsa.PublicKey:
		return "ECDSA " + key.Params().Name
	}
	return c.PublicKeyAlgorithm.String()
}

func date(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 MST") }

func list(names []string) string {
	if more := len(names) - maxListed; more > 0 {
		return fmt.Sprintf("%s and %d more", list(names[:maxListed]), more)
	}
	return strings.Join(names, ", ")
}
