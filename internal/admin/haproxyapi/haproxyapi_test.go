package haproxyapi

import (
	"bufio"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func example() status.Status {
	at := time.Unix(1e9, 0)
	return status.Status{
		Node: "lb1", Version: "1.2", At: at,
		Processes: []status.Process{{Name: "proxy", PID: 7, Since: at.Add(-90 * time.Second)}},
		Frontends: []status.Frontend{{Name: "site", Connections: 5, Current: 2, Requests: 9, Status: map[string]uint64{"2xx": 8, "5xx": 1}}},
		Pools: []status.Pool{{Name: "web", Policy: "roundrobin", Requests: 9, Backends: []status.Backend{
			{ID: "static 10.0.0.1:80", Name: "one", Addr: netip.MustParseAddrPort("10.0.0.1:80"), State: "up", Since: at.Add(-time.Minute), Weight: 100, Checks: 3, Requests: 9},
			{ID: "static 10.0.0.2:80", Addr: netip.MustParseAddrPort("10.0.0.2:80"), State: "down", Since: at, Weight: 50, Checks: 3, BadChecks: 3, BadChecksWhenUp: 2, Reason: `said "no", and closed`, DownTime: 7 * time.Second},
			{ID: "web3", Addr: netip.MustParseAddrPort("10.0.0.3:80"), State: "drain", Since: at, Weight: 100, Backup: true},
		}}},
	}
}

// table parses the CSV as tools do: by the column names in the first line.
func table(t *testing.T, text string) (rows []map[string]string) {
	t.Helper()
	head, found := strings.CutPrefix(text, "# ")
	if !found {
		t.Fatalf("it begins with %.40q", text)
	}
	all, err := csv.NewReader(strings.NewReader(strings.TrimSpace(head))).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range all[1:] {
		row := map[string]string{}
		for i, name := range all[0] {
			row[name] = line[i]
		}
		rows = append(rows, row)
	}
	return rows
}

func TestToolsFindTheirColumns(t *testing.T) {
	rows := table(t, Stat(Rows(example())))
	var servers []string
	for _, r := range rows {
		servers = append(servers, r["pxname"]+"/"+r["svname"]+" "+r["status"])
	}
	want := []string{"site/FRONTEND OPEN", "web/one UP", "web/10.0.0.2:80 DOWN", "web/web3 DRAIN", "web/BACKEND UP"}
	if !slices.Equal(servers, want) {
		t.Errorf("%q", servers)
	}
	down := rows[2]
	for column, want := range map[string]string{"last_chk": "said 'no'; and closed", "downtime": "7", "chkfail": "2", "weight": "50", "type": "2", "addr": "10.0.0.2:80", "throttle": ""} {
		if down[column] != want {
			t.Errorf("%s is %q, want %q", column, down[column], want)
		}
	}
}

func TestHAProxyCommandsBecomeBackendCommands(t *testing.T) {
	var commands []string
	a := &API{Status: example, SetBackend: func(_ context.Context, o api.BackendCommand) (api.Done, error) {
		what := o.State
		if o.Weight != nil {
			what = strings.Repeat("i", *o.Weight/10)
		}
		if o.ZeroWeight {
			what = "weight 0"
		}
		if o.MaxConn != nil {
			what = fmt.Sprint("maxconn ", *o.MaxConn)
		}
		if o.Addr != nil {
			what = "at " + o.Addr.String()
		}
		if o.Close {
			what = "close"
		}
		commands = append(commands, o.Backend+" "+what)
		if o.Backend == "web/web3" {
			return api.Done{}, &api.Error{Message: "not that one"}
		}
		return api.Done{}, nil
	}, SetMaxConn: func(_ context.Context, frontend string, most int) error {
		commands = append(commands, fmt.Sprint(frontend, " maxconn ", most))
		return nil
	}}
	name := example().Frontends[0].Name
	for _, c := range []struct{ say, hear, order string }{
		{"disable agent web/one; disable health web/one; disable server web/one", "\nHealth checks stay on. 'disable server' keeps the server out, whatever they find.\n\n\n", "web/static 10.0.0.1:80 maint"},
		{"enable server web/one; enable health web/one", "\n\n", "web/static 10.0.0.1:80 ready"},
		{"enable agent web/one", "Agent was not configured on this server, cannot enable.\n\n", ""},
		{"enable health web/none", "No such server.\n\n", ""},
		{"set maxconn frontend " + name + " 7", "\n", name + " maxconn 7"},
		{"set maxconn frontend " + name, "Integer value expected.\n\n", ""},
		{"set maxconn frontend " + name + " -1", "Value out of range.\n\n", ""},
		{"set maxconn frontend " + name + " 0", "0 would let nobody in: 'tandem maint on' has another balancer serve.\n\n", ""},
		{"set maxconn frontend nine 7", "No such frontend.\n\n", ""},
		{"set maxconn frontend", "A frontend name is expected.\n\n", ""},
		{"disable server web/one", "\n", "web/static 10.0.0.1:80 maint"},
		{"enable server web/10.0.0.2:80", "\n", "web/static 10.0.0.2:80 ready"},
		{"set server web/one state drain", "\n", "web/static 10.0.0.1:80 sticky-drain"},
		{"set server web/one weight 50%", "\n", "web/static 10.0.0.1:80 iiiii"},
		{"set weight web/one 20", "\n", "web/static 10.0.0.1:80 ii"},
		{"set weight web/one 0", "\n", "web/static 10.0.0.1:80 weight 0"},
		{"set server web/web3 state maint", "not that one\n\n", "web/web3 maint"},
		{"set server web/one state gone", "'set server <srv> state' expects 'ready', 'drain' and 'maint'.\n\n", ""},
		{"set weight web/one 300", "Absolute weight can only be between 0 and 256 inclusive.\n\n", ""},
		{"set server web/nine state ready", "No such server.\n\n", ""},
		{"set server shop/one state ready", "No such backend.\n\n", ""},
		{"set maxconn server web/one 7", "\n", "web/static 10.0.0.1:80 maxconn 7"},
		{"set maxconn server web/one 0", "\n", "web/static 10.0.0.1:80 maxconn 1000000"},
		{"disable server #3/#2", "\n", "web/static 10.0.0.2:80 maint"},
		{"set maxconn server web/one x", "maxconn string empty or preceded by garbage\n\n", ""},
		{"set maxconn server web/one", "Require <maxconn>.\n\n", ""},
		{"set server web/one addr 10.0.0.9", "IP changed from '10.0.0.1' to '10.0.0.9' by 'stats socket command'\n\n", "web/static 10.0.0.1:80 at 10.0.0.9:80"},
		{"set server web/one addr 10.0.0.1 port 81", "no need to change the addr, port changed from '80' to '81' by 'stats socket command'\n\n", "web/static 10.0.0.1:80 at 10.0.0.1:81"},
		{"set server web/one addr 10.0.0.1", "no need to change the addr by 'stats socket command'\n\n", ""},
		{"set server web/one addr", "set server <b>/<s> addr requires an address and optionally a port.\n\n", ""},
		{"set server web/one addr x", "Invalid addr 'x' by 'stats socket command'\n\n", ""},
		{"shutdown sessions server web/one", "\n", "web/static 10.0.0.1:80 close"},
		{"shutdown sessions server web", "Require 'backend/server'.\n\n", ""},
		{"get weight web/one", "100 (initial 100)\n\n", ""},
		{"show backend; show version", "# name\nweb\n\n1.2\n\n", ""},
	} {
		commands = nil
		if got := a.Do(t.Context(), c.say); got != c.hear || strings.Join(commands, " ") != c.order {
			t.Errorf("%s: %q, order %q", c.say, got, commands)
		}
	}
	if rows := table(t, strings.TrimSpace(a.Do(t.Context(), "show stat web 4 2"))); len(rows) != 1 || rows[0]["status"] != "DOWN" {
		t.Errorf("one server: %v", rows)
	}
	if got := a.Do(t.Context(), "show servers state web"); !strings.Contains(got, " web 1 one 10.0.0.1 2 0 100 100 60 ") {
		t.Errorf("state: %s", got)
	}
	if got := a.Do(t.Context(), "show info"); !strings.Contains(got, "Uptime: 0d 0h01m30s\nUptime_sec: 90\n") || !strings.Contains(got, "\nVersion: 2.6.0-tandem-1.2\n") {
		t.Errorf("info: %s", got)
	}
	if got := a.Do(t.Context(), "clear map x"); !strings.Contains(got, "tandem reload") {
		t.Errorf("what is not known: %s", got)
	}
}

func TestWeightAndStateAreIndependent(t *testing.T) {
	for _, c := range []struct {
		say    string
		state  string // of the server, at the end
		weight int
	}{
		{"set weight web/one 0; set weight web/one 100", "up", 100},
		{"set weight web/one 0; set weight web/one 0; set weight web/one 50%", "up", 50},
		{"set weight web/one 50%; set weight web/one 100%", "up", 100},
		{"set weight web/one 20; set weight web/one 200%", "up", 200},
		{"disable server web/one; set weight web/one 0; enable server web/one", "up", 0},
		{"set weight web/one 0; disable server web/one; enable server web/one; set weight web/one 5", "up", 5},
		{"set weight web/one 0; disable server web/one; set weight web/one 5; enable server web/one", "up", 5},
		{"set weight web/one 256%", "up", 256},
		{"set server web/one state drain; set weight web/one 100", "drain", 100},
		{"set server web/one state drain; set weight web/one 0; set weight web/one 100", "drain", 100},
		{"disable server web/one; set weight web/one 0; set weight web/one 20", "maint", 20},
	} {
		now := example()
		b := &now.Pools[0].Backends[0]
		a := &API{Status: func() status.Status { return now }, SetBackend: func(ctx context.Context, o api.BackendCommand) (api.Done, error) {
			by := status.Override{OwnWeight: 100}
			if b.Override != nil {
				by = *b.Override
			}
			if by.Who = api.Caller(ctx); o.ZeroWeight {
				by.Weight, b.Weight = 0, 0
			} else if o.Weight != nil {
				by.Weight, b.Weight = *o.Weight, *o.Weight
			} else if b.State, by.State = status.BackendState(o.State), status.BackendState(o.State); o.State == "ready" {
				b.State, by.State = "up", ""
			} else if o.State == api.StickyDrain {
				b.State = status.BackendDrain
			}
			b.Override = &by
			return api.Done{}, nil
		}}
		reply := a.Do(t.Context(), c.say)
		if strings.TrimSpace(reply) != "" || string(b.State) != c.state || b.Weight != c.weight {
			t.Errorf("%s: %q, and the server is %s with weight %d; want %s with %d", c.say, reply, b.State, b.Weight, c.state, c.weight)
		}
	}
	// The initial weight is the server's own, whatever is set.
	now := example()
	now.Pools[0].Backends[0].Weight, now.Pools[0].Backends[0].Override = 20, &status.Override{Weight: 20, OwnWeight: 100}
	a := &API{Status: func() status.Status { return now }}
	if got := a.Do(t.Context(), "get weight web/one; show servers state"); !strings.HasPrefix(got, "20 (initial 100)\n") || !strings.Contains(got, " web 1 one 10.0.0.1 2 0 20 100 ") {
		t.Errorf("it says %s", got)
	}
}

func TestMetricsAskForNoPassword(t *testing.T) {
	p := &Page{
		API: &API{Status: example, Users: func() []settings.User { return []settings.User{{Name: "admin", Hash: "x"}} }}, Secret: func() string { return "s" },
		Metrics: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) }),
	}
	for header, status := range map[string]int{"s": 401, "s" + settings.MetricsMark: 418, "t" + settings.MetricsMark: 403, settings.MetricsMark: 403} {
		r := httptest.NewRequest("GET", "/metrics", nil)
		r.Header.Set(settings.StatsHeader, header)
		w := httptest.NewRecorder()
		if p.ServeHTTP(w, r); w.Code != status {
			t.Errorf("%s: %d, want %d", header, w.Code, status)
		}
	}
}

