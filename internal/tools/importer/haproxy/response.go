package haproxy

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// responseCondition is what a condition of http-response says about the response, as keys of a filter.
type responseCondition struct {
	keys []keyed
	acls []report.Position
}

var errResponseCondition = errors.New("a filter can test the status and the headers of a response, without alternatives; HAProxy no longer knows most of the request then")

// responseHeaderFetch matches the fetches for a header of the response. The group is the fetch for one of a request.
var responseHeaderFetch = lazyregexp.New(`^(?:res\.|s)?(f?hdr(?:_[a-z]+)?\(.*)$`)

// responseCondition takes the parts about the response out of the condition of d. rest is the condition without them.
func (r reader) responseCondition(d directive, cond []string) (c responseCondition, rest []string, err error) {
	parts := partsOf(r.body, cond[1:])
	for _, p := range parts {
		if p.knownInResponse() {
			rest = append(rest, p.words...)
			continue
		}
		if len(p.criteria) != 1 || slices.ContainsFunc(parts, part.or) || cond[0] == "unless" && len(parts) > 1 {
			return c, nil, errResponseCondition
		}
		w, absent := presence(p.criterion())
		negated := p.negated != absent != (cond[0] == "unless")
		if w[0] == "status" {
			err = c.status(r, d, w[1:], negated)
		} else {
			err = c.header(r, d, w, negated)
		}
		if err != nil {
			return c, nil, err
		}
		c.acls = append(c.acls, p.definedAt...)
	}
	if len(rest) > 0 {
		rest = append([]string{cond[0]}, rest...)
	}
	return c, rest, nil
}

// knownInResponse reports whether a part only tests what HAProxy still knows of the request when the response comes.
func (p part) knownInResponse() bool {
	return !slices.ContainsFunc(p.criteria, func(w []string) bool {
		return !strings.HasPrefix(w[0], "var(txn.") && !slices.Contains([]string{"src", "dst_port", "ssl_fc", "method", "always_true", "always_false"}, w[0])
	})
}

// unchanged returns an error if a line that the response passes before d changes what a condition tests.
func (r reader) unchanged(d directive, changes func(w []string) bool) error {
	for _, o := range slices.Concat(r.upstream, r.body) {
		if o.Position == d.Position {
			break
		}
		if len(o.words) > 2 && o.words[0] == "http-response" && changes(o.words) {
			return fmt.Errorf("line %d modifies what it tests, and a filter sees the response as it came", o.Line)
		}
	}
	return nil
}

// status adds a test of the status, whose patterns are numbers and ranges, perhaps after an operator.
func (c *responseCondition) status(r reader, d directive, patterns []string, negated bool) error {
	operator := "eq"
	if len(patterns) == 2 && !allDigits(patterns[0]) && allDigits(patterns[1]) && !strings.Contains(patterns[0], ":") {
		operator, patterns = patterns[0], patterns[1:]
	}
	list := strings.ReplaceAll(strings.Join(patterns, ","), ":", "-")
	n, _ := strconv.Atoi(list) // an operator has one number
	list, known := map[string]string{"eq": list, "ge": list + "-599", "gt": fmt.Sprint(n+1, "-599"), "le": "0-" + list, "lt": fmt.Sprint("0-", n-1)}[operator]
	if !known || !numberRanges().MatchString(list) || slices.ContainsFunc(c.keys, func(k keyed) bool { return k.key == "response_status" }) {
		return errResponseCondition
	}
	before := len(c.keys)
	for _, span := range statusesWhere(func(status int) bool { return inRanges(list, status) != negated }) {
		for status := span[0]; status <= span[1]; status++ {
			item := strconv.Itoa(status)
			if status%100 == 0 && status+99 <= span[1] {
				item, status = item[:1]+"xx", status+99
			}
			c.keys = append(c.keys, keyed{key: "response_status", value: item})
		}
	}
	if n := len(c.keys) - before; n == 0 || n > maxStatuses {
		return fmt.Errorf("response_status lists 1 to %d statuses or classes of them", maxStatuses)
	}
	return r.unchanged(d, func(w []string) bool { return w[1] == "set-status" })
}

// maxStatuses is the limit of response_status.
const maxStatuses = 100

var numberRanges = lazyregexp.New(`^[0-9]+(-[0-9]+)?(,[0-9]+(-[0-9]+)?)*$`)

// header adds a test of a header.
func (c *responseCondition) header(r reader, d directive, w []string, negated bool) error {
	fetch := responseHeaderFetch().FindStringSubmatch(w[0])
	if fetch == nil {
		return errResponseCondition
	}
	all, err := reader{front: r.front, patterns: r.patterns}.criterion(append([]string{fetch[1]}, w[1:]...))
	if err != nil || len(all) != 1 || len(all[0].headers)+len(all[0].fields) != 1 || negated && len(all[0].fields) > 0 {
		return errResponseCondition
	}
	k := keyed{key: phrase.Either(negated, "not_response_header", "response_header"), value: slices.Concat(all[0].headers, all[0].fields)[0]}
	if len(all[0].fields) > 0 {
		k.key = "response_header_regex"
	}
	c.keys = append(c.keys, k)
	name, _, _ := strings.Cut(k.value, ":")
	return r.unchanged(d, func(w []string) bool { return changesHeader(w, name) })
}

// addTo makes a filter depend on the condition.
func (c responseCondition) addTo(f *filter) {
	for _, k := range c.keys {
		f.condition(k.key, k.value)
		f.conditions += k.key + " " + k.value + "\n"
	}
}
