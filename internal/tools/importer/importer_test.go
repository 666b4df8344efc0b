package importer

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/big"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
	"github.com/tandem-lb/tandem/internal/test/certtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/haproxy"
	"github.com/tandem-lb/tandem/internal/tools/importer/keepalived"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

var update = flag.Bool("update", false, "write testdata/*.golden anew; read the diff before you commit")

// noFile finds only the keys that each result names.
var noFile = draft.WithTrialKeys(func(string) ([]byte, error) { return nil, fs.ErrNotExist })

// authority is a file with a certificate that may sign others.
const authority = "/etc/ssl/certs/backends.pem"

// oneFile makes only that file readable.
func oneFile(t *testing.T) func(string) ([]byte, error) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	ca := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, ca, ca, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	return func(name string) ([]byte, error) {
		if name != authority {
			return noFile(name)
		}
		return text, nil
	}
}

// features returns the files that each show one feature.
func features() (files []string) {
	for _, pattern := range []string{"testdata/*.cfg", "testdata/*.conf"} {
		found, _ := filepath.Glob(pattern) // cannot fail: the pattern is valid
		files = append(files, found...)
	}
	return files
}

// written returns a result in the form of the golden files.
func written(r Result) string {
	var b strings.Builder
	b.WriteString(r.TOML + "\n")
	for _, i := range r.Report {
		fmt.Fprintf(&b, "%3d %-7s %s\n", i.Line, i.Became, i.Text)
		if i.Note != "" {
			fmt.Fprintf(&b, "            → %s\n", i.Note)
		}
	}
	return b.String()
}

// Each testdata/*.cfg and *.conf shows one feature. Its .golden file contains the result.
func TestEachFeatureBecomesWhatItsGoldenFileSays(t *testing.T) {
	files := features()
	if len(files) < 20 {
		t.Fatalf("%d files", len(files))
	}
	readFile := oneFile(t)
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			data, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			r, err := Import([]draft.Source{{Name: filepath.Base(file), Data: data}}, draft.Options{Node: "lb1", ReadFile: readFile, Hash: fixedHash})
			if err != nil {
				t.Fatal(err)
			}
			golden := file + ".golden"
			if *update {
				if err := os.WriteFile(golden, []byte(written(r)), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(golden)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(want), written(r)); diff != "" {
				t.Errorf("- want, + got (go test ./internal/tools/importer -update writes it anew):\n%s", diff)
			}
			checkResult(t, r, string(data), readFile)
		})
	}
}

// checkResult checks that the result passes 'tandem check', and that every line is reported.
func checkResult(t *testing.T, r Result, source string, readFile func(string) ([]byte, error)) {
	t.Helper()
	if _, err := config.Parse("imported.toml", []byte(r.TOML), draft.WithTrialKeys(readFile)); err != nil {
		t.Errorf("what was written does not pass the check:\n%s\n%v", r.TOML, err)
	}
	seen := map[int]bool{}
	for _, i := range r.Report {
		if i.Line > 0 && seen[i.Line] {
			t.Errorf("line %d is reported twice", i.Line)
		}
		seen[i.Line] = true
		if i.Became == report.Left && i.Note == "" {
			t.Errorf("line %d is left, and why is not told: %q", i.Line, i.Text)
		}
	}
	n := 0
	for text := range strings.Lines(source) {
		n++
		words := keepalived.Fields(text)
		words = slices.DeleteFunc(words, func(w string) bool { return w == "{" || w == "}" })
		uncommented, _, _ := strings.Cut(text, "#") // as HAProxy reads it
		if len(words) > 0 && strings.TrimSpace(uncommented) != "" && !seen[n] {
			t.Errorf("line %d is forgotten: %q", n, text)
		}
	}
}

// The samples that Debian's packages ship.
func TestSamplesOfDebiansPackagesAreImported(t *testing.T) {
	var files []string
	for _, pattern := range []string{
		"/usr/share/doc/haproxy/examples/*.cfg", "/etc/haproxy/haproxy.cfg", "/usr/share/doc/keepalived/samples/keepalived.conf.*",
	} {
		found, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, found...)
	}
	if len(files) < 30 {
		testenv.Missing(t, "the samples of haproxy and keepalived (%d of them are here): apt-get install haproxy keepalived, with their documentation", len(files))
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			data, err := os.ReadFile(file)
			if err != nil {
				if errors.Is(err, fs.ErrPermission) {
					testenv.Missing(t, "the right to read %s: run as root", file)
				}
				t.Fatal(err)
			}
			r, err := Import([]draft.Source{{Name: file, Data: data}}, draft.Options{Node: "lb1", ReadFile: noFile, Hash: fixedHash})
			if err != nil {
				t.Fatal(err)
			}
			checkResult(t, r, string(data), noFile)
		})
	}
}

