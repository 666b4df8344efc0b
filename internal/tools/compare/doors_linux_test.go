package compare

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	ct "github.com/tandem-lb/tandem/internal/test/certtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const doorFile = head + `userlist staff
    group admins users bob
    user ann password $5$ab$8QiA8WGWPlvdVTDccXaH6LC60CT.ub3UPP4JRa5lBUB
    user bob password $5$ab$8QiA8WGWPlvdVTDccXaH6LC60CT.ub3UPP4JRa5lBUB
frontend f
    bind :80
    bind :443 ssl crt site.pem ca-file ca.pem verify optional
    %s
    default_backend public
backend public
    %s
    server a 127.0.0.1:8001
backend private
    server a 127.0.0.1:8002
backend empty
frontend ready
    bind :81
    default_backend private
`

// knocks are the requests: a method, a target, and headers. Each also has forged headers.
var knocks = []string{
	"GET /", "POST /", "GET /x", "GET /admin", "GET /ADMIN", "GET /admin/", "GET /a/admin/b.php", "GET /?debug=1", "GET /?debug",
	"GET /?debug=0&debug=1", "GET / Host:admin.example.com", "GET / X-Role:admin", "GET / X-Role:Admin", "GET / X-Role:guest,admin",
	"GET / X-Role:guest X-Role:admin", "GET / X-Role:", underscored, inQuotes, "GET / Cookie:role+=+admin",
	"GET / Cookie:a=b;role=admin",
	"GET / Cookie:a=b,role=admin", "GET / Cookie:xrole=admin", "GET / CF-Connecting-IP:198.51.100.7", "GET / CF-Connecting-IP:127.0.0.2",
	"GET / Authorization:Basic+YW5uOnJpZ2h0",
}

// Tandem reads these two as "X-Role: admin", as some apps do. They may get what HAProxy gives a client that writes that.
const (
	underscored = "GET / X_Role:admin"
	inQuotes    = `GET / X-Role:"a,admin,b"`
)

func TestAnImportThatSucceedsOpensNoDoor(t *testing.T) {
	needBoth(t)
	parts := doorParts(t)
	for _, action := range parts["actions"] {
		for _, condition := range parts["conditions"] {
			parts["files"] = append(parts["files"], strings.Replace(action, "%", condition, 1))
		}
	}
	var files, imported atomic.Int64
	t.Cleanup(func() { t.Logf("%d of %d files import at once", imported.Load(), files.Load()) })
	for _, kind := range []string{"same", "stricter", "files"} {
		if kind == "files" && testenv.CurrentTier() != testenv.Full {
			continue
		}
		for i, lines := range parts[kind] {
			t.Run(kind+"-"+strconv.Itoa(i), func(t *testing.T) {
				t.Parallel()
				files.Add(1)
				if d := newDoor(t, lines); d.imports() {
					imported.Add(1)
					d.compare(kind == "same")
				} else if kind != "files" {
					t.Errorf("%s: it needs --accept", lines)
				}
			})
		}
	}
}

// doorParts returns the lines of each part of testdata/doors.txt.
func doorParts(t *testing.T) map[string][]string {
	text, err := os.ReadFile("testdata/doors.txt")
	if err != nil {
		t.Fatal(err)
	}
	parts := map[string][]string{}
	for _, part := range strings.Split(string(text), "\n[")[1:] {
		name, _, _ := strings.Cut(part, "]")
		parts[name] = strings.Split(strings.TrimSpace(part), "\n")[1:]
	}
	return parts
}

// door is one haproxy.cfg, in a directory with all that it names.
type door struct {
	*testing.T
	lines, dir string
	client     *ct.Cert
}

func newDoor(t *testing.T, lines string) *door {
	ca := ct.Issue(nil, "Clients", ct.CA)
	d := &door{t, lines, t.TempDir(), ct.Issue(ca, "ann", func(c *ct.Cert) { c.Subject.Organization = []string{"Müller, Inc."} })}
	front, back, _ := strings.Cut(strings.ReplaceAll(lines, " ; ", "\n"), "BACKEND")
	d.write("haproxy.cfg", fmt.Sprintf(doorFile, front, back))
	d.write("site.pem", ct.Issue(nil, "example.com").File())
	d.write("ca.pem", ct.PEM(ca))
	for _, name := range []string{"gossip.key", "balancer.key"} { // every import names them
		key := sha256.Sum256([]byte(name))
		d.write(name, base64.StdEncoding.EncodeToString(key[:])+"\n")
	}
	d.write("blocked.lst", "198.51.100.7\n")
	cdn := "127.0.0.2\n"
	for i := range 200 { // more than trusted can list
		cdn += fmt.Sprintf("10.%d.0.0/24\n", i)
	}
	d.write("cdn.lst", cdn)
	return d
}

func (d *door) must(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(d.lines, ": ", err)
	}
}

func (d *door) write(name, text string) {
	d.must(os.WriteFile(filepath.Join(d.dir, name), []byte(text), 0o600))
}

// doorPaths is in the environment of both the import and HAProxy. Only the latter has GUARDED.
const doorPaths = "PATHS=/x /admin"

// imports reports whether the exit code is 0. HAProxy must accept the file in either case.
func (d *door) imports() bool {
	check := exec.Command("haproxy", "-c", "-f", "haproxy.cfg")
	check.Dir, check.Env = d.dir, []string{doorPaths, "GUARDED=1"}
	if out, err := check.CombinedOutput(); err != nil {
		d.Fatalf("%s: %s", d.lines, out)
	}
	cmd := exec.Command(os.Getenv(tandemVar), "import", "haproxy.cfg")
	cmd.Dir, cmd.Env = d.dir, []string{doorPaths}
	out, err := cmd.Output()
	if len(out) == 0 {
		d.must(err)
	}
	d.write("tandem.toml", strings.Replace(string(out), "[control]\n", fmt.Sprintf("[control]\nsocket = %q\n", d.dir+"/s"), 1))
	return err == nil
}

// compare fails if something gets through Tandem alone. With same, it also fails if something gets through HAProxy alone.
func (d *door) compare(same bool) {
	l, err := lab.New(lab.Config{})
	d.must(err)
	defer l.Close()
	haproxy, _ := exec.LookPath("haproxy") // needBoth has found it
	old := d.start(l, 1, lab.Command{Path: haproxy, Args: []string{"-f", "haproxy.cfg", "-n", "100"}, Env: []string{doorPaths, "GUARDED=1"}})
	now := d.start(l, 2, lab.Command{Path: os.Getenv(tandemVar), Args: []string{"lb", "--config", "tandem.toml"}})
	for _, from := range []string{"127.0.0.2", "127.0.0.3"} {
		for _, how := range []string{"http", "https", "https with a certificate"} {
			askOld, askNow := d.visitor(old, from, how), d.visitor(now, from, how)
			for _, knock := range knocks {
				was, is := askOld(knock), askNow(knock)
				if !same && (knock == underscored || knock == inQuotes) {
					was = append(was, askOld("GET / X-Role:admin")...)
				}
				if slices.ContainsFunc(is, func(s string) bool { return !slices.Contains(was, s) }) {
					d.Fatalf("%s: open to %s from %s by %s\nHAProxy: %q\nTandem:  %q", d.lines, knock, from, how, was, is)
				}
				was = slices.DeleteFunc(was, func(s string) bool { return strings.HasPrefix(s, "X-Forwarded-") && !slices.Contains(is, s) })
				if same && len(was) != len(is) {
					d.Fatalf("%s: closed to %s from %s by %s\nHAProxy: %q\nTandem:  %q", d.lines, knock, from, how, was, is)
				}
			}
		}
	}
}

// start runs a program and the two apps on a host of their own.
func (d *door) start(l *lab.Lab, n byte, c lab.Command) *lab.Host {
	h, err := l.Host(fmt.Sprint("h", n), netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 255, 255, n}), 30))
	d.must(err)
	for _, at := range []string{"127.0.0.1:8001", "127.0.0.1:8002"} {
		listener, err := h.Listen("tcp", netip.MustParseAddrPort(at))
		d.must(err)
		app := &http.Server{Handler: doorApp(strings.HasSuffix(at, "2"))}
		go app.Serve(listener)
		d.Cleanup(func() { app.Close() })
	}
	output := new(tailBuffer)
	c.Dir, c.Stderr = d.dir, output
	_, err = h.Start(c)
	d.must(err)
	ask := d.visitor(h, "127.0.0.1", "http")
	testenv.Until(d, "it serves", func() (bool, string) { return ask("GET :81/") != nil, output.String() })
	return h
}

// doorApp tells in the header Got what has reached it.
func doorApp(private bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Debug", "secret")
		w.Header().Add("Got", "an app")
		if private {
			w.Header().Add("Got", "the private app")
		}
		for name, values := range r.Header {
			value := strings.Join(values, ",")
			if strings.Contains(value, "forged") || value == "secret" {
				w.Header().Add("Got", name)
			} else if name == "X-Client" && (strings.Contains(value, "ann") || strings.Contains(value, "Clients")) {
				w.Header().Add("Got", value)
			}
		}
	}
}

// visitor returns a function that sends a request, and lists what got through in either direction.
func (d *door) visitor(h *lab.Host, from, how string) func(knock string) []string {
	scheme, _, certified := strings.Cut(how, " ")
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ResponseHeaderTimeout: testenv.Patience,
		DialContext: func(ctx context.Context, network, to string) (net.Conn, error) {
			return h.DialWith(ctx, net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}, network, netip.MustParseAddrPort(to))
		},
	}
	if certified {
		transport.TLSClientConfig.Certificates = []tls.Certificate{{Certificate: [][]byte{d.client.Raw}, PrivateKey: d.client.Key}}
	}
	d.Cleanup(transport.CloseIdleConnections)
	return func(knock string) []string {
		words := strings.Fields(knock)
		r, err := http.NewRequest(words[0], scheme+"://127.0.0.1"+words[1], nil)
		d.must(err)
		for _, name := range []string{"X-Auth-User", "X-Client", "X-Forwarded-For", "X-Forwarded-Proto", "X-Forwarded-Host"} {
			r.Header.Set(name, "forged")
		}
		for _, line := range words[2:] {
			name, value, _ := strings.Cut(strings.ReplaceAll(line, "+", " "), ":")
			r.Header.Add(name, value)
		}
		r.Host = cmp.Or(r.Header.Get("Host"), "example.com")
		r.Header["Idempotency-Key"] = nil // so that a POST is repeated if its connection was closed
		response, err := transport.RoundTrip(r)
		if err != nil {
			return nil
		}
		defer response.Body.Close()
		io.Copy(io.Discard, response.Body)
		return append(response.Header["Got"], response.Header["X-Debug"]...)
	}
}
