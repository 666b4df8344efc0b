package route

import (
	"fmt"
	"net/netip"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"
)

// Rule says which requests it fits, and what happens to them: they go to Pool, are redirected (Redirect), or
// are answered (Status). With none of the three, they go where the frontend sends requests that fit no rule.
// All slices may be empty.
//
// A tag "toml" declares a key that both rules and filters have in Tandem's configuration file.
type Rule struct {
	Name string `json:"name"`

	Hosts []string `json:"host,omitempty" toml:"host" max:"100"` // exact, or "*.example.com", which stands for one label
	// HostRegex is an expression like Regex, for the host in lower case and without port. The host must fit Hosts or
	// HostRegex.
	HostRegex string   `json:"host_regex,omitempty" toml:"host_regex"`
	Methods   []string `json:"method,omitempty" toml:"method" max:"100"` // as they are sent: upper case
	Paths     []string `json:"path,omitempty" toml:"path" max:"100"`     // whole paths
	// Prefixes match whole segments: "/api" fits "/api" and all below "/api/", but not "/apix".
	Prefixes []string `json:"path_prefix,omitempty" toml:"path_prefix" max:"100"`
	// Regex is an RE2 expression for the path, of at most MaxRegex bytes, or "" for none. Its "." stands for any byte.
	Regex string `json:"path_regex,omitempty" toml:"path_regex"`
	// Headers has pairs of a name and a value. A line of that name must have exactly that value; "" fits any value.
	Headers [][2]string `json:"header,omitempty" toml:"header" max:"100"`

	// HeaderRegex has pairs of a name and an expression like Regex. The expression must match in a line of that name.
	HeaderRegex [][2]string `json:"header_regex,omitempty" toml:"header_regex" max:"100"`
	// QueryRegex has expressions like Regex, which must all match in Request.Query.
	QueryRegex []string `json:"query_regex,omitempty" toml:"query_regex" max:"100"`

	Sources []netip.Prefix `json:"source,omitempty" toml:"source" max:"100"` // networks of clients

	// Conditions on the client's certificate, written as in [Certificate]. "*" fits any certificate.
	Subjects     []string `json:"client_subject,omitempty" toml:"client_subject" max:"100"`
	Issuers      []string `json:"client_issuer,omitempty" toml:"client_issuer" max:"100"`
	SANs         []string `json:"client_san,omitempty" toml:"client_san" max:"100"`
	Fingerprints []string `json:"client_fingerprint,omitempty" toml:"client_fingerprint" max:"100"`

	// Negated conditions, written as those above. A request that fits any item of them does not fit the rule.
	NotHosts    []string       `json:"not_host,omitempty" toml:"not_host" max:"100"`
	NotMethods  []string       `json:"not_method,omitempty" toml:"not_method" max:"100"`
	NotPaths    []string       `json:"not_path,omitempty" toml:"not_path" max:"100"`
	NotPrefixes []string       `json:"not_path_prefix,omitempty" toml:"not_path_prefix" max:"100"`
	NotRegex    string         `json:"not_path_regex,omitempty" toml:"not_path_regex"`
	NotHeaders  [][2]string    `json:"not_header,omitempty" toml:"not_header" max:"100"`
	NotSources  []netip.Prefix `json:"not_source,omitempty" toml:"not_source" max:"100"`

	NotSubjects     []string `json:"not_client_subject,omitempty" toml:"not_client_subject" max:"100"`
	NotIssuers      []string `json:"not_client_issuer,omitempty" toml:"not_client_issuer" max:"100"`
	NotSANs         []string `json:"not_client_san,omitempty" toml:"not_client_san" max:"100"`
	NotFingerprints []string `json:"not_client_fingerprint,omitempty" toml:"not_client_fingerprint" max:"100"`

	Split []Share `json:"split,omitempty"` // pools that share the requests, instead of Pool

	BodyLimit int64 `json:"max_body,omitempty"` // limit of a request's body in bytes; more is answered with 413; 0: the frontend's limit

	Rate *Rate `json:"source_rate,omitempty"` // a source's requests beyond this rate get a 429; nil: no limit

	Auth string `json:"auth,omitempty"` // name of the user list whose passwords give access; "": no password is needed

	Filters      []string      `json:"filters,omitempty"`       // names of filters that apply in addition to those that fit; see Filter.Attached
	URLRedirects []URLRedirect `json:"url_redirects,omitempty"` // tried in order, before any password is asked for

	Pool     string `json:"pool,omitempty"`
	Redirect string `json:"redirect,omitempty"` // a target with {host}, {authority}, {path} and {query}
	// Status is the status of the redirect (default 302), or of the response that the rule sends itself (200 to 599).
	Status int `json:"status,omitempty"`
	// Body is the body of the response, at most MaxBody bytes. If it is "", the status and its reason phrase are sent.
	Body        string `json:"body,omitempty"`
	ContentType string `json:"content_type,omitempty"` // of Body; default "text/plain; charset=utf-8"

	ReplacePrefix string `json:"replace_prefix,omitempty"` // replaces the prefix that matched; "/" strips it
	Rewrite       string `json:"rewrite,omitempty"`        // the path becomes this, with $1 or ${name} for groups of Regex
	// RewriteRegex (RE2) supplies the groups for Rewrite in place of Regex. A path that it does not match stays
	// unchanged.
	RewriteRegex string `json:"rewrite_regex,omitempty"`

	// Changes to headers. Each pair is a name and a value. Set replaces the lines that the client or the backend sent,
	// whereas Add keeps them.
	SetRequest     [][2]string `json:"set_request_headers,omitempty" toml:"set_request_headers" max:"64"`
	AddRequest     [][2]string `json:"add_request_headers,omitempty" toml:"add_request_headers" max:"64"`
	RemoveRequest  []string    `json:"remove_request_headers,omitempty" toml:"remove_request_headers" max:"64"`
	SetResponse    [][2]string `json:"set_response_headers,omitempty" toml:"set_response_headers" max:"64"`
	AddResponse    [][2]string `json:"add_response_headers,omitempty" toml:"add_response_headers" max:"64"`
	RemoveResponse []string    `json:"remove_response_headers,omitempty" toml:"remove_response_headers" max:"64"`
}

