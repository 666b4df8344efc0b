package route

import (
	"fmt"
	"net/netip"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/net/http/httpguts"
)

// A slip is a value that is valid, but almost certainly a mistake, such as the prefix "/admin/*", in which the asterisk
// is no wildcard. A rule with a slip misses the requests that it was meant to protect. [Rule.Problems] does not report
// slips, because a stored configuration that has one must still run. The remedy of each slip also says how to write the
// value in the rare case that it is meant literally.

// Slips returns the likely mistakes (slips) in the conditions of r, and in the names of the request headers that r
// removes. rawPaths says that the rule's table does not decode paths.
func (r *Rule) Slips(rawPaths bool) []Problem {
	c := &checker{r: r}
	c.pathSlips("path", r.Paths, rawPaths)
	c.pathSlips("path_prefix", r.Prefixes, rawPaths)
	c.regexSlip("path_regex", 0, r.Regex, pathRegexSlip)
	c.exceptionSlips()
	c.regexSlip("host_regex", 0, r.HostRegex, hostRegexSlip)
	for i, h := range r.Hosts {
		if msg, remedy := HostSlip(h); msg != "" {
			c.add("host", i, remedy, "%s", msg)
		}
	}
	for i, m := range r.Methods {
		if m == "ANY" || m == "ALL" || strings.ContainsAny(m, "*|&+'`^$") {
			c.add("method", i, `list each method by itself, as in ["GET", "POST"], or leave the key out for all methods`, "no request has the method %q", m)
		}
	}
	for i, h := range r.Headers {
		if c.nameSlip("header", i, h[0]); h[1] == "*" {
			c.add("header", i, fmt.Sprintf(`write %q for any value; header_regex can ask for an asterisk`, h[0]), "the asterisk is no wildcard in the value of %s", h[0])
		}
	}
	for i, h := range r.HeaderRegex {
		c.nameSlip("header_regex", i, h[0])
		c.regexSlip("header_regex", i, h[1], nil)
	}
	for i, expr := range r.QueryRegex {
		c.regexSlip("query_regex", i, expr, nil)
	}
	for i, name := range r.RemoveRequest {
		c.nameSlip("remove_request_headers", i, name)
	}
	c.certificateSlips()
	headers := 0
	for _, e := range r.exceptions() {
		for _, p := range e.Slips(rawPaths) {
			if p.Key = e.Name; len(e.Headers) > 0 {
				p.Item = headers // exceptions makes a separate rule of each item in NotHeaders
			}
			c.found = append(c.found, p)
		}
		headers += len(e.Headers)
	}
	return c.found
}

// Slips is [Rule.Slips] for a filter. isUser reports whether a list of passwords has a user of that name, and may be nil.
func (f *Filter) Slips(isUser func(name string) bool) []Problem {
	c := &checker{r: &f.Rule, found: f.Rule.Slips(false)}
	users := func(key string, names []string) {
		const literal = "; a condition on its header can compare a name that a sign-in service writes so"
		for i, name := range names {
			switch {
			case name == anyValue || isUser != nil && isUser(name):
			case name != trimBlank(name):
				c.add(key, i, fmt.Sprintf("write %q%s", trimBlank(name), literal), "%q begins or ends with white space", name)
			case strings.Contains(name, ",") && !isDistinguishedName(name):
				c.add(key, i, "write "+asList(strings.Split(name, ","))+literal, "%q is one name with a comma, not a list", name)
			case strings.Contains(name, "*"):
				c.add(key, i, "list the whole names"+literal, "the asterisk in %q is no wildcard", name)
			}
		}
	}
	users("user", f.Users)
	users("not_user", f.NotUsers)
	for i, expr := range f.RemoveRequestRegex {
		c.regexSlip("remove_request_headers_regex", i, expr, nil)
	}
	if f.ForwardAuth != nil {
		for i, name := range f.ForwardAuth.Headers {
			c.nameSlip("forward_auth_headers", i, name)
		}
	}
	return c.found
}

