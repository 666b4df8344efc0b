package manual

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/websocket"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/acmetest"
	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A recipe is what the test adds to a page in docs/recipes. Each function may be nil.
type recipe struct {
	prepare func(*reader) // starts the backends; nil: three web apps
	attempt func(*reader) // runs before each attempt at the page's line
	then    func(*reader) // checks what the page promises beyond its line
	guards  bool          // it keeps strangers out, so the short tier has it
}

var recipes = map[string]recipe{
	"client-certificates": {guards: true, prepare: (*reader).clientCertificates, then: (*reader).onlyOneHostDemandsACertificate},
	"api-keys":            {guards: true, then: (*reader).aKeyStaysLimited},
	"https": {prepare: func(r *reader) {
		r.webApps()
		dir := r.Authority()
		r.file += fmt.Sprintf("[acme]\ndirectory = \"https://%s:14000%s\"\nca_file = %q\n", rig.AuthorityAddr, acmetest.DirectoryPath, dir+"/own.pem")
		r.curlrc("resolve = www.example.com:80:%[1]s\nresolve = www.example.com:443:%[1]s\ncacert = %s/root.pem\n", rig.VIP, dir)
	}},
	"hosts": {then: func(r *reader) {
		r.expect(`client$ curl -s -H 'Host: example.com' -w '%{http_code} %{redirect_url}' '192.168.42.42/a?b'`, "301 http://www.example.com/a?b")
	}},
	"password": {guards: true, then: func(r *reader) {
		r.expect("client$ curl -s 192.168.42.42/admin 192.168.42.42/public", "401 Unauthorized", "web…")
		r.expect("client$ for p in Admin ADMIN/x admin.php %41dmin 'admin;x'; do curl -s 192.168.42.42/$p; done | uniq -c", "5 401 Unauthorized")
	}},
	"sign-in": {guards: true, prepare: (*reader).signInService, then: func(r *reader) {
		r.expect("client$ curl -s -b session=ann -H 'X-Auth-Request-User: root' 192.168.42.42/headers | grep X-Auth", "X-Auth-Request-User: ann")
		r.expect("client$ curl -s 192.168.42.42/oauth2/callback", "the sign-in service")
		r.expect("client$ curl -s -b session=boss 192.168.42.42/reports; curl -s -b session=ann -H 'X-Auth-Request-Groups: admins' 192.168.42.42/reports",
			"web…", "403 Forbidden")
	}},
	"headers": {then: func(r *reader) {
		r.expect("client$ curl -sI 192.168.42.42/static/missing 192.168.42.42/static/broken | grep -E '^(HTTP|Cache)'",
			"HTTP/1.1 404 Not Found", "HTTP/1.1 500 Internal Server Error")
		r.expect("client$ curl -s -H 'X-Internal: yes' -H 'X-Real-IP: 10.0.0.1' -H 'X-Forwarded-For: 10.0.0.1' 192.168.42.42/headers | grep ^X-",
			"X-Forwarded-For: 192.168.42.100", "X-Forwarded-Port: 80", "X-Forwarded-Proto: http", "X-Real-Ip: 192.168.42.100", "X-Request-Id: …")
	}},
	"cors": {then: func(r *reader) {
		const get = "client$ curl -si -H 'Origin: https://%s' 192.168.42.42/api | grep -E '^(Access-Control-Allow-Origin|Vary)'"
		r.expect(fmt.Sprintf(get, "app.example.com"), "Access-Control-Allow-Origin: https://app.example.com", "Vary: Origin")
		r.expect(fmt.Sprintf(get, "other.example.com"), "Vary: Origin")
	}},
	"sticky": {then: func(r *reader) {
		const again = "client$ curl -s -b cookies '192.168.42.42/?[1-10]' | uniq"
		mine := r.expect(again, "web…")
		r.handOver()
		r.expect(again, mine)
	}},
	"haproxy-cookie": {then: func(r *reader) {
		r.expect("client$ curl -s -b SERVERID=s1 '192.168.42.42/?[1-10]' | uniq -c", "10 web1")
		r.expect("client$ curl -s -D - '192.168.42.42/?[1-10]' | grep -o 'SERVERID=[^;]*' | sort -u", "SERVERID=s1", "SERVERID=s2")
	}},
	"rate-limits": {attempt: (*reader).newAddress, then: func(r *reader) {
		r.expect(`client$ for p in login login/ LOGIN Login.json %6cogin login/ LOGIN; do curl -s -o /dev/null -w '%{http_code}\n' -d a 192.168.42.42/$p; done | uniq -c`, "5 200", "2 429")
	}},
	"websockets": {then: func(r *reader) {
		// The connection is lost if the VIP moves by itself before the handover, so all of it may be repeated.
		r.Until("a WebSocket lives through a handover", func() (bool, string) {
			err := r.webSocketThrough(r.handOver)
			return err == nil, fmt.Sprint(err)
		})
	}},
	"few-workers": {},
	"pauses": {then: func(r *reader) {
		r.expect("lb1$ sudo tandem route http://192.168.42.42/rpc/rpcproxy.dll --method RPC_IN_DATA | grep -o 'client_timeout to [0-9a-z]*'", "client_timeout to 20m0s")
		r.expect("lb1$ sudo tandem route http://192.168.42.42/ | grep -c client_timeout", "0")
		r.expect("client$ curl -s 192.168.42.42/video/intro.mp4", "web…")
	}},
	"postgresql": {prepare: (*reader).postgreSQL, then: func(r *reader) {
		const ask = "psql -h 192.168.42.42 -U app -d postgres -Atc 'select inet_server_addr(), pg_is_in_recovery()'"
		r.expect("client$ for i in 1 2 3 4; do "+ask+" -p 5433; done | sort -u", "192.168.42.21|f", "192.168.42.22|t")
		r.psqlOutlivesANewName()
		r.Power("web1", false)
		r.expect(`web2$ psql -h /run -U postgres -Atc 'select not pg_is_in_recovery() or pg_promote()'`, "t")
		r.expect("client$ "+ask, "192.168.42.22|f")
	}},
	"mariadb": {prepare: (*reader).mariaDB, then: func(r *reader) {
		r.Power("web1", false)
		r.expect("client$ mariadb -h 192.168.42.42 -u app -NBe 'select @@hostname'", "web2")
	}},
	"mqtt": {prepare: (*reader).mosquitto, then: (*reader).aSubscriberMeetsEachFault},
	"kubernetes": {prepare: (*reader).apiServers, then: func(r *reader) {
		r.expect("client$ for i in 1 2 3 4 5 6; do curl -sk https://192.168.42.42:6443/name; done | sort -u", "web1", "web2") // web3 is not ready
	}},
	"maintenance": {prepare: func(r *reader) {
		r.webApps()
		r.beside["sorry.html"] = r.block("<!doctype")
	}, then: func(r *reader) {
		r.expect("web3$ curl -s 192.168.42.42", "web…")
		r.Run("lb2", "maint", "web")
		r.expect(`web3$ curl -s -o /dev/null -w '%{http_code}' 192.168.42.42`, "503")
		r.expect("client$ curl -s 192.168.42.42", "web…")
	}},
	"blue-green": {then: func(r *reader) {
		const visit = "client$ curl -s -H 'Host: www.example.com' '192.168.42.42/?[1-10]' | sort -u"
		edit, apply, _ := strings.Cut(strings.TrimSpace(r.block("sudo sed")), "\n")
		r.expect(visit, "web1", "web2")
		r.expect("lb1$ "+strings.TrimPrefix(edit, "sudo ")+"; "+apply+" | tail -1", "…is in effect on lb1, lb2")
		r.expect(visit, "web3")
		r.Run("lb2", "rollback")
		r.Power("web3", false)
		r.expect("lb1$ "+strings.TrimPrefix(edit, "sudo ")+"; "+apply+" --dry-run 2>&1 | grep -c 'rule 1 of frontend :80 leads to the pool green'", "1")
		r.WantRefusal("lb1", "nothing has changed", "apply")
		r.expect(visit, "web1", "web2")
	}},
	"canary": {then: func(r *reader) {
		r.expect("client$ n=$(curl -s '192.168.42.42/?[1-1000]' | grep -c web3); echo $n $((n > 70 && n < 130))", "… 1")
		r.expect("client$ curl -s -H 'X-Canary: yes' -c cookies '192.168.42.42/?[1-20]' | uniq", "web3")
		r.expect("client$ curl -s -b cookies '192.168.42.42/?[1-20]' | uniq", "web3")
		r.Run("lb1", "maint", "canary")
		r.expect("client$ curl -s -b cookies '192.168.42.42/?[1-20]' | uniq", "503 Service Unavailable")
		r.Run("lb1", "ready", "canary")
		r.Run("lb1", "maint", "192.168.42.23:3000")
		r.expect("client$ curl -s -b cookies '192.168.42.42/?[1-100]' | grep -c 'web[12]'", "100")
	}},
}

