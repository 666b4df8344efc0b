package importer

import (
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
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
		" server a 10.0.0.1:3306 check\n" + backups + " stick-table type ip size 1\n stick on dst\n": "never",
	} {
		r, err := Import([]draft.Source{{Name: "haproxy.cfg", Data: []byte("listen db\n mode tcp\n bind :3306\n" + servers)}}, draft.Options{ReadFile: noFile})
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

func TestTheImportKeepsHowBackupsAreUsed(t *testing.T) {
	const (
		listen  = "listen db\n mode tcp\n bind :3306\n server a 10.0.0.1:3306 check\n"
		backups = " server b 10.0.0.2:3306 check backup\n server c 10.0.0.3:3306 check backup\n"
		virtual = "virtual_server 10.0.0.42 3306 {\n protocol TCP\n sorry_server 10.0.0.2 3306\n real_server 10.0.0.1 3306 {\n }\n"
	)
	for _, tc := range []struct {
		file, text, failback string
		oneBackup            bool
	}{
		{"haproxy.cfg", listen + backups, "", true},
		{"haproxy.cfg", listen + " option allbackups\n" + backups, "", false},
		{"haproxy.cfg", listen + " option allbackups\n server-template b 3 db.example.com:3306 check backup\n", "", false},
		{"keepalived.conf", virtual + "}\n", "all", true},
		{"keepalived.conf", virtual + " sorry_server_inhibit\n}\n", "", true},
		{"keepalived.conf", virtual + " inhibit_on_failure\n}\n", "", true},
	} {
		r, err := Import([]draft.Source{{Name: tc.file, Data: []byte(tc.text)}}, draft.Options{ReadFile: noFile})
		if err != nil {
			t.Fatal(err)
		}
		cfg, err := config.Parse("x", []byte(r.TOML), noFile)
		if err != nil {
			t.Fatal(err)
		}
		if p := cfg.Pools[0]; p.Failback != tc.failback || p.OneBackup != tc.oneBackup {
			t.Errorf("failback is %q and one_backup %v, want %q and %v, for\n%s", p.Failback, p.OneBackup, tc.failback, tc.oneBackup, tc.text)
		}
	}
}