// isInvisible reports whether a reader cannot see a character, or cannot tell it from a space.
func isInvisible(r rune) bool { return !unicode.IsPrint(r) }

func isBlank(r rune) bool { return r == ' ' || isInvisible(r) }

func trimBlank(s string) string { return strings.TrimFunc(s, isBlank) }

// asList writes the items as a list in TOML, without the white space around them.
func asList(items []string) string {
	var quoted []string
	for _, item := range items {
		if item = trimBlank(item); item != "" {
			quoted = append(quoted, fmt.Sprintf("%q", item))
		}
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}

// PathSlip says why a whole path or a prefix is probably a mistake (a slip). msg is empty if the path looks right.
// literal is the offending character.
func PathSlip(p string) (msg, remedy string, literal rune) {
	at := func(i int) rune { return []rune(p[i:])[0] }
	if trimmed := trimBlank(p); trimmed != p {
		i := 0
		if strings.HasPrefix(p, trimmed) {
			i = len(trimmed)
		}
		return fmt.Sprintf("%q begins or ends with white space, which would be a part of the path", p), fmt.Sprintf("write %q", trimmed), at(i)
	}
	if i := strings.IndexFunc(p, isInvisible); i >= 0 {
		return fmt.Sprintf("%q contains the invisible character %U", p, at(i)), "type the path anew", at(i)
	}
	if i := strings.IndexAny(p, ",|"); i >= 0 || strings.Contains(p, " /") {
		if i < 0 {
			i = strings.Index(p, " /")
		}
		paths := strings.FieldsFunc(strings.ReplaceAll(p, " /", ",/"), func(r rune) bool { return r == ',' || r == '|' })
		for k := range paths {
			paths[k] = meantPath(paths[k])
		}
		return fmt.Sprintf("%q is one path, not a list", p), "write " + asList(paths), at(i)
	}
	if strings.Contains(p, "*") {
		remedy = "write a pattern as path_regex"
		if stem := strings.TrimRight(p, "/.*"); !strings.Contains(stem, "*") {
			remedy = fmt.Sprintf("the prefix %q fits all paths below it", meantPath(stem))
		}
		return fmt.Sprintf("the asterisk in %q is no wildcard", p), remedy, '*'
	}
	if found := patternSyntax.FindStringIndex(p); found != nil {
		return fmt.Sprintf("%q is compared as it is written, not as a pattern", p), "write a pattern as path_regex", at(found[1] - 1)
	}
	if i := strings.IndexAny(p, "\"`“”‘’"); i >= 0 || strings.HasSuffix(p, "'") {
		if i < 0 {
			i = len(p) - 1
		}
		return fmt.Sprintf("%q contains a quotation mark", p), "leave it out", at(i)
	}
	return "", "", 0
}

// patternSyntax finds what is special in regular expressions and in the routes of web frameworks, such as "/:id".
var patternSyntax = regexp.MustCompile(`[\^{\[<]|\$$|/:|\.\+`)

// meantPath returns the path that the author of p probably meant: with a leading slash, and without white space around
// it.
func meantPath(p string) string { return "/" + strings.TrimPrefix(trimBlank(p), "/") }

// slashRemedy says what to write for a path that does not begin with a slash.
func slashRemedy(p string) string {
	meant := meantPath(p)
	if _, rest, isURL := strings.Cut(p, "://"); isURL {
		_, path, _ := strings.Cut(rest, "/")
		return fmt.Sprintf("write %q; the key host compares the host", meantPath(path))
	}
	if trimBlank(p) == "" {
		return `write the path, or "/" for the root`
	}
	if strings.HasPrefix(meant, "/^") || strings.HasPrefix(meant, "/*") {
		return "write a pattern as path_regex"
	}
	if msg, remedy, _ := PathSlip(meant); msg != "" {
		return remedy
	}
	return fmt.Sprintf("write %q", meant)
}

func (c *checker) pathSlips(key string, paths []string, raw bool) {
	for i, p := range paths {
		msg, remedy, literal := PathSlip(p)
		// Rule.Problems already reports a missing slash, and an asterisk in a whole path.
		if msg == "" || !strings.HasPrefix(p, "/") || key == "path" && strings.Contains(p, "*") {
			continue
		}
		if raw {
			remedy += "; if the path is meant literally, use path_regex"
		} else {
			remedy += "; if the character is a part of the path, write it as "
			for _, b := range []byte(string(literal)) {
				remedy += fmt.Sprintf("%%%02X", b)
			}
		}
		c.add(key, i, remedy, "%s", msg)
	}
}

// exceptionSlips finds the negated conditions that exclude every path. It allows the expression "^/", which is the way
// to write a rule for "OPTIONS *", whose target is not a path.
func (c *checker) exceptionSlips() {
	if i := slices.Index(c.r.NotPrefixes, "/"); i >= 0 {
		c.add("not_path_prefix", i, `write not_path = ["/"] for the root alone, or not_path_regex = '^/' if all paths are meant`, `"/" excepts every path`)
	}
	if expr := c.r.NotRegex; expr != "" && expr != "^/" && matchesEveryPath(expr) {
		c.add("not_path_regex", 0, `look for a stray |, or write '^/' if all paths are meant`, "%q excepts every path", expr)
	}
}

// matchesEveryPath reports whether an expression matches the first slash of a path without looking at what follows.
func matchesEveryPath(expr string) bool {
	tree, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return false
	}
	walk(tree, func(node *syntax.Regexp) {
		switch node.Op {
		case syntax.OpEndText, syntax.OpEndLine, syntax.OpWordBoundary, syntax.OpNoWordBoundary:
			node.Op = syntax.OpNoMatch
		}
	})
	all, _ := regexp.MatchString(tree.String(), "/") // Rule.Problems reports an invalid expression
	return all
}