// Each recipe is followed from its page on a fresh pair: its file is applied, and its line must print what
// the page shows.
func TestTheRecipes(t *testing.T) {
	t.Parallel()
	pages, err := filepath.Glob("../../../../docs/recipes/[a-z]*.md")
	sessions, _ := filepath.Glob("testdata/recipe-*.txtar") // TestTheExamplesOfTheManual follows these
	if err != nil || len(pages) != len(recipes)+len(sessions) {
		t.Fatalf("%d pages for %d recipes: %v", len(pages), len(recipes)+len(sessions), err)
	}
	for name, recipe := range recipes {
		t.Run(name, func(t *testing.T) {
			if recipe.guards {
				rig.Tagged(t, rig.Short)
			}
			r := newReader(t, name)
			if recipe.prepare == nil {
				recipe.prepare = (*reader).webApps
			}
			r.newPair()
			recipe.prepare(r)
			r.apply()
			r.attempt = recipe.attempt
			session := strings.Split(strings.TrimSpace(r.block("client$ ", "lb1$ ")), "\n")
			t.Logf("%s\n%s", session[0], r.expect(session[0], session[1:]...))
			if recipe.then != nil {
				recipe.then(r)
			}
		})
	}
}

// A reader follows one page on a site of its own.
type reader struct {
	*rig.Site
	page     doctest.Document
	file     string            // the page's configuration
	beside   map[string]string // the files that it names
	home     string            // where lines are typed
	attempt  func(*reader)
	attempts int
}

