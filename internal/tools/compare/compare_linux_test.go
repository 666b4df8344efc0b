package compare

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/internal/tools/importer"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// tandemVar names an environment variable with the path of the program to compare with. The process that built
// the program passes it to the process inside the lab.
const tandemVar = "TANDEM_COMPARE_BINARY"

func TestMain(m *testing.M) { os.Exit(testMain(m)) }

func testMain(m *testing.M) int {
	lab.Init()
	if os.Getenv(tandemVar) == "" {
		dir, err := os.MkdirTemp("", "tandem-compare-test-")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(dir)
		binary := filepath.Join(dir, "tandem")
		if err := testenv.Tandem(binary); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		os.Setenv(tandemVar, binary)
	}
	return lab.TestMain(m)
}

const head = `defaults
    mode http
    timeout connect 2s
    timeout client 20s
    timeout server 20s
`

// needBoth begins a test that runs both programs. Such tests wait most of the time, so they run beside each other.
func needBoth(t *testing.T) {
	t.Helper()
	testenv.ForCI(t)
	testenv.StartsTandem(t)
	if _, err := exec.LookPath("haproxy"); err != nil {
		testenv.Missing(t, "haproxy is not installed")
	}
	t.Parallel()
}

// cheapHash keeps the many wrong passwords of a comparison from taking seconds.
func cheapHash(password string) (string, error) {
	h, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	return string(h), err
}

// sameInBoth imports a file of HAProxy, and wants the same responses from both programs.
func sameInBoth(t *testing.T, text string) (o Options, requests int) {
	t.Helper()
	o = Options{Sources: []draft.Source{{Name: "haproxy.cfg", Data: []byte(text)}}, Tandem: os.Getenv(tandemVar)}
	o.Import.ReadFile = os.ReadFile
	became, err := importer.Import(o.Sources, o.Import)
	if err != nil {
		t.Fatal(err)
	}
	o.TOML = became.TOML
	got, err := Run(t.Context(), o)
	if err != nil || got.Asked == 0 || len(got.Differences)+len(got.Unreached) > 0 {
		t.Fatalf("%v\n%s\n%s", err, printed(got), o.TOML)
	}
	return o, got.Asked
}

func TestWhatDiffersIsSeen(t *testing.T) {
	needBoth(t)
	text := head + "frontend f\n bind :8080\n default_backend a\nbackend a\n server s 10.0.0.1:80\n"
	elsewhere := filepath.Join(t.TempDir(), "haproxy.cfg") // as in /etc/haproxy, asked for from another directory
	o := Options{Sources: []draft.Source{{Name: elsewhere, Data: []byte(text)}}, Import: draft.Options{Dir: t.TempDir()}, Tandem: os.Getenv(tandemVar), TOML: `
[[frontend]]
listen = "0.0.0.0:8080"
[[frontend.rule]]
status = 403
`}
	got, err := Run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(printed(got), "HAProxy: status 200 from backend a; Tandem: status 403") {
		t.Error(printed(got))
	}
}

func TestServersThatFailTheirChecksAreTakenOutAlike(t *testing.T) {
	needBoth(t)
	o, _ := sameInBoth(t, head+"listen web\n bind :8080\n http-check send meth GET\n option httpchk\n default-server inter 300 fall 2\n"+
		" server a 10.0.0.1:80 check\n server b 10.0.0.2:80 check backup\n")
	o.TOML = strings.Replace(o.TOML, "check.http =", "check.status = \"200-599\"\ncheck.http =", 1)
	got, err := Run(t.Context(), o)
	for _, want := range []string{"HAProxy a backup; Tandem a server", "HAProxy no server; Tandem a server"} {
		if err != nil || !strings.Contains(printed(got), want) {
			t.Errorf("%q is missing: %v\n%s", want, err, printed(got))
		}
	}
}

