package config

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/mail"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
)

// errNotRegular says that a path does not lead to a regular file.
var errNotRegular = errors.New("is not a regular file")

// tls checks [frontend.tls]; nil if there is none. extensible says that labels or sites may bring its certificates.
func (c *checker) tls(raw *rawFrontendTLS, extensible bool) *settings.TLS {
	if raw.Key == (position{}) {
		return nil
	}
	t := new(raw.TLS)
	t.MinVersion, t.CipherSuites = tlsVersions[raw.MinVersion.V], c.suites(raw.Ciphers, raw.MinVersion, tls.CipherSuites())
	if t.SessionTickets {
		t.TicketSecrets = secretsFor("tandem session tickets", c.cfg.Cluster.BalancerKeys)
	}
	t.Names = c.acmeNames(raw)
	hasSource := raw.Certificates.Set || len(raw.Names.V) > 0 || raw.NamesFromRules.V || extensible
	if !hasSource && !raw.Names.Bad && !c.partial {
		c.add(raw.Key, "frontend.tls has no certificates", `for example: certificates = ["/etc/tandem/tls/www.example.com.pem"], or names = ["www.example.com"] to have them ordered`)
	}
	t.Certificates = c.certificates(raw.Certificates)
	if raw.Certificates.Set && !raw.Certificates.Bad && len(raw.Certificates.V) == 0 {
		c.add(raw.Certificates.At, "the list of certificates is empty", "name one file at least, or leave [frontend.tls] out")
	}
	c.damageAdmits = true
	t.ClientCAs = c.authorities(raw.ClientCAFile, true)
	c.damageAdmits = false
	if slices.Contains(c.damaged, raw.ClientCAFile.V) {
		c.cfg.damagedCAs = append(c.cfg.damagedCAs, accepted.Digest(t.ClientCAs))
	}
	switch {
	case raw.ClientCAFile.Set:
		t.ClientCerts = raw.ClientCertificate.V
	case raw.ClientCertificate.Set:
		c.add(raw.ClientCertificate.At, "client_certificate needs client_ca_file", `add client_ca_file = "clients-ca.pem"`)
	}
	return t
}

var tlsVersions = map[string]uint16{"1.2": tls.VersionTLS12, "1.3": tls.VersionTLS13}

// suites looks cipher suites up by their names, among the allowed ones.
func (r *report) suites(ciphers list, minVersion text, allowed []*tls.CipherSuite) (ids []uint16) {
	if ciphers.Set && minVersion.V == "1.3" {
		r.add(ciphers.At, "ciphers are chosen for TLS 1.2 only, which min_version rules out", "leave one of the two out")
	}
	known, weak := map[string]uint16{}, map[string]bool{}
	var names []string
	for _, s := range allowed {
		if s.SupportedVersions[0] < tls.VersionTLS13 {
			known[s.Name] = s.ID
			names = append(names, s.Name)
		}
	}
	for _, s := range tls.InsecureCipherSuites() {
		weak[s.Name] = true
	}
	for _, t := range ciphers.V {
		id, ok := known[t.V]
		switch {
		case ok:
			ids = append(ids, id)
			if strings.Contains(t.V, "_RC4_") || strings.Contains(t.V, "_3DES_") {
				r.warn(t.At, t.V+" is broken: somebody who records enough of the traffic can read parts of it",
					"enable a suite with AES on the backends, and name that one")
			}
		case weak[t.V]:
			r.add(t.At, fmt.Sprintf("%s is broken or without forward secrecy", t.V), "known here: "+strings.Join(names, ", "))
		case strings.HasPrefix(t.V, "TLS_AES_"), strings.HasPrefix(t.V, "TLS_CHACHA20_"):
			r.add(t.At, fmt.Sprintf("%s is a TLS 1.3 cipher suite; these are always enabled and cannot be chosen", t.V), "leave it out")
		default:
			r.add(t.At, fmt.Sprintf("there is no cipher suite %q", t.V), didYouMean(t.V, names))
		}
	}
	return ids
}

