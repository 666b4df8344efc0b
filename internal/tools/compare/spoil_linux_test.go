package compare

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/tools/importer"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

// wholeSite uses much of what the import takes over. DIR stands for a directory with its files.
const wholeSite = `global
    ca-base DIR
userlist staff
    user ann insecure-password secret
defaults
    mode http
    timeout connect 2s
    timeout client 20s
    timeout server 20s
listen health
    bind localhost:1967
    monitor-uri /health
listen tenants
    bind :8001
    stats uri /
    stats auth tenant:one
listen operators
    bind 127.0.0.1:8002
    stats uri /
    stats auth operator:two
frontend web
    bind :80
    option forwardfor
    errorfile 403 DIR/403.http
    compression algo gzip
    compression type text/html
    http-request deny if { src 203.0.113.0/24 } { method DELETE }
    http-request redirect prefix https://new.example code 301 if { hdr(host) -i old.example }
    http-request set-header X-Edge one
    http-request del-header X-Internal
    http-response del-header X-Powered-By
    use_backend api if { path_beg /api/ }
    use_backend catalog if { hdr(host) -i catalog.example }
    default_backend shop
frontend secure
    bind :443 ssl crt DIR/site.pem ca-file DIR/clients.pem verify required ssl-min-ver TLSv1.3 alpn h2,http/1.1
    http-request auth unless { http_auth(staff) }
    default_backend verified
listen database
    bind :5432
    mode tcp
    tcp-request connection reject if { src 192.0.2.0/24 }
    server a 10.0.4.1:5432 send-proxy-v2
    server b 10.0.4.2:5432 send-proxy-v2 backup
backend shop
    cookie S insert secure httponly
    option httpchk GET /ready
    http-check expect string fine
    server a 10.0.1.1:8080 cookie a check weight 1
    server b 10.0.1.2:8080 cookie b check weight 5
backend api
    balance source
    http-request replace-path /api/(.*) /\1
    server a 10.0.2.1:8080
    server b 10.0.2.2:8080
backend catalog
    server a consul:8500
backend verified
    server a 10.0.3.1:443 ssl ca-file site.pem verifyhost app.example
`

// spoilings each replace a text in the imported file. seen is a part of what the report must then say: of the question,
// and of the difference. Those of one group touch different things, and share a run, since a run takes seconds.
var spoilings = [][]struct{ old, now, question, seen string }{
	{
		{`listen = "127.0.0.1:1967"`, `listen = "127.0.0.1:1968"`, ":1967", refused},
		{`listen = "127.0.0.1:8002"`, `listen = "0.0.0.0:8002"`, "ports", "listens at 0.0.0.0:8002"},
		{`status = "off"`, `status = ":1936"`, "ports", ":1936"},
		{`auth = "stats-tenants"`, `auth = "stats-operators"`, "as operator", "HAProxy: status 401; Tandem: status 200"},
		{`sticky.secure = "always"`, `sticky.secure = "never"`, "", "header Set-Cookie for the client"},
		{`check.http = "/ready"`, `check.http = "/"`, "check of 10.0.1.1:8080", "GET /ready"},
		{`status = 301`, `status = 302`, "old.example", "Tandem: status 302"},
		{`raw_paths = true`, ``, "/x/..", "Tandem: status 400"},
		{`"X-Edge: one"`, `"X-Edge: two"`, "", "header X-Edge for the server"},
		{`send_proxy = "v2"`, `send_proxy = "v1"`, ":5432", "the PROXY header"},
		{`deny = ["192.0.2.0/24"]`, ``, "from 192.0.2.1", "HAProxy: " + closed},
		{`min_version = "1.3"`, ``, "TLS 1.2", "HAProxy: " + closed},
		{`ca_file = "DIR/site.pem"`, `verify = false`, "false certificate", "Tandem: status 200"},
		{`retry_delay = "1s"`, `retry_delay = "0s"`, "restart", "Tandem: status 502"},
		{`weight=5`, `weight=1`, "times", "10.0.1.2:8080:"},
		{` backup`, ``, ":5432", "the servers get"},
		{`policy = "hash"`, ``, "/api/", "the servers get"},
	},
	{
		{`ca_file = "DIR/site.pem"`, `ca_file = "DIR/clients.pem"`, "as ann", "HAProxy: status 200 from backend verified"},
		{`"Consul:8500 name=a addresses=1`, `"consul:8500`, "catalog.example", "Tandem: status 503"},
		{`certificates = ["DIR/site.pem"]`, `certificates = ["DIR/clients.pem"]`, ":443", "the certificate"},
		{`"X-Internal"`, `"X-Other"`, "", "header X-Internal for the server"},
		{`"X-Powered-By"`, `"X-Other"`, "", "header X-Powered-By for the client"},
		{`types = ["text/html"]`, `types = ["text/css"]`, "gzip", "header Content-Encoding"},
		{`error_pages = ["403=DIR/403.http"]`, ``, "DELETE", "the body"},
		{`rewrite = "/${1}"`, `rewrite = "/v2/${1}"`, "/api/", "Tandem GET /v2/"},
		{`https://new.example{path}{query}`, `https://new.example{path}`, "old.example", "header Location"},
		{`name = "web"`, "name = \"web\"\nforwarded = \"none\"", "", "header X-Forwarded-For for the server"},
		{`sticky.cookie = "S"`, `sticky.cookie = "T"`, "", "header Set-Cookie for the client"},
	},
	{
		{`auth = "staff"`, ``, ":443", "HAProxy: status 401"},
		{`client_ca_file = "DIR/clients.pem"`, ``, "without a certificate", "HAProxy: " + closed},
		{`name = "secure"`, "name = \"secure\"\nhttp2.enabled = false", "HTTP/2", "HAProxy: HTTP/2"},
		{`source = ["203.0.113.0/24"]`, ``, "DELETE", "Tandem: status 403"},
		{`pool = "catalog"`, `pool = "api"`, "catalog.example", "Tandem: status 200 from backend api"},
		{`"10.0.1.1:8080 name=a cookie=a weight=1", `, ``, "times", "the servers get"},
		{`name = "web"`, "name = \"web\"\nmax_header_bytes = 2048", "browser", "Tandem: status 431"},
	},
}