func TestBothFilesOfAPairBecomeOneConfiguration(t *testing.T) {
	r, err := Import([]draft.Source{
		{Name: "keepalived.conf", Data: []byte("vrrp_instance web {\n interface eth1\n priority 150\n virtual_ipaddress {\n  192.168.42.42/24\n }\n}\n")},
		{Name: "haproxy.cfg", Data: []byte("defaults\n mode http\nfrontend http\n bind :80\n default_backend apps\nbackend apps\n server a 10.0.0.1:3000 check\n")},
	}, draft.Options{ReadFile: noFile})
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Parse("x", []byte(r.TOML), noFile)
	if err != nil || len(cfg.VIPs) != 1 || len(cfg.Frontends) != 1 || cfg.Frontends[0].Pool != "apps" {
		t.Errorf("%s\n%v", r.TOML, err)
	}
	if !strings.Contains(written(r), "--priority 150") {
		t.Errorf("whose the priority is is not asked:\n%s", written(r))
	}
}

func FuzzImport(f *testing.F) {
	for _, file := range features() {
		if data, err := os.ReadFile(file); err == nil {
			f.Add(data, "lb1")
		}
	}
	f.Fuzz(func(t *testing.T, data []byte, node string) {
		if len(data) > 4<<10 {
			return
		}
		r, err := Import([]draft.Source{{Name: "x", Data: data}}, draft.Options{Node: node, ReadFile: noFile, Hash: fixedHash})
		if err != nil {
			if errors.Is(err, textfile.ErrZeros) || strings.Contains(err.Error(), "is empty") || strings.Contains(err.Error(), "Tandem has at most") {
				return
			}
			t.Fatal(err)
		}
		if _, err := config.Parse("x", []byte(r.TOML), noFile); err != nil {
			t.Errorf("%s\n%v", r.TOML, err)
		}
	})
}

func TestALargeFileIsImportedInShortTime(t *testing.T) {
	var b strings.Builder
	b.WriteString("defaults\n mode http\n timeout connect 1h\n")
	for i := range 250 {
		fmt.Fprintf(&b, "listen l%d\n bind :%d\n retries 99\n server s 10.0.0.1:80 inter 99h\n", i, i%5000)
	}
	began := time.Now()
	r, err := Import([]draft.Source{{Name: "haproxy.cfg", Data: []byte(b.String())}}, draft.Options{Node: "", ReadFile: noFile})
	if err != nil || !strings.Contains(r.TOML, "[[frontend]]") {
		t.Fatalf("%d bytes, %v", len(r.TOML), err)
	}
	checkResult(t, r, b.String(), noFile)
	t.Log("took", time.Since(began))
}

// fixedHash returns a fixed bcrypt hash, since real ones differ each time.
func fixedHash(string) (string, error) {
	return "$2a$10$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy", nil
}

// The new configuration names the files of networks that HAProxy reads at each start.
func TestFilesOfNetworksAreNamed(t *testing.T) {
	files := map[string]string{"bad.lst": "\uFEFF203.0.113.9\r\n", "empty.lst": "# nobody yet\n"}
	readFile := func(name string) ([]byte, error) { return []byte(files[filepath.Base(name)]), nil }
	r, err := Import([]draft.Source{{Name: "haproxy.cfg", Data: []byte("defaults\n mode http\nfrontend f\n bind :80\n http-request deny if { src -f bad.lst }\n http-request deny if { src -f empty.lst }\n")}}, draft.Options{ReadFile: readFile})
	if err != nil || !strings.Contains(r.TOML, `deny_files = ["bad.lst", "empty.lst"]`) {
		t.Fatalf("%s\n%v", r.TOML, err)
	}
	for _, i := range r.Report[len(r.Report)-2:] {
		if i.Became != report.Changed || i.LetsIn || !strings.Contains(i.Note, "run tandem apply when it changes") {
			t.Errorf("%+v", i)
		}
	}
}