func TestThePageAsksForThePassword(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	users := []settings.User{{Name: "admin", Hash: string(hash)}}
	p := &Page{API: &API{Status: example, Users: func() []settings.User { return users }}, Secret: func() string { return "s" }}
	ask := func(method, path, secret, password string) *httptest.ResponseRecorder {
		r := httptest.NewRequest(method, path, nil)
		r.Header.Set(settings.StatsHeader, secret)
		if password != "" {
			r.SetBasicAuth("admin", password)
		}
		w := httptest.NewRecorder()
		p.ServeHTTP(w, r)
		return w
	}
	for _, c := range []struct {
		method, path, secret, password string
		status                         int
		holds                          string
	}{
		{"GET", "/x", "", "right", 403, ""},
		{"GET", "/x", "s", "", 401, "password"},
		{"GET", "/x", "s", "wrong", 401, "password"},
		{"GET", "/x", "s", "right", 200, "<td>one<td"},
		{"GET", "/x?stats", "s", "right", 200, `href="/x?stats;csv"`},
		{"GET", `/x?"><b>`, "s", "right", 200, `href="/x?%22%3e%3cb%3e;csv"`},
		{"GET", "/x;csv", "s", "right", 200, "# pxname,svname"},
		{"GET", "/x?stats;csv", "s", "right", 200, "# pxname,svname"},
		{"GET", "/;csv;norefresh", "s", "right", 200, "# pxname,svname"},
		{"GET", "/x?stats;csv;norefresh", "s", "right", 200, "# pxname,svname"},
		{"POST", "/x", "s", "right", 303, ""},
		{"PUT", "/x", "s", "right", 405, "tandem drain"},
	} {
		w := ask(c.method, c.path, c.secret, c.password)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.holds) {
			t.Errorf("%+v: %d %.200s", c, w.Code, w.Body)
		}
	}
	for path, want := range map[string]string{"/x?stats": "/x?stats;st=DENY", "//other.example.com/x": "/other.example.com/x;st=DENY"} {
		if got := ask("POST", path, "s", "right").Header().Get("Location"); got != want {
			t.Errorf("after an order at %s the browser goes to %s, want %s", path, got, want)
		}
	}
	users = nil
	if w := ask("GET", "/", "s", ""); w.Code != http.StatusOK {
		t.Errorf("without users: %d", w.Code)
	}
}