func newReader(t *testing.T, name string) *reader {
	if _, err := exec.LookPath("curl"); err != nil {
		testenv.Missing(t, "curl: apt-get install curl")
	}
	r := &reader{Site: rig.NewSite(t), beside: map[string]string{}, home: t.TempDir()}
	var err error
	r.page, err = doctest.Read("../../../../docs/recipes/" + name + ".md")
	r.Must(err)
	r.file = r.block("[cluster]")
	r.curlrc("")
	return r
}

// block returns the block of the page that begins in one of these ways.
func (r *reader) block(beginnings ...string) string {
	r.T.Helper()
	for _, b := range r.page.Blocks {
		if slices.ContainsFunc(beginnings, func(s string) bool { return strings.HasPrefix(b.Text(), s) }) {
			return b.Text()
		}
	}
	r.T.Fatalf("%s has no block that begins with %q", r.page.File, beginnings)
	return ""
}

// recipeDir stands for /etc/tandem. Each host has a /run of its own.
const recipeDir = "/run/etc-tandem"

// onHost returns the path by which the test reaches a file in recipeDir of a host.
func (r *reader) onHost(host, name string) string {
	path, err := r.Hosts[host].File(recipeDir + "/" + name)
	r.Must(err)
	return path
}

// newPair makes a running pair, as the README does.
func (r *reader) newPair() {
	r.T.Helper()
	r.Start("lb1", "init", "--dir", recipeDir, "--vip", rig.VIP.String())
	var join string
	r.Until("init prints a line for the second machine", func() (bool, string) {
		said := r.Logs["lb1"].String()
		join = regexp.MustCompile(`echo \S+ \| sudo tandem init --join`).FindString(said)
		return join != "", said
	})
	r.Command("lb2", "/bin/sh", "-c", strings.Replace(join, "sudo tandem", r.Exe("lb2"), 1)+" --dir "+recipeDir)
	r.Must(r.Ended("lb1"))
	for _, lb := range rig.Balancers {
		text, err := os.ReadFile(r.onHost(lb, "tandem.toml"))
		r.Must(err)
		rig.Write(r.T, r.onHost(lb, "tandem.toml"), rig.SlowAdverts(string(text)))
		r.Env = append(os.Environ(), "STATE_DIRECTORY="+r.T.TempDir()) // as systemd does
		r.Start(lb, "lb", "--config", recipeDir+"/tandem.toml")
	}
}

// apply puts the page's files on one balancer, and applies them.
func (r *reader) apply() {
	r.T.Helper()
	r.UntilOwnedBy("")
	r.beside["tandem.toml"] = rig.SlowAdverts(r.file)
	r.Until("the file is in effect on both balancers", func() (bool, string) {
		for name, text := range r.beside {
			rig.Write(r.T, r.onHost("lb1", name), text)
		}
		out, err := r.Tandem("lb1", "apply")
		onPeer, _ := os.ReadFile(r.onHost("lb2", "tandem.toml"))
		return err == nil && string(onPeer) == r.beside["tandem.toml"], fmt.Sprint(out, err)
	})
}

