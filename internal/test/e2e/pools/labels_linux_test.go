package pools

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/acmetest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// dockerHost stands for the Docker engine of a host, whose containers use the host's network.
type dockerHost struct {
	s          *rig.Site
	host       string
	events     chan string
	startAgent func()

	mu         sync.Mutex
	containers map[string]map[string]string // labels by name
}

// startDockerHost starts such an engine, and an agent that follows it.
func startDockerHost(s *rig.Site, host, gossip string) *dockerHost {
	d := &dockerHost{s: s, host: host, events: make(chan string, 100), containers: map[string]map[string]string{}}
	socket := filepath.Join(s.T.TempDir(), "d.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		s.T.Fatal(err)
	}
	server := &http.Server{Handler: d}
	go server.Serve(l)
	s.T.Cleanup(func() { server.Close() })
	d.startAgent = func() {
		s.Start(host, "agent", "--docker="+socket, "--name", host, "--gossip-key-file", gossip, "--join", "192.168.42.11,192.168.42.12")
	}
	d.startAgent()
	return d
}

func (d *dockerHost) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for strings.HasSuffix(r.URL.Path, "/events") {
		w.(http.Flusher).Flush()
		select {
		case ev := <-d.events:
			fmt.Fprintln(w, ev)
		case <-r.Context().Done():
			return
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	var answer any = struct{}{}
	if _, name, ok := strings.Cut(r.URL.Path, "/containers/"); name == "json" {
		list := []any{}
		for name, labels := range d.containers {
			list = append(list, map[string]any{"Id": name, "Labels": labels})
		}
		answer = list
	} else if name = strings.TrimSuffix(name, "/json"); ok {
		answer = map[string]any{
			"Id": name, "Name": name, "State": map[string]any{"Running": d.containers[name] != nil},
			"HostConfig": map[string]any{"NetworkMode": "host"}, "Config": map[string]any{"Labels": d.containers[name]},
		}
	}
	json.NewEncoder(w).Encode(answer)
}

// run starts a container with a label on each line, without "traefik.http." in front. No lines end it.
func (d *dockerHost) run(name, lines string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.containers, name)
	for line := range strings.Lines(strings.ReplaceAll(lines, "'", "`")) {
		if d.containers[name] == nil {
			d.containers[name] = map[string]string{}
		}
		label, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		d.containers[name]["traefik.http."+label] = value
	}
	d.events <- fmt.Sprintf(`{"Type": "container", "Action": %q, "Actor": {"ID": %q}}`, map[bool]string{true: "die", false: "start"}[lines == ""], name)
}

// listen serves ports of the host. A response has the port, the path and the user. The path /verify is a sign-in service.
func (d *dockerHost) listen(ports ...uint16) {
	for _, port := range ports {
		l, err := d.s.Hosts[d.host].Listen("tcp", netip.AddrPortFrom(netip.IPv4Unspecified(), port))
		if err != nil {
			d.s.T.Fatal(err)
		}
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Path != "/verify":
				fmt.Fprint(w, port, " ", r.URL.Path, " ", r.Header.Get("Remote-User"))
			case r.Header.Get("Cookie") == "":
				w.WriteHeader(http.StatusUnauthorized)
			default:
				w.Header().Set("Remote-User", "ann")
			}
		})}
		go server.Serve(l)
		d.s.T.Cleanup(func() { server.Close() })
	}
}

// visit requests "URL [Header:value]" at an address, and returns the status with the body or the target of a redirect.
func visit(s *rig.Site, at netip.Addr, trust *tls.Config, request string) string {
	url, header, _ := strings.Cut(request, " ")
	r, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return err.Error()
	}
	if name, value, ok := strings.Cut(header, ":"); ok {
		r.Header.Set(name, value)
	}
	c := http.Client{
		Timeout: testenv.Patience, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: trust, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return s.Client.Dial(ctx, "tcp", netip.AddrPortFrom(at, map[string]uint16{"http": 80, "https": 443}[r.URL.Scheme]))
		}},
	}
	resp, err := c.Do(r)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		body = []byte(resp.Header.Get("Location"))
	}
	return strings.TrimSpace(fmt.Sprint(resp.StatusCode, " ", string(body)))
}

