package lbcore_test

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"golang.org/x/sys/unix"
)

var update = flag.Bool("update", false, "write testdata/comparison.txt anew; read the difference before you commit it")

// otherProxy is another proxy, in front of a recorder of its own.
type otherProxy struct {
	name, path string
	conf       func(dir, listen, backend string) string
	run        func(conf string) []string
}

// Neither of them keeps connections to the backend, so the end of a connection shows that everything has come.
// Both finish the requests of a client that has closed its sending side.
var otherProxies = []otherProxy{
	{
		name: "haproxy", path: "/usr/sbin/haproxy",
		run: func(conf string) []string { return []string{"-db", "-f", conf} },
		conf: func(_, listen, backend string) string {
			return fmt.Sprintf(`global
	nbthread 1
	no strict-limits
defaults
	mode http
	timeout connect 1s
	timeout client 1s
	timeout server 1s
	timeout http-request 1s
	option forwardfor
	option http-server-close
frontend site
	bind %s
	default_backend web
backend web
	server s1 %s
`, listen, backend)
		},
	},
	{
		name: "nginx", path: "/usr/sbin/nginx",
		run: func(conf string) []string { return []string{"-e", "stderr", "-c", conf} },
		conf: func(dir, listen, backend string) string {
			return fmt.Sprintf(`daemon off;
master_process off;
pid %[1]s/nginx.pid;
error_log /dev/null;
events {}
http {
	access_log off;
	client_body_temp_path %[1]s/body;
	proxy_temp_path %[1]s/proxy;
	fastcgi_temp_path %[1]s/fastcgi;
	uwsgi_temp_path %[1]s/uwsgi;
	scgi_temp_path %[1]s/scgi;
	keepalive_timeout 1s;
	client_header_timeout 1s;
	client_body_timeout 1s;
	lingering_close off;
	server {
		listen %[2]s;
		location / {
			proxy_pass http://%[3]s;
			proxy_http_version 1.1;
			proxy_ignore_client_abort on;
			proxy_read_timeout 1s;
			proxy_set_header Connection close;
			proxy_set_header X-Forwarded-For $remote_addr;
		}
	}
}
`, dir, listen, backend)
		},
	},
}

// installed returns the version of the rival.
func (r otherProxy) installed(t *testing.T) string {
	t.Helper()
	present, err := exec.Command(r.path, "-v").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: apt-get install haproxy nginx", err)
	}
	line, _, _ := strings.Cut(string(present), "\n")
	line, _, _ = strings.Cut(line, " 20") // a date
	return strings.TrimPrefix(line, "nginx version: ")
}

// start runs the rival in front of backend and returns its address.
func (r otherProxy) start(t *testing.T, backend string) (addr string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0") // a free port
	must(t, err)
	addr = ln.Addr().String()
	must(t, ln.Close())
	dir := t.TempDir()
	conf := filepath.Join(dir, "conf")
	must(t, os.WriteFile(conf, []byte(r.conf(dir, addr, backend)), 0o600))
	cmd := exec.Command(r.path, r.run(conf)...)
	cmd.Stderr = os.Stderr
	cmd.Env = append(os.Environ(), "HOME="+dir, "XDG_CONFIG_HOME="+dir, "XDG_DATA_HOME="+dir) // Caddy writes there
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	testenv.Until(t, r.name+" listens", func() bool {
		c, err := net.Dial("tcp", addr)
		if err == nil {
			c.Close()
		}
		return err == nil
	})
	return addr
}

