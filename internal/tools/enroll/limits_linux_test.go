package enroll

import (
	"context"
	"fmt"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestIdleConnectionsDoNotKeepOutTheJoiner(t *testing.T) {
	testenv.Until(t, "a joiner need not wait for the timeout of the idle connections", func() (bool, string) {
		i := open(t)
		go i.Wait(t.Context(), func(Joiner) (Files, error) { return Files{}, nil })
		testenv.HoldConns(t, "127.0.0.3", i.listener.Addr().String(), 3*maxJoiners, nil)
		ctx, cancel := context.WithTimeout(t.Context(), timeout/2)
		defer cancel()
		_, _, err := Accept(ctx, i.Token(), Joiner{Name: "lb2"})
		if err != nil && ctx.Err() == nil { // otherwise the machine may have stood still
			t.Fatal(err)
		}
		return err == nil, fmt.Sprint(err)
	})
}
