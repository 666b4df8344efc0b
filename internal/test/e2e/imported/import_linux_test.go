package imported

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/csv"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// twins is HAProxy on lb1 with a file, and Tandem on lb2 with what the import makes of it. Their servers are on web1.
type twins struct {
	*rig.Site
	dir string
}

const twinDefaults = `defaults
    mode http
    timeout connect 20s
    timeout client 60s
    timeout server 60s
`

func newTwins(t *testing.T) *twins {
	t.Helper()
	if _, err := exec.LookPath("haproxy"); err != nil {
		testenv.Missing(t, "haproxy is not installed")
	}
	return &twins{Site: rig.NewSite(t), dir: t.TempDir()}
}

func (w *twins) write(name, text string, mode os.FileMode) string {
	w.T.Helper()
	file := filepath.Join(w.dir, name)
	if err := os.WriteFile(file, []byte(text), mode); err != nil {
		w.T.Fatal(err)
	}
	return file
}

// run starts both. In text, APP stands for the address of web1, and DIR for the folder of the test. No line may be left
// out.
func (w *twins) run(text string) {
	w.T.Helper()
	text = strings.NewReplacer("APP", rig.AddrOf("web1").String(), "DIR", w.dir).Replace(text)
	file := w.write("haproxy.cfg", text, 0o600)
	var r struct {
		TOML   string
		Report []struct{ Text, Became, Note string }
	}
	out, failed := exec.Command(w.Exe("lb2"), "import", "--json", file).Output()
	if err := json.Unmarshal(out, &r); err != nil {
		w.T.Fatal(failed, err)
	}
	for _, i := range r.Report {
		if i.Became == "left" {
			w.T.Errorf("left out: %s: %s", i.Text, i.Note)
		}
	}
	w.T.Log(r.TOML)
	path, _ := exec.LookPath("haproxy")
	log := new(testsite.Tail)
	w.Logs["lb1"] = log
	if _, err := w.Hosts["lb1"].Start(lab.Command{Path: path, Args: []string{"-db", "-f", file}, Stdout: log, Stderr: log}); err != nil {
		w.T.Fatal(err)
	}
	w.Start("lb2", "lb", "--config", w.write("tandem.toml", w.WithImportedKeys(r.TOML), 0o600))
}

// both waits until each of the two gives the wanted answer to a question.
func (w *twins) both(what, want string, ask func(lb netip.Addr) string) {
	w.T.Helper()
	for _, lb := range []string{"lb1", "lb2"} {
		w.Until(fmt.Sprintf("%s: %s gives %q", what, lb, want), func() (bool, string) {
			got := ask(rig.AddrOf(lb))
			return got == want, got
		})
	}
}

func (w *twins) listen(port uint16) net.Listener {
	w.T.Helper()
	l, err := w.Hosts["web1"].Listen("tcp", netip.AddrPortFrom(rig.AddrOf("web1"), port))
	if err != nil {
		w.T.Fatal(err)
	}
	w.T.Cleanup(func() { l.Close() })
	return l
}

func (w *twins) listenUDP(port uint16) net.PacketConn {
	w.T.Helper()
	c, err := w.Hosts["web1"].ListenPacket("udp", netip.AddrPortFrom(rig.AddrOf("web1"), port))
	if err != nil {
		w.T.Fatal(err)
	}
	w.T.Cleanup(func() { c.Close() })
	return c
}

func (w *twins) serve(port uint16, h http.HandlerFunc) {
	l := w.listen(port)
	go func() { _ = http.Serve(l, h) }() // it ends with the listener
}

// echo responds with the request's headers whose names begin with "T-", with the last line of X-Forwarded-For if the query
// asks for it, and with the Location in the query.
func echo(rw http.ResponseWriter, r *http.Request) {
	var lines []string
	for name, values := range r.Header {
		if strings.HasPrefix(name, "T-") {
			lines = append(lines, name+"="+strings.Join(values, "+"))
		}
	}
	if r.URL.Query().Has("for") {
		all := strings.Join(r.Header.Values("X-Forwarded-For"), ", ")
		lines = append(lines, "for="+all[strings.LastIndexByte(all, ' ')+1:])
	}
	if to := r.URL.Query().Get("to"); to != "" {
		rw.Header().Set("Location", to)
	}
	slices.Sort(lines)
	fmt.Fprint(rw, strings.Join(lines, " "))
}

