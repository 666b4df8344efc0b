package importer

import (
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
)

func TestOnMarkedUpBecomesFailbackWhereOneServerIsInUse(t *testing.T) {
	const (
		first   = " server a 10.0.0.1:3306 check on-marked-up shutdown-backup-sessions\n"
		backups = " server b 10.0.0.2:3306 check backup\n server c 10.0.0.3:3306 check backup\n"
	)
	for servers, want := range map[string]string{
		first + backups: "all",
		" default-server on-marked-up shutdown-backup-sessions\n server a 10.0.0.1:3306 check\n" + backups: "all",
		" server a 10.0.0.1:3306 check\n" + backups:                                                        "",
		" option allbackups\n" + first + backups:                                                           "",
		first + " server d 10.0.0.4:3306 check\n" + backups:                                                "",
		first: "",
	} {
		r, err := Import([]Source{{"haproxy.cfg", []byte("listen db\n mode tcp\n bind :3306\n" + servers)}}, Options{ReadFile: noFile})
		if err != nil {
			t.Fatal(err)
		}
		cfg, err := config.Parse("x", []byte(r.TOML), noFile)
		if err != nil {
			t.Fatal(err)
		}
		if got := cfg.Pools[0].Failback; got != want {
			t.Errorf("failback is %q, want %q, for\n%s", got, want, strings.TrimRight(servers, "\n"))
		}
	}
}
