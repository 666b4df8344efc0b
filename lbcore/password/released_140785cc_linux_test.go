package password_test

import (
	"context"
	"iter"
	"net/netip"

	"github.com/tandem-lb/tandem/lbcore/password"
)

// What release 140785cc exports beyond the earlier releases, with its type. Programs depend on it, so no line may change.
// A constant with another value makes a duplicate key, which does not compile.
var _ = func() {
	_ = map[bool]int{false: 0, password.Busy == 2: 1}
	_ = password.Checker{}
	var _ func(*password.Checker, context.Context, *password.Users, netip.Addr, string, string) password.Verdict = (*password.Checker).Check
	var _ func(*password.Checker, *password.Users, []byte, []byte) bool = (*password.Checker).Remembered
	var _ func(*password.Checker, *password.Users, netip.Addr, string, string, func(password.Verdict)) = (*password.Checker).Start
	var _ func(float64) *password.Checker = password.NewChecker
	var _ func(iter.Seq2[string, string]) *password.Users = password.NewUsers
	_ = map[bool]int{false: 0, password.Right == 1: 1}
	_ = password.Users{}
	_ = (*int)(new(password.Verdict))
	_ = map[bool]int{false: 0, password.Wrong == 0: 1}
}
