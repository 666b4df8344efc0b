package haproxy

import (
	"errors"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

// certified says whether the clients of a bind have shown a certificate.
func (b *builder) certified(bind directive) tristate {
	switch verify := optionOf(bind.words, "verify"); {
	case !slices.Contains(bind.words, "ssl"):
		return no
	case verify == "required":
		return yes
	case verify == "optional":
		return unknown
	}
	if list := optionOf(bind.words, "crt-list"); list != "" {
		if _, protected := b.certificateList(new(draft.Block), b.file("", list, bind.Position), bind); len(protected) > 0 {
			return unknown
		}
	}
	return no
}

// certificateCriterion reads ssl_c_used and ssl_c_verify. Tandem refuses a certificate that does not verify.
func (r reader) certificateCriterion(s sample) ([]match, error) {
	verified := s.fetch == "ssl_c_verify" && strings.TrimPrefix(strings.Join(s.patterns, " "), "eq ") == "0"
	used := s.fetch == "ssl_c_used" && (len(s.patterns) == 0 || slices.Equal(s.patterns, []string{"1"}))
	switch {
	case r.front == nil || r.raw || s.how != "" || !used && !verified:
		return nil, errors.New("its test of the client's certificate is not understood: see client_subject of a rule")
	case verified && r.tls, r.certified == yes:
		return []match{{}}, nil
	case r.certified == no:
		return nil, nil
	}
	return []match{{certified: true}}, nil
}

// certificateValue matches the placeholders for the client's certificate.
var certificateValue = lazyregexp.New(`%\[(?:ssl_c_[si]_dn(?:\([^()]*\))?|ssl_c_der,base64)\]`)

// certificateConstants fills in what is known about the certificates of all clients of a bind.
func (r reader) certificateConstants(value string) string {
	value = strings.ReplaceAll(value, "%[ssl_c_verify]", phrase.Either(r.tls, "0", ""))
	if r.certified != unknown && r.tls {
		value = strings.ReplaceAll(value, "%[ssl_c_used]", phrase.Either(r.certified == yes, "1", "0"))
	}
	if r.certified == no {
		return certificateValue().ReplaceAllString(value, "")
	}
	return strings.ReplaceAll(value, "[ssl_c_der,base64]", "[client_certificate]")
}
