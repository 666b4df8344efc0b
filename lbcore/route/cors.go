package route

import (
	"bytes"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"
)

// CORS says which pages of other origins may read responses: see "CORS protocol" in the Fetch standard. It is off
// without AllowOrigins.
type CORS struct {
	// AllowOrigins has origins as browsers send them. In "https://*.example.com", "*" stands for one label. "*" alone is any origin.
	AllowOrigins []string `json:"cors_origins,omitempty" toml:"cors_origins" max:"100"`

	AllowMethods []string `json:"cors_methods,omitempty" toml:"cors_methods" max:"100"` // empty: any
	AllowHeaders []string `json:"cors_headers,omitempty" toml:"cors_headers" max:"100"` // request headers; empty: any
	// ExposeHeaders are exposed in addition to the headers that the backend exposes itself.
	ExposeHeaders    []string      `json:"cors_expose_headers,omitempty" toml:"cors_expose_headers" max:"100"`
	AllowCredentials bool          `json:"cors_credentials,omitempty" toml:"cors_credentials" default:"false"`
	PreflightMaxAge  time.Duration `json:"cors_max_age,omitempty" toml:"cors_max_age" min:"1s" max:"24h"` // 0: the browser decides
}

// HasCORS reports whether CORS is on.
func (c *CORS) HasCORS() bool { return len(c.AllowOrigins) > 0 }

// AllowsAnyOrigin reports whether the responses are public, and so the same for all origins.
func (c *CORS) AllowsAnyOrigin() bool { return len(c.AllowOrigins) == 1 && c.AllowOrigins[0] == "*" }

// AllowsOrigin reports whether the value of an Origin header is in the list. It allocates nothing.
func (c *CORS) AllowsOrigin(origin []byte) bool {
	return slices.ContainsFunc(c.AllowOrigins, func(allowed string) bool {
		before, after, wildcard := strings.Cut(allowed, "*")
		if !wildcard || allowed == "*" {
			return wildcard || string(origin) == allowed
		}
		end := len(origin) - len(after)
		return end > len(before) && string(origin[:len(before)]) == before && string(origin[end:]) == after && isLabel(origin[len(before):end])
	})
}

func isLabel(b []byte) bool {
	return len(b) <= 63 && len(bytes.Trim(b, "abcdefghijklmnopqrstuvwxyz0123456789-_")) == 0
}

// serializedOrigin returns the origin of a URL as browsers write it, or "" if it has none. The host may begin with "*.".
func serializedOrigin(s string) string {
	u, err := url.Parse(strings.ToLower(s))
	if err != nil || u.Scheme == "" {
		return ""
	}
	host := withoutPortText(u.Host)
	if !isHost(strings.TrimPrefix(host, "*.")) {
		return ""
	}
	if port := strings.TrimLeft(u.Port(), "0"); port != "" && port != map[string]string{"http": "80", "https": "443"}[u.Scheme] {
		host += ":" + port
	}
	return u.Scheme + "://" + host
}

func (c *checker) cors(f *Filter) {
	if !f.HasCORS() {
		if len(f.AllowMethods)+len(f.AllowHeaders)+len(f.ExposeHeaders) > 0 || f.AllowCredentials || f.PreflightMaxAge != 0 {
			c.add("cors_origins", 0, `for example cors_origins = ["https://app.example.com"]`, "the other keys of CORS have no effect without it")
		}
		return
	}
	c.origins(&f.CORS)
	c.corsNames("cors_methods", f.AllowMethods, "leave the key out, which allows any")
	c.corsNames("cors_headers", f.AllowHeaders, "leave the key out, which allows any")
	if f.AllowCredentials || !slices.Equal(f.ExposeHeaders, []string{"*"}) {
		c.corsNames("cors_expose_headers", f.ExposeHeaders, `name each header; "*" works only alone, and without cors_credentials`)
	}
	for i, m := range f.AllowMethods {
		if m != strings.ToUpper(m) {
			c.add("cors_methods", i, `methods are upper case: "PUT"`, "%q is not a method", m)
		}
	}
	if f.PreflightMaxAge < 0 {
		c.add("cors_max_age", 0, "", "%v is negative", f.PreflightMaxAge)
	}
	const remedy = "give CORS a filter of its own, without that condition"
	if len(f.Methods) > 0 && !slices.Contains(f.Methods, "OPTIONS") || slices.Contains(f.NotMethods, "OPTIONS") {
		c.add("cors_origins", 0, remedy, "no preflight fits the filter, since its method is OPTIONS")
	}
	for _, h := range slices.Concat(f.Headers, f.HeaderRegex) {
		if !strings.EqualFold(h[0], "origin") {
			c.add("cors_origins", 0, remedy, "no preflight fits the filter, since it lacks the page's headers, such as %s", h[0])
		}
	}
}

func (c *checker) origins(o *CORS) {
	const key = "cors_origins"
	c.atMost(key, len(o.AllowOrigins))
	for i, origin := range o.AllowOrigins {
		switch want := serializedOrigin(origin); {
		case origin == "*" && o.AllowCredentials:
			c.add(key, i, "list the origins, or leave out cors_credentials", `"*" with cors_credentials would let every site act as your users`)
		case origin == "*" && len(o.AllowOrigins) > 1:
			c.add(key, i, `leave out "*" or the others`, `"*" allows every origin already`)
		case origin == "*":
		case origin == "null":
			c.add(key, i, "leave it out", `every site can make a page whose origin is "null"`)
		case want == "":
			c.add(key, i, `for example "https://app.example.com" or "https://*.example.com"`, "%q is not an origin", origin)
		case want != origin:
			c.add(key, i, `write "`+want+`"`, "no browser sends the origin %q", origin)
		}
	}
}

func (c *checker) corsNames(key string, names []string, insteadOfAsterisk string) {
	c.atMost(key, len(names))
	for i, name := range names {
		if name == "*" {
			c.add(key, i, insteadOfAsterisk, `browsers do not always take "*" for any name`)
		} else if !httpguts.ValidHeaderFieldName(name) {
			c.add(key, i, "write one name in each item", "%q is not a name", name)
		}
	}
}
