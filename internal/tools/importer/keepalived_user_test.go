package importer

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

// Each case is what keepalived 2.2.7 does. Where it runs nothing, the track keeps the default user.
func TestATrackRunsAsTheUserThatKeepalivedChooses(t *testing.T) {
	const conf = "vrrp_script s {\nscript %s\n%s\n}\nglobal_defs {\n%s\n}\n" +
		"vrrp_instance v {\ninterface eth0\nvirtual_ipaddress {\n192.0.2.9\n}\ntrack_script {\ns\n}\n}\n"
	for _, c := range []struct{ script, own, global, exists, user, says string }{
		{"/safe", "", "", "ann", "root", "on a host without"},
		{"/safe", "", "", "keepalived_script", "keepalived_script", "keepalived's default"},
		{"/safe", "", "script_user ann", "ann", "ann", "script_user says"},
		{"/safe", "user ann mail", "script_user root", "ann", "ann", "add the user to mail"},
		{"/safe", "user bob", "", "ann", "", "no such user"},
		{"/safe", "", "enable_script_security", "ann", "", "no such user"},
		{"/safe", "user root", "enable_script_security", "ann", "root", "its own line"},
		{"/open", "user root", "enable_script_security", "ann", "", "can change /open"},
		{"/open", "user ann", "enable_script_security", "ann", "ann", "its own line"},
		{"/open", "", "", "ann", "root", "can change /open"},
	} {
		r, err := Import([]draft.Source{{Name: "keepalived.conf", Data: fmt.Appendf(nil, conf, c.script, c.own, c.global)}}, draft.Options{
			ReadFile:    func(string) ([]byte, error) { return []byte("root:x:0:0::/:\n" + c.exists + ":x:998:998::/:\n"), nil },
			Replaceable: func(program string) bool { return program == "/open" },
		})
		if err != nil {
			t.Fatal(err)
		}
		cfg, err := config.Parse("tandem.toml", []byte(r.TOML), noFile)
		if err != nil || cfg.Tracks[0].User != c.user || !strings.Contains(written(r), c.says) {
			t.Errorf("want %+v, got %v:\n%s", c, err, written(r))
		}
	}
}