// Share is a pool's part of the requests of a rule.
type Share struct {
	Pool   string `json:"pool"`
	Weight int    `json:"weight"` // 0 to MaxWeight
}

// MaxWeight is the largest Share.Weight.
const MaxWeight = 10_000

// exceptions returns each negated condition as a rule of its own. A request that fits any of these rules does not fit
// r. The Name of each is the condition's key in the configuration, such as "not_host".
func (r *Rule) exceptions() (all []Rule) {
	add := func(n int, e Rule) {
		if n > 0 {
			all = append(all, e)
		}
	}
	add(len(r.NotHosts), Rule{Name: "not_host", Hosts: r.NotHosts})
	add(len(r.NotMethods), Rule{Name: "not_method", Methods: r.NotMethods})
	add(len(r.NotPaths), Rule{Name: "not_path", Paths: r.NotPaths})
	add(len(r.NotPrefixes), Rule{Name: "not_path_prefix", Prefixes: r.NotPrefixes})
	add(len(r.NotRegex), Rule{Name: "not_path_regex", Regex: r.NotRegex})
	add(len(r.NotSources), Rule{Name: "not_source", Sources: r.NotSources})
	add(len(r.NotSubjects), Rule{Name: "not_client_subject", Subjects: r.NotSubjects})
	add(len(r.NotIssuers), Rule{Name: "not_client_issuer", Issuers: r.NotIssuers})
	add(len(r.NotSANs), Rule{Name: "not_client_san", SANs: r.NotSANs})
	add(len(r.NotFingerprints), Rule{Name: "not_client_fingerprint", Fingerprints: r.NotFingerprints})
	for i := range r.NotHeaders {
		add(1, Rule{Name: "not_header", Headers: r.NotHeaders[i : i+1]})
	}
	return all
}

// Negates reports whether r has a negated condition.
func (r *Rule) Negates() bool { return len(r.exceptions()) > 0 }

