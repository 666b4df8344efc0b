package config

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
)

// Error is one error in a configuration, with its place.
type Error struct {
	File   string `json:"file"`             // path, or the flag ("--vip") if there is no file
	Line   int    `json:"line,omitempty"`   // counted from 1; 0 if the error concerns no single line
	Col    int    `json:"col,omitempty"`    // counted from 1, in characters
	Width  int    `json:"width,omitempty"`  // length of the marked part, in characters
	Source string `json:"source,omitempty"` // the line itself, at most its first 200 characters
	Msg    string `json:"msg"`              // what is wrong
	Remedy string `json:"remedy,omitempty"` // how to fix it

	Gap Gap `json:"-"` // set if the error is a gap in a protection, which its author can declare to be meant
}

// Gap is a way by which requests get round a protection.
type Gap int

// The gaps. Each error is at the head of the table that can declare its gap to be meant.
const (
	NoGap         Gap = iota
	HidingRule        // a rule takes requests from a later one that protects; it may have a name with [ExemptPrefix]
	PlainFrontend     // a frontend without TLS lacks a protection of the one with TLS; it may allow everybody
)

// Error returns the message with its line, a caret below the place, and the
// remedy:
//
//	tandem.toml:12: unknown key "adress"
//	    12 | adress = "192.168.42.42"
//	       | ^^^^^^
//	    did you mean "address"?
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString(e.File)
	if e.Line > 0 {
		fmt.Fprintf(&b, ":%d", e.Line)
	}
	fmt.Fprintf(&b, ": %s", e.Msg)
	if e.Source != "" {
		number := ""
		if e.Line > 0 {
			number = strconv.Itoa(e.Line)
		}
		fmt.Fprintf(&b, "\n  %4s | %s", number, e.Source)
		if left := utf8.RuneCountInString(e.Source) - e.Col + 1; left >= 0 {
			fmt.Fprintf(&b, "\n  %4s | %s%s", "", indent(e.Source, e.Col-1), strings.Repeat("^", max(1, min(e.Width, left))))
		}
	}
	if e.Remedy != "" {
		fmt.Fprintf(&b, "\n       %s", e.Remedy)
	}
	return b.String()
}

// indent returns white space as wide as the first n characters of line. Tabs stay tabs, so that the caret is in the
// right place for any tab width.
func indent(line string, n int) string {
	var b strings.Builder
	for _, r := range line {
		if n <= 0 {
			break
		}
		n--
		if r == '\t' {
			b.WriteByte('\t')
		} else {
			b.WriteByte(' ')
		}
	}
	return b.String()
}

// Errors contains up to 1000 errors of a configuration, in the order of the file. It is the only error type that
// [Load], [Parse], [FromFlags] and [Config.Apply] return, and it is never empty then.
type Errors []*Error

// Error returns all errors, one below the other.
func (es Errors) Error() string {
	parts := make([]string, len(es))
	for i, e := range es {
		parts[i] = e.Error()
	}
	return strings.Join(parts, "\n")
}

// report collects the errors of a configuration. Its other methods check single values.
type report struct {
	errs     Errors
	warnings Errors // worth knowing, but not errors
	slips    Errors // errors, except in a stored version: see check_slips.go
	partial  bool   // a table could not be read, so missing settings may have been in it
}

// maxErrors limits the errors of a configuration. Its warnings have no limit: a file is used in spite of them, so those
// that are left out might never be seen.
const maxErrors = 1000

// isFull reports whether further errors are left out.
func (r *report) isFull() bool { return len(r.errs) >= maxErrors }

func (r *report) add(at position, msg, remedy string) { r.errs.add(at, msg, remedy) }

func (r *report) warn(at position, msg, remedy string) {
	r.warnings = append(r.warnings, at.error(msg, remedy))
}

func (es *Errors) add(at position, msg, remedy string) {
	if len(*es) == maxErrors-1 {
		msg += fmt.Sprintf(" (only the first %d findings are listed)", maxErrors)
	}
	if len(*es) < maxErrors {
		*es = append(*es, at.error(msg, remedy))
	}
}