// HostSlip says why a valid item of Rule.Hosts is probably a mistake (a slip). msg is empty if the host looks right.
func HostSlip(h string) (msg, remedy string) {
	switch {
	case strings.HasPrefix(h, "."):
		return fmt.Sprintf("%q does not fit the names of that domain", h), fmt.Sprintf("write [%q, %q]", h[1:], "*"+h)
	case strings.Contains(h, ".."):
		return fmt.Sprintf("%q has two dots in a row", h), fmt.Sprintf("write %q", strings.ReplaceAll(h, "..", "."))
	}
	return "", ""
}

func (c *checker) nameSlip(key string, i int, name string) {
	if httpguts.ValidHeaderFieldName(name) && strings.ContainsAny(name, "*|^$'`") {
		c.add(key, i, "list each header by its whole name; remove_request_headers_regex of a filter takes a pattern", "%q is compared as one name, not as a pattern", name)
	}
}

func (c *checker) certificateSlips() {
	names := func(key string, list []string) {
		for i, name := range list {
			if strings.HasSuffix(name, " ") || strings.Contains(name, " ,") && !strings.Contains(name, `\ ,`) {
				c.add(key, i, `leave it out; a space that belongs to the name is written \20`, "a part of %q ends with a space", name)
			}
		}
	}
	names("client_subject", c.r.Subjects)
	names("client_issuer", c.r.Issuers)
	for i, san := range c.r.SANs {
		if address, is := strings.CutPrefix(san, "IP:"); is {
			if a, err := netip.ParseAddr(address); err != nil || a.String() != address {
				c.add("client_san", i, `write one address in its shortest form, as in "IP:2001:db8::1"`, "no certificate has the name %q", san)
			}
		} else if strings.HasPrefix(san, "email:*") {
			c.add("client_san", i, "list the whole addresses", "the asterisk in %q is no wildcard", san)
		}
	}
}