func TestVisitorsWithHAProxysCookieKeepTheirServer(t *testing.T) {
	needBoth(t)
	o, _ := sameInBoth(t, head+"listen web\n bind :8080\n cookie SERVERID insert\n server a 10.0.0.1:80 cookie s1\n server b 10.0.0.2:80 cookie s2\n")
	o.TOML = strings.NewReplacer("cookie=s1", "cookie=s2", "cookie=s2", "cookie=s1").Replace(o.TOML)
	if got, err := Run(t.Context(), o); err != nil || !strings.Contains(printed(got), "with the cookies that HAProxy has set") {
		t.Errorf("swapped values are not noticed: %v\n%s", err, printed(got))
	}
}

func TestQuestionsWithoutTimeAreListedAndAreNoDifferences(t *testing.T) {
	needBoth(t)
	text := head + "listen web\n bind :8080\n server a 10.0.0.1:80\n"
	o := Options{Sources: []draft.Source{{Name: "haproxy.cfg", Data: []byte(text)}}, Tandem: os.Getenv(tandemVar), limit: time.Nanosecond}
	o.TOML = "[[frontend]]\nlisten = \"0.0.0.0:8080\"\n[[frontend.rule]]\nstatus = 403\n[control]\nstatus = \"127.0.0.1:1936\"\n"
	if got, err := Run(t.Context(), o); err != nil || len(got.Differences) > 0 || !strings.Contains(printed(got), "left no time") {
		t.Errorf("%v\n%s", err, printed(got))
	}
}

var (
	seedFlag = flag.Int64("seed", -1, "compare this one random file alone")
	fileFlag = flag.Int("files", 0, "compare so many random files, others each time; a second or two for each")
)

// A server's real Unix socket is a file that both programs could see. Neither may reach it.
func TestAServerAtAUnixSocketIsPlayedToo(t *testing.T) {
	needBoth(t)
	text := head + "frontend f\n bind :8080\n use_backend b if { path_beg /b }\n default_backend a\n" +
		"backend a\n server s /run/app.sock check\nbackend b\n server s unix@/run/app.sock2 send-proxy\n"
	o, _ := sameInBoth(t, text)
	o.Sources[0].Data = []byte("global\n setenv APP /run/app.sock\n" + strings.Replace(text, "/run/app.sock ", "\"$APP\" ", 1))
	if _, err := Run(t.Context(), o); err == nil || !strings.Contains(err.Error(), "must not get test requests") {
		t.Errorf("a path that is not seen: %v", err)
	}
}

// HAProxy connects to such a server at the port that the client used.
func TestAServerWithoutAPortIsReachedAtTheClients(t *testing.T) {
	needBoth(t)
	text := head + "listen web\n bind :8080-8081\n bind [::]:8082\n server a 10.0.0.1\nlisten shifted\n bind :8090\n server a [2001:db8::5]:-90\n"
	sameInBoth(t, text)
}

// HAProxy compares these with path and query. The site's first page must not become the statistics.
func TestTheQueryOfAMonitorAndOfTheStatisticsCounts(t *testing.T) {
	needBoth(t)
	text := head + "listen a\n bind :8080\n stats uri /?stats\n monitor-uri /alive\n server s 10.0.0.1:80\n" +
		"listen b\n bind :8081\n monitor-uri /?alive\n server s 10.0.0.2:80\n"
	sameInBoth(t, text)
}

// -i is for the value. The name of a parameter or a cookie is always compared with case.
func TestParametersAndCookiesAreFoundAsHAProxyFindsThem(t *testing.T) {
	needBoth(t)
	text := head
	for i, condition := range []string{
		"url_param(beta) yes 1", "urlp(beta) -i Yes", "urlp(debug) -m found", "urlp_beg(v) 2.", "urlp_end(file) -i .php", "urlp_sub(q) drop",
		"urlp_reg(id) ^[0-9]+$", "url_param(lang) -m reg -i (de|fr)", "cook(beta) -i yes", "cook_reg(beta) -i ^y.s",
	} {
		text += fmt.Sprintf("listen l%d\n bind :%d\n http-request deny if { %s }\n server s 10.0.0.1:80\n", i, 8080+i, condition)
	}
	if _, requests := sameInBoth(t, text); requests < 45 {
		t.Errorf("only %d requests were compared", requests)
	}
}

