package check

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// database is a server of Debian's, in a directory of the test.
type database struct {
	t    *testing.T
	dir  string
	addr netip.AddrPort
}

// newDatabase returns the server, which is not started yet, and the directory of its program.
func newDatabase(t *testing.T, program, pkg string) (d *database, bin string) {
	testenv.ForCI(t)
	found, _ := filepath.Glob(program)
	if len(found) == 0 {
		testenv.Missing(t, "%s: apt-get install %s", program, pkg)
	}
	if out, err := exec.Command("unshare", "-rm", "true").CombinedOutput(); err != nil {
		testenv.Missing(t, "user namespaces: %v: %s", err, out)
	}
	t.Parallel()
	return &database{t, t.TempDir(), netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), testenv.FreePort(t))}, filepath.Dir(found[0])
}

func (d *database) run(argv ...string) string {
	d.t.Helper()
	out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput()
	if err != nil {
		d.t.Fatalf("%q: %v\n%s", argv, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (d *database) write(name, content string) string {
	path := filepath.Join(d.dir, name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		d.t.Fatal(err)
	}
	return path
}

// start runs the server until the test ends, when it gets the signal stop.
func (d *database) start(stop os.Signal, argv ...string) *os.Process {
	log, err := os.Create(filepath.Join(d.dir, "log"))
	if err != nil {
		d.t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { _ = cmd.Process.Signal(stop); _ = cmd.Wait() })
	return cmd.Process
}

func (d *database) log() string {
	b, _ := os.ReadFile(filepath.Join(d.dir, "log"))
	return string(b)
}

// expectReason asks until the reason has these words; "" stands for a good response.
func (d *database) expectReason(q Question, addr netip.AddrPort, want string) {
	d.t.Helper()
	testenv.Until(d.t, fmt.Sprintf("the reason has %q", want), func() (bool, string) {
		err := probe(d.t, q, addr, nil)
		return err == nil && want == "" || err != nil && want != "" && strings.Contains(err.Error(), want), fmt.Sprintf("%v\n%s", err, d.log())
	})
}

// relayFrom returns an address whose connections reach the server from another source.
func (d *database) relayFrom(source string) netip.AddrPort {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { ln.Close() })
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
	go func() {
		for {
			client, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer client.Close()
				server, err := dialer.Dial("tcp", d.addr.String())
				if err != nil {
					return
				}
				go func() { _, _ = io.Copy(server, client); server.Close() }()
				_, _ = io.Copy(client, server)
			}()
		}
	}()
	return addrOf(ln.Addr())
}

// MariaDB counts errors only for addresses that have a name, and never for 127.0.0.1. So the server gets a hosts file
// of its own, and the checks come from 127.0.0.2.
func TestMariaDB(t *testing.T) {
	d, bin := newDatabase(t, "/usr/sbin/mariadbd", "mariadb-server")
	common := []string{"--no-defaults", "--datadir=" + d.dir + "/data", "--innodb-log-file-size=4M", "--innodb-buffer-pool-size=16M"}
	d.run(append(append([]string{"mariadb-install-db"}, common...), "--skip-test-db", "--skip-name-resolve", "--auth-root-authentication-method=normal")...)
	d.start(os.Kill, append(append([]string{
		"unshare", "-rm", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, d.write("hosts", "127.0.0.1 localhost\n127.0.0.2 lb1.test\n"), bin + "/mariadbd",
	}, common...), "--user=root", "--socket="+d.dir+"/socket", "--bind-address=127.0.0.1", fmt.Sprint("--port=", d.addr.Port()),
		"--performance-schema", "--plugin-load-add=auth_ed25519")...)
	sql := func(s string) string {
		return d.run("mariadb", "--no-defaults", "-uroot", "-NB", "--socket="+d.dir+"/socket", "-e", s)
	}
	d.expectReason(Question{Kind: MySQL, User: "root"}, d.addr, "")
	sql(`CREATE USER lb; CREATE USER locked ACCOUNT LOCK; CREATE USER app IDENTIFIED BY 'x';
		CREATE USER signs IDENTIFIED VIA ed25519 USING PASSWORD('x'); CREATE USER local IDENTIFIED VIA unix_socket`)
	addr := d.relayFrom("127.0.0.2")

	for _, tc := range [][2]string{
		{"lb", ""}, {"", ""}, {"app", "error 1045"}, {"signs", "error 1045"}, {"local", "error 1698"}, {"locked", "error 4151"}, {"unknown", "Access denied"},
	} {
		for i := 0; i < 120 && !t.Failed(); i++ { // max_connect_errors is 100
			wantReason(t, "user "+tc[0], probe(t, Question{Kind: MySQL, User: tc[0]}, addr, nil), tc[1])
		}
		if got := sql("SELECT host, sum_connect_errors, count_handshake_errors FROM performance_schema.host_cache"); got != "lb1.test\t0\t0" {
			t.Fatalf("after checks as %q the server has counted %q", tc[0], got)
		}
	}
	if got := sql("SHOW GLOBAL STATUS LIKE 'Aborted_clients'"); got != "Aborted_clients\t0" {
		t.Error(got)
	}

	for range 120 {
		wantReason(t, "only connects", probe(t, Question{}, addr, nil), "")
	}
	wantReason(t, "not blocked", probe(t, Question{Kind: MySQL}, addr, nil), "")
	for range 120 {
		_ = probe(t, Question{Pattern: "."}, addr, nil) // it leaves after the greeting
	}
	d.expectReason(Question{Kind: MySQL}, addr, "MySQL error 1129")
	wantReason(t, "blocked", probe(t, Question{Kind: MySQL, User: "lb"}, addr, nil), "MySQL error 1129")
	sql("FLUSH HOSTS")
	d.expectReason(Question{Kind: MySQL, User: "lb"}, addr, "")

	sql("SET GLOBAL max_connections = 10")
	for range 11 {
		testenv.DialFrom(t, "127.0.0.1", d.addr.String())
	}
	d.expectReason(Question{Kind: MySQL}, addr, "MySQL error 1040")
	d.expectFull(Question{Kind: MySQL, User: "lb"}, addr, func() { testenv.DialFrom(t, "127.0.0.1", d.addr.String()) })
}

// expectFull calls fill and asks, until the server says that it has too many connections.
func (d *database) expectFull(q Question, addr netip.AddrPort, fill func()) {
	d.t.Helper()
	testenv.Until(d.t, "the server is full", func() (bool, string) {
		fill()
		err := probe(d.t, q, addr, nil)
		return errors.Is(err, ErrFull), fmt.Sprintf("%v\n%s", err, d.log())
	})
}

func TestPostgreSQLWithTLS(t *testing.T) {
	d, bin := newDatabase(t, "/usr/lib/postgresql/*/bin/postgres", "postgresql")
	notRoot := []string{"unshare", "--map-user=65534", "--map-group=65534"}
	d.run(append(notRoot, bin+"/initdb", "--no-sync", "--no-locale", "-U", "postgres", d.dir+"/data")...)
	d.run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=db", "-keyout", d.dir+"/data/server.key", "-out", d.dir+"/data/server.crt")
	d.write("data/pg_hba.conf", "hostssl all app 127.0.0.1/32 scram-sha-256\nhostnossl all plain 127.0.0.1/32 scram-sha-256\n")
	d.start(syscall.SIGQUIT, append(notRoot, bin+"/postgres", "-D", d.dir+"/data", "-h", "127.0.0.1", "-p", fmt.Sprint(d.addr.Port()), "-k", "", "-l", "-N", "5")...)
	d.expectReason(Question{Kind: Postgres, User: "app"}, d.addr, "")
	d.expectReason(Question{Kind: Postgres, User: "plain"}, d.addr, "")
	d.expectReason(Question{Kind: Postgres, User: "other"}, d.addr, "PostgreSQL error 28000")

	// A session that is asked for its password has taken a place. That of a check may become free at any time.
	fill := func() {
		_, _ = io.WriteString(testenv.DialFrom(t, "127.0.0.1", d.addr.String()), "\x00\x00\x00\x14"+postgresVersion+"user\x00plain\x00\x00")
	}
	d.expectFull(Question{Kind: Postgres, User: "app"}, d.addr, fill)
	d.expectFull(Question{Kind: Postgres, User: "plain"}, d.addr, fill)
}

func TestPostgreSQL(t *testing.T) {
	d, bin := newDatabase(t, "/usr/lib/postgresql/*/bin/postgres", "postgresql")
	notRoot := func(argv ...string) []string {
		return append([]string{"unshare", "--map-user=65534", "--map-group=65534"}, argv...)
	}
	d.run(notRoot(bin+"/initdb", "--no-sync", "--no-locale", "-U", "postgres", d.dir+"/data")...)
	d.write("data/pg_hba.conf", "host all app 127.0.0.1/32 scram-sha-256\nhost all banned 127.0.0.1/32 reject\nhost all all 127.0.0.1/32 trust\n")
	server := d.start(syscall.SIGQUIT, notRoot(bin+"/postgres", "-D", d.dir+"/data", "-h", "127.0.0.1", "-p", fmt.Sprint(d.addr.Port()), "-k", "")...)
	as := func(user string) Question { return Question{Kind: Postgres, User: user} }
	d.expectReason(as("postgres"), d.addr, "")

	before := d.log()
	for range 20 {
		wantReason(t, "let in", probe(t, as("postgres"), d.addr, nil), "")
		wantReason(t, "asked for a password", probe(t, as("app"), d.addr, nil), "")
	}
	if logged := strings.TrimPrefix(d.log(), before); logged != "" {
		t.Errorf("the server has logged:\n%s", logged)
	}
	wantReason(t, "no such role", probe(t, as(""), d.addr, nil), "")
	wantReason(t, "rejected", probe(t, as("banned"), d.addr, nil), "PostgreSQL error 28000: pg_hba.conf rejects")

	// An open session keeps the server in its shutdown.
	session := testenv.DialFrom(t, "127.0.0.1", d.addr.String())
	_, _ = io.WriteString(session, "\x00\x00\x00\x17"+postgresVersion+"user\x00postgres\x00\x00")
	for m := (postgresMessage{}); m.kind != postgresReady; {
		var err error
		if m, err = readPostgres(session); err != nil {
			t.Fatal(err)
		}
	}
	_ = server.Signal(syscall.SIGTERM)
	d.expectReason(as("postgres"), d.addr, "PostgreSQL error 57P03")
}