// sendAttack sends one attack to addr, and describes the result: the first status that the client got, and what r,
// the backend behind addr, received. quiet says when nothing more will come.
func sendAttack(t *testing.T, addr, attack string, r *recorder, quiet func() bool) string {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	must(t, err)
	must(t, c.SetDeadline(time.Now().Add(testenv.Patience)))
	_, _ = io.WriteString(c, attack)
	_ = c.(*net.TCPConn).CloseWrite()
	answer, _ := io.ReadAll(c)
	c.Close()
	testenv.Until(t, fmt.Sprintf("%q ends", attack), quiet)
	r.mu.Lock()
	defer r.mu.Unlock()
	status, forwarded, mark := "---", 0, ""
	if rest, ok := strings.CutPrefix(string(answer), "HTTP/1."); ok && len(rest) >= 5 {
		status = rest[2:5]
	}
	for _, b := range r.raw {
		defer b.Reset() // Tandem keeps the connection
		theirs, restTheirs := readByNetHTTP(b.Bytes())
		ours, restOurs := readByOurs(b.Bytes())
		cut := strings.HasSuffix(restTheirs, "EOF") && strings.HasSuffix(restOurs, "<nil>")
		for i := range theirs {
			theirs[i].From = "" // the sender does not matter here
		}
		for i := range ours {
			ours[i].From = ""
		}
		if !slices.Equal(theirs, ours) || restTheirs+restOurs != "" && !cut {
			mark = "!"
		}
		forwarded += len(theirs)
		if len(theirs) == 0 && b.Len() > 0 && !cut {
			forwarded++
		}
	}
	return fmt.Sprintf("%s %d%s", status, forwarded, mark)
}

// closed reports whether every connection to r has ended.
func (r *recorder) closed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.open == 0
}

// TestWhatOthersDoWithTheSameAttacks checks Tandem's column of testdata/comparison.txt. What HAProxy and nginx do
// with the same bytes is only recorded by -update. They pass on what they have before they see what is wrong
// with the rest, so it varies how much of it arrives. The table has the worst of some runs.
func TestWhatOthersDoWithTheSameAttacks(t *testing.T) {
	list := attacks()
	names, rows := []string{"tandem"}, make([][]string, len(list))
	mine := newRecorder(t)
	l := newTestbed(t, one(mine.BackendConfig), longChecks, oneLoop)
	for i, a := range list {
		rows[i] = append(rows[i], sendAttack(t, l.addr, a, mine, func() bool {
			mine.mu.Lock()
			defer mine.mu.Unlock()
			return l.Connections().Total == 0 && mine.open == l.poolState().Backends[0].Counters.Conns
		}))
	}
	if *update {
		for _, r := range otherProxies {
			names = append(names, r.installed(t))
			rec := newRecorder(t)
			addr := r.start(t, rec.Addr.String())
			for i, a := range list {
				rows[i] = append(rows[i], worst(func() string { return sendAttack(t, addr, a, rec, rec.closed) }))
			}
		}
		must(t, os.MkdirAll("testdata", 0o755))
		must(t, os.WriteFile(comparisonFile, []byte(comparisonTable(names, list, rows)), 0o644))
	}
	table, err := os.ReadFile(comparisonFile)
	must(t, err)
	compareWithTable(t, string(table), list, rows)
}

// worst runs an attack a few times, and returns the outcome in which most was forwarded.
func worst(run func() string) string {
	maximum := run()
	for range 4 {
		if got := run(); got[4:] > maximum[4:] { // digits, then "!"
			maximum = got
		}
	}
	return maximum
}

const comparisonFile = "testdata/comparison.txt"

const comparisonHead = `What becomes of each attack: the first status that the client got (--- is none),
and how many requests the backend received, at worst. ! marks those that Tandem's parser and
net/http do not read alike, or refuse. Written by
	go test ./lbcore -run TestWhatOthersDo -update
`