// Bounds of a Rule.
const (
	MaxRules   = 10_000 // rules in one frontend, and filters likewise
	MaxItems   = 100    // items in each list, except in lists of networks
	maxText    = 4096   // bytes of a path, target or header value
	MaxRegex   = 1024   // bytes
	MaxProgram = 1000   // instructions of a compiled expression, which bounds the steps per byte of input
	MaxBody    = 8192   // bytes
)

// Request has the parts of a request that rules look at. No reference to it is kept after a call.
type Request struct {
	Method []byte
	Host   []byte // may include a port
	Path   []byte // as it was sent, without the query; the target "*" meets no condition on the path
	Query  []byte // with its question mark; may be empty
	Fields Fields
	Source netip.Addr // the client's address; the zero Addr is in no network

	Certificate *Certificate // the client's certificate, or nil

	// SentFields are the header lines as the client sent them, including forged sign-in headers, which Fields hides.
	// Only rules and filters that refuse requests see them. SentFields may be nil.
	SentFields Fields
}

// Fields gives access to the header lines of a request. http1.Request implements it.
type Fields interface {
	NumFields() int
	Field(i int) (name, value []byte)
}

// Scratch is memory that Match reuses. It belongs to one goroutine.
type Scratch struct {
	host, literal    []byte // the request's host and path, as the functions plainHost and literal return them
	rewritten        []byte // the rewritten path, in literal form
	sent             []byte // the rewritten path as the backend gets it
	folded           []byte // see foldCase
	interpreted, tmp []byte

	fitting, otherFitting []int // filters
}

// Rate is a token bucket for the requests of each source. The bucket holds Burst tokens, and is refilled evenly with
// Count tokens in each period Per.
type Rate struct {
	Count int           `json:"count"` // 1 to MaxRate
	Per   time.Duration `json:"per"`   // MinPer to MaxPer
	Burst int           `json:"burst"` // 1 to MaxRate
}

// Bounds of a Rate.
const (
	MaxRate = 1_000_000
	MinPer  = time.Second
	MaxPer  = time.Hour
)

// Problem says what is wrong with r. It returns "" if nothing is.
func (r *Rate) Problem() string { return r.problem(MaxPer) }

func (r *Rate) problem(maxPer time.Duration) string {
	switch {
	case r.Count < 1 || r.Count > MaxRate || r.Burst < 1 || r.Burst > MaxRate:
		return fmt.Sprintf("%d requests with a burst of %d: want 1 to %d", r.Count, r.Burst, MaxRate)
	case r.Per < MinPer || r.Per > maxPer:
		return fmt.Sprintf("requests in %v: want %v to %v", r.Per, MinPer, maxPer)
	}
	return ""
}

// Problem is one thing wrong with a Rule.
type Problem struct {
	Key    string // as in JSON and in the configuration: "path_regex"
	Item   int    // index of the faulty item; 0 if the key's value is not a list
	Msg    string
	Remedy string // may be empty
}

// Problems returns everything that is wrong with r, without regard to other rules.
func (r *Rule) Problems() []Problem {
	c := &checker{r: r}
	c.conditions()
	c.action()
	c.split()
	c.urlRedirects()
	c.rewriting()
	c.fields(reservedInRequests)
	return c.found
}

type checker struct {
	r     *Rule
	found []Problem
}

func (c *checker) add(key string, item int, remedy, format string, a ...any) {
	c.found = append(c.found, Problem{key, item, fmt.Sprintf(format, a...), remedy})
}

func (c *checker) atMost(key string, n int) {
	if n > MaxItems {
		c.add(key, 0, "make two rules of it", "%d entries, more than the %d that are allowed", n, MaxItems)
	}
}