func TestTheSocketEndsAfterOneLineUnlessAskedToStay(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	a := &API{Status: example}
	go func() { ended <- a.ServeSocket(ctx, l) }()
	send := func(text string) string {
		c, err := net.Dial("unix", path)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Write([]byte(text)); err != nil {
			t.Fatal(err)
		}
		var all strings.Builder
		_, err = bufio.NewReader(c).WriteTo(&all)
		if err != nil && !errors.Is(err, net.ErrClosed) && !strings.Contains(err.Error(), "reset") {
			t.Fatal(err)
		}
		return all.String()
	}
	for text, want := range map[string]string{ // as HAProxy 2.6 answers
		"show version\n":                                                      "1.2\n\n",
		"show version\nshow version\n":                                        "1.2\n\n1.2\n\n",
		"show version;quit;show version\n":                                    "1.2\n\n",
		"prompt\nshow version\nshow version\nquit\n":                          "\n> 1.2\n\n> 1.2\n\n> ",
		"prompt;show version\nshow version\nquit\n":                           "\n> 1.2\n\n> 1.2\n\n> ",
		"prompt timed\nset timeout cli 1d\nshow version;show version\nquit\n": "\n> \n> 1.2\n\n> 1.2\n\n> ",
		"prompt\nprompt\n":                                                    "\n> \n",
	} {
		if got := send(text); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
	if got := send(strings.Repeat("x", maxLine+1)); !strings.Contains(got, "too long") {
		t.Errorf("a long line: %q", got)
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// crowdedListener fails first, as while too many descriptors are open.
type crowdedListener struct {
	net.Listener
	failures atomic.Int64
}

func (l *crowdedListener) Accept() (net.Conn, error) {
	if l.failures.Add(-1) >= 0 {
		return nil, &net.OpError{Op: "accept", Err: syscall.EMFILE}
	}
	return l.Listener.Accept()
}

func TestTheSocketOutlivesAShortageOfDescriptorsAndEndsWithAllPlacesTaken(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	crowded := &crowdedListener{Listener: l}
	crowded.failures.Store(2)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- (&API{Status: example}).ServeSocket(ctx, crowded) }()
	for i := range maxClients { // each of them stays
		c, err := net.Dial("unix", path)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if err := c.SetDeadline(time.Now().Add(testenv.Patience)); err != nil {
			t.Fatal(err)
		}
		answer := make([]byte, 3)
		if _, err := c.Write([]byte("prompt\n")); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(c, answer); err != nil {
			t.Fatalf("client %d: %v", i, err)
		}
	}
	stop()
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(testenv.Patience):
		t.Error("it does not end while clients stay")
	}
}
