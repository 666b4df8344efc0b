package config

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore/check"
	"github.com/tandem-lb/tandem/lbcore/route"
)

const small = `
[cluster]
join = ["192.168.42.11", "192.168.42.12"]

[[vip]]
address = "192.168.42.42"

[[frontend]]
listen = ":80"
pool   = "web"

[pool.web]
check = { http = "/", interval = "2s" }

[node.lb2]
priority  = 90
interface = "eth1"
`

// smallConfig returns the configuration of small, with every default written out.
func smallConfig() *Config {
	return &Config{
		Path:  "small.toml",
		Nodes: map[string]Node{"lb2": {Name: "lb2", Interface: "eth1", Priority: 90, Weight: 100}},
		Cluster: Cluster{
			Join:       []string{"192.168.42.11", "192.168.42.12"},
			Gossip:     netip.AddrPortFrom(netip.Addr{}, 7946),
			AdvertPort: 7947, AdvertInterval: 20 * time.Millisecond,
		},
		VIPs: []VIP{{Address: netip.MustParseAddr("192.168.42.42"), Group: "default", HookTimeout: 10 * time.Second}},
		Frontends: []settings.Frontend{{
			Name: ":80", Listen: ":80", Pool: "web",
			Header: 10 * time.Second, Idle: time.Minute, Client: 30 * time.Second, HalfClose: 2 * time.Second, Tunnel: time.Hour,
			Head: 16 << 10, Fields: 100, MinRate: 128, Forwarded: "x-forwarded", Mode: "http", LogSample: 1,
			HTTP2:   settings.HTTP2{Enabled: true, MaxStreams: 100, StreamWindow: 256 << 10, Window: 8 << 20},
			Sources: settings.Sources{Prefix6: 64, Table: 65536},
		}},
		Pools: []Pool{{
			Members: settings.Members{Name: "web", DefaultWeight: 100, MinAfter: 5 * time.Second},
			Name:    "web", Policy: "roundrobin", Protocol: "http1", Retries: 2,
			Connect: 20 * time.Second, Server: 30 * time.Second, Idle: time.Second,
			MaxIdle: 1000, Queue: 1000, QueueTimeout: 5 * time.Second, RetryBudget: &settings.RetryBudget{Percent: 20, PerSecond: 10},
			RestartWait: 3 * time.Second,
			Outlier:     settings.Outlier{EjectionTime: 30 * time.Second, MaxEjectionTime: 5 * time.Minute, MaxEjected: 10},
			Check:       settings.Check{Question: check.Question{Kind: check.HTTP, Method: "GET", Path: "/", Status: check.Statuses{{200, 399}}}, Interval: 2 * time.Second, Jitter: 10, Timeout: 3500 * time.Millisecond, Rise: 2, Fall: 3},
		}},
		AccessLog: AccessLog{Format: "json", Sample: 1},
		Control:   Control{Socket: "/run/tandem/control.sock", Status: netip.AddrPortFrom(netip.Addr{}, 1936), StatusAllow: privateNetworks},
		Proxy:     Proxy{MaxConn: 50_000, OrphanTime: 10 * time.Second, Timeout: time.Second, DrainTime: 5 * time.Minute, PauseTime: 4 * time.Second},
	}
}

