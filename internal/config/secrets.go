package config

import (
	"slices"
	"sort"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
)

// Errors and changes reach the log and the timeline, which more people can read than the file. So they hide the parts
// of values that may be secret. These are found in the text and not in the tree, since a file with errors may have none.

// hidden stands for a secret in a message.
const hidden = "***"

// namedKeys have values that begin with a name, after which anything may be secret.
var namedKeys = []string{
	"headers", "header", "header_regex", "query_regex", "response_headers", "users", "admins", "env",
	"set_request_headers", "add_request_headers", "set_response_headers", "add_response_headers",
	"not_header", "edit_request_headers", "edit_response_headers",
	"response_header", "response_header_regex", "not_response_header",
}

var (
	// secretKey matches keys whose whole value may be secret. Most of them are other programs' keys.
	secretKey = lazyregexp.New(`(?i)^send$|(pass(word)?|secret|token|key)s?$`)
	// urlSecret matches the user and the query of a URL.
	urlSecret = lazyregexp.New(`://([^/@]+)@|\?(.+)`)
	// tomlToken matches a comment, a key with its equals sign, a string that may lack its end, a word, or a separator.
	tomlToken = lazyregexp.New(`#.*|([\w-]+)["']?[ \t]*=|"""((?s).*?)(?:"""|\z)|'''((?s).*?)(?:'''|\z)|` +
		`"((?:[^"\\\n]|\\.)*)"?|'([^'\n]*)'?|([^\s"'#,\[\]{}=][^\s"',\[\]{}]*)|[\[\]\n]`)
	plainFlag = lazyregexp.New(`^(-\w|--[a-z-]+)$`)
	quotation = lazyregexp.New("\"(?:[^\"\\\\]|\\\\.)*\"|`[^`]*`")
	longWord  = lazyregexp.New(`[\pL\pN]{4,}`)
)

// secretSpans returns the offsets of the parts of a value that may be secret. first says that no other value of the same
// key comes before it.
func secretSpans(key, value string, first bool) (spans [][2]int) {
	public := len(value)
	afterFirst := func(separators string, otherwise int) int {
		if i := strings.IndexAny(value, separators); i >= 0 {
			return len(value) - len(strings.TrimLeft(value[i+1:], " "))
		}
		return otherwise
	}
	switch {
	case secretKey().MatchString(key):
		public = 0
	case slices.Contains(commandKeys, key) && first:
		public = afterFirst(" ", public)
	case slices.Contains(commandKeys, key):
		if value != FileWord && !plainFlag().MatchString(value) {
			public = 0
		}
	case key == "header", key == "not_header": // may be just a name
		public = afterFirst(":= ", public)
	case isNamedKey(key):
		public = afterFirst(":= ", 0)
	}
	if !strings.HasSuffix(key, "_regex") && strings.ContainsAny(value[:public], "?@") {
		for _, m := range urlSecret().FindAllStringSubmatchIndex(value[:public], -1) {
			spans = append(spans, [2]int{max(m[2], m[4]), max(m[3], m[5])})
		}
	}
	if public < len(value) {
		spans = append(spans, [2]int{public, len(value)})
	}
	return spans
}

// isNamedKey allows for a typing error.
func isNamedKey(key string) bool {
	return slices.ContainsFunc(namedKeys, func(k string) bool { return editDistance(key, k, 2) <= 1 })
}

// secret is a part of a text that may be secret.
type secret struct {
	key, value, from, to int // the offsets of its key, of its value, and of itself
}

// findSecrets finds the secrets in TOML text, which need not be valid.
func findSecrets(text string) (all []secret) {
	key, keyAt, first, depth := "", 0, true, 0
	for _, m := range tomlToken().FindAllStringSubmatchIndex(text, -1) {
		switch token := text[m[0]:m[1]]; {
		case m[2] >= 0:
			key, keyAt, first = text[m[2]:m[3]], m[2], true
		case token == "[":
			depth++
		case token == "]":
			depth = max(0, depth-1)
		case token == "\n" && depth == 0:
			key = ""
		case token != "\n" && token[0] != '#':
			from, to := max(m[4], m[6], m[8], m[10], m[12]), max(m[5], m[7], m[9], m[11], m[13])
			k := key
			if k == "user" && !strings.Contains(token, ":") { // a user's name, and not a mistyped entry of users
				k = ""
			}
			for _, s := range secretSpans(k, text[from:to], first) {
				all = append(all, secret{keyAt, from, from + s[0], from + s[1]})
			}
			first = false
		}
	}
	return all
}

