package route

import (
	"bytes"
	"regexp"
	"strings"
)

// URLRedirect redirects the requests whose whole URL, such as "http://example.com:8080/a?b", matches Pattern. The rule
// handles its other requests as usual, including any request that would be redirected to its own URL.
type URLRedirect struct {
	Pattern     string `json:"pattern"`             // RE2
	Replacement string `json:"replacement"`         // replaces the first match; $1 or ${name} stands for a group
	Permanent   bool   `json:"permanent,omitempty"` // 301 and 308 instead of 302 and 307
}

// maxGroups bounds the references to groups, such as $1, in a Replacement. This limits the length of the resulting URL.
const maxGroups = 16

func (c *checker) urlRedirects() {
	c.atMost("url_redirects", len(c.r.URLRedirects))
	for i, u := range c.r.URLRedirects {
		c.regex("url_redirects", u.Pattern)
		tooLarge := len(u.Replacement) > maxText || strings.Count(u.Replacement, "$") > maxGroups
		if u.Pattern == "" || u.Replacement == "" || !visible([]byte(u.Replacement)) || tooLarge {
			c.add("url_redirects", i, "", "a redirect needs a pattern, and a replacement in ASCII without spaces and with at most %d groups", maxGroups)
		}
	}
}

// Redirector is a list of [URLRedirect], ready for use. It is immutable.
type Redirector struct {
	list     []URLRedirect
	patterns []*regexp.Regexp
}

// NewRedirector compiles the redirects of a rule that has no [Problem].
func NewRedirector(list []URLRedirect) *Redirector {
	r := &Redirector{list: list}
	for _, u := range list {
		r.patterns = append(r.patterns, regexp.MustCompile(u.Pattern))
	}
	return r
}

// Redirect returns the status and the target of the first redirect that applies; the status is 0 if none does. Methods
// other than GET and HEAD get a status that keeps the method. Redirect allocates only if a pattern matches.
func (r *Redirector) Redirect(method, url []byte) (status int, location []byte) {
	for i, p := range r.patterns {
		at := p.FindSubmatchIndex(url)
		if at == nil {
			continue
		}
		location = append(p.Expand(bytes.Clone(url[:at[0]]), []byte(r.list[i].Replacement), url, at), url[at[1]:]...)
		switch reads := string(method) == "GET" || string(method) == "HEAD"; {
		case len(location) == 0 || bytes.Equal(location, url):
		case r.list[i].Permanent && reads:
			return 301, location
		case r.list[i].Permanent:
			return 308, location
		case reads:
			return 302, location
		default:
			return 307, location
		}
	}
	return 0, nil
}