// gap reports a slip that is a [Gap].
func (r *report) gap(kind Gap, at position, msg, remedy string) {
	r.slip(at, msg, remedy)
	r.slips[len(r.slips)-1].Gap = kind
}

// noEffect reports each given value that has no effect. why completes the sentence that begins with the value's key.
func (r *report) noEffect(why, remedy string, values ...value) {
	for _, v := range values {
		if key, at, set := v.isSet(); set {
			r.add(at, key+" "+why, remedy)
		}
	}
}

// sorted returns the errors in the order of the file, together with the slips. Without errors it returns nil.
func (r *report) sorted() error {
	if len(r.errs) == 0 {
		return nil
	}
	return inFileOrder(slices.Concat(r.errs, r.slips))
}

// editDistance counts the insertions, deletions, replacements and swaps of neighbours that turn a into b (optimal
// string alignment). It stops counting at limit.
func editDistance(a, b string, limit int) int {
	if max(len(a)-len(b), len(b)-len(a)) >= limit {
		return limit
	}
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if a == "" || b == "" {
		return len(a) + len(b)
	}
	rest := editDistance(a[1:], b[1:], limit-1)
	rest = editDistance(a[1:], b, rest)
	rest = editDistance(a, b[1:], rest)
	if len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0] {
		rest = editDistance(a[2:], b[2:], rest)
	}
	return 1 + rest
}

// What follows guesses what people mean by what they type. Remedies suggest the guess. It is never used silently.

// foreignKeys maps words of other tools to Tandem's.
var foreignKeys = map[string]string{
	"bind": "listen", "port": "listen", "ip": "address", "vip": "address", "virtual_ipaddress": "address",
	"virtual_ip": "vip", "vrrp_instance": "vip", "server": "frontend", "backend": "pool", "upstream": "pool", "default_backend": "pool",
	"servers": "backends", "members": "backends", "balance": "policy", "algorithm": "policy",
	"rr": "roundrobin", "wrr": "roundrobin", "source": "hash", "ip_hash": "hash", "sticky": "hash",
	"iface": "interface", "dev": "interface", "nic": "interface", "peers": "join", "seeds": "join",
	"crt": "certificates", "healthcheck": "check", "health_check": "check", "master": "active",
}

// didYouMean returns a remedy with the known word that is nearest to the given one, or with all known words.
func didYouMean(word string, known []string) string {
	switch best := Nearest(word, known); {
	case best != "":
		return fmt.Sprintf("did you mean %q?", best)
	case len(known) == 0:
		return ""
	default:
		return "known here: " + strings.Join(known, ", ")
	}
}

// Nearest returns the known word that was probably meant, or "".
func Nearest(word string, known []string) string {
	word = strings.ToLower(word)
	best, distance := "", 3
	for _, k := range known {
		if d := editDistance(word, strings.ToLower(k), distance); d < distance && d < len(k) {
			best, distance = k, d
		}
	}
	if other := foreignKeys[word]; distance > 1 && slices.Contains(known, other) {
		best = other
	}
	for _, k := range known {
		if best == "" && min(len(word), len(k)) > 3 && (strings.HasPrefix(word, k) || strings.HasPrefix(k, word)) {
			best = k
		}
	}
	return best
}

// Suggest returns a hint for an unknown word: the nearest known word, or else all of them.
func Suggest(word string, known []string) string { return didYouMean(word, known) }

var (
	durationLike = lazyregexp.New(`(?i)^([0-9]+(?:[.,][0-9]+)?) *(ms|millis|msecs?|milliseconds?|s|secs?|seconds?|m|mins?|minutes?|h|hrs?|hours?|d|days?)?\.?$`)
	numberLike   = lazyregexp.New(`(?i)^([0-9]+|[0-9]{1,3}(?:[ ,.'_][0-9]{3})+) *(%|[kmgt]?i?b?|bytes)$`)
)