// site imports wholeSite.
func site(t *testing.T) (o Options, dir string) {
	dir = t.TempDir()
	if err := os.Rename(standInCertificate(t, dir), filepath.Join(dir, "clients.pem")); err != nil {
		t.Fatal(err)
	}
	standInCertificate(t, dir)
	writeFile(t, dir, "403.http", "HTTP/1.0 403 Forbidden\r\nContent-Type: text/html\r\n\r\n<p>Not for you.</p>\n")
	o = Options{
		Sources: []draft.Source{{Name: "haproxy.cfg", Data: []byte(strings.ReplaceAll(wholeSite, "DIR", dir))}},
		Import:  draft.Options{ReadFile: os.ReadFile, Hash: cheapHash}, Tandem: os.Getenv(tandemVar),
		limit: time.Hour, // a busy machine must not drop questions
	}
	became, err := importer.Import(o.Sources, o.Import)
	if err != nil {
		t.Fatal(err)
	}
	o.TOML = became.TOML
	return o, dir
}

func printed(r Report) string {
	var b strings.Builder
	r.Print(&b)
	return b.String()
}

func TestAWholeSiteIsAlike(t *testing.T) {
	needBoth(t)
	o, _ := site(t)
	r, err := Run(t.Context(), o)
	if err != nil || len(r.Differences)+len(r.Unreached) > 0 {
		t.Errorf("%v\n%s", err, printed(r))
	}
}

func TestEachSpoilingIsNoticed(t *testing.T) {
	needBoth(t)
	for i, group := range spoilings {
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			t.Parallel()
			o, dir := site(t)
			for _, s := range group {
				old := strings.ReplaceAll(s.old, "DIR", dir)
				if !strings.Contains(o.TOML, old) {
					t.Fatalf("%s is not in\n%s", old, o.TOML)
				}
				o.TOML = strings.ReplaceAll(o.TOML, old, strings.ReplaceAll(s.now, "DIR", dir))
			}
			r, err := Run(t.Context(), o)
			if err != nil {
				t.Fatal(err)
			}
			for _, s := range group {
				noticed := false
				for _, d := range r.Differences {
					noticed = noticed || strings.Contains(d.Question, s.question) && strings.Contains(strings.Join(d.What, "\n"), s.seen)
				}
				if !noticed {
					t.Errorf("%s became %q, and no question with %q showed %q", s.old, s.now, s.question, s.seen)
				}
			}
			if t.Failed() {
				t.Log(printed(r))
			}
		})
	}
}

func TestWhatIsNotAskedIsListed(t *testing.T) {
	needBoth(t)
	o := Options{Tandem: os.Getenv(tandemVar), Sources: []draft.Source{{Name: "haproxy.cfg", Data: []byte(head +
		"frontend f\n bind :80\n bind unix@/nowhere/f.sock\n use_backend night if { date lt 0 }\n default_backend day\n" +
		"backend day\n server a 10.0.0.1:80\nbackend night\n server a 10.0.0.2:80\n")}}}
	became, err := importer.Import(o.Sources, o.Import)
	if err != nil {
		t.Fatal(err)
	}
	o.TOML = became.TOML
	r, err := Run(t.Context(), o)
	for _, want := range []string{"haproxy.cfg:8: a bind that is not for TCP", "backend night: HAProxy sent no request", neverAsked} {
		if err != nil || !strings.Contains(printed(r), want) {
			t.Errorf("%v: %q is not in\n%s", err, want, printed(r))
		}
	}
}
