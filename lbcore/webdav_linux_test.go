package lbcore_test

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

const apacheConf = `
LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule dav_module /usr/lib/apache2/modules/mod_dav.so
LoadModule dav_fs_module /usr/lib/apache2/modules/mod_dav_fs.so
LoadModule dav_svn_module /usr/lib/apache2/modules/mod_dav_svn.so
ServerName localhost
Listen %s
User #65534
Group #65534
PidFile pid
ErrorLog errors
DocumentRoot files
DavLockDB locks
<Location /dav>
	Dav on
</Location>
<Location /svn>
	Dav svn
	SVNPath %s/repository
</Location>
`

// output runs a program in dir. Its exit code does not matter: the tests look at what it prints.
func output(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), tool(t, name), args...)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir}
	out, _ := cmd.CombinedOutput()
	return string(out)
}

// startApache serves WebDAV at /dav and a Subversion repository at /svn.
func startApache(t *testing.T) string {
	t.Helper()
	if _, err := os.Stat("/usr/lib/apache2/modules/mod_dav_svn.so"); err != nil {
		testenv.Missing(t, "Apache: apt-get install apache2-bin libapache2-mod-svn")
	}
	return runApache(t, func(dir, addr string) string {
		must(t, os.MkdirAll(filepath.Join(dir, "files", "dav"), 0o777))
		output(t, dir, "svnadmin", "create", "repository")
		return fmt.Sprintf(apacheConf, addr, dir)
	})
}

// runApache starts Apache, and returns its address. prepare fills Apache's directory, and returns its configuration.
func runApache(t *testing.T, prepare func(dir, addr string) string) string {
	t.Helper()
	const program = "/usr/sbin/apache2"
	if _, err := os.Stat(program); err != nil {
		testenv.Missing(t, "Apache: apt-get install apache2-bin")
	}
	dir, err := os.MkdirTemp("", "apache") // its workers cannot enter t.TempDir()
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	free, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	addr := free.Addr().String()
	must(t, os.WriteFile(filepath.Join(dir, "conf"), []byte(prepare(dir, addr)), 0o644))
	output(t, dir, "chmod", "-R", "a+rwX", ".")
	free.Close()
	server := exec.Command(program, "-d", dir, "-f", "conf", "-DFOREGROUND")
	server.Stderr, server.SysProcAttr = t.Output(), &syscall.SysProcAttr{Setpgid: true}
	must(t, server.Start())
	t.Cleanup(func() {
		_ = server.Process.Signal(syscall.SIGTERM)
		_ = server.Wait()
	})
	testenv.Until(t, "Apache listens", func() bool {
		c, err := net.Dial("tcp", addr)
		if err == nil {
			c.Close()
		}
		return err == nil
	})
	return addr
}

func TestWebDAVAndSubversionWorkBehindTLS(t *testing.T) {
	testenv.ForCI(t)
	apache, dir := startApache(t), t.TempDir()
	var quicAddr string
	l := newTestbed(t, one(lbcore.BackendConfig{ID: "apache", Addr: netip.MustParseAddrPort(apache), Weight: 100}), withHTTP3(t, &quicAddr))
	litmus := func(url string) string {
		out := output(t, dir, "litmus", "-k", url+"/dav/")
		return strings.Join(regexp.MustCompile(`summary for .*`).FindAllString(out, -1), "\n")
	}
	svn := func(args ...string) string {
		return output(t, dir, "svn", append(args, "-m", "test", "--non-interactive", "--trust-server-cert-failures=unknown-ca,cn-mismatch,other")...)
	}
	url := "https://" + l.addr
	svn("mkdir", url+"/svn/trunk")
	if out := svn("cp", url+"/svn/trunk", url+"/svn/branch"); !strings.Contains(out, "502") {
		t.Errorf("without the filter, Apache should refuse the Destination: %s", out)
	}

	l.fe.Filters = []route.Filter{{
		Name:        "dav",
		EditRequest: []route.HeaderEdit{{Name: "Destination", Pattern: "^https://", Replacement: "http://"}},
	}}
	must(t, l.SetFrontends([]lbcore.FrontendConfig{l.fe}))
	if out := svn("cp", url+"/svn/trunk", url+"/svn/branch"); !strings.Contains(out, "Committed revision 2") {
		t.Errorf("svn cp: %s", out)
	}
	direct, proxied := litmus("http://"+apache), litmus(url)
	direct = strings.Replace(direct, "`http': of 4 tests run: 4 passed", "`http': of 3 tests run: 3 passed", 1) // over TLS it skips expect100
	if strings.Count(direct, "summary") < 4 || proxied != direct {
		t.Errorf("litmus at Apache:\n%s\nthrough the proxy:\n%s", direct, proxied)
	}

	// Apache responds with 415 to a MKCOL that has a body.
	host, port, _ := net.SplitHostPort(quicAddr)
	out := output(t, dir, "gtlsclient", "--no-quic-dump", "--exit-on-all-streams-close", "--http-method=MKCOL", host, port, "https://"+quicAddr+"/dav/new/")
	if !strings.Contains(out, "[:status: 201]") {
		t.Errorf("MKCOL over HTTP/3: %s", regexp.MustCompile(`\[:status.*`).FindString(out))
	}
}