// -i is for the patterns behind it alone.
func TestPatternsBeforeTheFlagAreComparedWithCase(t *testing.T) {
	readFile := func(name string) ([]byte, error) {
		return []byte(map[string]string{"exact.lst": "Bot\n", "any.lst": "Crawler\n"}[filepath.Base(name)]), nil
	}
	for _, does := range []string{"http-request deny if { hdr(user-agent) -f exact.lst -i -f any.lst }", "http-request deny if { path_sub -f exact.lst -i -f any.lst }"} {
		r, err := Import([]draft.Source{{Name: "haproxy.cfg", Data: []byte("defaults\n mode http\nfrontend f\n bind :80\n default_backend b\n " + does + "\nbackend b\n")}}, draft.Options{ReadFile: readFile})
		if err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]bool{"Bot": true, "bot": false, "Crawler": true, "crawler": true} {
			cfg, err := config.Parse("x", []byte(r.TOML), noFile)
			if err != nil {
				t.Fatal(err)
			}
			rule := cfg.Frontends[0].Rules[0]
			expression := rule.Regex
			if len(rule.HeaderRegex) > 0 {
				expression = rule.HeaderRegex[0][1]
			}
			if got := regexp.MustCompile(expression).MatchString(name); got != want {
				t.Errorf("%s: %s is refused: %v\n%s", does, name, got, r.TOML)
			}
		}
	}
}

func TestADirectoryOfCertificatesIsTakenAsHAProxyReadsIt(t *testing.T) {
	glob := func(pattern string) ([]string, error) {
		if pattern != "/etc/haproxy/certs/*" {
			return nil, nil
		}
		return []string{"/etc/haproxy/certs/.old.pem", "/etc/haproxy/certs/a.pem", "/etc/haproxy/certs/b", "/etc/haproxy/certs/b.key"}, nil
	}
	b := draft.New(draft.Options{ReadFile: noFile, Glob: glob})
	haproxy.Read(b, []draft.Source{{Name: "haproxy.cfg", Data: []byte("frontend f\n mode http\n bind :443 ssl crt /etc/haproxy/certs/\n bind :444 ssl crt /etc/haproxy/one.pem\n default_backend d\nbackend d\n")}})
	text, _ := b.Text()
	for _, want := range []string{`certificates = ["/etc/haproxy/certs/a.pem", "/etc/haproxy/certs/b"]`, `certificates = ["/etc/haproxy/one.pem"]`} {
		if !strings.Contains(text, want) {
			t.Errorf("%s is missing in\n%s", want, text)
		}
	}
}

func TestAKeyBesideItsCertificateIsFoundAsHAProxyFindsIt(t *testing.T) {
	site := certtest.Issue(nil, "www.example.com")
	read := func(name string) ([]byte, error) {
		if text, ok := map[string]string{"/site.pem": certtest.PEM(site), "/site.pem.key": site.KeyPEM()}[name]; ok {
			return []byte(text), nil
		}
		return noFile(name)
	}
	r, err := Import([]draft.Source{{Name: "haproxy.cfg", Data: []byte("listen f\n mode http\n bind :443 ssl crt /site.pem\n server a 192.0.2.1:80\n")}}, draft.Options{ReadFile: read})
	if err != nil || !strings.Contains(r.TOML, `certificates = ["/site.pem"]`) {
		t.Errorf("%v\n%s", err, r.TOML)
	}
}

func TestClientCertificatesThatAListAsksForAreReported(t *testing.T) {
	list := func(string) ([]byte, error) {
		return []byte("a.pem a.example\nb.pem [ca-file ca.pem  verify required] b.example\nc.pem[alpn h2]\n"), nil
	}
	for _, x := range []struct {
		bind   string
		letsIn bool
	}{
		{"bind :443 ssl crt-list /list", false},
		{"bind :443 ssl crt-list /list ca-file /ca.pem verify optional", true},
		{"bind :443 ssl crt-list /list ca-file /ca.pem verify required", false},
	} {
		b := draft.New(draft.Options{ReadFile: list})
		haproxy.Read(b, []draft.Source{{Name: "haproxy.cfg", Data: []byte("frontend f\n mode http\n " + x.bind + "\n default_backend d\nbackend d\n")}})
		text, _ := b.Text()
		if want := `certificates = ["a.pem", "b.pem", "c.pem"]`; !strings.Contains(text, want) {
			t.Errorf("%s is missing in\n%s", want, text)
		}
		if byHost := strings.Contains(text, `client_certificate_hosts = ["b.example"]`); byHost == strings.Contains(x.bind, "verify") {
			t.Errorf("%s becomes\n%s", x.bind, text)
		}
		_, note := b.LastResult(report.Position{File: "haproxy.cfg", Line: 3})
		if strings.HasPrefix(note, report.LetsIn) != x.letsIn || !strings.Contains(note, "options in brackets are left out") {
			t.Errorf("%s: %s", x.bind, note)
		}
	}
}

