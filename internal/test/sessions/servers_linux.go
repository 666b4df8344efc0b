package sessions

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/net/websocket"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const (
	postgresPort  = 5432
	sshPort       = 22022
	webSocketPort = 8080
)

// Ports are those of the servers. The VIP must lead to them by the same numbers.
var Ports = []uint16{postgresPort, sshPort, webSocketPort}

// Where Debian has the programs.
const (
	postgresPattern = "/usr/lib/postgresql/*/bin/pgbench"
	sshdPath        = "/usr/sbin/sshd"
	sshPath         = "/usr/bin/ssh"
)

// startMax is how long servers and clients may take to start.
const startMax = time.Minute

// Missing returns an error with the remedy if this machine lacks a program.
func Missing() error {
	for _, program := range []string{postgresProgram("pgbench"), sshdPath, sshPath, "perl"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w: apt-get install postgresql openssh-server openssh-client", err)
		}
	}
	return nil
}

func postgresProgram(name string) string {
	found, _ := filepath.Glob(postgresPattern)
	return filepath.Join(filepath.Dir(append(found, postgresPattern)[0]), name)
}

// Servers are PostgreSQL, sshd and a server for WebSockets on one host.
type Servers struct {
	host *lab.Host
	dir  string
	web  http.Server
	log  site.Tail
}

// asGuest runs a command as a user other than root, which PostgreSQL demands. sshd then needs no second user.
const asGuest = "unshare --map-user=65534 --map-group=65534 "

// sshdScript makes keys for this run alone. Its user exists only in a mount namespace of its own.
var sshdScript = fmt.Sprintf(`
ssh-keygen -q -t ed25519 -N '' -f host_key
ssh-keygen -q -t ed25519 -N '' -f guest_key
echo "* $(cat host_key.pub)" > known_hosts
echo "guest:*:65534:65534::$PWD:/bin/sh" > passwd
mount --bind passwd /etc/passwd
exec %s%s -D -e -f /dev/null -p %d -h "$PWD/host_key" -o AuthorizedKeysFile=guest_key.pub -o StrictModes=no -o PidFile=none \
	-o AuthenticationMethods=publickey -o DisableForwarding=yes`, asGuest, sshdPath, sshPort)

func postgresScript() string {
	return fmt.Sprintf(`
%[1]s --no-sync --no-locale -A trust -U postgres data
echo 'host all postgres samenet trust' >> data/pg_hba.conf
echo 'CREATE TABLE ledger (client int, amount int)' | %[2]s --single -F -D data postgres
exec %[2]s -D data -h '*' -p %[3]d -k /run -c fsync=off -c shared_buffers=8MB -c dynamic_shared_memory_type=mmap -c max_connections=300`,
		asGuest+postgresProgram("initdb"), asGuest+postgresProgram("postgres"), postgresPort)
}

// Serve starts the servers, with their files in the empty folder dir, and waits until they answer. PostgreSQL accepts
// addresses of the host's subnets. The programs end with the host; call Close for the rest.
func Serve(ctx context.Context, host *lab.Host, dir string) (*Servers, error) {
	s := &Servers{host: host, dir: dir}
	if err := os.WriteFile(filepath.Join(dir, "transaction.sql"), []byte(transaction), 0o600); err != nil {
		return nil, err
	}
	for _, script := range []string{sshdScript, postgresScript()} {
		c := lab.Command{Path: "/usr/bin/unshare", Args: []string{"--mount", "/bin/sh", "-ec", script}, Dir: dir, Stdout: &s.log, Stderr: &s.log}
		if _, err := host.Start(c); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, startMax)
	defer cancel()
	if !testenv.Poll(ctx, func() bool { return s.notify(ctx, "nobody") == nil && s.sshdListens(ctx) }) {
		return nil, fmt.Errorf("PostgreSQL and sshd have not started: %w\n%s", context.Cause(ctx), &s.log)
	}
	l, err := host.Listen("tcp", netip.AddrPortFrom(netip.IPv6Unspecified(), webSocketPort))
	if err != nil {
		return nil, err
	}
	s.web.Handler = websocket.Handler(func(ws *websocket.Conn) { _, _ = io.Copy(ws, ws) })
	go s.web.Serve(l)
	return s, nil
}

var loopback = netip.MustParseAddr("127.0.0.1")

func (s *Servers) sshdListens(ctx context.Context) bool {
	c, err := s.host.Dial(ctx, "tcp", netip.AddrPortFrom(loopback, sshPort))
	return err == nil && c.Close() == nil
}

// Close ends the server for WebSockets.
func (s *Servers) Close() error { return s.web.Close() }

func (s *Servers) notify(ctx context.Context, channel string) error {
	return s.query(ctx, "NOTIFY "+channel)
}

// query runs a statement from the servers' own host.
func (s *Servers) query(ctx context.Context, sql string) error {
	c, err := dialPostgres(ctx, s.host, loopback)
	if err != nil {
		return err
	}
	return errors.Join(c.query(sql), c.Close())
}
