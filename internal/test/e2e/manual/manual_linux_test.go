package manual

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/acmetest"
	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// Each file in testdata runs blocks of the manual on a site of its own, and checks their effects. It is a session and
// then the files that it needs, beside those of common.txtar. In both, «page: words» stands for the first block of that page
// with these words, and ‹page: words› for only that line. The lines of a session are:
//
//	host$ command    runs once, and must succeed; if lines of output follow, it is repeated until it shows them
//	host& command    runs in the background
//	host! words      cuts the power of the host
//	# needs: …       root, or a program and its package
//	# tier: short    puts the session into the short tier
//	# comment
//
// web1 and web2 serve [echo] on the ports 3000, 5432 and 15432. All hosts share one folder, which stands for /etc/tandem and the like.
func TestTheExamplesOfTheManual(t *testing.T) {
	t.Parallel()
	testenv.Watch(t, "../../../../deploy")
	for name, text := range manualSessions(t, func(doctest.Block) {}) {
		t.Run(name, func(t *testing.T) {
			if strings.Contains(text, "# tier: short\n") {
				rig.Tagged(t, rig.Short)
			}
			requireForSession(t, text)
			e := newExample(t)
			if strings.Contains(text, "$ACME") {
				text = strings.NewReplacer("$ACME_DIR", e.Authority(), "$ACME_URL", fmt.Sprintf("https://%s:14000%s", rig.AuthorityAddr, acmetest.DirectoryPath)).Replace(text)
			}
			session := txtar.Parse([]byte(systemFolders.ReplaceAllLiteralString(text, e.home+"/")))
			e.unpack(session.Files)
			e.follow(string(session.Comment))
		})
	}
}

func requireForSession(t *testing.T, session string) {
	for _, m := range regexp.MustCompile(`(?m)^# needs: (.*)`).FindAllStringSubmatch(session, -1) {
		switch program, pkg, _ := strings.Cut(m[1], " "); m[1] {
		case "root":
			testenv.NeedRoot(t, "a server that changes its user")
		default:
			rig.RequireProgram(t, program, pkg)
		}
	}
}

// notRunHere has the pages, or pages and headings, whose configuration no session runs, with the reason.
var notRunHere = map[string]string{
	"reference/configuration": "single keys", "reference/agent": "single keys", "start/migrate": "it has a test of its own",
	"traffic/databases: Keep sessions when a balancer fails": "its recipe runs with real servers",
	"failover/networks: Set it up":                           "it needs a cloud; the script has tests of its own",
	"operate/monitor: Get a message when something breaks":   "it has a test of its own",
	"traffic/tls: Use another authority":                     "it needs an account at an authority",
}

func TestEveryConfigurationInTheManualIsRun(t *testing.T) {
	run := map[string]bool{}
	manualSessions(t, func(b doctest.Block) { run[b.At(0)] = true })
	files, _ := filepath.Glob("../../../../docs/*/*.md")
	for _, file := range files {
		page := strings.TrimSuffix(strings.TrimPrefix(file, "../../../../docs/"), ".md")
		if strings.HasPrefix(page, "recipes/") { // they have tests of their own
			continue
		}
		for _, b := range rig.BlocksOf(t, page) {
			if b.TOML() && !run[b.At(0)] && notRunHere[page]+notRunHere[page+": "+b.Under] == "" {
				t.Errorf("%s: no session in testdata runs this block", b.At(0))
			}
		}
	}
	t.Logf("the sessions take %d blocks from the manual", len(run))
}

var (
	quotation     = regexp.MustCompile(`([«‹])([\w/-]+): (.+?)[»›]`)
	sessionPrompt = regexp.MustCompile(`^(lb\d|web\d|client)([$&!]) (.*)`)
	systemFolders = regexp.MustCompile(`/etc/(tandem|haproxy|letsencrypt)/|/usr/local/bin/|/var/log/tandem/`)
)

// manualSessions returns the sessions by name, with the manual's text in them. It calls quoted for each block that they take.
func manualSessions(t *testing.T, quoted func(doctest.Block)) map[string]string {
	t.Helper()
	files, _ := filepath.Glob("testdata/*.txtar")
	sessions := map[string]string{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		sessions[strings.TrimSuffix(filepath.Base(file), ".txtar")] = quotation.ReplaceAllStringFunc(string(text), func(q string) string {
			m := quotation.FindStringSubmatch(q)
			for _, b := range rig.BlocksOf(t, m[2]) {
				texts := b.Lines
				if m[1] == "«" {
					texts = []string{b.Text()}
				}
				for _, text := range texts {
					if strings.Contains(strings.Join(strings.Fields(text), " "), m[3]) {
						quoted(b)
						return text
					}
				}
			}
			t.Fatalf("%s: the manual has no %s", file, q)
			return ""
		})
	}
	common := sessions["common"]
	delete(sessions, "common")
	for name := range sessions {
		sessions[name] += common
	}
	return sessions
}