func untilVisited(s *rig.Site, at netip.Addr, trust *tls.Config, want map[string]string) {
	s.T.Helper()
	for request, answer := range want {
		s.Until(fmt.Sprintf("%s at %v gives %s", request, at, answer), func() (bool, string) { got := visit(s, at, trust, request); return got == answer, got })
	}
}

var bothBalancers = []netip.Addr{netip.MustParseAddr("192.168.42.11"), netip.MustParseAddr("192.168.42.12")}

const (
	twoServices = `routers.s3.rule=Host('s3.example.com') || Host('bank.example.org')
		routers.s3.service=s3
		routers.s3.tls.certresolver=le
		routers.console.rule=Host('s3.example.com') && PathPrefix('/console')
		routers.console.service=console
		routers.console.tls=true
		routers.console.priority=100
		routers.console.middlewares=lan,password,strip
		routers.up.rule=Host('s3.example.com')
		routers.up.service=s3
		routers.up.middlewares=up
		middlewares.up.redirectscheme.scheme=https
		middlewares.lan.ipallowlist.sourcerange=192.168.42.0/24
		middlewares.password.basicauth.users=test:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/
		middlewares.strip.stripprefix.prefixes=/console
		services.s3.loadbalancer.server.port=9000
		services.s3.loadbalancer.sticky.cookie=true
		services.console.loadbalancer.server.port=9001`
	testPassword = " Authorization:Basic dGVzdDp0ZXN0"
)

func TestTraefiksLabelsAreEnoughOnBothBalancers(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	dir := s.Authority()
	gossip := s.Keyed("", "")
	conf := func(lb, hosts string) {
		rig.Write(t, filepath.Join(dir, lb+".toml"), strings.Replace(s.Conf, "pool = \"web\"\n[pool.web]", "label_hosts = "+hosts, 1)+fmt.Sprintf(`
[[frontend.rule]]
host = ["own.example.com"]
status = 204
[[frontend]]
listen = ":443"
label_hosts = ["*.example.com"]
[frontend.tls]
[control]
state_dir = %q
[acme]
directory = "https://%s:14000%s"
ca_file = %q
`, filepath.Join(dir, lb), rig.AuthorityAddr, acmetest.DirectoryPath, filepath.Join(dir, "own.pem")))
	}
	for _, lb := range []string{"lb1", "lb2"} {
		conf(lb, `["*.example.com"]`)
		s.Start(lb, "lb", "--config", filepath.Join(dir, lb+".toml"))
	}
	one, two := startDockerHost(s, "web1", gossip), startDockerHost(s, "web2", gossip)
	one.listen(9000, 9001, 9091)
	two.listen(80)
	one.run("store", twoServices)
	one.run("signin", "services.signin.loadbalancer.server.port=9091\nmiddlewares.in.forwardauth.address=http://signin:9091/verify\nmiddlewares.in.forwardauth.authResponseHeaders=Remote-User")
	two.run("wiki", `routers.wiki.rule=Host('wiki.example.com') || Host('own.example.com')
		routers.wiki.middlewares=in
		routers.far.rule=Host('far.example.com')
		routers.far.middlewares=far
		middlewares.far.ipallowlist.sourcerange=10.0.0.0/8
		services.wiki.loadbalancer.server.port=80`)
	two.run("vault", "routers.vault.rule=Host('vault.example.com')\nrouters.vault.middlewares=d\nmiddlewares.d.digestauth.users=a:b:c\nservices.vault.loadbalancer.server.port=80")
	trust := rig.Trusting(t, dir, "")
	want := map[string]string{
		"http://s3.example.com/a?b": "302 https://s3.example.com/a?b", "https://s3.example.com/a": "200 9000 /a",
		"https://s3.example.com/console/a": "401", "https://s3.example.com/console/a" + testPassword: "200 9001 /a",
		"http://wiki.example.com/ Remote-User:root": "401", "http://wiki.example.com/ Cookie:a=b": "200 80 / ann",
		"http://far.example.com/": "403", "http://own.example.com/": "204", "http://vault.example.com/": "404",
		"http://bank.example.org/": "404",
	}
	for i, at := range bothBalancers {
		untilVisited(s, at, trust, want)
		s.Until("the status says why a container has no route", func() (bool, string) {
			out := s.Run(fmt.Sprint("lb", i+1), "status")
			return strings.Contains(out, "labels of web2-vault: it gets no route: router vault: middleware d: Tandem has no middleware digestauth"), out
		})
	}
	if out := s.Run("lb1", "route", "http://far.example.com/", "--from", "192.0.2.1"); !strings.Contains(out, "403") {
		t.Errorf("tandem route says: %s", out)
	}
	s.Run("lb1", "maint", "web1-store:9000")
	untilVisited(s, bothBalancers[1], trust, map[string]string{"https://s3.example.com/a": "503"})
	s.Run("lb1", "ready", "web1-store:9000")
	untilVisited(s, bothBalancers[0], trust, want)

	// A new control process, a new proxy and a reload keep the routes.
	kept := func(what string, done func() bool) {
		s.Until(what, func() (bool, string) {
			if got := visit(s, bothBalancers[0], trust, "https://s3.example.com/console/a"); got != "401" {
				t.Fatalf("until %s: %s", what, got)
			}
			return done(), ""
		})
	}
	s.Each("lb1", func(pid int, args []string) {
		if args[1] == "control" {
			syscall.Kill(pid, syscall.SIGKILL)
		}
	})
	two.run("late", "routers.late.rule=Host('late.example.com')\nservices.late.loadbalancer.server.port=80")
	kept("a new control process adds a route", func() bool { return visit(s, bothBalancers[0], nil, "http://late.example.com/") == "200 80 /" })
	s.Run("lb1", "reload", "--proxy")
	conf("lb1", `["wiki.example.com"]`)
	s.Run("lb1", "reload")
	kept("a reload takes a host away", func() bool { return visit(s, bothBalancers[0], nil, "http://late.example.com/") == "404" })
	conf("lb1", `["*.example.com"]`)
	s.Run("lb1", "reload")

	active := s.UntilOwnedBy("")
	s.Power(active, false)
	s.UntilOwnedBy(rig.Other(active))
	untilVisited(s, rig.VIP, trust, want)
	if finished, _ := os.ReadFile(filepath.Join(dir, "finished")); string(finished) != "one\n" {
		t.Errorf("orders: %q, want one", finished)
	}
	one.run("signin", "")
	untilVisited(s, rig.VIP, trust, map[string]string{"http://wiki.example.com/ Cookie:a=b": "404"})
}