func (c *checker) conditions() {
	r := c.r
	c.atMost("host", len(r.Hosts))
	c.atMost("method", len(r.Methods))
	c.atMost("path", len(r.Paths))
	c.atMost("path_prefix", len(r.Prefixes))
	c.atMost("header", len(r.Headers))
	for i, h := range r.Hosts {
		if !isHost(strings.TrimPrefix(h, "*.")) {
			c.add("host", i, `for example "www.example.com", "*.example.com" or "192.0.2.1", without port`, "%q is not a host", h)
		}
	}
	for i, m := range r.Methods {
		if !httpguts.ValidHeaderFieldName(m) || m != strings.ToUpper(m) {
			c.add("method", i, `methods are upper case: "GET"`, "%q is not a method", m)
		}
	}
	for i, p := range r.Paths {
		c.path("path", i, p)
	}
	for i, p := range r.Prefixes {
		c.path("path_prefix", i, p)
	}
	c.regex("host_regex", r.HostRegex)
	c.regex("path_regex", r.Regex)
	c.networks("source", r.Sources)
	if r.BodyLimit < 0 {
		c.add("max_body_bytes", 0, "", "the size %d is negative", r.BodyLimit)
	}
	if r.Rate != nil {
		if msg := r.Rate.Problem(); msg != "" {
			c.add("source_rate", 0, "", "%s", msg)
		}
	}
	for i, h := range r.Headers {
		if !httpguts.ValidHeaderFieldName(h[0]) || !isValue(h[1]) {
			c.add("header", i, `write "Name: value", or "Name" for any value`, "%q is not a header", h[0]+": "+h[1])
		}
	}
	c.atMost("header_regex", len(r.HeaderRegex))
	for i, h := range r.HeaderRegex {
		if !httpguts.ValidHeaderFieldName(h[0]) || h[1] == "" {
			c.add("header_regex", i, `write "Name: EXPRESSION"`, "%q is not a header and an expression", h[0]+": "+h[1])
		}
		c.regex("header_regex", h[1])
	}
	c.atMost("query_regex", len(r.QueryRegex))
	for _, expr := range r.QueryRegex {
		c.regex("query_regex", expr)
	}
	c.certificate()
	c.atMost("not_header", len(r.NotHeaders))
	for _, e := range r.exceptions() {
		for _, p := range e.Problems() {
			p.Key = e.Name
			c.found = append(c.found, p)
		}
	}
}

func (c *checker) split() {
	r, total := c.r, 0
	if len(r.Split) == 0 {
		return
	}
	c.atMost("split", len(r.Split))
	if r.Pool != "" || r.Redirect != "" || r.Status != 0 {
		c.add("split", 0, "leave out split, or pool, redirect and status", "the rule says in two ways what happens to a request")
	}
	for i, s := range r.Split {
		if total += s.Weight; s.Pool == "" || s.Weight < 0 || s.Weight > MaxWeight {
			c.add("split", i, "", "pool %q with weight %d: want a pool, and a weight from 0 to %d", s.Pool, s.Weight, MaxWeight)
		}
	}
	if total == 0 {
		c.add("split", 0, "give one pool a weight", "all weights are 0")
	}
}

// path checks p, which is item i of the given key. It must be a path that every server reads in the same way.
func (c *checker) path(key string, i int, p string) {
	l, odd, dots := literal(nil, []byte(p))
	switch {
	case !strings.HasPrefix(p, "/"):
		c.add(key, i, slashRemedy(p), "%q does not begin with a slash", p)
	case len(p) > maxText:
		c.add(key, i, "", "it has %d bytes, more than the %d that are allowed", len(p), maxText)
	case strings.ContainsAny(p, "?#"):
		c.add(key, i, "query_regex looks at the query; %3F stands for a question mark in a path", "%q contains more than a path", p)
	case strings.ContainsAny(p, "*") && key == "path":
		c.add(key, i, "write it under path_prefix or path_regex; %2A stands for an asterisk", "%q contains an asterisk, but paths are matched exactly", p)
	case odd != 0 || dots && hasDotSegment(l) || strings.Contains(strings.ReplaceAll(string(l), "%25", ""), "%"):
		c.add(key, i, `leave out "//", ";", backslashes, %2F and dot segments, and write %25 for a percent sign`, "%q is ambiguous: servers interpret it in different ways", p)
	}
}