// pemBlocks finds the PEM blocks in a text. Files are often put together by hand. So lines may be indented, and the end
// of one block may be on the same line as the beginning of the next. damaged is the first line of an unreadable block.
func pemBlocks(text []byte) (blocks []*pem.Block, damaged int) {
	const begin = "-----BEGIN "
	var part bytes.Buffer
	from, number := 0, 0
	end := func() {
		if b, _ := pem.Decode(part.Bytes()); b != nil {
			blocks = append(blocks, b)
		} else if from > 0 && damaged == 0 {
			damaged = from
		}
		part.Reset()
	}
	for line := range strings.Lines(strings.ReplaceAll(string(text), "-----"+begin, "-----\r"+begin)) {
		number++
		for s := range strings.SplitSeq(line, "\r") {
			s = textfile.Trim(s)
			if strings.HasPrefix(s, begin) {
				end()
				from = number
			}
			part.WriteString(s + "\n")
		}
	}
	end()
	return blocks, damaged
}

// readPEM reads a file of certificates, and perhaps keys and revocation lists. The latter may be in DER form. If it contains a
// key, other users must not be able to read it.
func (f *files) readPEM(t text, file string) (blocks []*pem.Block, ok bool) {
	data, err := f.read(file)
	damaged := 0
	if len(data) <= maxPEMFile {
		var lists [][]byte
		data, lists = certchain.CutCRLs(data)
		data = textfile.Decode(data)
		blocks, damaged = pemBlocks(data)
		for _, der := range lists {
			blocks = append(blocks, &pem.Block{Type: certchain.CRLBlock, Bytes: der})
		}
	}
	if errors.Is(err, errTooOpen) && !holdsKey(blocks) {
		err = nil
	}
	switch {
	case err != nil:
		remedy := readRemedy(file, err)
		if errors.Is(err, fs.ErrNotExist) { // tandem keygen makes no certificates
			remedy = relativeRemedy(t.At)
			if strings.HasSuffix(file, ".key") {
				remedy = "the private key is looked for there and in " + t.V + ".key, since it is not in " + t.V
				if name := path.Base(t.V); name == "fullchain.pem" || name == "cert.pem" {
					remedy = fmt.Sprintf("if the key is in privkey.pem, as certbot writes it, name the directory: %q", path.Dir(t.V)+"/")
				}
			}
		}
		if errors.Is(err, errNotRegular) {
			remedy = `for a directory, end the name with "/"`
		}
		f.add(t.At, fmt.Sprintf("cannot read %s: %v", file, withoutPath(err)), remedy)
		return nil, false
	case len(data) > maxPEMFile:
		f.add(t.At, fmt.Sprintf("%s is larger than %d bytes", file, maxPEMFile), "is it a PEM file at all?")
		return nil, false
	case damaged > 0 && len(blocks) == 0:
		f.add(t.At, fmt.Sprintf("%s: the PEM block on line %d is damaged", file, damaged), "copy it there again, from -----BEGIN to -----END")
		return nil, false
	case len(blocks) == 0:
		f.add(t.At, fmt.Sprintf("%s contains no PEM data", file), "a PEM file has lines such as -----BEGIN CERTIFICATE-----; convert DER with openssl x509 -inform der, and .pfx or .p12 with openssl pkcs12 -nodes")
		return nil, false
	case damaged > 0:
		f.warnDamaged(t, fmt.Sprintf("%s: the PEM block on line %d is damaged, and is left out", file, damaged), "copy it there again, from -----BEGIN to -----END")
	}
	if at := bytes.IndexByte(data, asn1.TagOID); at >= 0 { // all DER has this byte, and no text does
		f.warnDamaged(t, fmt.Sprintf("%s: the binary data near line %d is left out, so a revocation list or certificate in it has no effect", file, 1+bytes.Count(data[:at], []byte("\n"))),
			"if it is a revocation list, it is damaged: fetch it again; convert a certificate with openssl x509 -inform der")
	}
	return blocks, true
}

// warnDamaged warns that a part of the file that t names is left out.
func (f *files) warnDamaged(t text, msg, remedy string) {
	f.damaged = append(f.damaged, t.V)
	if f.damageAdmits {
		f.slip(t.At, msg, remedy)
	} else {
		f.warn(t.At, msg, remedy)
	}
}

func holdsKey(blocks []*pem.Block) bool {
	return slices.ContainsFunc(blocks, isKey)
}

func isKey(b *pem.Block) bool { return strings.HasSuffix(b.Type, "PRIVATE KEY") }