func parse(t *testing.T, text string) *Config {
	t.Helper()
	cfg, err := Parse("small.toml", []byte(text), readTestKey)
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestASmallFileNeedsOnlyVIPFrontendAndPool(t *testing.T) {
	if diff := cmp.Diff(smallConfig(), parse(t, small), compare); diff != "" {
		t.Errorf("- want, + got:\n%s", diff)
	}
}

func TestLineEndsAndAByteOrderMarkDoNotMatter(t *testing.T) {
	windows := "\uFEFF" + strings.ReplaceAll(small, "\n", "\r\n")
	if diff := cmp.Diff(smallConfig(), parse(t, windows), compare); diff != "" {
		t.Errorf("- want, + got:\n%s", diff)
	}
}

func TestFlagsMeanTheSameAsAFile(t *testing.T) {
	got, err := FromFlags(Flags{
		VIPs: []string{"192.168.42.42"}, Join: []string{"192.168.42.11", "192.168.42.12"},
		Listen: []string{":80"}, Pool: "web", Check: "/",
		Name: "lb1", Priority: "120", Interface: "eth2", Advertise: "192.168.42.11",
	})
	if err != nil {
		t.Fatal(err)
	}
	want := smallConfig()
	want.Path, want.Nodes, want.Pools[0].Check.Interval = "", map[string]Node{}, time.Second
	want.Node = Node{Name: "lb1", Priority: 120, Weight: 100, Interface: "eth2", Advertise: netip.MustParseAddr("192.168.42.11")}
	if diff := cmp.Diff(want, got, compare); diff != "" {
		t.Errorf("- want, + got:\n%s", diff)
	}
}

func TestHooksAndTemplatesAreReadWhole(t *testing.T) {
	cfg := parse(t, small+`
[[hook]]
events  = ["member-join", "user"]
command = ["/usr/local/bin/join.sh", "-v"]
format  = "serf"
serf_tags = ["role=edge"]

[[template]]
source = "/etc/tandem/a.tmpl"
target = "/etc/a//b.cfg"
check  = ["/bin/test", "-s", "{file}"]
`)
	hooks := []settings.Hook{{
		Name: "join.sh", Events: []string{"member-join", "user"}, Argv: []string{"/usr/local/bin/join.sh", "-v"},
		Format: "serf", SerfTags: map[string]string{"role": "edge"}, User: DefaultUser, Timeout: 30 * time.Second, Concurrency: 1, Queue: 256,
	}}
	templates := []settings.Template{{
		Source: "/etc/tandem/a.tmpl", Target: "/etc/a/b.cfg", Check: []string{"/bin/test", "-s", "{file}"},
		User: DefaultUser, Timeout: 30 * time.Second, Quiescence: 500 * time.Millisecond, Keep: 3,
	}}
	if diff := cmp.Diff(hooks, cfg.Hooks); diff != "" {
		t.Errorf("hooks (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(templates, cfg.Templates); diff != "" {
		t.Errorf("templates (-want +got):\n%s", diff)
	}
}

func TestWithoutAListenFlagPort80IsServed(t *testing.T) {
	cfg, err := FromFlags(Flags{Pool: "web", Backends: []string{"127.0.0.1:3000"}, Name: "lb1"})
	if err != nil {
		t.Fatal(err)
	}
	if got := cfg.Frontends[0].Listen; got != ":80" {
		t.Errorf("listens on %v", got)
	}
	if got := cfg.Pools[0].Check.Kind; got != check.TCP {
		t.Errorf("checks by %s", got)
	}
}

func TestFlagErrorsPointIntoWhatWasTyped(t *testing.T) {
	_, err := FromFlags(Flags{
		VIPs: []string{"192.168.42.42", "192.168.42.420"}, Listen: []string{"80"}, Check: "health",
		AdvertPort: "x", AdvertInterval: "1ms", GossipKeyFile: "/no/such/file", Socket: "run/x", Backends: []string{"app:0"},
		Name: "a b", Priority: "0", Interface: "a/b", Advertise: "::",
	})
	got := "\n" + err.Error() + "\n"
	for _, want := range []string{
		"\n--pool: is needed where there is no configuration file\n",
		"\n--vip: \"192.168.42.420\" is not an IP address\n       | --vip 192.168.42.420\n       |       ^^^^^^^^^^^^^^\n",
		"\n--listen: \"80\" is not", "\n--check: \"health\" is not a valid request path", "\n--backend: \"app:0\" is not",
		"\n--advert-port: ", "\n--advert-interval: cluster.advert_interval is 1ms", "\n--gossip-key-file: cannot read",
		"\n--socket: ", "\n--name: ", "\n--priority: ", "\n--interface: ", "\n--advertise: ",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing", want)
		}
	}
	if t.Failed() {
		t.Log(got)
	}
}

func TestApplyTakesTheNodeTableAndThenTheFlags(t *testing.T) {
	cfg := parse(t, small)
	for _, tc := range []struct {
		over Overrides
		want Node
	}{
		{Overrides{Name: "lb2"}, Node{Name: "lb2", Interface: "eth1", Priority: 90, Weight: 100}},
		{Overrides{Name: "lb2", Priority: "200"}, Node{Name: "lb2", Interface: "eth1", Priority: 200, Weight: 100}},
		{Overrides{Name: "lb1", Interface: "eth9"}, Node{Name: "lb1", Interface: "eth9", Priority: 100, Weight: 100}},
	} {
		if err := cfg.Apply(tc.over); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(tc.want, cfg.Node, compare); diff != "" {
			t.Errorf("%+v: - want, + got:\n%s", tc.over, diff)
		}
	}
	before := cfg.Node
	if err := cfg.Apply(Overrides{Name: "lb1", Priority: "300"}); err == nil || !reflect.DeepEqual(cfg.Node, before) {
		t.Errorf("a bad flag changed the node: %+v, %v", cfg.Node, err)
	}
}

func TestWithoutANameTheHostNameIsTaken(t *testing.T) {
	cfg := parse(t, small)
	want, err := os.Hostname()
	if err != nil || !label().MatchString(want) {
		testenv.Missing(t, "a host name that can name a node, not %q (%v): hostname lb1", want, err)
	}
	if err := cfg.Apply(Overrides{}); err != nil || cfg.Node.Name != want {
		t.Errorf("named %q, want %q: %v", cfg.Node.Name, want, err)
	}
}

func TestErrorsAreReadableByMachines(t *testing.T) {
	_, err := Parse("small.toml", []byte(strings.Replace(small, "address", "adress", 1)), readTestKey)
	data, jsonErr := json.Marshal(err)
	if jsonErr != nil {
		t.Fatal(jsonErr)
	}
	want := `[{"file":"small.toml","line":5,"col":3,"width":3,"source":"[[vip]]","msg":"vip.address is missing","remedy":"for example: address = \"192.168.42.42\""},` +
		`{"file":"small.toml","line":6,"col":1,"width":6,"source":"adress = \"192.168.42.42\"","msg":"unknown key \"adress\"","remedy":"did you mean \"address\"?"}]`
	if diff := cmp.Diff(want, string(data)); diff != "" {
		t.Errorf("- want, + got:\n%s", diff)
	}
}

func TestAFileThatIsNotTextOrTooLargeIsRefused(t *testing.T) {
	for name, data := range map[string]string{
		"binary": "a = \"\xff\xfe\"\n",
		"large":  strings.Repeat("#\n", MaxFile/2+1),
		"deep":   small + "a = " + strings.Repeat("[", 100_000),
	} {
		_, err := Parse(name, []byte(data), readTestKey)
		if err == nil {
			t.Errorf("%s: accepted", name)
		} else if len(err.Error()) > 2000 {
			t.Errorf("%s: %d bytes of message", name, len(err.Error()))
		}
	}
}

func TestLoadReadsKeysBesideTheFile(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string, mode os.FileMode) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), mode); err != nil {
			t.Fatal(err)
		}
		return path
	}
	path := write("tandem.toml", Reference, 0o644)
	gossip := write("gossip.key", testKeys["gossip.key"], 0o600)
	write("balancer.key", testKeys["balancer.key"], 0o600)
	write("admin.token", testKeys["admin.token"], 0o600)
	write("bgp.password", testKeys["bgp.password"], 0o600)
	write("eab.key", testKeys["eab.key"], 0o600)
	write("collector.headers", testKeys["collector.headers"], 0o600)
	write("consul.token", testKeys["consul.token"], 0o600)
	write("sorry.html", testKeys["sorry.html"], 0o644) // not a secret
	if err := os.MkdirAll(filepath.Join(dir, "live", "example.org"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"www.example.com.pem", "live/example.org/fullchain.pem", "live/example.org/privkey.pem", "clients-ca.pem", "backends-ca.pem", "balancer.pem"} {
		write(name, string(testCertificates()[name]), 0o600)
	}
	cfg, err := Load(path)
	if err != nil {
		t.Fatal(err)
	}
	if got := string(cfg.Cluster.GossipKeys[0]); got != "0123456789abcdef" {
		t.Errorf("gossip key %q", got)
	}
	if len(cfg.Cluster.BalancerKeys) != 2 || string(cfg.Cluster.BalancerKeys[0]) != "fedcba9876543210" {
		t.Errorf("balancer keys %q", cfg.Cluster.BalancerKeys)
	}
	if runtime.GOOS == "windows" {
		return // Windows stores permissions elsewhere
	}
	if err := os.Chmod(gossip, 0o604); err != nil {
		t.Fatal(err)
	}
	_, err = Load(path)
	var errs Errors
	if !errors.As(err, &errs) || len(errs) != 1 || !strings.Contains(errs[0].Remedy, "chmod 600 ") || errs[0].Line == 0 {
		t.Errorf("a key file that others may read: %v", err)
	}
}

