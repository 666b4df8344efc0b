package route

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
)

// Certificate is a client's verified certificate, as conditions, headers and the log show it. Its texts are
// printable ASCII: any other byte is written as a backslash and two hexadecimal digits.
type Certificate struct {
	Subject, Issuer string // as in RFC 4514: "CN=ann,O=Example"
	SANs            string // comma-separated; commas in a name are escaped: "DNS:a.example.com,email:ann@example.com"
	Fingerprint     string // SHA-256, in lower case and without colons
	Encoded         string // DER in base64

	// The fields below are in HAProxy's format, so they keep UTF-8. Only control characters, and a space at either end,
	// are escaped.
	SlashedSubject, SlashedIssuer string // "/O=Example/CN=ann"
	CommonName                    string // the subject's first CN attribute
}

// NewCertificate describes c.
func NewCertificate(c *x509.Certificate) *Certificate {
	var sans []string
	add := func(kind, name string) { sans = append(sans, kind+escapeBytes(name, ` ,"\`)) }
	for _, name := range c.DNSNames {
		add("DNS:", strings.ToLower(name))
	}
	for _, name := range c.EmailAddresses {
		add("email:", name)
	}
	for _, a := range c.IPAddresses {
		add("IP:", a.String())
	}
	for _, u := range c.URIs {
		add("URI:", u.String())
	}
	sum := sha256.Sum256(c.Raw)
	return &Certificate{
		Subject: distinguishedName(c.RawSubject), Issuer: distinguishedName(c.RawIssuer), SANs: strings.Join(sans, ","),
		Fingerprint: hex.EncodeToString(sum[:]), Encoded: base64.StdEncoding.EncodeToString(c.Raw),
		SlashedSubject: slashedName(c.Subject), SlashedIssuer: slashedName(c.Issuer), CommonName: firstCommonName(c.Subject),
	}
}

func slashedName(name pkix.Name) string {
	var out strings.Builder
	for _, a := range name.Names {
		kind := a.Type.String()
		fmt.Fprintf(&out, "/%s=%s", cmp.Or(attributeNames[kind], kind), valueText(a.Value))
	}
	return escapeControls(out.String())
}

// valueText returns the value of an attribute as text. A value that is not a string is written as "#" followed by its
// DER encoding in hex (RFC 4514, 2.4).
func valueText(value any) string {
	if text, ok := value.(string); ok {
		return text
	}
	der, _ := asn1.Marshal(value) // cannot fail: it was read from DER
	return "#" + hex.EncodeToString(der)
}

// firstCommonName returns the first CN attribute of a name, whereas name.CommonName holds the last.
func firstCommonName(name pkix.Name) string {
	for _, a := range name.Names {
		if attributeNames[a.Type.String()] == "CN" {
			return escapeControls(valueText(a.Value))
		}
	}
	return ""
}

// escapeControls escapes what a header cannot have or would lose: control characters, and a space at either end.
func escapeControls(s string) string {
	var out []byte
	for i, c := range []byte(s) {
		atEnd := i == 0 || i == len(s)-1
		if c < ' ' || c == 0x7f || c == ' ' && atEnd {
			out = fmt.Appendf(out, `\%02X`, c)
		} else {
			out = append(out, c)
		}
	}
	return string(out)
}

// attributeNames are OpenSSL's names of the usual attributes. Others are shown by their numbers.
var attributeNames = map[string]string{
	"2.5.4.3": "CN", "2.5.4.4": "SN", "2.5.4.5": "serialNumber", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "street",
	"2.5.4.10": "O", "2.5.4.11": "OU", "2.5.4.12": "title", "2.5.4.17": "postalCode", "2.5.4.42": "GN",
	"0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC", "1.2.840.113549.1.9.1": "emailAddress",
}

// rawAttributeSET is a set of attributes whose values are not decoded yet. The type's name must end in "SET", which
// makes package asn1 parse it as a SET OF.
type rawAttributeSET []struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

// distinguishedName writes a name with all its attributes, the last one first. pkix.Name.String would reorder them, drop
// repeated ones, and let line feeds through.
func distinguishedName(der []byte) string {
	var name []rawAttributeSET
	if _, err := asn1.Unmarshal(der, &name); err != nil {
		return "#" + hex.EncodeToString(der)
	}
	var parts []string
	for _, set := range slices.Backward(name) {
		var attributes []string
		for _, a := range slices.Backward(set) {
			kind := a.Type.String()
			if short, ok := attributeNames[kind]; ok {
				kind = short
			}
			var value string
			if _, err := asn1.Unmarshal(a.Value.FullBytes, &value); err == nil {
				value = escapeAttribute(value)
			} else {
				value = valueText(a.Value)
			}
			attributes = append(attributes, kind+"="+value)
		}
		parts = append(parts, strings.Join(attributes, "+"))
	}
	return strings.Join(parts, ",")
}

var attributeEscaper = strings.NewReplacer(`\`, `\\`, `,`, `\,`, `+`, `\+`, `"`, `\"`, `<`, `\<`, `>`, `\>`, `;`, `\;`)

// escapeAttribute follows RFC 4514, 2.4. A final space is written as \20, since header values lose trailing spaces.
func escapeAttribute(s string) string {
	s = escapeBytes(attributeEscaper.Replace(s), "")
	if rest, ok := strings.CutSuffix(s, " "); ok {
		s = rest + `\20`
	}
	if strings.HasPrefix(s, " ") || strings.HasPrefix(s, "#") {
		s = `\` + s
	}
	return s
}

// escapeBytes writes each byte of s that is not printable ASCII as a backslash and two hexadecimal digits. The argument
// also lists further bytes to escape.
func escapeBytes(s, also string) string {
	var out []byte
	for _, c := range []byte(s) {
		if c < ' ' || c > '~' || strings.IndexByte(also, c) >= 0 {
			out = fmt.Appendf(out, `\%02X`, c)
		} else {
			out = append(out, c)
		}
	}
	return string(out)
}

// anyValue is the wildcard in conditions on certificates and users: it fits every certificate, or every user.
const anyValue = "*"

// ReadsCertificate reports whether a condition, negated or not, is about the client's certificate.
func (r *Rule) ReadsCertificate() bool {
	return r.needsCertificate() || len(r.NotSubjects)+len(r.NotIssuers)+len(r.NotSANs)+len(r.NotFingerprints) > 0
}

func (r *Rule) needsCertificate() bool {
	return len(r.Subjects)+len(r.Issuers)+len(r.SANs)+len(r.Fingerprints) > 0
}

// matchesCertificate reports whether c meets the certificate conditions of a rule that has some (see needsCertificate).
// c is nil if the client has no certificate.
func (r *Rule) matchesCertificate(c *Certificate) bool {
	fits := func(list []string, is func(string) bool) bool {
		return len(list) == 0 || slices.Contains(list, anyValue) || slices.ContainsFunc(list, is)
	}
	return c != nil &&
		fits(r.Subjects, func(s string) bool { return s == c.Subject }) &&
		fits(r.Issuers, func(s string) bool { return s == c.Issuer }) &&
		fits(r.SANs, c.hasSAN) && fits(r.Fingerprints, c.hasFingerprint)
}

func (c *Certificate) hasSAN(want string) bool {
	for name := range strings.SplitSeq(c.SANs, ",") {
		if name == want {
			return true
		}
	}
	return false
}

// hasFingerprint reports whether want is c's fingerprint. It ignores case and colons, so that want can be pasted from
// the output of openssl.
func (c *Certificate) hasFingerprint(want string) bool {
	rest := c.Fingerprint
	for part := range strings.SplitSeq(want, ":") {
		if len(part) > len(rest) || !strings.EqualFold(part, rest[:len(part)]) {
			return false
		}
		rest = rest[len(part):]
	}
	return rest == ""
}

func (c *checker) certificate() {
	each := func(key string, list []string, what, remedy string, valid func(string) bool) {
		c.atMost(key, len(list))
		for i, s := range list {
			if s != anyValue && (s != escapeBytes(s, "") || !valid(s)) {
				c.add(key, i, remedy, "%q is not %s", s, what)
			}
		}
	}
	const asOpenSSL = `write it as 'openssl x509 -noout -subject -issuer -nameopt RFC2253' does after the first "=": "CN=ann,O=Example"`
	each("client_subject", c.r.Subjects, "a distinguished name", asOpenSSL, isDistinguishedName)
	each("client_issuer", c.r.Issuers, "a distinguished name", asOpenSSL, isDistinguishedName)
	each("client_san", c.r.SANs, "a name in a certificate", `write one whole name, such as "DNS:a.example.com" in lower case, "email:ann@example.com", "IP:192.0.2.1" or "URI:spiffe://example.com/a"`, isSAN)
	each("client_fingerprint", c.r.Fingerprints, "a SHA-256 fingerprint", "'openssl x509 -noout -fingerprint -sha256' prints it", func(s string) bool {
		sum, err := hex.DecodeString(strings.ReplaceAll(s, ":", ""))
		return err == nil && len(sum) == sha256.Size
	})
}

// isDistinguishedName reports whether s is in the notation of Certificate.Subject. Other notations, such as "/CN=ann"
// and "CN=ann, O=Example", would never match a certificate.
func isDistinguishedName(s string) bool {
	plain := strings.NewReplacer(`\\`, "_", `\,`, "_", `\+`, "_", "+", ",").Replace(s)
	for attribute := range strings.SplitSeq(plain, ",") {
		kind, _, ok := strings.Cut(attribute, "=")
		known := kind != "" && strings.Trim(kind, "0123456789.") == ""
		for _, name := range attributeNames {
			known = known || name == kind
		}
		if !ok || !known {
			return false
		}
	}
	return true
}

func isSAN(s string) bool {
	kind, name, _ := strings.Cut(s, ":")
	return name != "" && !strings.ContainsAny(name, ` ,"`) &&
		(kind == "DNS" && name == strings.ToLower(name) || kind == "email" || kind == "IP" || kind == "URI")
}

// Hosts is a set of host names, written as Rule.Hosts. It is immutable.
type Hosts struct{ rule rule }

// NewHosts makes the set, or says which name is not valid.
func NewHosts(names []string) (*Hosts, error) {
	for _, name := range names {
		if !isHost(strings.TrimPrefix(name, "*.")) {
			return nil, fmt.Errorf("%q is not a host", name)
		}
	}
	return &Hosts{newRule(&Rule{Hosts: names})}, nil
}

// Contains reports whether the set has the host, which is compared as in a rule. It overwrites the host that s holds
// from an earlier Match.
func (h *Hosts) Contains(host []byte, s *Scratch) bool {
	s.host = plainHost(s.host[:0], host)
	return h.rule.matchesHost(s.host)
}