// certificate reads a chain and its key, and warns of what clients would object to.
func (f *files) certificate(t text, kind ExpiryKind) (cert settings.Certificate, ok bool) {
	if cert, ok = f.findPair(t); !ok {
		return cert, false
	}
	chain := certchain.Parse(cert.Chain)
	f.watchChain(t.At, kind, cert.File, chain)
	if flaw := kind.clients().Flaw(chain, nil); flaw != "" {
		remedy := "the file needs a certificate for TLS and all issuers up to a root, as in certbot's fullchain.pem; " +
			"append a private root, too"
		if kind == PoolCertificate {
			remedy = "the file needs a client certificate and all issuers up to a root; use an authority of your own, " +
				"since public ones no longer issue certificates for clients"
		}
		f.warn(t.At, fmt.Sprintf("the certificate in %s may be refused: %s", cert.File, flaw), remedy)
	}
	if len(chain.Hosts()) == 0 && kind != PoolCertificate {
		f.warn(t.At, fmt.Sprintf("the certificate in %s names no host in its subjectAltName: browsers refuse it", cert.File), "get a new one that has it")
	}
	return cert, true
}

// findPair reads a chain and its key. The key of site.pem is in that file, in site.key or in site.pem.key. Both may also be
// in a directory as certbot makes it.
func (f *files) findPair(t text) (cert settings.Certificate, ok bool) {
	if strings.HasSuffix(t.V, "/") {
		return f.readPair(t, t.V+"fullchain.pem", t.V+"privkey.pem")
	}
	before, first := f.report, strings.TrimSuffix(t.V, path.Ext(t.V))+".key"
	if cert, ok = f.readPair(t, t.V, first); ok {
		return cert, true
	}
	if _, err := f.read(t.V + ".key"); err != nil && !errors.Is(err, errTooOpen) && !errors.Is(err, fs.ErrPermission) {
		return cert, false
	}
	f.report, f.passedOver = before, append(f.passedOver, first)
	return f.readPair(t, t.V, t.V+".key")
}

// readPair reads a chain, and keyFile unless the key is with the chain.
func (f *files) readPair(t text, file, keyFile string) (cert settings.Certificate, ok bool) {
	blocks, ok := f.readPEM(t, file)
	if !ok {
		return cert, false
	}
	if holdsKey(blocks) {
		keyFile = file
	} else {
		more, ok := f.readPEM(t, keyFile)
		if !ok {
			return cert, false
		}
		blocks = append(blocks, more...)
	}
	for _, b := range blocks {
		switch {
		case b.Type == "CERTIFICATE":
			cert.Chain = append(cert.Chain, pem.EncodeToMemory(b)...)
		case isKey(b) && (strings.HasPrefix(b.Type, "ENCRYPTED") || b.Headers["DEK-Info"] != ""):
			f.add(t.At, fmt.Sprintf("the key in %s is encrypted with a passphrase", keyFile), "remove the passphrase: openssl pkey -in "+keyFile+" -out plain.key")
			return cert, false
		case isKey(b):
			cert.Key = append(cert.Key, pem.EncodeToMemory(b)...)
		}
	}
	cert.File = file
	ok = f.pair(t, &cert, keyFile)
	return cert, ok
}

// leafFirst moves the certificate that belongs to the key to the front of the chain, as TLS requires. Files put
// together by hand often begin with the authority's certificate. It returns nil if no certificate belongs to the key.
func leafFirst(chain, key []byte) []byte {
	for rest := chain; ; {
		b, behind := pem.Decode(rest)
		if b == nil {
			return nil
		}
		before, own := chain[:len(chain)-len(rest)], rest[:len(rest)-len(behind)]
		if _, err := tls.X509KeyPair(own, key); err == nil {
			return slices.Concat(own, before, behind)
		}
		rest = behind
	}
}

// pair checks that chain and key belong together.
func (f *files) pair(t text, cert *settings.Certificate, keyFile string) bool {
	if len(cert.Chain) == 0 {
		f.add(t.At, fmt.Sprintf("%s holds no certificate", cert.File), "it needs the server's certificate, and the intermediate ones after it")
		return false
	}
	if len(cert.Key) == 0 {
		f.add(t.At, fmt.Sprintf("%s holds no private key", keyFile), "put the key into the same file, or beside it with the ending .key")
		return false
	}
	_, err := tls.X509KeyPair(cert.Chain, cert.Key)
	if err != nil {
		if sorted := leafFirst(cert.Chain, cert.Key); sorted != nil {
			cert.Chain = sorted
			_, err = tls.X509KeyPair(cert.Chain, cert.Key)
		}
	}
	if err != nil {
		remedy := "compare: openssl x509 -noout -pubkey -in " + cert.File + "; openssl pkey -pubout -in " + keyFile
		if !strings.Contains(err.Error(), "does not match") {
			remedy = "see: openssl x509 -noout -text -in " + cert.File
		}
		f.add(t.At, fmt.Sprintf("the certificate in %s and the key in %s: %s", cert.File, keyFile, strings.TrimPrefix(err.Error(), "tls: ")), remedy)
		return false
	}
	return true
}

