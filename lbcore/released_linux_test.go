package lbcore_test

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// apidiff guards the exported API. This file guards the changes that .ci/api excuses.

var (
	_ = lbcore.FrontendConfig{
		Limits: lbcore.Limits{Head: int(0), Body: int64(0), MinRate: int(0), Fields: int(0)},
		Timeouts: lbcore.FrontendTimeouts{
			Handshake: time.Second, Header: time.Second, Idle: time.Second, Client: time.Second, HalfClose: time.Second, Tunnel: time.Second,
		},
	}
	_ = lbcore.PoolConfig{Timeouts: lbcore.PoolTimeouts{Connect: time.Second, Server: time.Second, Idle: time.Second}}
)

func TestReleasedLimitsKeepTheirValues(t *testing.T) {
	if lbcore.DefaultH2Window != 8<<20 || route.MaxRules != 10_000 {
		t.Errorf("DefaultH2Window is %d, MaxRules %d", lbcore.DefaultH2Window, route.MaxRules)
	}
}
