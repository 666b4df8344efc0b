package sessions

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/netip"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/net/websocket"

	"github.com/tandem-lb/tandem/internal/lab"
)

// Pause is the time between an answer and the next request or line, on the connections that are not idle.
const Pause = 10 * time.Millisecond

const pgbenchClients = 8

var transaction = fmt.Sprintf(`\set amount random(-500, 500)
BEGIN;
INSERT INTO ledger VALUES (:client_id, :amount);
END;
\sleep %d ms
`, Pause.Milliseconds())

// run starts a program on the client's host, and passes each line of its output to read. It ends with ctx.
func (c *Clients) run(ctx context.Context, read func(line string), path string, args ...string) error {
	r, w := io.Pipe()
	p, err := c.host.Start(lab.Command{Path: path, Args: args, Dir: c.servers.dir, Stdout: w, Stderr: w})
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = p.Signal(syscall.SIGKILL) })
	c.tasks.Go(func() { <-p.Done(); w.Close() })
	c.tasks.Go(func() {
		defer r.Close()
		for lines := bufio.NewScanner(r); lines.Scan(); {
			read(lines.Text())
		}
	})
	return nil
}

// pgbench follows each connection by the debugging output, since the log of transactions is written too late. A client
// sleeps after each transaction that has succeeded.
func (c *Clients) pgbench(ctx context.Context) error {
	var all [pgbenchClients]*session
	for i := range all {
		all[i] = c.add("pgbench", "")
	}
	return c.run(ctx, func(line string) {
		var i uint
		var verb, object string
		n, _ := fmt.Sscanf(line, "pgbench: client %d %s %s", &i, &verb, &object)
		switch {
		case n < 2 || i >= pgbenchClients:
			fmt.Fprintln(&c.log, line)
		case verb == "executing" && object == `\sleep`:
			all[i].answered()
		}
	}, postgresProgram("pgbench"), "--debug", "--no-vacuum", "--file=transaction.sql", "--time=86400", "--client="+strconv.Itoa(pgbenchClients),
		fmt.Sprintf("host=%v port=%d user=postgres sslmode=disable", c.vip, postgresPort))
}

func (c *Clients) ssh(ctx context.Context) error {
	return c.runSSH(ctx, c.add("ssh", ""), fmt.Sprintf(`perl -e '$| = 1; select undef, undef, undef, %g while print "alive\n"'`, Pause.Seconds()))
}

// runSSH runs a command on the server. Each line "alive" is an answer.
func (c *Clients) runSSH(ctx context.Context, s *session, command string) error {
	return c.run(ctx, func(line string) {
		if line == "alive" {
			s.answered()
		} else if strings.Trim(line, "x") != "" {
			fmt.Fprintln(&c.log, line)
		}
	}, sshPath, "-F", "/dev/null", "-i", "guest_key", "-o", "IdentitiesOnly=yes", "-o", "IdentityAgent=none", "-o", "BatchMode=yes",
		"-o", "UserKnownHostsFile=known_hosts", "-o", "UpdateHostKeys=no", "-o", "TCPKeepAlive=no", "-p", strconv.Itoa(sshPort), "guest@"+c.vip.String(), command)
}

func (c *Clients) listen(ctx context.Context, kind, channel string) error {
	conn, err := dialPostgres(ctx, c.host, c.vip)
	if err == nil {
		err = conn.query("LISTEN " + channel)
	}
	if err != nil {
		return err
	}
	s := c.add(kind, channel)
	c.tasks.Go(func() {
		for conn.await(notificationMessage) == nil {
			s.answered()
		}
	})
	return nil
}

func (c *Clients) webSocket(ctx context.Context) error {
	at := netip.AddrPortFrom(c.vip, webSocketPort)
	config, err := websocket.NewConfig(fmt.Sprintf("ws://%v/", at), fmt.Sprintf("http://%v/", at))
	if err != nil {
		return err
	}
	conn, err := c.host.Dial(ctx, "tcp", at)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	ws, err := websocket.NewClient(config, conn)
	if err != nil {
		return err
	}
	s := c.add("WebSocket", "")
	c.tasks.Go(func() {
		for n := 0; ; n++ {
			sent, got := strconv.Itoa(n), ""
			if websocket.Message.Send(ws, sent) != nil || websocket.Message.Receive(ws, &got) != nil || got != sent {
				return
			}
			s.answered()
			time.Sleep(Pause)
		}
	})
	return nil
}
