package lbcore_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// untidyNginx is an app with a header over several lines. It also has a repository for apt, with one package.
var untidyNginx = otherProxy{
	name: "nginx", path: "/usr/sbin/nginx",
	run: func(conf string) []string { return []string{"-e", "stderr", "-c", conf} },
	conf: func(dir, listen, _ string) string {
		return fmt.Sprintf(`daemon off;
master_process off;
pid %[1]s/nginx.pid;
events {}
http {
	access_log off;
	client_body_temp_path %[1]s/body;
	proxy_temp_path %[1]s/proxy;
	fastcgi_temp_path %[1]s/fastcgi;
	uwsgi_temp_path %[1]s/uwsgi;
	scgi_temp_path %[1]s/scgi;
	server {
		listen %[2]s;
		add_header Content-Security-Policy "
			default-src 'self';
			img-src *;
		";
		location = / { return 200 $request_uri; }
		location = /debs/Packages { return 200 "Package: a\nVersion: 1\nArchitecture: all\n"; }
		location / { return 404; }
	}
}
`, dir, listen)
	},
}

func TestRealProgramsWithUntidyHabitsAreServed(t *testing.T) {
	for _, program := range []string{untidyNginx.path, "curl", "apt-get"} {
		if _, err := exec.LookPath(program); err != nil {
			testenv.Missing(t, "%v", err)
		}
	}
	app := lbcore.BackendConfig{ID: "nginx", Addr: netip.MustParseAddrPort(untidyNginx.start(t, ""))}
	l := newTestbed(t, one(app), func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		f.Rules = []route.Rule{{Name: "admin", Prefixes: []string{"/admin"}, Status: http.StatusForbidden}}
	})

	out, err := exec.Command("curl", "-q", "-isS", "--noproxy", "*", "-H", "Expect;", l.url("/?q=café")).CombinedOutput()
	for _, want := range []string{"\r\nContent-Security-Policy: default-src 'self'; img-src *;\r\n", "/?q=caf%C3%A9"} {
		if err != nil || !strings.Contains(string(out), want) {
			t.Errorf("curl: %v\n%s\nwant %q", err, out, want)
		}
	}

	root := t.TempDir() // apt reads nothing of the system's own configuration
	must(t, os.MkdirAll(filepath.Join(root, "var/lib/apt/lists/partial"), 0o755))
	must(t, os.MkdirAll(filepath.Join(root, "var/cache/apt/archives/partial"), 0o755))
	for name, text := range map[string]string{
		"status":  "",
		"sources": "deb [trusted=yes] " + l.url("/debs") + " ./\n",
		"conf": fmt.Sprintf(`Dir "%[1]s"; Dir::State::status "%[1]s/status"; Dir::Etc::SourceList "%[1]s/sources";
			Acquire::http::Proxy "DIRECT";`, root),
	} {
		must(t, os.WriteFile(filepath.Join(root, name), []byte(text), 0o644))
	}
	apt := exec.Command("apt-get", "update")
	apt.Env = append(os.Environ(), "APT_CONFIG="+filepath.Join(root, "conf"))
	out, err = apt.CombinedOutput()
	if lists, _ := filepath.Glob(filepath.Join(root, "var/lib/apt/lists/*_debs_._Packages")); err != nil || len(lists) != 1 {
		t.Errorf("apt-get update: %v\n%s", err, out)
	}
}
