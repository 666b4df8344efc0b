package importer

import (
	"crypto/tls"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/logformat"
)

// suitesOf evaluates a cipher list of OpenSSL for the suites of TLS 1.2 that Tandem has. only says that the list names
// nothing else.
func suitesOf(list string) (chosen []*tls.CipherSuite, only bool) {
	on, banned := map[uint16]bool{}, map[uint16]bool{}
	only = true
	for _, item := range strings.FieldsFunc(list, func(r rune) bool { return r == ':' || r == ',' || r == ' ' }) {
		how := item[0]
		if how == '+' || how == '@' { // these only change the order
			continue
		}
		words, exact := strings.Split(strings.TrimLeft(item, "!-"), "+"), false
		for _, s := range olderSuites() {
			exact = exact || item == logformat.CipherName(s.ID)
			if groups := groupsOf(s); !slices.ContainsFunc(words, func(w string) bool { return !slices.Contains(groups, w) }) {
				banned[s.ID] = banned[s.ID] || how == '!'
				on[s.ID] = how != '-' && !banned[s.ID]
			}
		}
		only = only && (exact || how == '!' || how == '-')
	}
	return slices.DeleteFunc(olderSuites(), func(s *tls.CipherSuite) bool { return !on[s.ID] }), only
}

// olderSuites returns the suites of TLS 1.2 that Tandem has.
func olderSuites() []*tls.CipherSuite {
	return slices.DeleteFunc(tls.CipherSuites(), func(s *tls.CipherSuite) bool { return s.SupportedVersions[0] == tls.VersionTLS13 })
}

// groupsOf returns the words of a cipher list that stand for a suite.
func groupsOf(s *tls.CipherSuite) []string {
	groups := logformat.CipherName(s.ID) + " ALL DEFAULT HIGH ECDH ECDHE EECDH kECDHE kEECDH"
	for part, words := range map[string]string{
		"_ECDSA_": "ECDSA aECDSA", "_RSA_": "aRSA", "_AES_128_": "AES AES128", "_AES_256_": "AES AES256",
		"_GCM_": "AESGCM TLSv1.2", "_CHACHA20_": "CHACHA20 TLSv1.2", "_CBC_": "CBC SHA SHA1 TLSv1 TLSv1.0",
	} {
		if strings.Contains(s.Name, part) {
			groups += " " + words
		}
	}
	return strings.Fields(groups)
}

// ciphers takes over the cipher list of a bind line, or the default for all of them.
func (b *builder) ciphers(f *block, bind directive) {
	i := slices.Index(b.blocks, f)
	if i < 0 || i+1 == len(b.blocks) || b.blocks[i+1].head != tlsHead {
		return
	}
	t, list, from := b.blocks[i+1], optionOf(bind.words, "ciphers"), bind.position
	if d, has := lastOf(b.linesOf("global", "ssl-default-bind-ciphers"), "ssl-default-bind-ciphers"); list == "" && has != "" && len(d.words) > 1 {
		list, from = d.words[1], d.position
	}
	if own := optionOf(bind.words, "ciphersuites"); own != "" && !hasNewSuites(own) {
		b.addDifference(bind.position, newSuitesNote)
	}
	if list == "" || t.has("min_version") {
		return
	}
	chosen, only := suitesOf(list)
	v := lineResult{Taken, "frontend.tls.ciphers; Tandem chooses their order"}
	switch {
	case strings.HasPrefix(list, "PROFILE="):
		v = lineResult{Left, "the system's policy is not read: all ciphers that Tandem considers safe are offered"}
	case len(chosen) == 0:
		v = lineResult{Left, "Tandem has none of these ciphers: all that it considers safe are offered"}
	case len(chosen) == len(olderSuites()):
		v.note = "it allows all ciphers that Tandem has"
	default:
		for _, s := range chosen {
			t.append("ciphers", quote(s.Name), from)
		}
	}
	if v.became == Taken && !only {
		v = lineResult{Changed, v.note + "; a client needs ECDHE, with AES-GCM, ChaCha20, or AES-CBC and SHA-1"}
	}
	if from != bind.position {
		b.amend(from, v.became, v.note)
	} else if _, said := b.lastResult(from); !strings.Contains(said, v.note) {
		b.addDifference(from, v.note)
	}
}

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
			b.amend(d.position, Taken, "these ciphers are always offered")
		} else {
			b.amend(d.position, Left, newSuitesNote)
		}
	}
}