func TestKeysCanBeReadByAFlag(t *testing.T) {
	path := filepath.Join(t.TempDir(), "gossip.key")
	if err := os.WriteFile(path, []byte(testKeys["gossip.key"]), 0o600); err != nil {
		t.Fatal(err)
	}
	if keys, err := ReadKeys("--gossip-key-file", path); err != nil || len(keys) != 1 {
		t.Errorf("%d keys, %v", len(keys), err)
	}
	_, err := ReadKeys("--gossip-key-file", path+".none")
	if err == nil || !strings.HasPrefix(err.Error(), "--gossip-key-file: cannot read the key file") {
		t.Errorf("got %v", err)
	}
}

func TestAFileThatIsNotThereSaysHowToDoWithout(t *testing.T) {
	_, err := Load(filepath.Join(t.TempDir(), "none.toml"))
	var errs Errors
	if !errors.As(err, &errs) || len(errs) != 1 || !strings.Contains(errs[0].Remedy, "tandem lb --vip") {
		t.Errorf("got %v", err)
	}
}

func TestKeyFilesAreStrictAndNeverShown(t *testing.T) {
	for name, tc := range map[string]struct{ data, want string }{
		"empty":  {"# nothing\n\n", "holds no key"},
		"base64": {"MDEyMzQ1Njc4OWFiY2RlZg==\nsecret!secret\n", "line 2 is not base64"},
		"length": {"c2VjcmV0c2VjcmV0\n", "line 1 is a key of 12 bytes"},
		"many":   {strings.Repeat("MDEyMzQ1Njc4OWFiY2RlZg==\n", maxKeys+1), "more than 16 keys"},
	} {
		_, _, err := parseKeys([]byte(tc.data))
		if err == nil || !strings.Contains(err.Error(), tc.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestNearKeysAreSuggestedAndFarOnesNot(t *testing.T) {
	for _, tc := range []struct {
		a, b string
		want int
	}{{"adress", "address", 1}, {"addrses", "address", 1}, {"", "abc", 3}, {"kitten", "sitting", 3}, {"same", "same", 0}} {
		if got := editDistance(tc.a, tc.b, 4); got != tc.want {
			t.Errorf("%q to %q: %d, want %d", tc.a, tc.b, got, tc.want)
		}
	}
	if got := didYouMean("zzzzzz", []string{"address", "name"}); got != "known here: address, name" {
		t.Error(got)
	}
}

func TestMoreThanTheBoundIsRefused(t *testing.T) {
	vips := ""
	for i := range 65 {
		vips += "[[vip]]\naddress = \"" + netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}).String() + "\"\n"
		if i >= 20 {
			vips += fmt.Sprintf("group = \"g%d\"\n", i)
		}
	}
	_, err := Parse("many.toml", []byte(small+vips), readTestKey)
	for _, want := range []string{"vip has 66 entries, more than the 64 that are allowed", `the group "default" has more than 16 VIPs`} {
		if err == nil || strings.Count(err.Error(), want) != 1 {
			t.Errorf("%q is not once in:\n%v", want, err)
		}
	}
}

func TestFlagsGivenTwiceAreRefused(t *testing.T) {
	_, err := FromFlags(Flags{
		VIPs: []string{"192.168.42.42", "192.168.42.42"}, Listen: []string{":80", ":80"}, Pool: "web",
		Join: []string{"lb1,lb2"}, Name: "lb1",
	})
	for _, want := range []string{"--vip: the VIP 192.168.42.42 is listed twice", "--listen: another frontend listens on :80 already", "--join: "} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q is missing in:\n%v", want, err)
		}
	}
}

func accessConfig(t *testing.T, frontend, top string, page string) (*Config, error) {
	t.Helper()
	text := "[[vip]]\naddress = \"192.168.42.42\"\n[[frontend]]\nname = \"http\"\nlisten = \":80\"\npool = \"web\"\n" + frontend + "\n[pool.web]\n" + top
	return Parse("t.toml", []byte(text), func(name string) ([]byte, error) {
		if name == "none.html" {
			return nil, fmt.Errorf("no such file")
		}
		return []byte(page), errTooOpen
	})
}

