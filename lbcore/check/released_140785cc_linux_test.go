package check_test

import (
	"context"
	"io"
	"net/netip"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// What release 140785cc exports beyond the earlier releases, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	var _ func(*check.Asker, netip.AddrPort) (check.Direct, bool) = (*check.Asker).Direct
	_ = check.Direct{Addr: *new(netip.AddrPort), Request: *new([]byte)}
	var _ func(*check.Direct, error) error = (*check.Direct).NoConnection
	var _ func(*check.Direct, error) error = (*check.Direct).NoResponse
	var _ func(*check.Direct, context.Context, io.Reader) error = (*check.Direct).ReadResponse
	_ = map[bool]int{false: 0, check.MaxDirect == 2048: 1}
	_ = map[bool]int{false: 0, check.MaxUser == 128: 1}
	_ = map[bool]int{false: 0, check.MySQL == "mysql": 1}
	_ = (*uint16)(new(check.MySQLError))
	var _ func(check.MySQLError) string = check.MySQLError.Error
	_ = map[bool]int{false: 0, check.MySQLHostBlocked == 1129: 1}
	_ = map[bool]int{false: 0, check.Postgres == "postgres": 1}
	_ = check.Question{Kind: *new(check.Kind), Port: *new(uint16), Method: *new(string), Path: *new(string), Headers: *new([][2]string), HTTP2: *new(bool), Host: *new(string), Status: *new(check.Statuses), Send: *new(string), Expect: *new(string), Pattern: *new(string), ExpectBytes: *new(int), Preface: *new(string), Steps: *new([]check.Step), Service: *new(string), User: *new(string)}
}