func (w *twins) dial(from string, lb netip.Addr, port uint16) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
	defer cancel()
	c, err := w.Hosts[from].Dial(ctx, "tcp", netip.AddrPortFrom(lb, port))
	if err == nil {
		_ = c.SetDeadline(time.Now().Add(testenv.Patience)) // cannot fail: the connection is open
	}
	return c, err
}

// request returns a question: a request line such as "GET /", header lines, and after an empty one a body. The answer has
// the status, the body of a 200 or 503, and the headers Location and R-*.
func (w *twins) request(from string, port uint16, line string, more ...string) func(netip.Addr) string {
	return func(lb netip.Addr) string {
		c, err := w.dial(from, lb, port)
		if err != nil {
			return err.Error()
		}
		defer c.Close()
		head, body := more, ""
		if i := slices.Index(more, ""); i >= 0 {
			head, body = append(slices.Clone(more[:i]), fmt.Sprint("Content-Length: ", len(more[i+1])), "Content-Type: application/x-www-form-urlencoded"), more[i+1]
		}
		fmt.Fprintf(c, "%s\r\n\r\n%s", strings.Join(append([]string{line + " HTTP/1.1", "Host: www.example.com"}, head...), "\r\n"), body)
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			return err.Error()
		}
		text, _ := io.ReadAll(resp.Body)
		var parts []string
		for name, values := range resp.Header {
			if strings.HasPrefix(name, "R-") || name == "Location" {
				parts = append(parts, name+"="+strings.Join(values, "+"))
			}
		}
		if slices.Sort(parts); len(text) > 0 && (resp.StatusCode == 200 || resp.StatusCode == 503) {
			parts = append(parts, string(text))
		}
		return strings.Join(append([]string{fmt.Sprint(resp.StatusCode)}, parts...), " ")
	}
}

// status3 cuts an answer down to its status.
func status3(ask func(netip.Addr) string) func(netip.Addr) string {
	return func(lb netip.Addr) string { return ask(lb)[:3] }
}

func TestImportedHeadersAreThoseOfHAProxy(t *testing.T) {
	rig.Tagged(t, rig.Short)
	w := newTwins(t)
	w.serve(80, echo)
	w.run(twinDefaults + `frontend f
    bind :8080
    acl api path_beg /api
    http-request set-var(txn.path) path
    http-request set-header T-Area api if api !{ method POST }
    http-request set-header T-Default none unless { req.hdr(T-Default) -m found }
    http-request del-header T-Debug unless { src ` + rig.AddrOf("web2").String() + ` }
    http-request add-header T-List one if api
    http-request add-header T-List two
    http-request replace-header T-Dest "^https://([^/]*) ?(/.*)" http://\1$\2
    http-request redirect location /new if { path /old }
    http-response set-header R-Admin yes if { var(txn.path) -m beg /admin /old }
    use_backend blog if { path_beg /blog }
    default_backend web
frontend computed
    bind :8081
    http-request set-header T-From "%ci via %fp, %[req.hdr(X-In)] of %[req.fhdr(X-In)]%[req.hdr(X-None)] 100%%"
    http-request set-header T-Uri "%HM %[path] %HQ"
    http-request set-header T-One %[src]
    http-request set-header T-Two %[src]
    http-response set-header R-Server %b/%s:%sp
    default_backend blog
frontend cdn
    bind :8082
    option forwardfor
    acl cdn src ` + rig.AddrOf("web2").String() + `
    http-request set-src req.hdr(CF-Connecting-IP) if cdn
    http-request deny if { src 198.51.100.0/24 }
    http-request set-header T-Client %[src]
    default_backend web
backend web
    server s APP:80
backend blog
    http-response replace-header Location http://blog/(.*) /\1
    server b1 APP:80
listen stats
    bind :8404
    stats uri /
    stats auth ann:secret
    stats admin if TRUE
`)
	client := rig.AddrOf("client").String()
	for _, c := range []struct {
		want, from string
		port       uint16
		line       string
		more       []string
	}{
		{"200 T-Area=api T-Default=none T-List=one+two", "client", 8080, "GET /api/x", []string{"T-Area: forged", "T-Debug: 1"}},
		{"200 T-Debug=1 T-Default=own T-List=zero+one+two", "web2", 8080, "POST /api", []string{"T-Default: own", "T-Debug: 1", "T-List: zero"}},
		{"200 T-Default=none T-Dest=http://a$/b+ftp://c/ T-List=two", "client", 8080, "GET /", []string{"T-Dest: https://a/b", "T-Dest: ftp://c/"}},
		{"200 R-Admin=yes T-Default=none T-List=two", "client", 8080, "GET /admin", nil},
		{"302 Location=/new", "client", 8080, "GET /old", nil},
		{"200 Location=/x T-Default=none T-List=two", "client", 8080, "GET /blog?to=see:http://blog/x", nil},
		{"200 Location=http://blog/x T-Default=none T-List=two", "client", 8080, "GET /?to=http://blog/x", nil},
		{"200 R-Server=blog/b1:80 T-From=" + client + " via 8081, c of b, c 100% T-One=" + client + " T-Two=" + client + " T-Uri=GET /p ?q=1", "client", 8081, "GET /p?q=1", []string{"X-In: a", "X-In: b, c", "T-Two: forged"}},
		{"200 T-Client=192.0.2.7 for=192.0.2.7", "web2", 8082, "GET /?for", []string{"CF-Connecting-IP: 192.0.2.7", "X-Forwarded-For: 10.9.9.9"}},
		{"403", "web2", 8082, "GET /", []string{"CF-Connecting-IP: 198.51.100.1"}},
		{"200 T-Client=" + rig.AddrOf("web2").String(), "web2", 8082, "GET /", []string{"X-Forwarded-For: 198.51.100.1"}},
		{"200 T-Client=" + client + " for=" + client, "client", 8082, "GET /?for", []string{"CF-Connecting-IP: 198.51.100.1"}},
	} {
		w.both(c.line, c.want, w.request(c.from, c.port, c.line, c.more...))
	}
}

