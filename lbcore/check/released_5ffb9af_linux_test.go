package check_test

import (
	"context"
	"crypto/tls"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// What release 5ffb9af exports beyond the first release, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	var _ func(*check.Asker, context.Context, string, *tls.Config) error = (*check.Asker).AskSocket
	var _ func(*check.Asker, uint16) *check.Asker = (*check.Asker).At
	_ = map[bool]int{false: 0, check.DefaultExpectBytes == 16384: 1}
	_ = map[bool]int{false: 0, check.GRPC == "grpc": 1}
	_ = map[bool]int{false: 0, check.HTTP == "http": 1}
	_ = map[bool]int{false: 0, check.LDAP == "ldap": 1}
	_ = map[bool]int{false: 0, check.MaxExpect == 1024: 1}
	_ = map[bool]int{false: 0, check.MaxExpectBytes == 1048576: 1}
	_ = map[bool]int{false: 0, check.MaxHeaders == 32: 1}
	_ = map[bool]int{false: 0, check.MaxSend == 4096: 1}
	_ = map[bool]int{false: 0, check.MaxService == 256: 1}
	_ = map[bool]int{false: 0, check.MaxSocket == 107: 1}
	_ = map[bool]int{false: 0, check.MaxStatus == 16: 1}
	_ = map[bool]int{false: 0, check.MaxSteps == 16: 1}
	_ = check.Question{Kind: *new(check.Kind), Port: *new(uint16), Method: *new(string), Path: *new(string), Headers: *new([][2]string), HTTP2: *new(bool), Host: *new(string), Status: *new(check.Statuses), Send: *new(string), Expect: *new(string), Pattern: *new(string), ExpectBytes: *new(int), Preface: *new(string), Steps: *new([]check.Step), Service: *new(string)}
	_ = check.Step{Send: *new(string), Expect: *new(string), Pattern: *new(string)}
	_ = map[bool]int{false: 0, check.TCP == "tcp": 1}
}