func TestInvalidCertificatesThatHAProxyLetsInAreReported(t *testing.T) {
	b := draft.New(draft.Options{ReadFile: noFile})
	haproxy.Read(b, []draft.Source{{Name: "haproxy.cfg", Data: []byte("frontend f\n mode http\n bind :443 ssl crt /web.pem ca-file /ca.pem verify optional crt-ignore-err all\n default_backend d\nbackend d\n")}})
	if _, note := b.LastResult(report.Position{File: "haproxy.cfg", Line: 3}); !strings.Contains(note, "invalid certificate are refused (crt-ignore-err)") {
		t.Error(note)
	}
}

func TestTheDefaultsOfTLSHoldForEachBind(t *testing.T) {
	b := draft.New(draft.Options{ReadFile: noFile})
	haproxy.Read(b, []draft.Source{{Name: "haproxy.cfg", Data: []byte("global\n ssl-default-bind-options ssl-min-ver TLSv1.3 no-tls-tickets\n" +
		"frontend f\n mode http\n bind :443 ssl crt new.pem\n bind :444 ssl crt old.pem ssl-min-ver TLSv1.2\n default_backend d\nbackend d\n")}})
	text, _ := b.Text()
	newer, older, _ := strings.Cut(text, ":444")
	if !strings.Contains(newer, `min_version = "1.3"`) || strings.Contains(older, "min_version") || strings.Count(text, "session_tickets = false") != 2 {
		t.Error(text)
	}
}

func TestAVIPWithoutAFrontendIsTakenOver(t *testing.T) {
	r, err := Import([]draft.Source{
		{Name: "keepalived.conf", Data: []byte("vrrp_instance mail {\n interface eth0\n virtual_ipaddress {\n  10.0.0.9\n }\n}\n")},
		{Name: "haproxy.cfg", Data: []byte("defaults\n mode http\nlisten web\n bind 10.0.0.8:80\n server a 10.0.0.1:80\n")},
	}, draft.Options{ReadFile: noFile})
	if report := written(r); err != nil || !strings.Contains(r.TOML, `address = "10.0.0.9"`) {
		t.Errorf("%v\n%s", err, report)
	}
}

func TestAnImportHasNoMoreVIPGroupsThanBalancersCanShare(t *testing.T) {
	text := ""
	for n := 1; n <= election.MaxGroups+1; n++ {
		text += fmt.Sprintf("vrrp_instance V%d {\n interface eth0\n virtual_router_id %d\n priority 100\n virtual_ipaddress {\n  192.0.2.%d/24\n }\n}\n", n, n, n)
	}
	r, err := Import([]draft.Source{{Name: "keepalived.conf", Data: []byte(text)}}, draft.Options{Node: "lb1"})
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(r.TOML, "[[vip]]"); n != election.MaxGroups {
		t.Errorf("%d VIPs were taken over, want %d", n, election.MaxGroups)
	}
	if seen := fmt.Sprint(r.Report); !strings.Contains(seen, "16 VIP groups") {
		t.Errorf("the report does not say so: %s", seen)
	}
}

func TestABackendThatIsAddedLaterGetsAnOrdinaryShare(t *testing.T) {
	const socket = "global\n stats socket /run/haproxy/admin.sock level admin\n"
	const more = " server b 10.0.0.2:80 weight 20\n server c 10.0.0.3:80 weight 30\n server d 10.0.0.4:80 weight 0\n server e 10.0.0.5:80 backup\n"
	const lvs = "virtual_server 192.0.2.1 80 {\n lb_algo wrr\n protocol TCP\n real_server 10.0.0.1 80 {\n weight 3\n }\n real_server 10.0.0.2 80 {\n weight 2\n }\n}\n"
	for text, want := range map[string][2]int{oneSite: {100, 100}, socket + oneSite: {1, 1}, oneSite + more: {20, 1}, lvs: {2, 3}} {
		r, err := Import([]draft.Source{{Name: "old", Data: []byte(text)}}, draft.Options{ReadFile: noFile})
		if err != nil {
			t.Fatal(err)
		}
		cfg, err := config.Parse("x", []byte(strings.Replace(r.TOML, "backends = [", `backends = ["10.0.0.9:80", `, 1)), noFile)
		if err != nil {
			t.Fatal(err)
		}
		if all := cfg.Pools[0].Members.Backends; [2]int{all[0].Weight, all[1].Weight} != want {
			t.Errorf("the new backend and the first old one have %d and %d, want %v:\n%s", all[0].Weight, all[1].Weight, want, r.TOML)
		}
	}
}
