package traefik

import (
	"errors"
	"fmt"
	"net/textproto"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// cors has the settings for requests from other origins.
type cors struct {
	origins   []string    // "*" for all
	preflight [][2]string // headers of the response to a preflight request, except for the origin
}

// valueHeaders are the options whose value is that of a response header.
var valueHeaders = [][2]string{
	{"customframeoptionsvalue", "X-Frame-Options"},
	{"custombrowserxssvalue", "X-Xss-Protection"},
	{"contentsecuritypolicy", "Content-Security-Policy"},
	{"contentsecuritypolicyreportonly", "Content-Security-Policy-Report-Only"},
	{"publickey", "Public-Key-Pins"},
	{"referrerpolicy", "Referrer-Policy"},
	{"featurepolicy", "Feature-Policy"},
	{"permissionspolicy", "Permissions-Policy"},
}

// flagHeaders are the options that turn a response header on.
var flagHeaders = [][3]string{
	{"framedeny", "X-Frame-Options", "DENY"},
	{"contenttypenosniff", "X-Content-Type-Options", "nosniff"},
	{"browserxssfilter", "X-Xss-Protection", "1; mode=block"},
}

func readHeaders(d *Definition, o *options, m *middleware) error {
	m.request = d.customHeaders(o, "customrequestheaders", func(h [2]string) route.Rule { return route.Rule{SetRequest: [][2]string{h}} })
	m.response = d.customHeaders(o, "customresponseheaders", func(h [2]string) route.Rule { return route.Rule{SetResponse: [][2]string{h}} })
	for _, h := range flagHeaders {
		if o.flag(h[0]) {
			m.response = append(m.response, [2]string{h[1], h[2]})
		}
	}
	for _, h := range valueHeaders {
		if value := strings.Join(strings.Fields(o.take(h[0])), " "); value != "" {
			m.response = append(m.response, [2]string{h[1], value})
		}
	}
	seconds, subdomains, preload, always := o.number("stsseconds", 0), o.flag("stsincludesubdomains"), o.flag("stspreload"), o.flag("forcestsheader")
	if seconds > 0 {
		m.sts = fmt.Sprint("max-age=", seconds, map[bool]string{true: "; includeSubDomains"}[subdomains], map[bool]string{true: "; preload"}[preload])
		if always {
			m.response = append(m.response, [2]string{"Strict-Transport-Security", m.sts})
		}
	}
	if permanent, temporary := o.flag("sslredirect"), o.flag("ssltemporaryredirect"); permanent || temporary {
		m.redirect, m.toHTTPS = schemeRedirect("https", 0, !temporary), true
	}
	d.ignore(o, "redirects keep the host, and frontend.trusted says whose X-Forwarded-Proto counts", "sslhost", "sslforcehost", "sslproxyheaders", "hostsproxyheaders")
	d.ignore(o, "the headers are always sent", "isdevelopment")
	return readCORS(o, m)
}

// customHeaders reads the headers below a key. Those that the proxy writes itself are ignored.
func (d *Definition) customHeaders(o *options, below string, asRule func([2]string) route.Rule) (all [][2]string) {
	for _, key := range o.below(below) {
		h := [2]string{textproto.CanonicalMIMEHeaderKey(strings.TrimPrefix(key, below+".")), o.values[key]}
		if probe := asRule([2]string{h[0], "x"}); len(probe.Problems()) > 0 || key == below || h == [2]string{"Host", ""} {
			d.ignore(o, "the proxy sets that header itself", key)
			continue
		}
		o.take(key)
		all = append(all, h)
	}
	return all
}

func readCORS(o *options, m *middleware) error {
	c := &cors{origins: slices.Concat(o.list("accesscontrolalloworiginlist"), o.list("accesscontrolalloworigin"))}
	if o.flag("accesscontrolallowcredentials") {
		c.preflight = append(c.preflight, [2]string{"Access-Control-Allow-Credentials", "true"})
		m.response = append(m.response, c.preflight[0])
	}
	for _, h := range [][2]string{{"accesscontrolallowheaders", "Access-Control-Allow-Headers"}, {"accesscontrolallowmethods", "Access-Control-Allow-Methods"}} {
		if items := o.list(h[0]); len(items) > 0 {
			c.preflight = append(c.preflight, [2]string{h[1], strings.Join(items, ",")})
		}
	}
	exposed, age, vary := o.list("accesscontrolexposeheaders"), o.number("accesscontrolmaxage", 0), o.flag("addvaryheader")
	if len(exposed) > 0 {
		m.response = append(m.response, [2]string{"Access-Control-Expose-Headers", strings.Join(exposed, ",")})
	}
	if vary {
		m.response = append(m.response, varyOrigin)
	}
	if len(c.origins) > 16 {
		return errors.New("it allows more than 16 origins")
	}
	if len(c.origins)+len(c.preflight)+len(exposed) > 0 || age != 0 || vary {
		c.preflight = append(c.preflight, [2]string{"Access-Control-Max-Age", strconv.FormatInt(age, 10)})
		m.cors = c
	}
	return nil
}

// varyOrigin is added to what the app sends, and does not replace it.
var varyOrigin = [2]string{"Vary", "Origin"}

// withHeaders sets the changes of a rule. Of several for one header the last one counts.
func withHeaders(r route.Rule, request, response [][2]string) route.Rule {
	split := func(all [][2]string) (set, add [][2]string, remove []string) {
		for i, h := range all {
			switch {
			case slices.ContainsFunc(all[i+1:], func(later [2]string) bool { return strings.EqualFold(later[0], h[0]) }):
			case h[1] == "":
				remove = append(remove, h[0])
			case h == varyOrigin:
				add = append(add, h)
			default:
				set = append(set, h)
			}
		}
		return set, add, remove
	}
	r.SetRequest, r.AddRequest, r.RemoveRequest = split(request)
	r.SetResponse, r.AddResponse, r.RemoveResponse = split(response)
	return r
}

// byOrigin returns r once for each allowed origin, with the header that allows it, and once for all other requests.
func (c *cors) byOrigin(r route.Rule) (all []route.Rule) {
	for _, origin := range c.origins {
		one := r
		one.SetResponse = append(slices.DeleteFunc(slices.Clone(r.SetResponse), func(h [2]string) bool { return h[0] == allowOrigin }), [2]string{allowOrigin, origin})
		if origin == "*" {
			return append(all, one)
		}
		one.Headers = append(slices.Clone(r.Headers), [2]string{"Origin", origin})
		all = append(all, one)
	}
	return append(all, r)
}

const allowOrigin = "Access-Control-Allow-Origin"

// preflights returns the rules that respond to preflight requests among those that fit r.
func (c *cors) preflights(r route.Rule) []route.Rule {
	if !slices.Contains(r.Methods, "OPTIONS") && len(r.Methods) > 0 {
		return nil
	}
	r.Methods, r.Headers = []string{"OPTIONS"}, append(slices.Clone(r.Headers), [2]string{"Origin"}, [2]string{"Access-Control-Request-Method"})
	r.Status, r.SetResponse = 200, c.preflight
	return c.byOrigin(r)
}
