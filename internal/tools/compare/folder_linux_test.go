package compare

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/internal/tools/importer"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

var folder = flag.String("folder", "", "import and compare each *.cfg in this folder, and count those that are alike")

// TestFolder counts how many files of other people mean the same after their import:
//
//	go test ./internal/tools/compare -run TestFolder -v -folder /ABSOLUTE/PATH
//
// Such files come without their certificates and pages, and some are for an older HAProxy. So files that they name get
// stand-ins, and HAProxy gets old keywords in their present form. Tandem imports the old keywords. A file without
// defaults is read after the files without frontends whose names begin as its own does, up to "--".
func TestFolder(t *testing.T) {
	testenv.OnRequest(t, *folder != "", "-folder names the files")
	needBoth(t)
	names, _ := filepath.Glob(filepath.Join(*folder, "*.cfg"))
	if len(names) == 0 {
		t.Fatalf("%s has no *.cfg", *folder)
	}
	var mu sync.Mutex
	counts := map[string]int{}
	t.Cleanup(func() {
		alike, differ, unknown := counts["alike"]+counts["alike, but a backend was not reached"], counts["differs"], counts["not compared"]
		fmt.Printf("%d files: %d alike (in %d of them a backend was not reached), %d differ, %d could not be compared\n", alike+differ+unknown, alike, alike-counts["alike"], differ, unknown)
	})
	for _, name := range names {
		t.Run(filepath.Base(name), func(t *testing.T) {
			t.Parallel()
			result, why := compareFile(t, name, names)
			mu.Lock()
			defer mu.Unlock()
			counts[result]++
			fmt.Printf("%s: %s\n%s\n", filepath.Base(name), result, why)
		})
	}
}

var (
	hasDefaults = regexp.MustCompile(`(?m)^\s*defaults\b`)
	hasFrontend = regexp.MustCompile(`(?m)^\s*(frontend|listen)\b`)
)

func compareFile(t *testing.T, name string, all []string) (result, why string) {
	dir := t.TempDir()
	o := Options{Import: draft.Options{ReadFile: os.ReadFile, Glob: filepath.Glob, Getenv: os.LookupEnv, Hash: cheapHash}, Tandem: os.Getenv(tandemVar), adapt: modern}
	read := func(name string) draft.Source {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return draft.Source{Name: filepath.Join(dir, filepath.Base(name)), Data: withStandIns(t, dir, data)}
	}
	own := read(name)
	if project, _, is := strings.Cut(filepath.Base(name), "--"); is && !hasDefaults.Match(own.Data) {
		for _, other := range all {
			if strings.HasPrefix(filepath.Base(other), project+"--") && other != name {
				if s := read(other); !hasFrontend.Match(s.Data) {
					o.Sources = append(o.Sources, s)
				}
			}
		}
	}
	o.Sources = append(o.Sources, own)
	became, err := importer.Import(o.Sources, o.Import)
	if err != nil {
		return "differs", err.Error()
	}
	o.TOML = became.TOML
	r, err := Run(t.Context(), o)
	if err != nil && strings.HasPrefix(err.Error(), "Tandem") {
		return "differs", err.Error()
	} else if err != nil {
		return "not compared", err.Error()
	}
	var text strings.Builder
	r.Print(&text)
	switch {
	case len(r.Differences) > 0:
		for _, i := range became.Report {
			if i.Became == report.Left {
				fmt.Fprintf(&text, "left: %s: %s\n", i.Text, i.Note)
			}
		}
		return "differs", text.String()
	case len(r.Unreached) > 0:
		return "alike, but a backend was not reached", text.String()
	}
	return "alike", text.String()
}

// namedFile matches a word that names a file, after the keyword that says what is in it.
var namedFile = regexp.MustCompile(`(?m)^([^#\n]*?\s(crt|crt-list|ca-file|errorfile\s+([0-9]+)|lua-load|-f)\s+)("?[^\s@]\S*)`)

// withStandIns replaces the files that a text names by made-up ones in dir.
func withStandIns(t *testing.T, dir string, text []byte) []byte {
	certificate := standInCertificate(t, dir)
	for done := false; !done; { // a line may name several
		done = true
		text = namedFile.ReplaceAllFunc(text, func(line []byte) []byte {
			m := namedFile.FindSubmatch(line)
			name := certificate
			if content, other := map[string]string{"crt-list": certificate + "\n", "lua-load": "", "-f": ""}[string(m[2])]; other {
				name = writeFile(t, dir, string(m[2]), content)
			} else if status := string(m[3]); status != "" {
				name = writeFile(t, dir, status+".http", "HTTP/1.0 "+status+" Sorry\r\nCache-Control: no-cache\r\nConnection: close\r\nContent-Type: text/html\r\n\r\n<p>Sorry.</p>\n")
			}
			done = false
			at := bytes.LastIndex(m[1], m[2]) // a zero marks the keyword as done
			return slices.Concat(m[1][:at], []byte{0}, m[1][at:], []byte(name))
		})
	}
	return bytes.ReplaceAll(text, []byte{0}, nil)
}

func writeFile(t *testing.T, dir, name, content string) string {
	t.Helper()
	name = filepath.Join(dir, name)
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// standInCertificate writes a certificate with its key. It also serves as an authority.
func standInCertificate(t *testing.T, dir string) string {
	t.Helper()
	c, err := certify(nil, []string{"site.example"})
	if err != nil {
		t.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(c.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	return writeFile(t, dir, "site.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Leaf.Raw}))+string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
}

// oldKeywords are lines that HAProxy no longer reads, with the form that its messages recommend.
var oldKeywords = [][2]string{
	{`contimeout`, "timeout connect"},
	{`clitimeout`, "timeout client"},
	{`srvtimeout`, "timeout server"},
	{`nbproc.*`, ""},
	{`(listen|frontend)[ \t]+(\S+)[ \t]+(\S*:[0-9]+)`, "$1 $2\n bind $3"},
	{`reqadd[ \t]+([\w-]+):\\ `, "http-request add-header $1 "},
	{`rspadd[ \t]+([\w-]+):\\ `, "http-response add-header $1 "},
	{`re?(q|sp)i?del[ \t]+\^?([\w-]+)\S*`, "http-re$1 del-header $2"},
}

var serverName = regexp.MustCompile(`(?m)^[ \t]*(server[ \t]+\S+|backend|listen)`)

func modern(text []byte) []byte {
	for _, pair := range oldKeywords {
		text = regexp.MustCompile(`(?m)^[ \t]*`+pair[0]).ReplaceAll(text, []byte(" "+pair[1]))
	}
	seen := map[string]bool{}
	text = serverName.ReplaceAllFunc(text, func(begin []byte) []byte { // servers once could share a name
		if !bytes.Contains(begin, []byte("server")) {
			clear(seen)
			return begin
		}
		name := string(begin)
		for seen[name] {
			name += "_"
		}
		seen[name] = true
		return []byte(name)
	})
	return []byte(strings.NewReplacer("http-req del", "http-request del", "http-resp del", "http-response del").Replace(string(text)))
}