func TestTheAccessLogAndErrorPagesAreRead(t *testing.T) {
	cfg, err := accessConfig(t, `error_pages = ["503=a.html", "429=b.json"]`, "[access_log]\nfile = \"stdout\"\nformat = \"haproxy\"", "sorry")
	if err != nil {
		t.Fatal(err)
	}
	if f := cfg.Frontends[0]; cfg.AccessLog != (AccessLog{"stdout", "haproxy", 1}) || f.LogFormat != "haproxy" || len(f.ErrorPages) != 2 || f.ErrorPages[1].Type != "application/json" || string(f.ErrorPages[0].Body) != "sorry" {
		t.Errorf("%+v %+v", cfg.AccessLog, cfg.Frontends[0])
	}
	other, err := accessConfig(t, `error_pages = ["503=a.html", "429=b.json"]`, "[access_log]\nfile = \"stdout\"\nformat = \"haproxy\"", "very sorry")
	if err != nil {
		t.Fatal(err)
	}
	if changes := Diff(cfg, other); len(changes) != 1 || changes[0].String() != "~ frontend.http.error_pages: the file holds something else" || !changes[0].Live {
		t.Errorf("%v", changes)
	}
}

func TestAnErrorPageMayBeAWholeAnswer(t *testing.T) {
	for _, file := range []string{"a.http", "a.html", "503"} {
		cfg, err := accessConfig(t, `error_pages = ["503=`+file+`"]`, "", "HTTP/1.0 503 Service Unavailable\r\nConnection: close\r\nContent-Type: text/plain\r\n\r\nsorry\n")
		if err != nil {
			t.Fatal(err)
		}
		if p := cfg.Frontends[0].ErrorPages[0]; p.Status != 503 || p.Type != "text/plain" || string(p.Body) != "sorry\n" {
			t.Errorf("%s: %+v", file, p)
		}
	}
	if cfg, err := accessConfig(t, `error_pages = ["503=a.html"]`, "", "zur\xfcck"); err != nil || len(cfg.Warnings) != 1 || !strings.Contains(cfg.Warnings[0].Msg, "a.html is not UTF-8") {
		t.Errorf("a page in Latin-1: %v, %v", cfg, err)
	}
}