func TestImportedLogsAreThoseOfHAProxy(t *testing.T) {
	w := newTwins(t)
	w.serve(80, echo)
	var mu sync.Mutex
	got := map[netip.Addr][]string{}
	collector := w.listenUDP(514)
	varies := regexp.MustCompile(`[A-Z][a-z]{2} [ 0-9]{2} [0-9:]{8}|\[[0-9]+\]|:[0-9]{5} \[[^]]*\]| [0-9]+(/[0-9]+){2,4}| [0-9]+ (- -|--)`)
	go func() {
		for buf := make([]byte, 4096); ; {
			n, from, err := collector.ReadFrom(buf)
			if err != nil {
				return
			}
			mu.Lock()
			lb := from.(*net.UDPAddr).AddrPort().Addr().Unmap()
			got[lb] = append(got[lb], varies.ReplaceAllString(string(buf[:n]), "_"))
			mu.Unlock()
		}
	}()
	w.run("global\n    log APP local2\n    log-tag lb\n" + twinDefaults + `    log global
listen silent
    bind :8079
    no log
    server s1 APP:80
listen web
    bind :8080
    option httplog
    capture request header User-Agent len 64
    server s1 APP:80
listen own
    bind :8081
    capture request header Referer len 64
    log-format '{"ip":"%ci","at":"%fp","to":"%b/%s %si:%sp","status":%ST,"line":%{+Q}r,"path":"%HP","ref":%{+Q,+E}[capture.req.hdr(0)],"tls":"%sslv"}  %ts 5%%'
    server s1 APP:80
listen raw
    bind :8082
    mode tcp
    option tcplog
    server s1 APP:80
`)
	w.both("no log", "200", w.request("client", 8079, "GET /silent"))
	client, app := rig.AddrOf("client").String(), rig.AddrOf("web1").String()
	for port, want := range map[uint16]string{
		8080: client + `_ web web/s1_ 200_ ----_ 0/0 {curl #22x#22} "GET /a?b=#22 HTTP/1.1"`,
		8081: `{"ip":"` + client + `","at":"8081","to":"own/s1 ` + app + `:80","status":200,"line":"GET /a?b=#22 HTTP/1.1","path":"/a","ref":"a\"b","tls":"-"} -- 5%`,
		8082: client + `_ raw raw/s1___ 0/0`,
	} {
		w.both("a request", "200", w.request("client", port, `GET /a?b="`, `User-Agent: curl "x"`, `Referer: a"b`, "Connection: close"))
		w.both("its line", "", func(lb netip.Addr) string {
			mu.Lock()
			defer mu.Unlock()
			if all := strings.Join(got[lb], ""); !slices.Contains(got[lb], "<150>_ lb_: "+want+"\n") || strings.Contains(all, "/silent") {
				return "not " + want + ", but\n" + all
			}
			return ""
		})
	}

	// A reload changes the collector and the format. The header that a file would get is not sent a second time.
	text, err := os.ReadFile(filepath.Join(w.dir, "tandem.toml"))
	if err != nil {
		t.Fatal(err)
	}
	w.write("tandem.toml", strings.NewReplacer("facility=local2 tag=lb", "tag=other", `log_format = "tcplog"`, "", "[access_log]", "[access_log]\nformat = \"haproxy\"").Replace(string(text)), 0o600)
	if out, err := w.Tandem("lb2", "reload"); err != nil {
		t.Fatal(out, err)
	}
	w.Until("a line has the new tag", func() (bool, string) {
		w.request("client", 8082, "GET /")(rig.AddrOf("lb2"))
		mu.Lock()
		defer mu.Unlock()
		all := strings.Join(got[rig.AddrOf("lb2")], "")
		return strings.Contains(all, "<134>_ other_: "+client+"_ raw "), all
	})
}