// expect types a line such as "lb1$ tandem status" until it prints these lines, and returns what it printed. … stands
// for anything within a line, and the amount of white space does not count.
func (r *reader) expect(typed string, want ...string) (printed string) {
	r.T.Helper()
	host, line, _ := strings.Cut(typed, "$ ")
	line = strings.NewReplacer("sudo tandem", r.Exe(host), "/etc/tandem", recipeDir).Replace(line)
	pattern := regexp.MustCompile(`^` + strings.ReplaceAll(regexp.QuoteMeta(strings.Join(want, "\n")), "…", ".+") + `$`)
	r.Until(fmt.Sprintf("%s prints %q", typed, want), func() (bool, string) {
		if r.attempts++; r.attempt != nil {
			r.attempt(r)
		}
		var out strings.Builder
		p, err := r.Hosts[host].Start(lab.Command{
			Path: "/bin/sh", Args: []string{"-c", line}, Dir: r.home, Stdout: &out, Stderr: &out,
			Env: []string{"PATH=" + os.Getenv("PATH"), "HOME=" + r.home, "PGCONNECT_TIMEOUT=10"},
		})
		r.Must(err)
		_ = p.Wait() // its output tells how it ended
		var lines []string
		for l := range strings.Lines(out.String()) {
			lines = append(lines, strings.Join(strings.Fields(l), " "))
		}
		printed = strings.Join(lines, "\n")
		return pattern.MatchString(printed), printed
	})
	return printed
}

// curlrc gives curl options that the page's reader gets from the system, such as a name server.
func (r *reader) curlrc(format string, args ...any) {
	rig.Write(r.T, filepath.Join(r.home, ".curlrc"), "max-time = 20\n"+fmt.Sprintf(format, args...))
}

// newAddress makes curl a client that has not used up anything yet.
func (r *reader) newAddress() {
	addr := fmt.Sprint("192.168.42.", 101+r.attempts%100)
	r.Command("client", "/sbin/ip", "address", "replace", addr+"/24", "dev", "eth0")
	r.curlrc("interface = %s\n", addr)
}

// handOver moves the VIP to the other balancer.
func (r *reader) handOver() {
	r.T.Helper()
	r.Until("the VIP is handed over without loss", func() (bool, string) {
		active := r.UntilOwnedBy("")
		if st, err := r.Status(active); err != nil || len(st.Groups) == 0 || st.Groups[0].Lossy != "" {
			return false, fmt.Sprint(st.Groups, err)
		}
		out, err := r.Tandem(active, "handover")
		return err == nil && strings.Contains(out, "no connection was lost"), fmt.Sprint(out, err)
	})
}

// webSocketThrough exchanges a message on one WebSocket before and after an event.
func (r *reader) webSocketThrough(event func()) error {
	ctx, cancel := context.WithTimeout(r.T.Context(), testenv.Patience)
	defer cancel()
	c, err := r.Client.Dial(ctx, "tcp", netip.AddrPortFrom(rig.VIP, 80))
	if err != nil {
		return err
	}
	defer c.Close()
	config, err := websocket.NewConfig("ws://192.168.42.42/ws", "http://192.168.42.42")
	r.Must(err)
	c.SetDeadline(time.Now().Add(testenv.Patience))
	ws, err := websocket.NewClient(config, c)
	if err != nil {
		return err
	}
	echo := func(sent string) error {
		var got string
		c.SetDeadline(time.Now().Add(testenv.Patience))
		if err := websocket.Message.Send(ws, sent); err != nil {
			return err
		}
		if err := websocket.Message.Receive(ws, &got); err != nil || got != sent {
			return fmt.Errorf("sent %q and got %q: %v", sent, got, err)
		}
		return nil
	}
	if err := echo("before"); err != nil {
		return err
	}
	event()
	return echo("after")
}

// background runs a shell script in a host until the test ends. If the test fails, its output is shown.
func (r *reader) background(host, script string) {
	r.T.Helper()
	log := new(testsite.Tail)
	r.Logs[host] = log
	_, err := r.Hosts[host].Start(lab.Command{Path: "/bin/sh", Args: []string{"-ec", script}, Dir: r.home, Stdout: log, Stderr: log})
	r.Must(err)
}