func TestAccessLogsAndErrorPagesThatAreNoGood(t *testing.T) {
	for _, tc := range []struct{ frontend, top, page, want string }{
		{`error_pages = ["503"]`, "", "x", "is not a status from 400 to 599 and a file"},
		{`error_pages = ["200=a.html"]`, "", "x", "is not a status from 400 to 599 and a file"},
		{`error_pages = ["503=a.php"]`, "", "x", "end its name in .html"},
		{`error_pages = ["503=a.html", "503=b.html"]`, "", "x", "the error page of 503"},
		{`error_pages = ["503=none.html"]`, "", "x", "cannot read none.html"},
		{`error_pages = ["503=a.html"]`, "", "", "is empty"},
		{`error_pages = ["503=a.http"]`, "", "sorry", "a.http does not contain an HTTP response"},
		{`error_pages = ["503=a.http"]`, "", "HTTP/1.1 200 OK\n\nsorry", "it is a response with the status 200"},
		{`error_pages = ["503=a.html"]`, "", strings.Repeat("x", maxErrorPage+1), "larger than 32768 bytes"},
		{"", "[access_log]\nfile = \"access.log\"", "", "is not absolute"},
		{"", "[access_log]\nsample = 10", "", "sample has no effect without an access log"},
	} {
		if _, err := accessConfig(t, tc.frontend, tc.top, tc.page); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}

func sourcesConfig(frontend string) string {
	return "[[vip]]\naddress = \"192.168.42.42\"\n[[frontend]]\nname = \"http\"\nlisten = \":80\"\npool = \"web\"\n" + frontend + "\n[pool.web]\n"
}

func TestWhatNobodySeesIsNamed(t *testing.T) {
	for text, want := range map[string]string{
		"[[vip]]\naddress =\u00a0\"192.168.42.42\"\n":  "here is a no-break space",
		"[[vip]]\n\u00a0address = \"192.168.42.42\"\n": "here is a no-break space",
		"[[vip]]\raddress = \"192.168.42.42\"\r\n":     "a carriage return alone",
	} {
		if _, err := Parse("t.toml", []byte(text), nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestRatesAreRead(t *testing.T) {
	for text, want := range map[string]route.Rate{
		"100/s":           {Count: 100, Per: time.Second, Burst: 100},
		"5/m":             {Count: 5, Per: time.Minute, Burst: 5},
		"20/10s burst 50": {Count: 20, Per: 10 * time.Second, Burst: 50},
		"1/h burst 1":     {Count: 1, Per: time.Hour, Burst: 1},
		"7/1500ms":        {Count: 7, Per: 1500 * time.Millisecond, Burst: 7},
		"1000000/s":       {Count: 1_000_000, Per: time.Second, Burst: 1_000_000},
	} {
		cfg := parse(t, sourcesConfig(fmt.Sprintf("source_rate = %q", text)))
		if got := cfg.Frontends[0].Sources.Rate; got == nil || *got != want {
			t.Errorf("%q is %+v, want %+v", text, got, want)
		}
	}
	if s := parse(t, sourcesConfig("")).Frontends[0].Sources; s.Rate != nil || s.Conns != 0 || len(s.Allow)+len(s.Deny) != 0 || s.Prefix6 != 64 {
		t.Errorf("by default %+v", s)
	}
}

func TestLimitsThatAreNoGood(t *testing.T) {
	for frontend, want := range map[string]string{
		`source_rate = "fast"`:                                      `"fast" is not a rate`,
		`source_rate = "100"`:                                       `for example "100/s"`,
		`source_rate = "0/s"`:                                       "want 1 to 1000000",
		`source_rate = "1000001/s"`:                                 "want 1 to 1000000",
		`source_rate = "1/s burst 0"`:                               "want 1 to 1000000",
		`source_rate = "1/500ms"`:                                   "want 1s to 1h0m0s",
		`source_rate = "1/2h"`:                                      "want 1s to 1h0m0s",
		`source_rate = "1/999999999h"`:                              "want 1s to 1h0m0s",
		`deny = ["10.0.0.1/8"]`:                                     "10.0.0.1/8 is a host in its network",
		`allow = ["10.0.0.1"]`:                                      `"10.0.0.1" is not a network`,
		"[[frontend.rule]]\nsource = [\"office\"]\nstatus = 403":    `"office" is not a network`,
		"[[frontend.rule]]\nsource_rate = \"1/x\"\npath = [\"/a\"]": `"1/x" is not a rate`,
	} {
		_, err := Parse("t.toml", []byte(sourcesConfig(frontend)), readTestKey)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", frontend, err, want)
		}
	}
}

// A rule that applies to some sources does not match every request, so other rules may follow it.
func TestARuleForSomeSourcesMayStandBeforeOthers(t *testing.T) {
	parse(t, sourcesConfig("[[frontend.rule]]\nsource = [\"10.0.0.0/8\"]\npool = \"web\"\n[[frontend.rule]]\nstatus = 403"))
}

func TestAReloadChangesLimits(t *testing.T) {
	old := parse(t, sourcesConfig("deny = [\"10.0.0.0/8\"]\n[[frontend.rule]]\nname = \"login\"\npath = [\"/login\"]"))
	now := parse(t, sourcesConfig("source_rate = \"10/s\"\nmaxconn = 5\nsource_maxconn = 2\n[[frontend.rule]]\nname = \"login\"\npath = [\"/login\"]\nsource_rate = \"5/m\""))
	var got []string
	for _, c := range Diff(old, now) {
		if got = append(got, c.String()); !c.Live {
			t.Errorf("%s needs a restart", c)
		}
	}
	want := []string{
		"~ frontend.http.maxconn: 0 → 5", "~ frontend.http.source_maxconn: 0 → 2",
		`~ frontend.http.source_rate: none → "10/s"`, `~ frontend.http.rule.login.source_rate: none → "5/m"`, `~ frontend.http.deny: ["10.0.0.0/8"] → []`,
	}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("the changes are\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

const twoRules = `
[[vip]]
address = "192.168.42.42"
[[frontend]]
name   = "http"
listen = ":80"
[[frontend.rule]]
name = "a"
path = ["/a"]
pool = "web"
[[frontend.rule]]
path_prefix = ["/b"]
redirect    = "https://{host}{path}"
[pool.web]
`

func TestRulesAreRead(t *testing.T) {
	cfg, err := Parse("t.toml", []byte(twoRules), nil)
	if err != nil {
		t.Fatal(err)
	}
	r := cfg.Frontends[0].Rules
	if len(r) != 2 || r[0].Name != "a" || r[1].Name != "2" || r[0].Pool != "web" || !slices.Equal(r[1].Prefixes, []string{"/b"}) {
		t.Errorf("%+v", r)
	}
}

// The same rules in another order are another configuration.
func TestTheOrderOfRulesIsAChange(t *testing.T) {
	named := strings.Replace(twoRules, `path_prefix`, "name = \"b\"\npath_prefix", 1)
	first, second := strings.Index(named, "[[frontend.rule]]"), strings.LastIndex(named, "[[frontend.rule]]")
	end := strings.Index(named, "[pool.web]")
	turned := named[:first] + named[second:end] + named[first:second] + named[end:]
	a, err := Parse("t.toml", []byte(named), nil)
	if err != nil {
		t.Fatal(err)
	}
	b, err := Parse("t.toml", []byte(turned), nil)
	if err != nil {
		t.Fatal(err)
	}
	changes := Diff(a, b)
	if len(changes) != 1 || changes[0].String() != "~ frontend.http.rule: [a, b] → [b, a]" || !changes[0].Live {
		t.Errorf("%v", changes)
	}
	if a.Hash() == b.Hash() {
		t.Error("both have the same hash")
	}
}

func TestRulesThatContradictTheirFrontendAreRefused(t *testing.T) {
	for with, want := range map[string]string{
		"mode = \"tcp\"\npool = \"web\"": "rules apply only to HTTP",
		"redirect = \"https\"":           "so no rule ever applies",
	} {
		_, err := Parse("t.toml", []byte(strings.Replace(twoRules, `name   = "http"`, with, 1)), nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", with, err)
		}
	}
}

// A check's protocol and TLS settings come from its own table and from its pool's.
func TestAChecksProtocolAndTLSFollowThePool(t *testing.T) {
	byHTTP := func(http2 bool) check.Question {
		return check.Question{Kind: check.HTTP, Method: "GET", Path: "/", HTTP2: http2, Status: check.Statuses{{200, 399}}}
	}
	for _, tc := range []struct {
		name, pool string
		want       check.Question
		tls        string // of the check itself: its server name, plain, or none
	}{
		{"nothing said", ``, check.Question{Kind: check.TCP}, "none"},
		{"HTTP", `check.http = "/"`, byHTTP(false), "none"},
		{"HTTP before HTTP/2", "protocol = \"h2\"\ncheck.http = \"/\"", byHTTP(true), "none"},
		{"HTTP/1.1 before HTTP/2", "protocol = \"h2\"\ncheck = { http = \"/\", protocol = \"http1\", port = 9000 }", check.Question{Kind: check.HTTP, Port: 9000, Method: "GET", Path: "/", Status: check.Statuses{{200, 399}}}, "none"},
		{"HTTP/2 before HTTP/1.1", `check = { http = "/", protocol = "h2" }`, byHTTP(true), "none"},
		{"gRPC", `check = { grpc = true, service = "a.B", host = "x.example" }`, check.Question{Kind: check.GRPC, Host: "x.example", Service: "a.B"}, "none"},
		{"TCP before HTTP/2", `protocol = "h2"`, check.Question{Kind: check.TCP}, "none"},
		{"as the pool", `tls = { server_name = "pool.example" }`, check.Question{Kind: check.TCP}, "none"},
		{"with a name of its own", "tls = { server_name = \"pool.example\", min_version = \"1.3\" }\ncheck.server_name = \"own.example\"", check.Question{Kind: check.TCP}, "own.example 772 true"},
		{"unverified as the pool", "tls = { verify = false }\ncheck.server_name = \"own.example\"", check.Question{Kind: check.TCP}, "own.example 771 false"},
		{"in plain text", "tls = { server_name = \"pool.example\" }\ncheck.tls = false", check.Question{Kind: check.TCP}, "plain"},
		{"TLS that the pool does not speak", `check = { tls = true, server_name = "own.example" }`, check.Question{Kind: check.TCP}, "own.example 771 true"},
		{"TLS by the address", `check = { tls = true, send = "x", expect = "y" }`, check.Question{Kind: check.TCP, Send: "x", Expect: "y", ExpectBytes: 16384}, " 771 true"},
		{"ranges", `check = { http = "/", status = "200, 301-302" }`, check.Question{Kind: check.HTTP, Method: "GET", Path: "/", Status: check.Statuses{{200, 200}, {301, 302}}}, "none"},
	} {
		p := parse(t, "[[vip]]\naddress = \"192.168.42.42\"\n[[frontend]]\nlisten = \":80\"\npool = \"web\"\n[pool.web]\n"+tc.pool+"\n").Pools[0]
		if diff := cmp.Diff(tc.want, p.Check.Question); diff != "" {
			t.Errorf("%s: %s", tc.name, diff)
		}
		got := "none"
		if own := p.Check.TLS; own != nil {
			got = fmt.Sprintf("%s %d %v", own.ServerName, own.MinVersion, own.Verify)
		}
		if p.Check.Plain {
			got = "plain"
		}
		if got != tc.tls {
			t.Errorf("%s: TLS %q, want %q", tc.name, got, tc.tls)
		}
		if _, err := check.New(p.Check.Question); err != nil {
			t.Errorf("%s: passes the check of the file, and then: %v", tc.name, err)
		}
	}
}

// testCertificates maps file names to contents. One authority signed all certificates, and there are two keys.
var testCertificates = sync.OnceValue(func() map[string][]byte {
	now := time.Now()
	key, other := newTestKey(), newTestKey()
	year := now.Add(365 * 24 * time.Hour)
	good := newTestCert(key, now.Add(-time.Hour), year, "www.example.com")
	files := map[string][]byte{
		"www.example.com.pem":            append(good, keyPEM(key)...),
		"live/example.org/fullchain.pem": good,
		"live/example.org/privkey.pem":   keyPEM(key),
		"backends-ca.pem":                good,
		"/etc/tandem/collector-ca.pem":   good,
		"/etc/tandem/collector.pem":      good,
		"/etc/tandem/collector.key":      keyPEM(key),
		"balancer.pem":                   append(good, keyPEM(key)...),
		"beside.crt":                     good,
		"beside.key":                     keyPEM(key),
		"clients-ca.pem":                 good,
		"nokey.pem":                      good,
		"reversed.pem":                   slices.Concat(newTestCert(other, now, year, "authority"), good, keyPEM(key)),
		"keyonly.pem":                    keyPEM(key),
		"mismatch.pem":                   append(good, keyPEM(other)...),
		"expired.pem":                    append(newTestCert(key, now.Add(-48*time.Hour), now.Add(-time.Hour), "old.example.com"), keyPEM(key)...),
		"future.pem":                     append(newTestCert(key, now.Add(time.Hour), year, "new.example.com"), keyPEM(key)...),
		"soon.pem":                       append(newTestCert(key, now.AddDate(0, 0, -89), now.Add(24*time.Hour), "soon.example.com"), keyPEM(key)...),
		"nameless.pem":                   append(newTestCert(key, now.Add(-time.Hour), year), keyPEM(key)...),
		"encrypted.pem":                  append(good, pem.EncodeToMemory(&pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte{1}})...),
		"rubbish.pem":                    []byte("no PEM at all"),
		"broken.pem":                     append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte{1}}), keyPEM(key)...),
		"huge.pem":                       bytes.Repeat([]byte("x"), maxPEMFile+1),
	}
	return files
})

func newTestKey() crypto.Signer {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		panic(err)
	}
	return key
}

