package lbcore_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"golang.org/x/sys/unix"
)

// atSocket listens at a Unix socket.
func atSocket(t *testing.T) (lbcore.BackendConfig, net.Listener) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "app.sock")
	ln, err := net.Listen("unix", path)
	must(t, err)
	t.Cleanup(func() { ln.Close() })
	return lbcore.BackendConfig{ID: "app", Socket: path}, ln
}

func TestABackendAtAUnixSocketIsServedAsAnyOther(t *testing.T) {
	big := strings.Repeat("0123456789abcdef", 1<<14)
	for _, tc := range []struct {
		name   string
		option testbedOption
	}{
		{"HTTP/1.1", func(*lbcore.Config, *lbcore.FrontendConfig, *lbcore.PoolConfig) {}},
		{"HTTP/2", toHTTP2},
		{"TCP", func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { f.Mode = "tcp" }},
		{"hash", func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.Policy = "hash" }},
		{"a check by HTTP", func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.Check.Kind = "http" }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			app, ln := atSocket(t)
			s := http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				fmt.Fprintf(w, "%s %s", r.Proto, body)
			})}
			s.Protocols.SetHTTP1(true)
			s.Protocols.SetUnencryptedHTTP2(true)
			go s.Serve(ln)
			t.Cleanup(func() { s.Close() })
			l := newTestbed(t, []lbcore.BackendConfig{app}, tc.option)
			for range 3 { // on a kept connection too
				resp, err := http.Post(l.url("/"), "text/plain", strings.NewReader(big))
				must(t, err)
				body, err := io.ReadAll(resp.Body)
				must(t, err)
				resp.Body.Close()
				want := "HTTP/1.1 "
				if tc.name == "HTTP/2" {
					want = "HTTP/2.0 "
				}
				if resp.StatusCode != 200 || string(body) != want+big {
					t.Fatalf("%s, %.20q and %d bytes in all", resp.Status, body, len(body))
				}
			}
			if b := l.poolState().Backends[0]; b.Socket != app.Socket || b.Counters.Requests == 0 {
				t.Errorf("%+v", b)
			}
		})
	}
}

func TestAPROXYHeaderGoesToAUnixSocket(t *testing.T) {
	app, ln := atSocket(t)
	heads := make(chan string, 16)
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			line, _ := bufio.NewReader(c).ReadString('\n')
			heads <- line
			fmt.Fprint(c, "HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
			c.Close()
		}
	}()
	l := newTestbed(t, []lbcore.BackendConfig{app}, longChecks, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) { p.SendProxy = 1 })
	resp, err := http.Get(l.url("/"))
	must(t, err)
	resp.Body.Close()
	for {
		if head := <-heads; strings.HasPrefix(head, "PROXY TCP4 127.0.0.1 127.0.0.1 ") {
			return
		} else if head != "" && !strings.HasPrefix(head, "PROXY UNKNOWN") {
			t.Fatalf("%q", head)
		}
	}
}

// The kernel then notices that a silent client is gone.
func TestConnectionsOfClientsHaveKeepalive(t *testing.T) {
	l := newTestbed(t, nil)
	for _, fd := range l.fds { // accepted sockets inherit it
		on, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE)
		if must(t, err); on != 1 {
			t.Errorf("SO_KEEPALIVE of descriptor %d is %d", fd, on)
		}
	}
}

// If an app does not keep up, its listen backlog is full. New requests then wait, as they would with TCP.
func TestAUnixSocketWithAFullQueueIsWaitedFor(t *testing.T) {
	path := filepath.Join(t.TempDir(), "app.sock")
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	must(t, err)
	defer unix.Close(fd)
	must(t, unix.Bind(fd, &unix.SockaddrUnix{Name: path}))
	must(t, unix.Listen(fd, 0))
	l := newTestbed(t, nil, distinctTimeouts)
	must(t, l.Pool("web").Set([]lbcore.BackendConfig{{ID: "app", Socket: path, Unchecked: true}}))
	l.waitUp(1)
	const many = 8
	answers := make(chan error, many)
	for range many {
		go func() {
			resp, err := http.Get(l.url("/"))
			if err == nil {
				resp.Body.Close()
				if resp.StatusCode != 204 {
					err = fmt.Errorf("answered %s", resp.Status)
				}
			}
			answers <- err
		}()
	}
	testenv.Until(t, "the requests are there", func() bool {
		return l.counters().Requests >= many || l.poolState().Backends[0].Counters.Current >= many
	})
	for range many {
		c, _, err := unix.Accept(fd)
		must(t, err)
		buf := make([]byte, 4096)
		_, err = unix.Read(c, buf)
		must(t, err)
		_, err = unix.Write(c, []byte("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n"))
		must(t, err)
		must(t, unix.Close(c))
		l.advance(2 * lbcore.BacklogPause) // a tick of the timers
	}
	for range many {
		if err := <-answers; err != nil {
			t.Error(err)
		}
	}
}

func TestAUnixSocketThatCannotBeReachedSaysWhy(t *testing.T) {
	l := newTestbed(t, nil)
	must(t, l.Pool("web").Set([]lbcore.BackendConfig{{ID: "app", Socket: filepath.Join(t.TempDir(), "none.sock")}}))
	testenv.Until(t, "the reason", func() bool {
		return strings.Contains(l.poolState().Backends[0].Reason, "no such file or directory: is the app running")
	})
	resp, err := http.Get(l.url("/"))
	must(t, err)
	resp.Body.Close()
	if resp.StatusCode != 503 {
		t.Errorf("answered %s", resp.Status)
	}
}
