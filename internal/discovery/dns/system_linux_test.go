package dns

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// ownSystem runs the test again in a process with a network of its own, which has that resolv.conf. It reports whether
// the caller is that process.
func ownSystem(t *testing.T, resolvConf string) bool {
	t.Helper()
	const inside = "TANDEM_TEST_OWN_SYSTEM"
	if os.Getenv(inside) == "" {
		testenv.NeedRoot(t, "replacing the resolver's files")
		if _, err := exec.LookPath("ip"); err != nil {
			testenv.Missing(t, "the program ip is missing: install iproute2")
		}
		t.Parallel()
		self := exec.Command(os.Args[0], "-test.run=^"+strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^")+"$")
		self.Env = append(os.Environ(), inside+"=1")
		self.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET}
		if out, err := self.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return false
	}
	if out, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	etc := t.TempDir()
	for name, text := range map[string]string{
		"resolv.conf": resolvConf, "nsswitch.conf": "hosts: files dns\n", "hosts": "10.0.3.1 Near near.test # here\nnonsense near\n",
	} {
		if err := os.WriteFile(filepath.Join(etc, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := syscall.Mount(etc, "/etc", "", syscall.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	return true
}

// failing makes a server fail for the names that fails selects.
func failing(fails func(name string) bool, other dns.HandlerFunc) dns.HandlerFunc {
	return func(w dns.ResponseWriter, q *dns.Msg) {
		if fails(q.Question[0].Name) {
			w.WriteMsg(new(dns.Msg).SetRcode(q, dns.RcodeServerFailure))
			return
		}
		other(w, q)
	}
}

// libc returns the addresses that getent finds, in the form of outcome.
func libc(name string) string {
	out, _ := exec.Command("getent", "ahosts", name).Output() // it fails if there are none
	var addrs []string
	for line := range strings.Lines(string(out)) {
		addrs = append(addrs, strings.Fields(line)[0])
	}
	slices.Sort(addrs)
	return strings.Join(slices.Compact(addrs), " ")
}

func TestNamesResolveAsWithLibc(t *testing.T) {
	const first = "nameserver 127.0.0.53\n"
	for why, tc := range map[string]struct {
		resolvConf string
		want       map[string]string
	}{
		"the root as search domain": {first + "options edns0 trust-ad\nsearch .\n", map[string]string{
			"app": "10.0.0.1", "gone": "none", "gone.test": "none", "app.a.test": "10.0.0.2", "near": "10.0.3.1", "NEAR.test": "10.0.3.1",
		}},
		"search domains":        {first + "search b.test . a.test.\n", map[string]string{"db": "10.0.0.4", "db.": "none", "app.": "10.0.0.1"}},
		"a domain":              {first + "domain a.test\n", map[string]string{"app": "10.0.0.2", "app.b": "10.0.0.5"}},
		"ndots":                 {first + "search a.test\noptions ndots:5\n", map[string]string{"app.b": "10.0.0.6"}},
		"a domain that fails":   {first + "search broken.test a.test\n", map[string]string{"app": "10.0.0.2", "gone": "failure"}},
		"a closed first server": {"nameserver 127.0.0.54\n" + first, map[string]string{"app": "10.0.0.1", "gone": "none"}},
		"no server":             {"", map[string]string{"local.test": "10.0.0.7"}},
		"only TCP":              {"nameserver 127.0.0.55\noptions use-vc\n", map[string]string{"app": "10.0.0.8"}},
	} {
		t.Run(why, func(t *testing.T) {
			if !ownSystem(t, tc.resolvConf) {
				return
			}
			serverAt(t, "127.0.0.53:53", failing(func(name string) bool { return strings.HasSuffix(name, ".broken.test.") }, zone(
				"app. A 10.0.0.1", "app.a.test. A 10.0.0.2", "db.a.test. A 10.0.0.3", "db.b.test. A 10.0.0.4",
				"app.b. A 10.0.0.5", "app.b.a.test. A 10.0.0.6")))
			serverAt(t, "127.0.0.1:53", zone("local.test. A 10.0.0.7"))
			serverAt(t, "127.0.0.55:53", func(w dns.ResponseWriter, q *dns.Msg) {
				if w.LocalAddr().Network() == "tcp" {
					w.WriteMsg(from(q, "app. A 10.0.0.8"))
				}
			})
			for name, want := range tc.want {
				if got := outcome(Resolver{}.once(t.Context(), name)); got != want {
					t.Errorf("%s: %s, want %s", name, got, want)
				}
				if want == "none" || want == "failure" {
					want = ""
				}
				if got := libc(name); got != want {
					t.Errorf("%s: libc finds %q, want %q", name, got, want)
				}
			}
		})
	}
}

// libc would give up, but a pool without backends serves nobody.
func TestAnAnswerCountsThoughItComesAfterTheSystemsTimeout(t *testing.T) {
	if !ownSystem(t, "nameserver 127.0.0.53\noptions timeout:1\n") {
		return
	}
	serverAt(t, "127.0.0.53:53", func(w dns.ResponseWriter, q *dns.Msg) {
		time.Sleep(1300 * time.Millisecond) // the slowness under test
		w.WriteMsg(from(q, "app.test. A 10.0.0.1"))
	})
	if got := outcome(Resolver{}.once(t.Context(), "app.test")); got != "10.0.0.1" {
		t.Error(got)
	}
}

func TestOwnServersAndSRVTargetsGetNoSearchDomain(t *testing.T) {
	if !ownSystem(t, "nameserver 127.0.0.53\nsearch a.test\n") {
		return
	}
	serverAt(t, "127.0.0.53:53", zone("_http._tcp.app.test. SRV 1 1 80 app.", "_http._tcp.app.test. SRV 1 1 80 near.",
		"app. A 10.0.0.1", "app.a.test. A 10.0.0.2"))
	if got := outcome(Resolver{}.once(t.Context(), "_http._tcp.app.test")); got != "10.0.0.1 10.0.3.1" {
		t.Errorf("SRV targets: %s", got)
	}
	own := Resolver{Servers: []string{server(t, zone("app. A 10.0.1.1", "app.a.test. A 10.0.1.2", "db.a.test. A 10.0.1.3"))}}
	for name, want := range map[string]string{"app": "10.0.1.1", "db": "none", "near": "10.0.3.1"} {
		if got := outcome(own.once(t.Context(), name)); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}

// systemd-resolved fails for each name of one label, which the search asks for last.
func TestAWatchFollowsTheDomainThatHadItsName(t *testing.T) {
	if !ownSystem(t, "nameserver 127.0.0.53\nsearch a.test b.test\n") {
		return
	}
	var now atomic.Pointer[dns.HandlerFunc]
	serverAt(t, "127.0.0.53:53", failing(func(name string) bool { return name == "app." }, func(w dns.ResponseWriter, q *dns.Msg) { (*now.Load())(w, q) }))
	both := zone("app.a.test. A 10.0.0.1", "app.b.test. A 10.0.0.2")
	known := ""
	for _, step := range []struct {
		why    string
		server dns.HandlerFunc
		want   string
	}{
		{"at first", both, "10.0.0.1"},
		{"its domain fails", failing(func(name string) bool { return name == "app.a.test." }, both), "failure"},
		{"it moves to the next domain", zone("app.b.test. A 10.0.0.2"), "10.0.0.2"},
		{"it is deleted", zone(), "none"},
		{"it stays deleted", zone(), "none"},
		{"it is back", both, "10.0.0.1"},
	} {
		now.Store(&step.server)
		if got := outcome(Resolver{}.follow(t.Context(), "app", &known)); got != step.want {
			t.Errorf("%s: %s, want %s", step.why, got, step.want)
		}
	}
}

func TestNameServersAreAskedThoughNSSwitchOmitsThem(t *testing.T) {
	if !ownSystem(t, "nameserver 127.0.0.53\nsearch b.test . a.test\n") {
		return
	}
	if err := os.WriteFile("/etc/nsswitch.conf", []byte("hosts: files\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	serverAt(t, "127.0.0.53:53", failing(func(name string) bool { return name == "broken.test." }, zone(
		"app.a.test. A 10.0.0.1", "app.a.test. AAAA fd00::1", "near. A 10.0.0.2", "_http._tcp.app.test. SRV 1 1 80 app.a.test.")))
	for name, want := range map[string]string{
		"app": "10.0.0.1 fd00::1", "app.": "none", "_http._tcp.app.test": "10.0.0.1 fd00::1", "near": "10.0.3.1", "gone": "none", "broken.test": "failure",
	} {
		if got := outcome(Resolver{}.once(t.Context(), name)); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	own := Resolver{Servers: []string{server(t, zone("app. A 10.0.1.1", "db.a.test. A 10.0.1.2"))}}
	for name, want := range map[string]string{"app": "10.0.1.1", "db": "none", "near": "10.0.3.1"} {
		if got := outcome(own.once(t.Context(), name)); got != want {
			t.Errorf("%s, with the pool's own server: %s, want %s", name, got, want)
		}
	}
}

func TestOwnServersAreAskedByUDPThoughTheSystemUsesTCP(t *testing.T) {
	if !ownSystem(t, "nameserver 127.0.0.53\noptions use-vc\n") {
		return
	}
	own := server(t, func(w dns.ResponseWriter, q *dns.Msg) {
		if w.LocalAddr().Network() == "udp" {
			w.WriteMsg(from(q, "app.test. A 10.0.0.1"))
		} else {
			w.Close()
		}
	})
	if got := outcome(Resolver{Servers: []string{own}}.once(t.Context(), "app.test")); got != "10.0.0.1" {
		t.Error(got)
	}
}