// plainKeys caches the results of isPlainKey, which gets only keys of the schema.
var plainKeys sync.Map // string → bool

// isPlainKey reports whether the values of a key can have a secret only in a URL.
func isPlainKey(key string) bool {
	plain, known := plainKeys.Load(key)
	if !known {
		plain = !secretKey().MatchString(key) && !slices.Contains(commandKeys, key) && !isNamedKey(key)
		plainKeys.Store(key, plain)
	}
	return plain.(bool)
}

// hideValue returns a value, written as in a file, without its secrets.
func hideValue(key, value string) string {
	if !strings.ContainsAny(value, "?@=") && isPlainKey(key) {
		return value
	}
	text := key + "=" + value
	var b strings.Builder
	from := len(key) + 1
	for _, s := range findSecrets(text) {
		b.WriteString(text[from:s.from] + hidden)
		from = s.to
	}
	return b.String() + text[from:]
}

// secretsAt returns the secrets that are on a line, or whose key is.
func (s *source) secretsAt(line int) []secret {
	if s.secrets == nil {
		s.secrets, s.searched = map[int][]secret{}, map[int]bool{}
	}
	if section := sort.SearchInts(s.sections, line+1); !s.searched[section] {
		s.searched[section] = true
		from, to := 0, len(s.data)
		if section > 0 {
			from, _ = s.span(s.sections[section-1])
		}
		if section < len(s.sections) {
			to, _ = s.span(s.sections[section])
		}
		for _, x := range findSecrets(string(s.data[from:to])) {
			x = secret{from + x.key, from + x.value, from + x.from, from + x.to}
			for l := s.line(x.from); l <= s.line(x.to); l++ {
				s.secrets[l] = append(s.secrets[l], x)
			}
			if l := s.line(x.key); l < s.line(x.from) {
				s.secrets[l] = append(s.secrets[l], x)
			}
		}
	}
	return s.secrets[line]
}

// masked returns the bytes from and up to the offsets in a line, with a star for each character of a secret.
func (s *source) masked(line, from, to int) string {
	var b strings.Builder
	for _, x := range s.secretsAt(line) {
		if x.from >= to {
			break
		}
		if begin, end := max(x.from, from), min(x.to, to); begin < end {
			b.Write(s.data[from:begin])
			b.WriteString(strings.Repeat("*", utf8.RuneCount(s.data[begin:end])))
			from = end
		}
	}
	b.Write(s.data[from:to])
	return b.String()
}

// maxSecretsOfLine is the most that are looked for in a message, since a long line may have many messages, too.
const maxSecretsOfLine = 64

// hideSecrets removes the secrets of a line from a message about it. The message may quote them in pieces, or with
// other escapes.
func (s *source) hideSecrets(at position, msg string) string {
	secrets := s.secretsAt(int(at.line))
	if len(secrets) > maxSecretsOfLine { // all quotations go, so only the nearest secrets can be left
		// A secret may have quotation marks of its own, so all from the first to the last one goes.
		if first, last := strings.IndexAny(msg, "\"`"), strings.LastIndexAny(msg, "\"`"); first < last {
			msg = msg[:first] + `"` + hidden + `"` + msg[last+1:]
		}
		next := sort.Search(len(secrets), func(i int) bool { return secrets[i].to >= int(at.offset) })
		secrets = secrets[next:min(len(secrets), next+maxSecretsOfLine)]
	}
	words := map[string]bool{}
	for _, x := range secrets {
		name, text := string(s.data[x.value:x.from]), string(s.data[x.from:x.to])
		if name != "" {
			msg = strings.ReplaceAll(msg, name+text, name+hidden)
		}
		if len(text) >= 8 {
			msg = strings.ReplaceAll(msg, text, hidden)
		}
		msg = strings.ReplaceAll(msg, `"`+text+`"`, `"`+hidden+`"`)
		for _, w := range longWord().FindAllString(text, -1) {
			words[w] = true
		}
	}
	if len(words) == 0 {
		return msg
	}
	return quotation().ReplaceAllStringFunc(msg, func(quoted string) string {
		return longWord().ReplaceAllStringFunc(quoted, func(w string) string {
			if words[w] {
				return hidden
			}
			return w
		})
	})
}