// caCerts reads the certificates of the authorities; nil if none are named. A good file is read once, since all pools
// may name it.
func (f *files) caCerts(t text) []byte {
	if f.caFiles == nil {
		f.caFiles = map[string][]byte{}
	}
	if f.caFiles[t.V] == nil {
		f.caFiles[t.V] = f.authorities(t, false)
	}
	return f.caFiles[t.V]
}

// authorities is caCerts. For the authorities of clients, the result has the revocation lists of the file, too.
func (f *files) authorities(t text, ofClients bool) []byte {
	if !t.Set || t.Bad {
		return nil
	}
	blocks, ok := f.readPEM(t, t.V)
	if !ok {
		return nil
	}
	var out bytes.Buffer
	var all []*x509.Certificate
	for _, b := range blocks {
		if b.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(b.Bytes)
		if err == nil && ofClients && cert.SerialNumber.Sign() < 0 { // RFC 5280, 4.1.2.2, forbids such a serial number
			err = errors.New("negative serial number")
		}
		if err != nil {
			f.warn(t.At, fmt.Sprintf("%s: a certificate is left out: %s", t.V, strings.TrimPrefix(err.Error(), "x509: ")), "see: openssl x509 -noout -text -in "+t.V)
			continue
		}
		out.Write(pem.EncodeToMemory(b))
		all = append(all, cert)
	}
	if out.Len() == 0 {
		f.add(t.At, fmt.Sprintf("%s holds no certificate", t.V), "it must contain the certificates of the trusted authorities, in PEM form; append revocation lists to them")
		return nil
	}
	first, last := certchain.Ends(all)
	f.watch(t.At, Expiry{Authority, t.V, certchain.Name(first.Subject), first.NotBefore, first.NotAfter, first.NotAfter.Equal(last.NotAfter)})
	lists := slices.DeleteFunc(blocks, func(b *pem.Block) bool { return b.Type != certchain.CRLBlock })
	if ofClients {
		out.Write(f.revocationLists(t, lists))
		for _, issuer := range certchain.StrayLists(out.Bytes()) {
			f.warn(t.At, t.V+": "+strayList(issuer), "append the list that your authority has signed with its present key; if this one is of an intermediate authority, add its certificate")
		}
	} else if len(lists) > 0 {
		f.warn(t.At, fmt.Sprintf("the revocation list in %s has no effect here", t.V), "only those in client_ca_file are enforced")
	}
	return out.Bytes()
}

func strayList(issuer string) string {
	return fmt.Sprintf("the revocation list of %q matches no authority in the file, so revoked clients may be accepted", issuer)
}

// revocationLists returns the readable ones as PEM.
func (f *files) revocationLists(t text, blocks []*pem.Block) (out []byte) {
	var lists []*certchain.CRL
	for _, b := range blocks {
		l, err := certchain.ParseCRL(b.Bytes)
		if err != nil {
			f.warnDamaged(t, fmt.Sprintf("%s: a revocation list is damaged, so the certificates on it are accepted", t.V), "see: openssl crl -noout -text -in "+t.V)
			continue
		}
		out, lists = append(out, pem.EncodeToMemory(b)...), append(lists, l)
	}
	var ends []Expiry
	for _, l := range certchain.Latest(lists) {
		if !l.NextUpdate.IsZero() {
			ends = append(ends, Expiry{RevocationList, t.V, certchain.Name(l.Issuer), l.ThisUpdate, l.NextUpdate, true})
		}
	}
	f.watch(t.At, ends...)
	return out
}

// ACME says which certificates are ordered, and from which authority.
type ACME struct {
	Names     []string // of all frontends, sorted
	ForLabels bool     // others are ordered for the hosts that containers' labels name
	Emails    []string // addresses to which the authority may write, sorted
	Directory string   // address of the authority's directory
	CAs       []byte   // PEM; authorities for the ACME server's own certificate; nil: those that the system trusts
	DNS       []string // the program that writes DNS records, and its arguments; nil: frontends prove the names
	HTTP, TLS bool     // a frontend can show a proof over HTTP, or over TLS
	EABKeyID  string   // for external account binding; empty: none
	EABKey    []byte   // its secret
	Profile   string   `json:",omitempty"` // empty: the default of the authority
}

