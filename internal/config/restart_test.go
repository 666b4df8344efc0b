package config

import "testing"

func TestTheSchemaSaysWhichKeysNeedARestart(t *testing.T) {
	for key, want := range map[string]bool{"vip.prefix": true, "vip.routes": false, "cluster.voters": true, "pool.check.http": false, "frontend.tls.certificates": false} {
		if got := NeedsRestart(key); got != want {
			t.Errorf("%s: %v, want %v", key, got, want)
		}
	}
}