// A random file made of lines that the importer supports means the same in both programs.
func TestWhateverIsTakenOverMeansTheSame(t *testing.T) {
	needBoth(t)
	seeds := []int64{1, 2, 4, 5}
	if *seedFlag >= 0 {
		seeds = []int64{*seedFlag}
	} else if *fileFlag > 0 {
		seeds = nil
		for range *fileFlag {
			seeds = append(seeds, rand.Int64())
		}
	}
	for _, seed := range seeds {
		t.Run(strconv.FormatInt(seed, 10), func(t *testing.T) {
			t.Parallel()
			compareRandomFile(t, seed)
		})
	}
}

func compareRandomFile(t *testing.T, seed int64) {
	o := wholeFile(t, rand.New(rand.NewPCG(uint64(seed), 0)))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	got, err := Run(ctx, o)
	if err != nil {
		t.Fatalf("%v\n%s", err, o.TOML)
	}
	var differences strings.Builder
	if err := got.Print(&differences); err != nil {
		t.Fatal(err)
	}
	t.Log(differences.String())
	if len(got.Differences) > 0 || got.Asked < 10 {
		t.Errorf("--- haproxy.cfg\n%s\n--- tandem.toml\n%s", o.Sources[0].Data, o.TOML)
	}
}

// wholeFile makes random files until nothing of one is left out. Some conditions are too complex for a rule,
// and the importer's report says so.
func wholeFile(t *testing.T, rng *rand.Rand) Options {
	t.Helper()
	for range 100 {
		o := Options{Sources: []draft.Source{{Name: "haproxy.cfg", Data: []byte(someFile(rng))}}, Import: draft.Options{ReadFile: os.ReadFile, Hash: cheapHash}, Tandem: os.Getenv(tandemVar)}
		r, err := importer.Import(o.Sources, o.Import)
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(r.Report, func(i report.Item) bool {
			return i.Became == report.Left || strings.Contains(i.Note, "may get their status")
		}) {
			o.TOML = r.TOML
			return o
		}
	}
	t.Fatal("of 100 files none was taken over whole")
	return Options{}
}

// secretHash is that of "secret", by openssl passwd -6.
const secretHash = "$6$abcdefgh$ltjgWl6579NluT/Vi1nwEvcil.G5Nbc4NiXZaNGStk8PSwGfQv72N2CKPPrVACtLtip/cZ/1GM/O6IND4WQhG."