// maxACMENames limits the names of all frontends together.
const maxACMENames = 1000

// acme checks [acme], and the names of all frontends.
func (c *checker) acme(raw *rawConfig) ACME {
	a := ACME{Directory: raw.ACME.Directory.V, Profile: raw.ACME.Profile.V, CAs: c.caCerts(raw.ACME.CAFile), DNS: c.argv(raw.ACME.DNS, "dns")}
	if u, err := url.Parse(a.Directory); !raw.ACME.Directory.Bad && (err != nil || u.Scheme != "https" || u.Host == "") {
		c.add(raw.ACME.Directory.At, fmt.Sprintf("%q is not the URL of an ACME directory", a.Directory), `it begins with https://, as in "https://acme-v02.api.letsencrypt.org/directory"`)
	}
	a.EABKeyID, a.EABKey = c.accountBinding(&raw.ACME)
	ports := map[uint16]bool{}
	for i, f := range c.cfg.Frontends {
		t := &raw.Frontend[i].TLS
		for _, name := range t.Names.V {
			if strings.HasPrefix(name.V, "*.") && len(a.DNS) == 0 {
				c.add(name.At, name.V+" needs a DNS challenge", "add [acme] with dns, a program that writes DNS records")
			}
		}
		switch port := f.Addr().Port(); {
		case f.TLS != nil:
			a.Names = append(a.Names, f.TLS.Names...)
			a.Emails = append(a.Emails, c.email(t.Email)...)
			labelled := f.Labels != nil && f.Labels.Orders
			a.TLS, a.ForLabels = a.TLS || len(f.TLS.Names) > 0 || labelled, a.ForLabels || labelled
			ports[port] = true
		case f.Mode == "http":
			a.HTTP, ports[port] = true, true
		}
	}
	// Authorities connect to these two ports. If no frontend uses either, another device in front must forward the
	// connections.
	if ports[80] || ports[443] {
		a.HTTP, a.TLS = a.HTTP && ports[80], a.TLS && ports[443]
	}
	if len(a.Names) == 0 && !a.ForLabels {
		return ACME{}
	}
	slices.Sort(a.Names)
	slices.Sort(a.Emails)
	a.Names, a.Emails = slices.Compact(a.Names), slices.Compact(a.Emails)
	if len(a.Names) > maxACMENames {
		c.add(raw.Frontend[0].Key, fmt.Sprintf("certificates for %d names are ordered: want at most %d", len(a.Names), maxACMENames), "order one for all names of a domain: *.example.com")
	}
	if len(c.cfg.Cluster.BalancerKeys) == 0 && len(c.cfg.Cluster.Join) > 0 {
		c.warn(raw.Frontend[0].Key, "certificates are ordered, and cannot be shared with another balancer: there is no balancer key", "tandem keygen makes one; name it in cluster.balancer_key_file")
	}
	return a
}

// acmeNames checks the names of a frontend whose certificates are ordered.
func (r *report) acmeNames(raw *rawFrontendTLS) (names []string) {
	seen := map[string]position{}
	for _, t := range raw.Names.V {
		name := strings.ToLower(strings.TrimSuffix(t.V, "."))
		if _, err := netip.ParseAddr(name); err == nil {
			r.add(t.At, fmt.Sprintf("%q is an IP address, and Tandem orders certificates only for DNS names", t.V),
				"order it with another ACME client, and name its files in certificates")
			continue
		}
		if !isHost(strings.TrimPrefix(name, "*.")) || !strings.Contains(name, ".") {
			remedy := `write "www.example.com", or "*.example.com" for all names with one more label`
			if strings.ContainsFunc(name, func(r rune) bool { return r >= 0x80 }) {
				remedy = "write it as DNS does, beginning with xn--; 'idn2 NAME' tells how"
			}
			r.add(t.At, fmt.Sprintf("no authority issues a certificate for %q", t.V), remedy)
			continue
		}
		reportDuplicate(r, seen, name, t.At, "the name "+name)
		names = append(names, name)
	}
	return names
}

func (r *report) email(t text) []string {
	if !t.Set || t.Bad {
		return nil
	}
	if a, err := mail.ParseAddress(t.V); err != nil || a.Address != t.V {
		r.add(t.At, fmt.Sprintf("%q is not an e-mail address", t.V), `write "admin@example.com"`)
		return nil
	}
	return []string{t.V}
}