func TestImportedPoolsAndLimitsActAsInHAProxy(t *testing.T) {
	w := newTwins(t)
	var sick atomic.Bool
	w.serve(80, echo)
	w.serve(81, func(rw http.ResponseWriter, _ *http.Request) {
		if sick.Load() {
			rw.WriteHeader(http.StatusInternalServerError)
		}
	})
	names := &dns.Server{PacketConn: w.listenUDP(5353), Handler: dns.HandlerFunc(func(rw dns.ResponseWriter, q *dns.Msg) {
		a := new(dns.Msg).SetReply(q)
		if q.Question[0].Qtype == dns.TypeA && q.Question[0].Name == "app.test." {
			rr, _ := dns.NewRR("app.test. 5 A " + rig.AddrOf("web1").String())
			a.Answer = append(a.Answer, rr)
		}
		_ = rw.WriteMsg(a) // the client asks again
	})}
	go func() { _ = names.ActivateAndServe() }() // it ends with the socket
	for _, name := range []string{"front", "pool"} {
		w.write(name+".http", "HTTP/1.0 503 Service Unavailable\r\nContent-Type: text/plain\r\n\r\nsorry, "+name, 0o600)
	}
	w.run(`resolvers own
    nameserver one APP:5353
` + twinDefaults + `frontend f
    bind :8080
    errorfile 503 DIR/front.http
    monitor-uri /alive
    monitor fail if { nbsrv(web) lt 2 }
    stick-table type ip size 1k store http_req_rate(1h)
    http-request track-sc1 src if { path /login }
    http-request deny deny_status 429 if { sc_http_req_rate(1) gt 3 }
    use_backend empty if { path /empty }
    use_backend sorry if { path /sorry }
    use_backend named if { path /named }
    use_backend api if { path /api }
    default_backend web
backend web
    option httpchk
    server a APP:80 check inter 200ms
    server b APP:81 check inter 200ms
backend empty
backend sorry
    errorfile 503 DIR/pool.http
backend named
    server n app.test:80 resolvers own init-addr none
backend api
    stick-table type ip size 1k store http_req_rate(1h)
    http-request track-sc0 src
    http-request deny deny_status 429 if { sc0_http_req_rate gt 2 } !{ src ` + rig.AddrOf("web2").String() + ` }
    server a APP:80 check inter 200ms
backend closed
    option httpchk
    server c APP:82 check inter 200ms
listen stats
    bind :8404
    stats uri /
    stats auth ann:secret
    stats admin if TRUE
`)
	get := func(path string) func(netip.Addr) string { return w.request("client", 8080, "GET "+path) }
	w.both("the monitor", "200", status3(get("/alive")))
	w.both("the frontend's page", "503 sorry, front", get("/empty"))
	w.both("the pool's page", "503 sorry, pool", get("/sorry"))
	w.both("a name from its own name server", "200", get("/named"))
	const ann = "Authorization: Basic YW5uOnNlY3JldA=="
	checks := func(lb netip.Addr) (all string) {
		rows, _ := csv.NewReader(strings.NewReader(strings.TrimPrefix(w.request("client", 8404, "GET /;csv", ann)(lb), "200 # "))).ReadAll()
		var found []string
		for _, r := range rows {
			if len(r) > 37 && r[32] == "2" && r[0] != "named" {
				found = append(found, strings.TrimSpace(fmt.Sprint(r[0], "/", r[1], " ", r[17], " ", r[36], " ", strings.TrimPrefix(r[37], "200"))))
			}
		}
		slices.Sort(found)
		return strings.Join(found, ", ")
	}
	w.both("the checks", "api/a UP L4OK, closed/c DOWN L4CON, web/a UP L7OK, web/b UP L7OK", checks)
	for _, lb := range []string{"lb1", "lb2"} { // each request counts, so none is repeated
		var got []string
		for c := range strings.FieldsSeq("client/login client/login client/login client/login client/ client/api client/api client/api web2/api web2/api web2/api web2/login") {
			from, path, _ := strings.Cut(c, "/")
			got = append(got, w.request(from, 8080, "GET /"+path)(rig.AddrOf(lb)))
		}
		if want := "200 200 200 429 200 200 200 429 200 200 200 200"; strings.Join(got, " ") != want {
			t.Errorf("%s limits: %v, want %s", lb, got, want)
		}
	}
	sick.Store(true)
	w.both("the checks", "api/a UP L4OK, closed/c DOWN L4CON, web/a UP L7OK, web/b DOWN L7STS 500", checks)
	w.both("the monitor", "503", status3(get("/alive")))
	sick.Store(false)
	w.both("the monitor", "200", status3(get("/alive")))

	form := func(body string, head ...string) func(netip.Addr) string {
		return w.request("client", 8404, "POST /", append(head, "", body)...)
	}
	w.both("a form without a password", "401", form("b=web&s=a&action=maint"))
	for body, result := range map[string]string{"b=web&s=x&action=ready": "ERRP", "b=web&action=ready": "NONE", "b=web&s=a&s=x&action=ready": "PART", "b=web&s=a&action=x": "ERRP"} {
		w.both(body, "303 Location=/;st="+result, form(body, ann))
	}
	w.both("maint", "303 Location=/;st=DONE", form("b=web&s=a&action=maint", ann))
	w.both("the monitor", "503", status3(get("/alive")))
	w.both("ready", "303 Location=/;st=DONE", form("b=web&s=a&action=ready", ann))
	w.both("the monitor", "200", status3(get("/alive")))
}

