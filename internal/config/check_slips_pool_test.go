package config

import (
	"strings"
	"testing"
)

func TestAPoolThatListsServersNeedsAllowForItsAgents(t *testing.T) {
	const server = `backends = ["10.0.0.5:80"]; `
	for pool, refused := range map[string]bool{
		server + `allow_tags = ["zone=a"]`:                           true,
		server + `backup_tags = ["role=spare"]`:                      true,
		server + `speak_for = ["10.0.0.0/8"]`:                        true,
		server + `allow_tags = ["zone=a"]; allow = ["10.0.0.0/8"]`:   false,
		`backends = ["10.0.0.5:80 backup"]; allow_tags = ["zone=a"]`: false,
		`allow_tags = ["zone=a"]`:                                    false,
	} {
		cfg, err := parseStoredEntries(`RULE; host = ["a"]; pool = "mixed"; [pool.mixed]; ` + pool)
		if err != nil {
			t.Fatalf("%s: %v", pool, err)
		}
		if err := cfg.Slips(); (err != nil) != refused || refused && !strings.Contains(err.Error(), "no agent without allow") {
			t.Errorf("%s: %v, want a refusal: %v", pool, err, refused)
		}
	}
}