// An example is the site of one session.
type example struct{ *reader }

func newExample(t *testing.T) example {
	e := example{&reader{Site: rig.NewSiteOn(t, lab.Config{Segments: []string{"lan", "inside"}}), home: t.TempDir()}}
	for name, pkg := range map[string]string{"curl": "curl", "openssl": "openssl", "python3": "python3", "haproxy": "haproxy", "dnsmasq": "dnsmasq-base", "bird": "bird2", "pgrep": "procps"} {
		rig.RequireProgram(t, name, pkg)
	}
	e.Must(os.Chmod(filepath.Dir(e.home), 0o711)) // hooks run as another user
	e.Must(os.Chmod(e.home, 0o755))
	e.Must(os.Symlink(e.Exe("lb1"), filepath.Join(e.home, "tandem")))
	for _, host := range []string{"web1", "web2"} {
		for _, port := range []uint16{3000, 5432, 15432} {
			e.serveHTTP(host, port, e.echo(host))
		}
	}
	for _, host := range []string{"lb1", "lb2", "web1"} {
		e.Must(e.Hosts[host].Attach("inside", netip.MustParsePrefix(fmt.Sprintf("10.1.0.%d/16", rig.Numbers[host]))))
	}
	return e
}

// echo responds with its host, the request's target, the client's address and the request's headers. The query sets headers
// of the response. The status is 500 while the file HOST.broken exists, and /hang never responds.
func (e example) echo(host string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		for name, values := range r.URL.Query() {
			w.Header().Set(name, values[0])
		}
		if r.URL.Path == "/hang" {
			<-r.Context().Done()
		}
		if _, err := os.Stat(filepath.Join(e.home, host+".broken")); err == nil {
			w.WriteHeader(http.StatusInternalServerError)
		}
		fmt.Fprintf(w, "%s\nGET %s\nfrom %s\n", host, r.RequestURI, r.RemoteAddr)
		_ = r.Header.Write(w)
	}
}

func (e example) unpack(files []txtar.File) {
	for _, f := range files {
		mode := os.FileMode(0o600)
		if strings.HasPrefix(string(f.Data), "#!") {
			mode = 0o755
		}
		e.Must(os.WriteFile(filepath.Join(e.home, f.Name), f.Data, mode))
	}
}

func (e example) follow(session string) {
	lines := slices.DeleteFunc(strings.Split(session, "\n"), func(l string) bool { return l == "" || l[0] == '#' })
	for len(lines) > 0 {
		end := 1
		for end < len(lines) && !sessionPrompt.MatchString(lines[end]) {
			end++
		}
		m, want := sessionPrompt.FindStringSubmatch(lines[0]), lines[1:end]
		lines = lines[end:]
		if m[2] == "!" {
			e.Power(m[1], false)
			continue
		}
		if m[2] == "&" {
			e.Logs[m[0]] = new(testsite.Tail)
			e.shell(m[1], m[3], e.Logs[m[0]])
			continue
		}
		e.Until(fmt.Sprintf("%s shows %q", m[0], want), func() (bool, string) {
			var out strings.Builder
			if err := e.shell(m[1], m[3], &out).Wait(); err != nil && len(want) == 0 {
				e.T.Fatalf("%s: %v\n%s", m[0], err, &out)
			}
			return doctest.Shows(out.String(), want...), out.String()
		})
	}
}

func (e example) shell(host, line string, out io.Writer) *lab.Process {
	repository, err := filepath.Abs("../../../..")
	e.Must(err)
	p, err := e.Hosts[host].Start(lab.Command{
		Path: "/bin/sh", Args: []string{"-ec", ". ./functions; " + line}, Dir: e.home, Stdout: out, Stderr: out,
		Env: []string{"PATH=" + e.home + ":" + os.Getenv("PATH") + ":/usr/sbin:/sbin", "HOME=" + e.home, "VIP=" + rig.VIP.String(), "REPOSITORY=" + repository},
	})
	e.Must(err)
	return p
}