// With an interval of an hour, only fastinter and downinter can bring the server up in time.
func TestImportedChecksRunAsInHAProxy(t *testing.T) {
	w := newTwins(t)
	var mu sync.Mutex
	asked := map[string]int{}
	w.serve(80, echo)
	w.serve(81, func(rw http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		from, _, _ := net.SplitHostPort(r.RemoteAddr)
		if r.Method == http.MethodOptions {
			if asked[from]++; asked[from] <= 4 {
				rw.WriteHeader(http.StatusInternalServerError)
			}
		}
	})
	// The program runs as a user who may not see the test's folder, so it is one of the system.
	w.run("global\n    external-check\n    insecure-fork-wanted\n" + twinDefaults + `listen fast
    bind :8080
    option httpchk
    server a APP:81 check inter 1h fastinter 100ms downinter 100ms fall 1 rise 3
listen passes
    bind :8081
    option external-check
    external-check path /usr/bin:/bin
    external-check command /bin/true
    server a APP:80 check inter 1s
listen fails
    bind :8082
    option external-check
    external-check command /bin/false
    server a APP:80 check inter 1s fall 1
`)
	w.both("checks until one succeeds", "true", func(lb netip.Addr) string {
		mu.Lock()
		defer mu.Unlock()
		return fmt.Sprint(asked[lb.String()] > 4)
	})
	w.both("the server", "200", w.request("client", 8080, "GET /"))
	w.both("a program that succeeds", "200", w.request("client", 8081, "GET /"))
	w.both("a program that fails", "503", status3(w.request("client", 8082, "GET /")))
}