// regexSlip reports a likely mistake in a regular expression. special, if not nil, is an additional check, which is
// called with the parts of each top-level alternative.
func (c *checker) regexSlip(key string, i int, expr string, special func(parts []*syntax.Regexp) (why, remedy string)) {
	if len(expr) > MaxRegex { // that is a problem, not a slip
		return
	}
	tree, err := syntax.Parse(expr, syntax.Perl)
	if err != nil || expr == "" {
		return
	}
	what := fmt.Sprintf("%q", expr)
	if key == "header_regex" || key == "query_regex" { // the expression may hold a secret, so do not quote it
		what = "the expression"
	}
	if strings.ContainsRune(expr, '\b') {
		c.add(key, i, `put the expression into single quotes, as in '^/admin\b'`, `%s contains a backspace, which is what \b means within double quotes`, what)
		return
	}
	if special != nil && strayBlank.MatchString(expr) || strings.ContainsFunc(expr, isInvisible) {
		c.add(key, i, `leave it out; write \x20 for a space that is meant`, "%s contains white space that would have to match", what)
		return
	}
	if key == "path_regex" && listByComma.MatchString(escapeOrClass.ReplaceAllString(expr, "x")) {
		c.add(key, i, `separate alternatives with |, and write \, for a comma that is a part of the path`, "%s is one expression, not a list", what)
		return
	}
	// Report the expression only if none of its alternatives can match. Lists taken over from other proxies often have
	// a single alternative that never matches, and that does no harm.
	alternatives := []*syntax.Regexp{tree}
	if tree.Op == syntax.OpAlternate {
		alternatives = tree.Sub
	}
	var why, remedy string
	for _, a := range alternatives {
		parts := []*syntax.Regexp{a}
		if a.Op == syntax.OpConcat {
			parts = a.Sub
		}
		if why, remedy = anchorSlip(parts); why == "" && special != nil {
			why, remedy = special(parts)
		}
		if why == "" {
			return
		}
	}
	c.add(key, i, remedy, "%s can never match: %s", what, why)
}

// strayBlank finds an unescaped space at an end of an expression, or beside a "|".
var strayBlank = regexp.MustCompile(`^ |[^\\] $|[^\\] \||[^\\]\| `)

var (
	listByComma   = regexp.MustCompile(`, */`)
	escapeOrClass = regexp.MustCompile(`\\.|\[(\\.|[^\]])*\]`)
)

func isOp(op syntax.Op) func(*syntax.Regexp) bool {
	return func(re *syntax.Regexp) bool { return re.Op == op }
}

// anchorSlip finds text before a "^" or after a "$".
func anchorSlip(parts []*syntax.Regexp) (why, remedy string) {
	for i, p := range parts {
		textBeforeStart := p.Op == syntax.OpBeginText && slices.ContainsFunc(parts[:i], isOp(syntax.OpLiteral))
		textAfterEnd := p.Op == syntax.OpEndText && slices.ContainsFunc(parts[i:], isOp(syntax.OpLiteral))
		if textBeforeStart || textAfterEnd {
			return "it has text before a ^ or after a $", `separate alternatives with |, and write \^ or \$ for the character itself`
		}
	}
	return "", ""
}

func pathRegexSlip(parts []*syntax.Regexp) (why, remedy string) {
	if len(parts) > 1 && parts[0].Op == syntax.OpBeginText && parts[1].Op == syntax.OpLiteral && parts[1].Rune[0] != '/' {
		return "every path begins with a slash", "put a slash after the ^"
	}
	return "", ""
}

func hostRegexSlip(parts []*syntax.Regexp) (why, remedy string) {
	for _, p := range parts {
		if p.Op != syntax.OpLiteral {
			continue
		}
		switch text := string(p.Rune); {
		case strings.ContainsAny(text, "/, "):
			return "a host has no slash, comma or space", "match only the host's name, and separate alternatives with |"
		case p.Flags&syntax.FoldCase == 0 && text != strings.ToLower(text):
			return "hosts are compared in lower case", "write it in lower case"
		case portSuffix.MatchString(text):
			return "hosts are compared without their port", "leave the port out"
		}
	}
	return "", ""
}

var portSuffix = regexp.MustCompile(`\.\w+:\d*$`)
