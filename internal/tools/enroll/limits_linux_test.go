package enroll

import (
	"context"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestIdleConnectionsDoNotKeepOutTheJoiner(t *testing.T) {
	i := open(t)
	go i.Wait(t.Context(), func(Joiner) (Files, error) { return Files{}, nil })
	testenv.HoldConns(t, "127.0.0.3", i.listener.Addr().String(), 3*maxJoiners, nil)
	ctx, cancel := context.WithTimeout(t.Context(), timeout/2)
	defer cancel()
	if _, _, err := Accept(ctx, i.Token(), "lb2"); err != nil {
		t.Error(err)
	}
}
