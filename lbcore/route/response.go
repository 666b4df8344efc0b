package route

import (
	"slices"
	"strings"
)

// ReadsResponse reports whether f has a condition on the response.
func (f *Filter) ReadsResponse() bool {
	return len(f.ResponseStatus)+len(f.ResponseHeaders)+len(f.ResponseHeaderRegex)+len(f.NotResponseHeaders) > 0
}

// ResponseCondition is a filter's conditions on the response, ready for use. It is immutable.
type ResponseCondition struct {
	statuses           []string
	required, excluded []header
}

// ResponseCondition compiles the conditions of f, which must be valid.
func (f *Filter) ResponseCondition() ResponseCondition {
	return ResponseCondition{f.ResponseStatus, newRule(f.responseRule()).headers, newRule(&Rule{Headers: f.NotResponseHeaders}).headers}
}

// responseRule returns the filter's conditions on response headers as a Rule, so that the code for request headers can
// validate and compile them.
func (f *Filter) responseRule() *Rule {
	return &Rule{Headers: f.ResponseHeaders, HeaderRegex: f.ResponseHeaderRegex, NotHeaders: f.NotResponseHeaders}
}

// Match reports whether a response meets all conditions. It allocates nothing.
func (c *ResponseCondition) Match(status int, fields Fields) bool {
	has := func(h header) bool { return h.matches(fields) }
	return c.matchesStatus(status) && every(c.required, has) && !slices.ContainsFunc(c.excluded, has)
}

func (c *ResponseCondition) matchesStatus(status int) bool {
	return len(c.statuses) == 0 || slices.ContainsFunc(c.statuses, func(s string) bool {
		return int(s[0]-'0') == status/100 && (s[1] == 'x' || int(s[1]-'0')*10+int(s[2]-'0') == status%100)
	})
}

// isStatus reports whether s is a status such as "404", or a class such as "4xx".
func isStatus(s string) bool {
	return len(s) == 3 && '1' <= s[0] && s[0] <= '5' && (s[1:] == "xx" || strings.Trim(s[1:], "0123456789") == "")
}

func (c *checker) responseConditions(f *Filter) {
	c.atMost("response_status", len(f.ResponseStatus))
	for i, s := range f.ResponseStatus {
		switch {
		case !isStatus(s):
			c.add("response_status", i, `for example "404" or "2xx"`, "%q is neither a status nor a class of them", s)
		case s[0] == '1' && s != "101":
			c.add("response_status", i, `write "101" for a switch of protocols`, "%q never fits: filters do not see interim responses", s)
		}
	}
	if !f.ReadsResponse() {
		return
	}
	for _, p := range f.responseRule().Problems() {
		p.Key = strings.Replace(p.Key, "header", "response_header", 1)
		c.found = append(c.found, p)
	}
	request := *f
	request.SetResponse, request.AddResponse, request.RemoveResponse, request.FormatResponse, request.EditResponse = nil, nil, nil, nil, nil
	request.RemoveResponseRegex, request.NoCompression = nil, false
	if effects := request.effects(); len(effects) > 0 {
		c.add(f.responseConditions()[0].key, 0, "make two filters of it", "the filter %s, which happens before there is a response", effects[0])
	}
}

// describedCondition is a condition on the response, as its configuration key and a description for people. The
// description leaves out the values of headers.
type describedCondition struct{ key, text string }

func (f *Filter) responseConditions() (all []describedCondition) {
	if len(f.ResponseStatus) > 0 {
		all = append(all, describedCondition{"response_status", "has status " + strings.Join(f.ResponseStatus, " or ")})
	}
	headers := func(key, verb string, list [][2]string) {
		for _, h := range list {
			text := verb + " header " + h[0]
			if h[1] != "" {
				text += " with a certain value"
			}
			all = append(all, describedCondition{key, text})
		}
	}
	headers("response_header", "has", f.ResponseHeaders)
	headers("response_header_regex", "has", f.ResponseHeaderRegex)
	headers("not_response_header", "lacks", f.NotResponseHeaders)
	return all
}

// Effects describes each thing that the filter does in a few words. It leaves out the values of headers, which may be
// secrets.
func (f *Filter) Effects() []string {
	all, joint := f.effects(), " if the response "
	for _, c := range f.responseConditions() {
		for i := range all {
			all[i] += joint + c.text
		}
		joint = " and "
	}
	if f.ReadsUser() {
		return append([]string{"applies only if the user " + f.userCondition()}, all...)
	}
	return all
}