// someFile has a few frontends with random rules.
func someFile(r *rand.Rand) string {
	var b strings.Builder
	b.WriteString(head)
	one := func(all ...string) string { return all[r.IntN(len(all))] }
	condition := func() string {
		return one(
			"{ path_beg "+one("/api", "/img/", "/shop")+" }", "{ path "+one("/health", "/login")+" }", "{ path_end "+one(".php", ".css")+" }",
			"{ hdr(host) -i "+one("a.example", "B.example")+" }", "{ hdr_beg(host) -i "+one("static.", "www.")+" }", "{ method "+one("POST", "DELETE")+" }",
			"{ "+one("hdr", "hdr_beg", "hdr_end", "hdr_sub", "req.fhdr")+"(X-Kind)"+one("", " -i")+" "+one("one", "Two")+" }", "{ hdr_reg(User-Agent) "+one("^curl/.", "bot.*x", "(bot|crawler)$")+" }",
			"{ cook"+one("", "_beg", "_end", "_sub")+"(beta) yes }", "{ req.cook(session) -m found }", "{ var(txn.host) -m str "+one("a.example", "b.example")+" }",
			"{ url_beg "+one("/img", "/log")+" }", "{ hdr_cnt(X-Kind) "+one("gt 0", "eq 1")+" }",
			"{ src "+one("198.18.9.0/24", "10.9.0.0/16")+" }", "!{ path_beg "+one("/open", "/api")+" }",
		)
	}
	b.WriteString("userlist staff\n    group admins\n    user ann insecure-password secret groups admins\n    user bob password " + secretHash + "\n")
	shown := func() string { return one("{ http_auth(staff) }", "{ http_auth_group(staff) admins }") }
	for f := range 4 {
		fmt.Fprintf(&b, "frontend f%d\n    bind :%d\n", f, 8080+f)
		b.WriteString("    http-request set-var(txn.host) req.hdr(host),field(1,:),lower\n")
		for range r.IntN(3) {
			fmt.Fprintf(&b, "    http-request %s if %s\n", one("deny", "deny deny_status 429", "reject", "redirect location /elsewhere", "redirect prefix https://new.example code 301"), condition())
		}
		if r.IntN(4) == 0 {
			fmt.Fprintf(&b, "    http-request auth %s\n", one("unless "+shown(), "if "+condition()+" !"+shown(), "unless "+shown()+" or "+condition()))
		}
		if r.IntN(2) == 0 {
			fmt.Fprintf(&b, "    http-request set-header X-Edge %s\n", one("one", "two"))
		}
		if r.IntN(3) == 0 {
			b.WriteString("    http-request set-header X-Asked %[req.hdr(Host)]\n")
		}
		for range r.IntN(4) {
			cond := condition()
			if r.IntN(3) == 0 {
				cond += one(" ", " or ") + condition()
			}
			fmt.Fprintf(&b, "    use_backend b%d %s %s\n", r.IntN(3), one("if", "unless"), cond)
		}
		if r.IntN(3) == 0 {
			fmt.Fprintf(&b, "    stats uri %s\n%s", one("/numbers", "/"), one("", "    stats auth a:b\n", "    stats auth c:d\n"))
		}
		if r.IntN(4) > 0 {
			fmt.Fprintf(&b, "    default_backend b%d\n", r.IntN(3))
		}
	}
	for i := range 3 {
		fmt.Fprintf(&b, "backend b%d\n", i)
		if r.IntN(2) == 0 {
			fmt.Fprintf(&b, "    http-response set-header X-From b%d\n", i)
		}
		if r.IntN(3) == 0 {
			fmt.Fprintf(&b, "    http-request deny if { path_beg %s }\n", one("/secret", "/api/admin"))
		}
		if r.IntN(4) == 0 {
			fmt.Fprintf(&b, "    http-request auth unless %s\n", shown())
		}
		if r.IntN(2) == 0 {
			fmt.Fprintf(&b, "    http-request %s%s\n", one(
				`replace-path /api(/.*)? /v2\1`, `replace-path ^/(img|shop)/?(.*) /of/\1/\2`, `replace-uri ^/api/(.*) /\1`, "set-path /new%[path]", "set-path /only",
				`set-path "%[path,regsub('(e)/','\1-')]"`, "set-path %[path,regsub(^/img,/pics)]", "set-pathq /new%[pathq]", "set-pathq %[pathq,regsub(^/img,/pics)]",
			), one("", " if "+condition()))
		}
		if r.IntN(5) == 0 {
			b.WriteString("    tcp-request content reject if { src 198.18.9.0/24 }\n")
		}
		at := one(fmt.Sprintf("10.0.%d.1:80 check", i), fmt.Sprintf("10.0.%d.1", i), fmt.Sprintf("/run/s%d.sock", i))
		fmt.Fprintf(&b, "    server s %s\n", at)
	}
	return b.String()
}

func TestEachBackendIsReached(t *testing.T) {
	t.Parallel()
	const front, backends = "frontend f\n bind :8080\n", "\nbackend a.example\n server s 10.0.0.1:80\nbackend b.example\n server s 10.0.0.2:80\n"
	for name, text := range map[string]string{
		"behind a negated condition": front + " use_backend a.example if !{ path /b }\n default_backend b.example" + backends,
		"by the name of the host":    front + " use_backend %[req.hdr(host),lower]" + backends,
		"with a login to MySQL":      "listen db\n mode tcp\n bind :3306\n option mysql-check user probe\n server s 10.0.0.1:3306 check fall 2\n",
		"beside peers with names":    "peers both\n peer one one.example:1024\n server two two.example:1024\nlisten web\n bind :8080\n server s 10.0.0.1:80\n",
	} {
		t.Run(name, func(t *testing.T) {
			needBoth(t)
			sameInBoth(t, head+text)
		})
	}
}