// comparisonTable is the content of testdata/comparison.txt.
func comparisonTable(names, list []string, rows [][]string) string {
	groups := []string{
		"Another forwards what can be read in two ways, or not at all",
		"Tandem refuses what another forwards",
		"Tandem forwards what another refuses",
		"All do the same",
	}
	lines := make([][]string, len(groups))
	for i, row := range rows {
		g := 3
		mine := forwards(row[0])
		for _, cell := range row[1:] {
			switch {
			case strings.HasSuffix(cell, "!"):
				g = 0
			case forwards(cell) && !mine:
				g = min(g, 1)
			case mine && !forwards(cell):
				g = min(g, 2)
			}
		}
		lines[g] = append(lines[g], comparisonLine(row, list[i]))
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s\nColumns: %s\n", comparisonHead, strings.Join(names, " | "))
	for g, name := range groups {
		fmt.Fprintf(&b, "\n%s: %d of %d\n\n%s", name, len(lines[g]), len(list), strings.Join(lines[g], ""))
	}
	return b.String()
}

func forwards(cell string) bool { return !strings.HasSuffix(cell, " 0") }

func comparisonLine(row []string, attack string) string {
	var b strings.Builder
	for _, cell := range row {
		fmt.Fprintf(&b, "%-7s| ", cell)
	}
	if len(attack) > 200 {
		attack = attack[:200] + "..."
	}
	fmt.Fprintf(&b, "%q\n", attack)
	return b.String()
}

// compareWithTable fails unless each attack ends as the table says, and none goes on in a form that can be read
// in two ways.
func compareWithTable(t *testing.T, table string, list []string, rows [][]string) {
	t.Helper()
	lines := strings.Split(table, "\n")
	for i, row := range rows {
		_, attack, _ := strings.Cut(strings.TrimSuffix(comparisonLine(row, list[i]), "\n"), "\"")
		if !slices.ContainsFunc(lines, func(l string) bool {
			return strings.HasPrefix(l, fmt.Sprintf("%-7s| ", row[0])) && strings.HasSuffix(l, "| \""+attack)
		}) {
			t.Errorf("%q ended as %s, which is not what the table says", list[i], row[0])
		}
		if strings.HasSuffix(row[0], "!") {
			t.Errorf("%q goes on in a form that can be read in two ways", list[i])
		}
	}
}

// haproxy runs HAProxy with a configuration, until the test ends.
func haproxy(t *testing.T, conf string) {
	t.Helper()
	const path = "/usr/sbin/haproxy"
	if _, err := os.Stat(path); err != nil {
		testenv.Missing(t, "%s: apt-get install haproxy", path)
	}
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	must(t, os.WriteFile(file, []byte("defaults\n\ttimeout connect 5s\n\ttimeout client 20s\n\ttimeout server 20s\n"+conf), 0o644))
	cmd := exec.Command(path, "-q", "-db", "-f", file)
	must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
}

// HAProxy runs in front of Tandem, and Tandem in front of HAProxy, with both versions of the PROXY protocol, in
// TCP and HTTP, and over TLS. The client's own address must be known at the end of the chain.
func TestHAProxyAndWeTellEachOtherWhoTheClientIs(t *testing.T) {
	a := newAuthority(t)
	app := httpBackend(t, "app", forwardedFor)
	for _, version := range []string{"", "-v2"} {
		number := map[string]int{"": 1, "-v2": 2}[version]
		t.Run("to us"+version, func(t *testing.T) {
			l := newTestbed(t, one(app), acceptProxy, withTLS(&lbcore.TLSConfig{Certificates: []tls.Certificate{a.sign("x")}}))
			front := fmt.Sprintf("127.0.0.1:%d", testenv.FreePort(t))
			haproxy(t, fmt.Sprintf("listen front\n\tmode tcp\n\tbind %s\n\tserver us %s send-proxy%s\n", front, l.addr, version))
			var c net.Conn
			testenv.Until(t, "HAProxy listens", func() bool {
				var err error
				d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}}
				c, err = d.DialContext(t.Context(), "tcp", front)
				return err == nil
			})
			defer c.Close()
			s := tls.Client(c, trusting(a, "x"))
			raw := &rawTLS{Conn: s, r: bufio.NewReader(s)}
			raw.send(get)
			_, port, _ := strings.Cut(front, ":")
			if _, body := raw.response(t); body != "127.0.0.9 "+port+" https" {
				t.Errorf("behind HAProxy the client is %q", body)
			}
		})
		t.Run("from us"+version, func(t *testing.T) {
			back := fmt.Sprintf("127.0.0.1:%d", testenv.FreePort(t))
			haproxy(t, fmt.Sprintf("listen back\n\tmode http\n\tbind %s accept-proxy\n\thttp-request set-header X-Forwarded-For %%[src]\n\thttp-request set-header X-Forwarded-Port %%[dst_port]\n\tserver app %s\n", back, app.Addr))
			for _, mode := range []lbcore.Mode{lbcore.ModeHTTP, lbcore.ModeTCP} {
				l := newTestbed(t, []lbcore.BackendConfig{{ID: "back", Addr: netip.MustParseAddrPort(back)}}, acceptProxy,
					func(_ *lbcore.Config, fe *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
						fe.Mode, p.SendProxy = mode, number
					})
				c := l.dial()
				c.send("PROXY TCP6 2001:db8::1 2001:db8::2 5000 8080\r\n" + get)
				if _, body := c.response(t, "GET"); !strings.HasPrefix(body, "2001:db8::1 8080 ") {
					t.Errorf("%s: HAProxy takes the client for %q", mode, body)
				}
			}
		})
	}
}