func (c *checker) regex(key, expr string) {
	if expr == "" {
		return
	}
	if len(expr) > MaxRegex {
		c.add(key, 0, "", "it has %d bytes, more than the %d that are allowed", len(expr), MaxRegex)
		return
	}
	parsed, err := syntax.Parse(anyByte(expr), syntax.Perl)
	if err == nil {
		_, err = regexp.Compile(expr) // "a)(b" is invalid, but parses inside the parentheses that anyByte adds
	}
	if err != nil {
		c.add(key, 0, "the syntax is RE2's: https://github.com/google/re2/wiki/Syntax", "%q is not a regular expression: %s", expr, strings.TrimPrefix(err.Error(), "error parsing regexp: "))
		return
	}
	if prog, err := syntax.Compile(parsed.Simplify()); err != nil || len(prog.Inst) > MaxProgram {
		c.add(key, 0, "use smaller numbers in {}, or several rules", "it takes too long to match")
	}
}

// redirects are the statuses that go with a Location (RFC 9110, 15.4).
var redirects = []int{301, 302, 303, 307, 308}

// isAnswerStatus reports whether a rule that responds by itself, without a redirect, may use the status.
func isAnswerStatus(status int) bool {
	return status >= 200 && status <= 599 && !slices.Contains(redirects, status) && status != 304 && status != 205
}

func (c *checker) action() {
	r := c.r
	switch {
	case r.Pool != "" && (r.Redirect != "" || r.Status != 0):
		c.add("pool", 0, "leave out pool, or redirect and status", "a rule that redirects or responds by itself cannot also have a pool")
	case r.Redirect != "":
		if msg, remedy := badTarget(r.Redirect); msg != "" {
			c.add("redirect", 0, remedy, "%s", msg)
		}
		if len(r.Redirect) > maxText {
			c.add("redirect", 0, "", "it has %d bytes, more than the %d that are allowed", len(r.Redirect), maxText)
		}
		if r.Status != 0 && !slices.Contains(redirects, r.Status) {
			c.add("status", 0, "write 301, 302, 303, 307 or 308", "%d is not the status of a redirect", r.Status)
		}
	case r.Status != 0 && !isAnswerStatus(r.Status):
		c.add("status", 0, "from 200 to 599; a redirect needs redirect", "%d is not a valid response status", r.Status)
	}
	fixed := r.Redirect == "" && r.Status != 0
	switch {
	case r.Body != "" && (!fixed || r.Status == 204):
		c.add("body", 0, "give a status that has a body", "the rule sends no response that could have a body")
	case len(r.Body) > MaxBody:
		c.add("body", 0, "have a backend serve it", "it has %d bytes, more than the %d that are allowed", len(r.Body), MaxBody)
	}
	if r.ContentType != "" && (r.Body == "" || !isValue(r.ContentType)) {
		c.add("content_type", 0, "", "%q is not a content type", r.ContentType)
	}
}

func (c *checker) rewriting() {
	r := c.r
	byPath := len(r.Paths) > 0 || r.Regex != ""
	switch {
	case r.ReplacePrefix != "" && r.Rewrite != "":
		c.add("rewrite", 0, "leave out one of them", "replace_prefix rewrites the path already")
	case r.ReplacePrefix != "":
		if len(r.Prefixes) == 0 || byPath {
			c.add("replace_prefix", 0, "give path_prefix, and neither path nor path_regex", "the rule has no single kind of prefix to replace")
		}
		c.target("replace_prefix", r.ReplacePrefix)
	case r.Rewrite != "":
		if r.RewriteRegex == "" && (r.Regex == "" || len(r.Paths)+len(r.Prefixes) > 0) {
			c.add("rewrite", 0, "give rewrite_regex; or path_regex, and neither path nor path_prefix", "the rule has no regular expression for it to rewrite with")
		}
		c.target("rewrite", r.Rewrite)
	case r.RewriteRegex != "":
		c.add("rewrite_regex", 0, "give rewrite, too", "the new path is missing")
	}
	c.regex("rewrite_regex", r.RewriteRegex)
	if r.Status != 0 && r.Redirect == "" && r.ReplacePrefix+r.Rewrite != "" {
		c.add("status", 0, "leave out what rewrites the path", "rewriting the path has no effect on this rule's response")
	}
}

