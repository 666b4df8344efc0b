package config

import "testing"

func TestTheSchemaSaysWhichKeysNeedARestart(t *testing.T) {
	for key, want := range map[string]bool{"vip.prefix": true, "vip.routes": false, "cluster.voters": true, "pool.check.http": false, "frontend.tls.certificates": false} {
		if got := NeedsRestart(key); got != want {
			t.Errorf("%s: %v, want %v", key, got, want)
		}
	}
}

func TestTheKeysOfTheProductionChecklistNeedNoRestart(t *testing.T) {
	for _, key := range []string{
		"pool.check.http", "pool.panic_threshold", "pool.server_timeout", "pool.idle_timeout", "proxy.drain_time", "vip.preempt", "pool.min_backends",
		"frontend.source_maxconn", "frontend.source_rate", "frontend.trusted", "control.status_allow", "stats.socket", "stats.socket_group",
	} {
		if NeedsRestart(key) {
			t.Errorf("%s needs a restart", key)
		}
	}
}