// BenchmarkRequest sends one small request after the other on one kept connection, through lbcore and through
// net/http's ReverseProxy. Client and backend are in the same process and allocate nothing, so allocs/op are
// the proxy's.
func BenchmarkRequest(b *testing.B) {
	backend := fixed(b, "s1", okResponse)
	b.Run("lbcore", func(b *testing.B) {
		l := newTestbed(b, []lbcore.BackendConfig{backend}, longChecks, oneLoop)
		benchRequests(b, l.dial())
	})
	for _, name := range []string{"leastconn", "random", "hash"} {
		b.Run(name, func(b *testing.B) {
			l := newTestbed(b, []lbcore.BackendConfig{backend, fixed(b, "s2", okResponse), fixed(b, "s3", okResponse)}, longChecks, oneLoop, policy(name, lbcore.HashConfig{}))
			benchRequests(b, l.dial())
		})
	}
	b.Run("limits", func(b *testing.B) {
		l := newTestbed(b, []lbcore.BackendConfig{backend}, longChecks, oneLoop, func(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
			f.Sources, f.Rules = allLimits()
		})
		benchRequests(b, l.dial())
	})
	b.Run("ReverseProxy", func(b *testing.B) {
		s := httptest.NewServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: backend.Addr.String()}))
		b.Cleanup(s.Close)
		c, err := net.Dial("tcp", s.Listener.Addr().String())
		must(b, err)
		b.Cleanup(func() { c.Close() })
		benchRequests(b, &rawConn{c.(*net.TCPConn), bufio.NewReader(c)})
	})
}

func benchRequests(b *testing.B, c *rawConn) {
	must(b, c.SetDeadline(time.Time{}))
	request, buf := []byte(get), make([]byte, 4096)
	b.ReportAllocs()
	before := processorTime(b)
	for b.Loop() {
		roundTripOnce(b, c, request, buf, []byte("\r\n\r\nok"))
	}
	b.ReportMetric(float64(processorTime(b)-before)/float64(b.N), "cpu-ns/op")
}

// processorTime returns what this process has used, including client and backend. Other work on the machine
// disturbs it less than the elapsed time.
func processorTime(tb testing.TB) time.Duration {
	var u unix.Rusage
	must(tb, unix.Getrusage(unix.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// roundTripOnce sends a request and reads up to the end of its response, without
// allocating.
func roundTripOnce(tb testing.TB, c *rawConn, request, buf, end []byte) {
	_, _ = c.Write(request)
	for n := 0; ; {
		k, err := c.Read(buf[n:])
		if err != nil {
			tb.Fatal(err)
		}
		if n += k; bytes.HasSuffix(buf[:n], end) {
			return
		}
	}
}