// An agent in a container ends like a killed one, so this is its upgrade.
func TestRoutesOutliveARestartOfTheirAgent(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	gossip := s.Keyed("", "")
	s.Conf = strings.Replace(s.Conf, "pool = \"web\"\n[pool.web]", `label_hosts = ["*.example.com"]`, 1)
	s.StartLB(rig.Balancers...)
	d := startDockerHost(s, "web1", gossip)
	d.listen(80)
	d.run("wiki", "routers.wiki.rule=Host('wiki.example.com')\nservices.wiki.loadbalancer.server.port=80")
	const request, want = "http://wiki.example.com/", "200 80 /"
	for _, at := range bothBalancers {
		untilVisited(s, at, nil, map[string]string{request: want})
	}
	member := func() (state, addr string) {
		if got := visit(s, bothBalancers[0], nil, request); got != want {
			t.Fatalf("a request gets %s", got)
		}
		st, _ := s.Status("lb1")
		for _, m := range st.Members {
			if strings.HasSuffix(m.Name, "wiki") {
				return m.State, m.Addr
			}
		}
		return "", ""
	}
	for _, away := range []string{"alive", "failed"} {
		_, before := member()
		s.Signal("web1", syscall.SIGKILL)
		_ = s.Ended("web1")
		s.Until("the container's member is "+away, func() (bool, string) { state, _ := member(); return state == away || away == "alive", state })
		d.startAgent()
		s.Until("it is back", func() (bool, string) {
			state, addr := member()
			return state == "alive" && addr != before, state + " " + addr
		})
	}
}
