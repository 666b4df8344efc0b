package haproxy

import (
	"crypto/tls"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/logformat"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// suitesOf evaluates a cipher list of OpenSSL for some suites of TLS 1.2. only says that the list names nothing else.
func suitesOf(list string, among []*tls.CipherSuite) (chosen []*tls.CipherSuite, only bool) {
	on, banned := map[uint16]bool{}, map[uint16]bool{}
	only = true
	for _, item := range itemsOf(list) {
		if item[0] == '+' || item[0] == '@' { // these only change the order
			continue
		}
		how := item[0]
		words, exact := strings.Split(strings.TrimLeft(item, "!-"), "+"), false
		for _, s := range among {
			exact = exact || item == logformat.CipherName(s.ID)
			if groups := groupsOf(s); !slices.ContainsFunc(words, func(w string) bool { return !slices.Contains(groups, w) }) {
				banned[s.ID] = banned[s.ID] || how == '!'
				on[s.ID] = how != '-' && !banned[s.ID]
			}
		}
		only = only && (exact || how == '!' || how == '-')
	}
	return slices.DeleteFunc(slices.Clone(among), func(s *tls.CipherSuite) bool { return !on[s.ID] }), only
}

// levelBans are what each security level of OpenSSL forbids, of the suites that Tandem has.
var levelBans = map[string]string{"3": "!kRSA", "4": "!kRSA:!AES128:!SHA1", "5": "!kRSA:!AES128:!SHA1"}

// itemsOf splits a cipher list, in which ! and @ need no separator before them. The security level becomes bans.
func itemsOf(list string) []string {
	if at := strings.LastIndex(list, "@SECLEVEL="); at >= 0 {
		level := list[at+len("@SECLEVEL="):]
		list += ":" + levelBans[level[:min(1, len(level))]]
	}
	list = strings.NewReplacer("!", ":!", "@", ":@").Replace(list)
	return strings.FieldsFunc(list, func(r rune) bool { return strings.ContainsRune(":,; ", r) })
}

// olderSuites returns the suites of TLS 1.2 that Tandem offers by default. A frontend has no others.
func olderSuites() []*tls.CipherSuite {
	return slices.DeleteFunc(tls.CipherSuites(), func(s *tls.CipherSuite) bool { return s.SupportedVersions[0] == tls.VersionTLS13 })
}

// poolSuites returns the suites that the import may give a pool: all of TLS 1.2 but those with RC4 or 3DES.
func poolSuites() []*tls.CipherSuite {
	broken := func(s *tls.CipherSuite) bool { return !strings.Contains(s.Name, "_AES_") }
	return append(olderSuites(), slices.DeleteFunc(tls.InsecureCipherSuites(), broken)...)
}

func areDefaultSuites(suites []*tls.CipherSuite) bool {
	return slices.EqualFunc(suites, olderSuites(), func(a, b *tls.CipherSuite) bool { return a.ID == b.ID })
}

// suiteGroups are the words of a cipher list, by a part of the names of the suites that they stand for. $ is the end.
var suiteGroups = map[string]string{
	"TLS_ECDHE_": "ECDH ECDHE EECDH kECDHE kEECDH", "TLS_RSA_": "RSA kRSA", "_ECDSA_": "ECDSA aECDSA", "_RSA_": "aRSA",
	"_AES_128_": "AES AES128 FIPS", "_AES_256_": "AES AES256 FIPS", "_GCM_": "AESGCM TLSv1.2", "_CHACHA20_": "CHACHA20 TLSv1.2",
	"_CBC_": "CBC", "_CBC_SHA$": "SHA SHA1", "_CBC_SHA256": "SHA256 TLSv1.2",
}

// groupsOf returns the words of a cipher list that stand for a suite.
func groupsOf(s *tls.CipherSuite) []string {
	groups := logformat.CipherName(s.ID) + " ALL DEFAULT HIGH"
	for part, words := range suiteGroups {
		if strings.Contains(s.Name+"$", part) {
			groups += " " + words
		}
	}
	if s.SupportedVersions[0] < tls.VersionTLS12 { // the version that brought the suite
		groups += phrase.Either(strings.HasPrefix(s.Name, "TLS_RSA_"), " SSLv3", " TLSv1 TLSv1.0")
	}
	return strings.Fields(groups)
}

// ciphers takes over the cipher list of a bind line, or the default for all of them.
func (b *builder) ciphers(f *draft.Block, bind directive) {
	i := slices.Index(b.Blocks, f)
	if i < 0 || i+1 == len(b.Blocks) || b.Blocks[i+1].Head != draft.TlsHead {
		return
	}
	t, list, from := b.Blocks[i+1], optionOf(bind.words, "ciphers"), bind.Position
	if d, has := lastOf(b.linesOf("global", "ssl-default-bind-ciphers"), "ssl-default-bind-ciphers"); list == "" && has != "" && len(d.words) > 1 {
		list, from = d.words[1], d.Position
	}
	if own := optionOf(bind.words, "ciphersuites"); own != "" && !hasNewSuites(own) {
		b.AddDifference(bind.Position, newSuitesNote)
	}
	if list == "" || t.Has("min_version") {
		return
	}
	chosen, only := suitesOf(list, olderSuites())
	v := lineResult{report.Taken, "frontend.tls.ciphers; Tandem chooses their order"}
	switch {
	case strings.HasPrefix(list, "PROFILE="):
		v = lineResult{report.Left, "the system's policy is not read: all ciphers that Tandem considers safe are offered"}
	case len(chosen) == 0:
		v = lineResult{report.Left, "Tandem has none of these ciphers: all that it considers safe are offered"}
	case len(chosen) == len(olderSuites()):
		v.note = "it allows all ciphers that Tandem has"
	default:
		for _, s := range chosen {
			t.Append("ciphers", draft.Quote(s.Name), from)
		}
	}
	if v.became == report.Taken && !only {
		v = lineResult{report.Changed, v.note + "; a client needs ECDHE, with AES-GCM, ChaCha20, or AES-CBC and SHA-1"}
	}
	if from != bind.Position {
		b.amend(from, v.became, v.note)
	} else if _, said := b.LastResult(from); !strings.Contains(said, v.note) {
		b.AddDifference(from, v.note)
	}
}

// serverSuites evaluates the cipher list of a server. Without a list that it can use, a pool has Tandem's defaults.
func serverSuites(list string) ([]*tls.CipherSuite, lineResult) {
	chosen, only := suitesOf(list, poolSuites())
	switch {
	case list == "":
		return olderSuites(), lineResult{report.Taken, ""}
	case strings.HasPrefix(list, "PROFILE="):
		return olderSuites(), lineResult{report.Changed, "the system's policy is not read: servers are offered the default ciphers"}
	case len(chosen) == 0:
		return olderSuites(), lineResult{report.Left, "none of these ciphers is taken over: servers are offered the default ones"}
	}
	v := lineResult{report.Taken, "pool.tls.ciphers; Tandem chooses their order"}
	if areDefaultSuites(chosen) {
		v.note = "it allows the ciphers that a pool offers by default"
	}
	has := func(prefix, suffix string) bool {
		return slices.ContainsFunc(chosen, func(s *tls.CipherSuite) bool {
			return strings.HasPrefix(s.Name, prefix) && strings.HasSuffix(s.Name, suffix)
		})
	}
	// Where the list has no usable ECDHE for a kind of certificate, the server may use a suite that Tandem lacks.
	named := len(chosen)
	allowed, _ := suitesOf("ALL:"+list, olderSuites())
	for _, kind := range []string{"TLS_ECDHE_RSA_", "TLS_ECDHE_ECDSA_"} {
		if !only && !has(kind, "") {
			chosen = append(chosen, slices.DeleteFunc(slices.Clone(allowed), func(s *tls.CipherSuite) bool { return !strings.HasPrefix(s.Name, kind) })...)
		}
	}
	if len(chosen) > named {
		v.note += ", and also offers default ones that the list does not ban"
	}
	if has("TLS_RSA_", "") && has("TLS_ECDHE_", "_CBC_SHA256") {
		v = lineResult{report.Changed, v.note + "; it prefers RSA key exchange to ECDHE with CBC and SHA-256"}
	}
	if !only {
		v = lineResult{report.Changed, v.note + "; a server needs ECDHE or RSA key exchange, with AES-GCM, " +
			"ChaCha20, AES-CBC and SHA-1, or AES-128-CBC and SHA-256"}
	}
	return chosen, v
}

// serverCiphers takes over the cipher list of a server with TLS, or the default for all of them.
func (b *builder) serverCiphers(s *server) {
	list, from := s.tls.ciphers, s.from.Position
	if d := b.defaultCiphers; list == "" && len(d.words) > 1 {
		list, from = d.words[1], d.Position
	}
	suites, v := serverSuites(list)
	s.tls.suites = suites
	switch {
	case !s.tls.on: // only its check uses TLS
		if s.tls.ciphers != "" || slices.ContainsFunc(suites, func(c *tls.CipherSuite) bool { return c.Insecure }) {
			s.note("its check offers the default ciphers, since only a pool with TLS can name others")
		}
	case from != s.from.Position:
		b.amend(from, v.became, v.note)
	case v.became == report.Left: // the server probably needs one of them
		s.lose("ciphers "+list, v.note)
	case v.became == report.Changed:
		s.note(v.note)
	}
}

// poolCiphers gives a pool the suites of all of its servers, unless these are the default ones.
func (b *builder) poolCiphers(p *proxy) {
	if p.protocolSet == nil || !p.protocolSet.on {
		return
	}
	wanted := map[uint16]bool{}
	for _, s := range p.servers {
		for _, suite := range s.tls.suites {
			wanted[suite.ID] = true
		}
	}
	for _, s := range p.servers {
		if len(s.tls.suites) < len(wanted) {
			b.AddDifference(s.from.Position, "it is also offered the ciphers of the other servers: a pool has one list")
		}
	}
	suites := slices.DeleteFunc(poolSuites(), func(s *tls.CipherSuite) bool { return !wanted[s.ID] })
	if areDefaultSuites(suites) {
		return
	}
	t := b.Table(draft.PoolTLSHead(p.pool.Head), p.from.Position)
	for _, s := range suites {
		t.Append("ciphers", draft.Quote(s.Name), t.From)
	}
	t.List("ciphers", t.From).Apart = true
}

// olderServersNote holds for every connection to a server with TLS.
const olderServersNote = "Tandem may not reach an older server with TLS that HAProxy reaches. " +
	"OpenSSL's default list has RSA key exchange, and CBC with SHA-256, " +
	"which Tandem offers only if ciphers in [pool.NAME.tls] names them. " +
	"It has no DHE, no CBC with SHA-384, and no TLS below 1.2. " +
	"Where a name is verified, it must be in the certificate's subjectAltName: the CN does not count. " +
	"'tandem backends' says why a check fails"

const newSuitesNote = "all three ciphers of TLS 1.3 are offered: they cannot be chosen"

// hasNewSuites reports whether a list has all suites of TLS 1.3 that Tandem has.
func hasNewSuites(list string) bool {
	return !slices.ContainsFunc(tls.CipherSuites(), func(s *tls.CipherSuite) bool {
		return s.SupportedVersions[0] == tls.VersionTLS13 && !slices.Contains(strings.Split(list, ":"), s.Name)
	})
}

// otherCiphers reports the lists of TLS 1.3, for which Tandem has no key.
func (b *builder) otherCiphers() {
	for _, d := range slices.Concat(b.linesOf("global", "ssl-default-bind-ciphersuites"), b.linesOf("global", "ssl-default-server-ciphersuites")) {
		if hasNewSuites(last(d.words)) {
			b.amend(d.Position, report.Taken, "these ciphers are always offered")
		} else {
			b.amend(d.Position, report.Left, newSuitesNote)
		}
	}
}