// suggestDuration returns a duration in the correct form; empty if s does not look like one.
func suggestDuration(s string) string {
	m := durationLike().FindStringSubmatch(textfile.Trim(s))
	if m == nil {
		return ""
	}
	number, unit := strings.ReplaceAll(m[1], ",", "."), strings.ToLower(m[2])
	switch {
	case strings.HasPrefix(unit, "mi") && !strings.HasPrefix(unit, "min"), strings.HasPrefix(unit, "ms"):
		return number + "ms"
	case strings.HasPrefix(unit, "d"):
		days, _ := strconv.ParseFloat(number, 64)
		return strconv.FormatFloat(24*days, 'f', -1, 64) + "h"
	case unit == "":
		return number + "s"
	}
	return number + unit[:1]
}

// suggestNumber returns a whole number in the correct form, with units multiplied out; empty if s does not look like one.
func suggestNumber(s string) string {
	m := numberLike().FindStringSubmatch(textfile.Trim(s))
	if m == nil {
		return ""
	}
	n, err := strconv.ParseUint(strings.NewReplacer(" ", "", ",", "", ".", "", "'", "", "_", "").Replace(m[1]), 10, 40)
	if err != nil {
		return ""
	}
	unit, thousand := strings.ToLower(m[2]), uint64(1000)
	if len(unit) > 1 { // a unit of bytes
		thousand = 1024
	}
	for i := strings.IndexByte("kmgt", (unit + " ")[0]); i >= 0; i-- {
		n *= thousand
	}
	return strconv.FormatUint(n, 10)
}

// suggestAddress extracts an address from s, which may have spaces, a prefix, a port, or leading zeros.
func suggestAddress(s string) (a netip.Addr, ok bool) {
	s, _, _ = strings.Cut(textfile.Trim(s), "/")
	if host, _, err := net.SplitHostPort(s); err == nil {
		s = host
	}
	s = strings.Trim(s, "[]")
	if parts := strings.Split(s, "."); len(parts) == 4 {
		for i, p := range parts {
			if short := strings.TrimLeft(p, "0"); p != "" {
				parts[i] = short + "0"[min(len(short), 1):]
			}
		}
		s = strings.Join(parts, ".")
	}
	a, err := netip.ParseAddr(s)
	return a, err == nil
}

// suggestEndpoint extracts the host and port from s, which may be a URL, or an IPv6 address without brackets. If s has no
// port, it uses the given one.
func suggestEndpoint(s string, port int) string {
	s = strings.Trim(textfile.Trim(s), ",;")
	if _, rest, found := strings.Cut(s, "://"); found {
		s = rest
	}
	s, _, _ = strings.Cut(s, "/")
	i := strings.LastIndexByte(s, ':')
	if a, err := netip.ParseAddr(strings.Trim(s, "[]")); err == nil {
		if n, err := strconv.ParseUint(s[i+1:], 10, 16); i > 0 && a.Is6() && err == nil && n > 0 && s[0] != '[' {
			if short, err := netip.ParseAddr(s[:i]); err == nil {
				return netip.AddrPortFrom(short, uint16(n)).String()
			}
		}
		return netip.AddrPortFrom(a, uint16(port)).String()
	}
	if host, digits, err := net.SplitHostPort(s); err == nil {
		if n, err := strconv.ParseUint(digits, 10, 16); err == nil && n > 0 && isSeed(host) {
			return s
		}
		return ""
	}
	if isHost(s) {
		return s + ":" + strconv.Itoa(port)
	}
	return ""
}

// suggestList turns a text into the list that was probably meant. A command is split into words, other texts at commas.
func suggestList(s string, command bool) string {
	items := strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ';' })
	if command {
		items = strings.Fields(s)
	}
	for i, item := range items {
		items[i] = strconv.Quote(strings.Trim(textfile.Trim(item), `"'`))
	}
	return "[" + strings.Join(items, ", ") + "]"
}
