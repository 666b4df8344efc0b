package certchain

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/cryptobyte"
	tags "golang.org/x/crypto/cryptobyte/asn1"
)

// CRLBlock is the type of a revocation list in PEM.
const CRLBlock = "X509 CRL"

// CRL is a revocation list. Its signature is not checked, since it comes from the file that says whom to trust.
type CRL struct {
	Issuer                 pkix.Name
	ThisUpdate, NextUpdate time.Time // the latter may be zero

	rawIssuer, keyID []byte
	serials          map[string]bool
}

// ParseCRL reads a revocation list (RFC 5280, 5.1). Package x509 refuses version 1, which 'openssl ca' writes unless it
// numbers its lists.
func ParseCRL(der []byte) (*CRL, error) {
	var raw struct {
		List struct {
			Version    int `asn1:"optional"`
			Algorithm  pkix.AlgorithmIdentifier
			Issuer     asn1.RawValue
			ThisUpdate time.Time
			NextUpdate time.Time                   `asn1:"optional"`
			Revoked    []struct{ Serial *big.Int } `asn1:"optional"`
		}
	}
	var issuer pkix.RDNSequence
	_, err := asn1.Unmarshal(der, &raw)
	if err == nil {
		_, err = asn1.Unmarshal(raw.List.Issuer.FullBytes, &issuer)
	}
	if err != nil {
		return nil, fmt.Errorf("revocation list: %w", err)
	}
	l := &CRL{ThisUpdate: raw.List.ThisUpdate, NextUpdate: raw.List.NextUpdate, rawIssuer: raw.List.Issuer.FullBytes, serials: map[string]bool{}}
	l.Issuer.FillFromRDNSequence(&issuer)
	for _, entry := range raw.List.Revoked {
		l.serials[entry.Serial.String()] = true
	}
	if v2, err := x509.ParseRevocationList(der); err == nil {
		l.keyID = v2.AuthorityKeyId
	}
	return l, nil
}

// CutCRLs takes the revocation lists in DER form out of a file, wherever they stand between its other parts.
func CutCRLs(file []byte) (rest []byte, lists [][]byte) {
	if bytes.IndexByte(file, asn1.TagOID) < 0 { // all DER has this byte, and no text does
		return file, nil
	}
	for len(file) > 0 {
		if der := leadingCRL(file); der != nil {
			lists = append(lists, der)
			file = file[len(der):]
		} else {
			rest = append(rest, file[0])
			file = file[1:]
		}
	}
	return rest, lists
}

// leadingCRL returns the revocation list in DER form with which data begins, or nil.
func leadingCRL(data []byte) []byte {
	input := cryptobyte.String(data)
	var der cryptobyte.String
	if !input.ReadASN1Element(&der, tags.SEQUENCE) {
		return nil
	}
	if _, err := ParseCRL(der); err != nil {
		return nil
	}
	return der
}

// HasCRL reports whether a PEM text has a revocation list.
func HasCRL(text []byte) bool { return len(slices.Collect(blocks(text, CRLBlock))) > 0 }

// isFrom reports whether the list is that of the authority with this name and key.
func (l *CRL) isFrom(name pkix.Name, keyID []byte) bool {
	return slices.EqualFunc(l.Issuer.Names, name.Names, sameAttribute) && mayBeSameKey(l.keyID, keyID)
}

// sameAttribute ignores the encoding, the case and repeated spaces (RFC 5280, 7.1).
func sameAttribute(a, b pkix.AttributeTypeAndValue) bool {
	words := func(v any) []string { return strings.Fields(fmt.Sprint(v)) }
	return a.Type.Equal(b.Type) && slices.EqualFunc(words(a.Value), words(b.Value), strings.EqualFold)
}

// matches reports whether the list is that of one of the authorities, or of an issuer of theirs.
func (l *CRL) matches(authorities Chain) bool {
	return slices.ContainsFunc(authorities, func(a *x509.Certificate) bool {
		return l.isFrom(a.Subject, a.SubjectKeyId) || !selfIssued(a) && l.isFrom(a.Issuer, a.AuthorityKeyId)
	})
}