func (c *checker) target(key, p string) {
	if !strings.HasPrefix(p, "/") || !visible([]byte(p)) || strings.ContainsAny(p, `?#\`) || len(p) > maxText {
		c.add(key, 0, "begin it with a slash, and escape what is not ASCII", "%q is not a path", p)
	}
}

// reservedFields are the header fields that the proxy writes itself. They frame a message, apply to a single
// connection, or carry what the proxy tells the backend about the client.
var (
	reservedFields = []string{
		"connection", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade", "http2-settings", "content-length",
	}
	forwardedFields     = []string{"forwarded", "x-forwarded-for", "x-forwarded-port", "x-forwarded-proto"} // a filter may set and remove these
	reservedInFilters   = append([]string{"expect", "proxy"}, reservedFields...)
	reservedInRequests  = slices.Concat(forwardedFields, reservedInFilters)
	reservedInResponses = append([]string{"date"}, reservedFields...)
)

// fields checks the rule's changes to headers. reserved lists the request headers that must not be set or removed.
func (c *checker) fields(reserved []string) {
	r := c.r
	c.lines("set_request_headers", r.SetRequest, reserved)
	if len(r.AddRequest)+len(r.RemoveRequest) > 0 {
		c.lines("add_request_headers", r.AddRequest, append([]string{"host"}, reservedInRequests...))
		c.names("remove_request_headers", r.RemoveRequest, append([]string{"host"}, reserved...))
	}
	c.lines("set_response_headers", r.SetResponse, reservedInResponses)
	c.lines("add_response_headers", r.AddResponse, reservedInResponses)
	c.names("remove_response_headers", r.RemoveResponse, reservedInResponses)
}

func (c *checker) lines(key string, lines [][2]string, forbidden []string) {
	c.atMost(key, len(lines))
	for i, l := range lines {
		c.name(key, i, l[0], forbidden)
		switch {
		case !isValue(l[1]) || len(l[1]) > maxText:
			c.add(key, i, fmt.Sprintf("at most %d characters, no control characters, and no white space around", maxText), "%q cannot be the value of a header", l[1])
		case strings.EqualFold(l[0], "host") && !isHost(withoutPortText(l[1])):
			c.add(key, i, `for example "app.internal" or "app.internal:8080"`, "%q is not a host", l[1])
		}
	}
}

func (c *checker) names(key string, names []string, forbidden []string) {
	c.atMost(key, len(names))
	for i, n := range names {
		c.name(key, i, n, forbidden)
	}
}

func (c *checker) name(key string, i int, name string, forbidden []string) {
	switch {
	case !httpguts.ValidHeaderFieldName(name):
		c.add(key, i, `write "Name: value"; only the name where headers are removed`, "%q is not the name of a header", name)
	case slices.ContainsFunc(forbidden, func(f string) bool { return sameFieldName([]byte(name), []byte(f)) }):
		remedy := "leave it out"
		if isForwarded(name) {
			remedy = "use set_request_headers or remove_request_headers of a filter"
		}
		c.add(key, i, remedy, "a rule cannot change %s: the proxy sets it", name)
	}
}

func isForwarded(name string) bool {
	return slices.ContainsFunc(forwardedFields, func(f string) bool { return sameFieldName([]byte(name), []byte(f)) })
}

// isValue reports whether s can be the value of a header as a whole.
func isValue(s string) bool {
	return s == strings.Trim(s, " \t") && strings.IndexFunc(s, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }) < 0
}

func withoutPortText(s string) string {
	host := string(withoutPort([]byte(s)))
	for _, c := range strings.TrimPrefix(s[len(host):], ":") {
		if c < '0' || c > '9' {
			return ""
		}
	}
	return host
}

// isHost reports whether s is a host name, an IPv4 address, or an IPv6 address in brackets.
func isHost(s string) bool {
	if len(s) > 2 && s[0] == '[' && s[len(s)-1] == ']' {
		return strings.Trim(s[1:len(s)-1], "0123456789abcdefABCDEF:.") == ""
	}
	return s != "" && len(s) <= 253 && strings.IndexFunc(s, func(r rune) bool {
		return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '.' || r == '-' || r == '_')
	}) < 0 && s[len(s)-1] != '.'
}