func TestImportedTLSIsRoutedAndOfferedAsInHAProxy(t *testing.T) {
	w := newTwins(t)
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	self := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().AddDate(1, 0, 0), DNSNames: []string{"www.example.com"}}
	der, err := x509.CreateCertificate(rand.Reader, self, self, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	w.write("site.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))+
		string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})), 0o600)
	for i, name := range []string{"shop", "secure", "ssh"} { // each says its name at once
		l := w.listen(uint16(81 + i))
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go func() {
					defer c.Close()
					fmt.Fprintln(c, name)
					_, _ = io.Copy(io.Discard, c)
				}()
			}
		}()
	}
	w.serve(80, echo)
	w.run("global\n    ssl-default-bind-ciphers ECDH+AESGCM:ECDH+AES256:DH+AES:!aNULL:-AES128\n" + twinDefaults + `listen web
    bind :8443 ssl crt DIR/site.pem
    bind :8444 ssl crt DIR/site.pem ciphers ECDHE-RSA-CHACHA20-POLY1305
    http-request set-header T-TLS "%sslv %sslc %[ssl_fc_sni]"
    server s APP:80
frontend shared
    bind :443
    mode tcp
    acl tls req.ssl_hello_type 1
    tcp-request inspect-delay 3s
    tcp-request content accept if tls
    use_backend secure if { req.ssl_sni -i old.shop.example }
    use_backend shop if tls { req.ssl_sni -m end .shop.example }
    use_backend secure if tls
    default_backend ssh
backend shop
    mode tcp
    server s APP:81
backend secure
    mode tcp
    server s APP:82
backend ssh
    mode tcp
    server s APP:83
`)
	offered := func(port uint16) func(netip.Addr) string {
		return func(lb netip.Addr) string {
			var all []string
			for _, s := range tls.CipherSuites() {
				c, err := w.dial("client", lb, port)
				if err != nil {
					return err.Error()
				}
				conn := tls.Client(c, &tls.Config{InsecureSkipVerify: true, ServerName: "www.example.com", MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{s.ID}})
				fmt.Fprint(conn, "GET / HTTP/1.0\r\nHost: www.example.com\r\n\r\n")
				if text, _ := io.ReadAll(conn); len(text) > 0 {
					all = append(all, string(text[strings.LastIndexByte(string(text), '=')+1:]))
				}
				c.Close()
			}
			return strings.Join(all, ", ")
		}
	}
	w.both("the default ciphers", "TLSv1.2 ECDHE-RSA-AES256-SHA www.example.com, TLSv1.2 ECDHE-RSA-AES256-GCM-SHA384 www.example.com", offered(8443))
	w.both("a bind's own", "TLSv1.2 ECDHE-RSA-CHACHA20-POLY1305 www.example.com", offered(8444))
	reached := func(greet func(net.Conn)) func(netip.Addr) string {
		return func(lb netip.Addr) string {
			c, err := w.dial("client", lb, 443)
			if err != nil {
				return err.Error()
			}
			defer c.Close()
			greet(c)
			name, _ := bufio.NewReader(c).ReadString('\n')
			return strings.TrimSpace(name)
		}
	}
	for name, want := range map[string]string{"a.shop.example": "shop", "a.b.shop.example": "shop", "old.shop.example": "secure", "shop.example": "secure", "": "secure"} {
		w.both("TLS for "+name, want, reached(func(c net.Conn) {
			_ = tls.Client(onlyWrites{c}, &tls.Config{ServerName: name, InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}}).Handshake()
		}))
	}
	w.both("plain text", "ssh", reached(func(c net.Conn) { fmt.Fprint(c, "SSH-2.0-test\r\n") }))
	w.both("a client that waits", "ssh", reached(func(net.Conn) {}))
}

// onlyWrites lets a TLS client send its hello, and leaves the answer to the test.
type onlyWrites struct{ net.Conn }

func (onlyWrites) Read([]byte) (int, error) { return 0, io.EOF }
