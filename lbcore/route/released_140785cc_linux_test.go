package route_test

import (
	"net/netip"
	"regexp"
	"time"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// What release 140785cc exports beyond the earlier releases, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	var _ func([]route.Filter) (*route.Filters, error) = route.CompileFilters
	var _ func([]route.Rule, string) (*route.Table, error) = route.CompileFor
	var _ func([]route.Rule, string, bool) (*route.Table, error) = route.CompileFrontend
	_ = route.Filter{Rule: *new(route.Rule), Attached: *new(bool), Allow: *new([]netip.Prefix), Deny: *new([]netip.Prefix), Pools: *new([]string), RequireBackends: *new([]route.Required), FormatRequest: *new([][2]string), FormatResponse: *new([][2]string), ForwardAuth: *new(*route.ForwardAuth), EditRequest: *new([]route.HeaderEdit), EditResponse: *new([]route.HeaderEdit), NoCompression: *new(bool), ServerTimeout: *new(time.Duration)}
	var _ func(*route.Filter, *route.Rule, string) bool = (*route.Filter).AppliesTo
	var _ func(*route.Filter) bool = (*route.Filter).Negates
	var _ func(*route.Filter) []route.Problem = (*route.Filter).Problems
	_ = route.Filters{}
	var _ func(*route.Filters, *route.Request, *route.Scratch) (uint64, bool) = (*route.Filters).Match
	_ = route.ForwardAuth{Pool: *new(string), Path: *new(string), Headers: *new([]string), Timeout: *new(time.Duration)}
	_ = route.HeaderEdit{Name: *new(string), Pattern: *new(string), Replacement: *new(string)}
	var _ func(route.HeaderEdit) *regexp.Regexp = route.HeaderEdit.Regexp
	_ = route.Hidden{By: *new(int), Rule: *new(int), What: *new(string)}
	_ = map[bool]int{false: 0, route.MaxFilters == 64: 1}
	_ = map[bool]int{false: 0, route.MaxWeight == 10000: 1}
	var _ func([]route.URLRedirect) *route.Redirector = route.NewRedirector
	_ = route.Redirector{}
	var _ func(*route.Redirector, []byte, []byte) (int, []byte) = (*route.Redirector).Redirect
	_ = route.Required{Pool: *new(string), Count: *new(int)}
	_ = route.Rule{Name: *new(string), Hosts: *new([]string), HostRegex: *new(string), Methods: *new([]string), Paths: *new([]string), Prefixes: *new([]string), Regex: *new(string), Headers: *new([][2]string), HeaderRegex: *new([][2]string), QueryRegex: *new([]string), Sources: *new([]netip.Prefix), NotHosts: *new([]string), NotMethods: *new([]string), NotPaths: *new([]string), NotPrefixes: *new([]string), NotRegex: *new(string), NotHeaders: *new([][2]string), NotSources: *new([]netip.Prefix), Split: *new([]route.Share), BodyLimit: *new(int64), Rate: *new(*route.Rate), Auth: *new(string), Filters: *new([]string), URLRedirects: *new([]route.URLRedirect), Pool: *new(string), Redirect: *new(string), Status: *new(int), Body: *new(string), ContentType: *new(string), ReplacePrefix: *new(string), Rewrite: *new(string), RewriteRegex: *new(string), SetRequest: *new([][2]string), AddRequest: *new([][2]string), RemoveRequest: *new([]string), SetResponse: *new([][2]string), AddResponse: *new([][2]string), RemoveResponse: *new([]string)}
	var _ func(*route.Rule) bool = (*route.Rule).Negates
	_ = route.Share{Pool: *new(string), Weight: *new(int)}
	var _ func(*route.Table) []route.Hidden = (*route.Table).Hidden
	var _ func(*route.Table, *route.Request, int) []route.Hidden = (*route.Table).HiddenFor
	_ = route.URLRedirect{Pattern: *new(string), Replacement: *new(string), Permanent: *new(bool)}
}