func newTestCert(key crypto.Signer, from, to time.Time, names ...string) []byte {
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "x"}, DNSNames: names, NotBefore: from, NotAfter: to}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		panic(err)
	}
	return bytes.Clone(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

func keyPEM(key crypto.Signer) []byte {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		panic(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
}

// withTLS returns a configuration whose frontend has these lines in [frontend.tls].
func withTLS(lines string) string {
	return "[[frontend]]\nlisten = \":443\"\npool = \"web\"\n[frontend.tls]\n" + lines + "\n[pool.web]\n"
}

func TestCertificatesAreReadFromEachPlace(t *testing.T) {
	cfg, err := Parse("t", []byte(withTLS(`certificates = ["www.example.com.pem", "live/example.org/", "beside.crt"]`)), readTestKey)
	if err != nil {
		t.Fatal(err)
	}
	certs := cfg.Frontends[0].TLS.Certificates
	if len(certs) != 3 {
		t.Fatalf("%d certificates", len(certs))
	}
	for i, c := range certs {
		if !bytes.Equal(c.Key, keyPEMOf(t, "beside.key")) || !bytes.Equal(c.Chain, testCertificates()["beside.crt"]) {
			t.Errorf("certificate %d is not as in its files", i+1)
		}
	}
	if len(cfg.Warnings) > 0 {
		t.Errorf("warnings: %v", cfg.Warnings)
	}
	if shown := fmt.Sprintf("%v %+v %#v %s", cfg, certs, certs, certs[0].Key); strings.Contains(shown, "PRIVATE KEY") {
		t.Error("a key is shown")
	}
}

func TestTheKeysCertificateIsTheFirstOfItsChain(t *testing.T) {
	cfg, err := Parse("t", []byte(withTLS(`certificates = ["reversed.pem"]`)), readTestKey)
	if err != nil {
		t.Fatal(err)
	}
	chain, good := cfg.Frontends[0].TLS.Certificates[0].Chain, testCertificates()["beside.crt"]
	if !bytes.HasPrefix(chain, good) || bytes.Count(chain, []byte("BEGIN")) != 2 {
		t.Errorf("%s\nwant first\n%s", chain, good)
	}
}

func TestCertbotsFilesAreNamedByTheirDirectory(t *testing.T) {
	_, err := Parse("t.toml", []byte(withTLS(`certificates = ["live/fullchain.pem"]`)), func(name string) ([]byte, error) {
		if name == "live/fullchain.pem" {
			return testCertificates()["beside.crt"], nil
		}
		return nil, fs.ErrNotExist
	})
	if err == nil || !strings.Contains(err.Error(), `name the directory: "live/"`) {
		t.Error(err)
	}
}

func keyPEMOf(t *testing.T, name string) []byte {
	t.Helper()
	return testCertificates()[name]
}

func TestABadCertificateIsAnErrorThatNamesFileAndRemedy(t *testing.T) {
	for file, words := range map[string][]string{
		"none.pem":      {"cannot read none.pem"},
		"nokey.pem":     {"cannot read nokey.key"},
		"keyonly.pem":   {"keyonly.pem holds no certificate"},
		"mismatch.pem":  {"mismatch.pem", "does not match", "openssl pkey"},
		"encrypted.pem": {"encrypted.pem", "passphrase", "openssl pkey"},
		"rubbish.pem":   {"rubbish.pem contains no PEM data"},
		"broken.pem":    {"broken.pem"},
		"huge.pem":      {"huge.pem is larger"},
	} {
		_, err := Parse("t.toml", []byte(withTLS(fmt.Sprintf("certificates = [%q]", file))), readTestKey)
		var errs Errors
		if !errors.As(err, &errs) {
			t.Errorf("%s: %v", file, err)
			continue
		}
		if len(errs) != 1 || errs[0].Line != 5 {
			t.Errorf("%s: %v", file, err)
		}
		for _, w := range words {
			if !strings.Contains(err.Error(), w) {
				t.Errorf("%s: the error does not say %q:\n%v", file, w, err)
			}
		}
	}
}

func TestACertificateThatClientsWillRefuseIsAWarning(t *testing.T) {
	for file, word := range map[string]string{
		"expired.pem": "expired on", "future.pem": "not valid before", "soon.pem": "expires on", "nameless.pem": "subjectAltName",
	} {
		cfg, err := Parse("t.toml", []byte(withTLS(fmt.Sprintf("certificates = [%q]", file))), readTestKey)
		if err != nil {
			t.Errorf("%s: %v", file, err)
			continue
		}
		if len(cfg.Warnings) != 1 || !strings.Contains(cfg.Warnings[0].Msg, word) || !strings.Contains(cfg.Warnings[0].Msg, file) || cfg.Warnings[0].Line != 5 {
			t.Errorf("%s: warnings %v", file, cfg.Warnings)
		}
	}
}

func TestAKeyThatAllMayReadIsRefusedAndACertificateIsNot(t *testing.T) {
	dir := t.TempDir()
	write := func(name, from string, mode os.FileMode) {
		if err := os.WriteFile(filepath.Join(dir, name), testCertificates()[from], mode); err != nil {
			t.Fatal(err)
		}
	}
	config := filepath.Join(dir, "t.toml")
	if err := os.WriteFile(config, []byte(withTLS(`certificates = ["a.crt"]`)), 0o644); err != nil {
		t.Fatal(err)
	}
	write("a.crt", "beside.crt", 0o644)
	write("a.key", "beside.key", 0o600)
	if _, err := Load(config); err != nil {
		t.Errorf("a certificate that all may read: %v", err)
	}
	if err := os.Chmod(filepath.Join(dir, "a.key"), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(config); err == nil || !strings.Contains(err.Error(), "chmod 600 a.key") {
		t.Errorf("a key that all may read: %v", err)
	}
}

func TestTheProxyGetsKeysOfTicketsAndNotTheBalancerKey(t *testing.T) {
	secrets := func(key, more string) [][]byte {
		text := withTLS("certificates = [\"www.example.com.pem\"]\n" + more)
		if key != "" {
			text += "[cluster]\nbalancer_key_file = \"b\"\n"
		}
		cfg, err := Parse("t", []byte(text), func(name string) ([]byte, error) {
			if name == "b" {
				return []byte(key), nil
			}
			return readTestKey(name)
		})
		if err != nil {
			t.Fatal(err)
		}
		return cfg.Frontends[0].TLS.TicketSecrets
	}
	a, b := bytes.Repeat([]byte("a"), 32), bytes.Repeat([]byte("b"), 32)
	line := func(key []byte) string { return base64.StdEncoding.EncodeToString(key) + "\n" }
	if got := secrets("", ""); got != nil {
		t.Errorf("without a balancer key: %d secrets", len(got))
	}
	lb1, lb2 := secrets(line(a)+line(b), ""), secrets(line(b)+line(a), "") // during a rotation
	if len(lb1) != 2 || !bytes.Equal(lb1[0], lb2[1]) || !bytes.Equal(lb1[1], lb2[0]) {
		t.Error("balancers with the same keys have other secrets")
	}
	if bytes.Equal(lb1[0], a) || bytes.Equal(lb1[0], lb1[1]) {
		t.Error("the secret is the key, or one for both")
	}
	if got := secrets(line(a), "session_tickets = false"); got != nil {
		t.Error("there are secrets for tickets that are not given")
	}
}

func TestAVIPAloneIsForWhatRunsOnTheHost(t *testing.T) {
	cfg, err := FromFlags(Flags{VIPs: []string{"192.168.42.42"}, Join: []string{"192.168.42.12"}})
	if err != nil {
		t.Fatal(err)
	}
	if len(cfg.VIPs) != 1 || len(cfg.Frontends)+len(cfg.Pools) != 0 {
		t.Errorf("%+v", cfg)
	}
	if _, err := FromFlags(Flags{}); err == nil {
		t.Error("there is nothing to do, and no error")
	}
}

// Files come from editors on Windows, from web pages, and from cat, which appends a file to a last line without an end.
func TestFilesMeanTheSameHoweverTheyWereSaved(t *testing.T) {
	utf16 := func(text string) string {
		out := "\xff\xfe"
		for _, c := range text { // only ASCII
			out += string([]byte{byte(c), 0})
		}
		return out
	}
	saved := map[string]func(string) string{
		"byte order mark": func(s string) string { return "\uFEFF" + s },
		"UTF-16":          utf16,
		"old Mac":         func(s string) string { return strings.ReplaceAll(s, "\n", "\r") },
		"Windows":         func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") },
	}
	cert, key := string(testCertificates()["beside.crt"]), string(testCertificates()["beside.key"])
	const gossip = "c2l4dGVlbiBieXRlcyAhIQ==\n# the balancers'\nbalancer\tGwtd1CEEu/EzSt61Wc/a/mP+GDsyd70qUgpUuysFuD4=\n"
	files := map[string]string{"gossip.key": gossip, "bgp.password": "secret", "all.pem": cert + cert + key, "cas.pem": cert + cert, "503.html": "<p>Sorry</p>"}
	text := `[cluster]
gossip_key_file = "gossip.key"
[[bgp.neighbour]]
address = "10.0.0.1"
as = 1
password_file = "bgp.password"
[[frontend]]
listen = ":443"
pool = "web"
error_pages = ["503=503.html"]
[frontend.tls]
certificates = ["all.pem"]
client_ca_file = "cas.pem"
[pool.web]
`
	load := func(change func(string) string, text string) (*Config, error) {
		return Parse("t.toml", []byte(change(text)), func(name string) ([]byte, error) { return []byte(change(files[name])), nil })
	}
	const agentText = "[cluster]\ngossip_key_file = \"gossip.key\"\n[[app]]\npool = \"web\"\nport = 80\n[syslog]\nto = \"tls://logs\"\nca_file = \"cas.pem\"\ncert_file = \"cert.pem\"\nkey_file = \"cert.key\"\n"
	files["cert.pem"], files["cert.key"] = cert, key
	loadAgent := func(change func(string) string) (*Agent, error) {
		return ParseAgent("t.toml", []byte(change(agentText)), func(name string) ([]byte, error) {
			if name == "cert.key" {
				return []byte(change(files[name])), errTooOpen
			}
			return []byte(change(files[name])), nil
		})
	}
	same := func(s string) string { return s }
	wantAgent, err := loadAgent(same)
	if err != nil {
		t.Fatal(err)
	}
	for how, change := range saved {
		if got, err := loadAgent(change); err != nil || cmp.Diff(wantAgent, got, compare) != "" {
			t.Errorf("%s, an agent's: %v\n%s", how, err, cmp.Diff(wantAgent, got, compare))
		}
	}
	want, err := load(same, text)
	if err != nil {
		t.Fatal(err)
	}
	for how, change := range saved {
		got, err := load(change, text)
		if err != nil {
			t.Errorf("%s: %v", how, err)
			continue
		}
		if diff := cmp.Diff(want, got, compare); diff != "" {
			t.Errorf("%s: - want, + got:\n%s", how, diff)
		}
	}
	files["bgp.password"] = "\nsecret\r\n\r\n"
	if got, err := load(same, text); err != nil || cmp.Diff(want, got, compare) != "" {
		t.Errorf("empty lines around a password: %v", err)
	}
	files["bgp.password"] = "secret"
	files["cas.pem"] = strings.ReplaceAll(files["cas.pem"], "-----\n-----", "----------")
	if got, err := load(strings.TrimSpace, text); err != nil || cmp.Diff(want, got, compare) != "" {
		t.Errorf("two certificates on one line: %v", err)
	}
	for name, file := range files {
		files[name] = "\u200b" + strings.ReplaceAll(file, "\n", " \u00a0\n") + "\ufeff"
	}
	got, err := load(strings.TrimSpace, text)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(got.Warnings, func(w *Error) bool { return strings.Contains(w.Msg, "invisible character") }) {
		t.Errorf("a password with a space at its end gets no warning: %v", got.Warnings)
	}
	if diff := cmp.Diff(want.Frontends[0].TLS, got.Frontends[0].TLS, compare) + cmp.Diff(want.Cluster, got.Cluster, compare); diff != "" {
		t.Errorf("with marks that nobody sees: - want, + got:\n%s", diff)
	}
}

// An unreadable certificate must not be ignored silently, since some clients would be refused.
func TestADamagedCertificateIsNamed(t *testing.T) {
	good := string(testCertificates()["beside.crt"])
	read := func(ca string) (*Config, error) {
		return Parse("t.toml", []byte(withTLS("certificates = [\"beside.crt\"]\nclient_ca_file = \"ca.pem\"")), func(name string) ([]byte, error) {
			if name == "ca.pem" {
				return []byte(ca), nil
			}
			return readTestKey(name)
		})
	}
	damaged := "# a comment\n" + strings.Replace(good, "\n", " # ours\n", 1)
	if _, err := read(damaged + good); err == nil || !strings.Contains(err.Error(), "the PEM block on line 2 is damaged") {
		t.Errorf("beside a good one: %v", err)
	}
	if _, err := read(damaged); err == nil || !strings.Contains(err.Error(), "the PEM block on line 2 is damaged") {
		t.Errorf("alone: %v", err)
	}
}

func TestAPasswordInPlaceOfItsHashIsNotShown(t *testing.T) {
	_, err := Parse("lb.toml", []byte(small+"[stats]\nusers = [\"ann:hunter2\"]\n"), readTestKey)
	if err == nil || !strings.Contains(err.Error(), "htpasswd") || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("the error is %v", err)
	}
}