// StrayLists returns the issuers of the revocation lists in a PEM text that match none of its authorities.
func StrayLists(text []byte) (issuers []string) {
	authorities := Parse(text)
	for der := range blocks(text, CRLBlock) {
		if l, err := ParseCRL(der); err == nil && !l.matches(authorities) {
			issuers = append(issuers, Name(l.Issuer))
		}
	}
	return issuers
}

// A serial number with more bits than this is random, so that no two authorities give it out.
const countedSerialBits = 48

// revokes spares a root, whose serial number is often chosen apart from those that it gives out. A list that matches none
// of the authorities still counts where a serial number can mean only one certificate. If the issuer's name
// cannot be compared, every list counts.
func (l *CRL) revokes(c *x509.Certificate, authorities Chain) bool {
	if selfIssued(c) || !l.serials[c.SerialNumber.String()] {
		return false
	}
	isNoText := func(a pkix.AttributeTypeAndValue) bool { _, text := a.Value.(string); return !text }
	if slices.ContainsFunc(c.Issuer.Names, isNoText) {
		return true
	}
	return l.isFrom(c.Issuer, c.AuthorityKeyId) || c.SerialNumber.BitLen() > countedSerialBits && !l.matches(authorities)
}

// Latest returns the list of each authority that is valid for the longest time. A file may still hold older ones.
func Latest(lists []*CRL) (latest []*CRL) {
	for _, l := range lists {
		switch i := slices.IndexFunc(latest, func(o *CRL) bool { return o.isFrom(l.Issuer, l.keyID) }); {
		case i < 0:
			latest = append(latest, l)
		case l.NextUpdate.IsZero() || latest[i].expired(l.NextUpdate):
			latest[i] = l
		}
	}
	return latest
}

func (l *CRL) expired(now time.Time) bool { return !l.NextUpdate.IsZero() && now.After(l.NextUpdate) }

// ExpiredLists returns the issuers whose latest revocation list in a PEM text has expired.
func ExpiredLists(text []byte, now time.Time) (issuers []string) {
	var lists []*CRL
	for der := range blocks(text, CRLBlock) {
		if l, err := ParseCRL(der); err == nil {
			lists = append(lists, l)
		}
	}
	for _, l := range Latest(lists) {
		if l.expired(now) {
			issuers = append(issuers, Name(l.Issuer))
		}
	}
	return issuers
}

// Revocations returns a check that refuses a verified chain if a revocation list in a PEM text names one of its
// certificates. It also refuses the chain once the latest list of one of its issuers has expired, since any of that
// issuer's certificates may have been revoked since. The check is nil if the text has no list.
func Revocations(text []byte) (check func(chain []*x509.Certificate) error, _ error) {
	var lists []*CRL
	for der := range blocks(text, CRLBlock) {
		l, err := ParseCRL(der)
		if err != nil {
			return nil, err
		}
		lists = append(lists, l)
	}
	if lists == nil {
		return nil, nil
	}
	latest := Latest(lists)
	authorities, above := Parse(text), map[string]Chain{} // a chain may end at an intermediate of the text
	for _, a := range authorities {
		above[string(a.Raw)] = append(Chain{a}, authorities...).Intermediates()
	}
	return func(chain []*x509.Certificate) error {
		for _, c := range slices.Concat(Chain(chain), above[string(chain[len(chain)-1].Raw)]) {
			if slices.ContainsFunc(lists, func(l *CRL) bool { return l.revokes(c, authorities) }) {
				return fmt.Errorf("the certificate of %s, serial %s, is revoked", Name(c.Subject), serialOf(c))
			}
			for _, l := range latest {
				if l.expired(time.Now()) && !selfIssued(c) && l.isFrom(c.Issuer, c.AuthorityKeyId) {
					return fmt.Errorf("the revocation list of %s has expired", Name(l.Issuer))
				}
			}
		}
		return nil
	}, nil
}

// serialOf writes a serial number as OpenSSL does: in whole bytes, and with its sign.
func serialOf(c *x509.Certificate) string {
	digits := fmt.Sprintf("%02X", c.SerialNumber.Bytes())
	if c.SerialNumber.Sign() < 0 {
		return "-" + digits
	}
	return digits
}
