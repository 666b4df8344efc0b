package route_test

import (
	"net/netip"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// What release 5ffb9af exports beyond the first release, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	var _ route.Fields = interface {
		Field(int) ([]byte, []byte)
		NumFields() int
	}(nil)
	_ = map[bool]int{false: 0, route.MaxBody == 8192: 1}
	_ = map[bool]int{false: 0, route.MaxItems == 100: 1}
	_ = map[bool]int{false: 0, route.MaxPer == 3600000000000: 1}
	_ = map[bool]int{false: 0, route.MaxProgram == 1000: 1}
	_ = map[bool]int{false: 0, route.MaxRate == 1000000: 1}
	_ = map[bool]int{false: 0, route.MaxRegex == 1024: 1}
	_ = map[bool]int{false: 0, route.MaxRules == 10000: 1}
	_ = map[bool]int{false: 0, route.MaxText == 4096: 1}
	_ = map[bool]int{false: 0, route.MinPer == 1000000000: 1}
	_ = route.Rule{Name: *new(string), Hosts: *new([]string), HostRegex: *new(string), Methods: *new([]string), Paths: *new([]string), Prefixes: *new([]string), Regex: *new(string), Headers: *new([][2]string), HeaderRegex: *new([][2]string), QueryRegex: *new([]string), Sources: *new([]netip.Prefix), BodyLimit: *new(int64), Rate: *new(*route.Rate), Auth: *new(string), Pool: *new(string), Redirect: *new(string), Status: *new(int), Body: *new(string), ContentType: *new(string), ReplacePrefix: *new(string), Rewrite: *new(string), RewriteRegex: *new(string), SetRequest: *new([][2]string), AddRequest: *new([][2]string), RemoveRequest: *new([]string), SetResponse: *new([][2]string), AddResponse: *new([][2]string), RemoveResponse: *new([]string)}
	_ = route.Step{Rule: *new(string), Fits: *new(bool), Why: *new(string), Header: *new(string)}
}
