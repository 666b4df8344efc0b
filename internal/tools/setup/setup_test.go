package setup

import (
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/test/statustest"
	"github.com/tandem-lb/tandem/internal/tools/enroll"
)

// pairOf returns the setups of a machine with this configuration, and of one that has nothing. The text may name the
// first one's directory as DIR.
func pairOf(t *testing.T, text string) (first, second Setup) {
	t.Helper()
	first, second = Setup{Dir: t.TempDir(), Out: io.Discard}, Setup{Dir: t.TempDir(), Out: io.Discard}
	if _, err := MakeKeys([]string{first.path(gossipName), first.path(balancerName)}); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(first.path(configName), []byte(strings.ReplaceAll(text, "DIR", first.Dir)), 0o644); err != nil {
		t.Fatal(err)
	}
	return first, second
}

const invitedTo = `# join = ["192.168.42.11", "192.168.42.12"]
[cluster]
join              = ["192.168.42.11"]
gossip_key_file   = "DIR/gossip.key"
balancer_key_file = "DIR/balancer.key"

[[vip]]
address = "192.168.42.42"

[[frontend]]
listen = ":80"
pool   = "web"

[pool.web]
`

func TestAnInvitedBalancerIsAddedThoughACommentNamesIt(t *testing.T) {
	first, _ := pairOf(t, invitedTo)
	if err := os.Chmod(first.path(configName), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second time it is in the list
		files, err := first.filesFor(enroll.Joiner{Addr: netip.MustParseAddr("192.168.42.12")})
		if err != nil {
			t.Fatal(err)
		}
		written, err := os.ReadFile(first.path(configName))
		if err != nil || string(written) != string(files[configName]) || !strings.Contains(string(written), "\njoin              = [\"192.168.42.11\", \"192.168.42.12\"]\n") {
			t.Errorf("%v; it keeps\n%s\nand gives\n%s", err, written, files[configName])
		}
	}
	if info, err := os.Stat(first.path(configName)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file has the mode %v now (%v), want 600 as before", info.Mode(), err)
	}
}

func TestNoBalancerIsInvitedWhileTheConfigurationChanges(t *testing.T) {
	dir, err := os.MkdirTemp("", "s") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	l, err := net.Listen("unix", filepath.Join(dir, "s"))
	if err != nil {
		t.Fatal(err)
	}
	var busy atomic.Bool
	balancer := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		st := statustest.Status()
		st.Config.Applied = &status.Applied{Busy: busy.Load()}
		_ = json.NewEncoder(w).Encode(st)
	})}
	go balancer.Serve(l)
	defer balancer.Close()
	first, _ := pairOf(t, invitedTo+"[control]\nsocket = \""+l.Addr().String()+"\"\n")
	for _, changes := range []bool{true, false} {
		busy.Store(changes)
		_, err := first.filesFor(enroll.Joiner{Addr: netip.MustParseAddr("192.168.42.13")})
		written, _ := os.ReadFile(first.path(configName))
		if (err != nil) != changes || strings.Contains(string(written), "42.13") == changes {
			t.Errorf("while it changes %v: %v\n%s", changes, err, written)
		}
	}
}

// pass lets the second machine join, with the files that give returns.
func pass(t *testing.T, second Setup, give func(enroll.Joiner) (enroll.Files, error)) error {
	t.Helper()
	i, err := enroll.Open(netip.MustParseAddrPort("127.0.0.1:0"))
	if err != nil {
		t.Fatal(err)
	}
	gave := make(chan error, 1)
	go func() {
		_, err := i.Wait(t.Context(), give)
		gave <- err
	}()
	err = second.Join(t.Context(), strings.NewReader(i.Token()+"\n"))
	if err := <-gave; err != nil {
		t.Error(err)
	}
	return err
}

func TestAJoinerGetsAllThatTheFileNamesInPlaceOfItsComments(t *testing.T) {
	elsewhere := filepath.Join(t.TempDir(), "503.html")
	text := strings.Replace(invitedTo, "[pool.web]", "error_pages = [\"503="+elsewhere+"\"]\n[pool.web]", 1) + "[control]\nstatus = \":1936\"\nadmin_token_file = \"DIR/admin.token\"\n"
	first, second := pairOf(t, text)
	const comments = "\ufeff# [cluster]\r\n"
	for path, text := range map[string]string{first.path("admin.token"): "0123456789abcdef0123456789abcdef\n", elsewhere: "sorry", second.path(configName): comments} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	err := pass(t, second, func(j enroll.Joiner) (enroll.Files, error) {
		defer os.Remove(elsewhere) // the second machine does not have it
		return first.filesFor(j)
	})
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Load(second.path(configName))
	if err != nil || string(cfg.Frontends[0].ErrorPages[0].Body) != "sorry" || len(cfg.Control.AdminTokens) != 1 {
		t.Fatalf("%v, %+v", err, cfg)
	}
	if _, err := os.Stat(elsewhere); err == nil {
		t.Error("a file outside the directory was written")
	}
	written, _ := os.ReadFile(second.path(configName))
	kept, _ := os.ReadFile(second.path(configName + ".before-init"))
	if !strings.HasPrefix(string(written), "# join") || string(kept) != comments {
		t.Errorf("the file is\n%s\nand %q is kept", written, kept)
	}
}

func TestAMachineThatLacksFilesCanTryAgain(t *testing.T) {
	first, second := pairOf(t, invitedTo+"\n[control]\nstatus = \":1936\"\nadmin_token_file = \"DIR/admin.token\"\n")
	const token = "0123456789abcdef0123456789abcdef\n"
	if err := os.WriteFile(first.path("admin.token"), []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	err := pass(t, second, func(j enroll.Joiner) (enroll.Files, error) {
		files, err := first.filesFor(j)
		files[bundleEntry] = []byte("{}")
		return files, err
	})
	if err == nil {
		t.Fatal("it joins without the file")
	}
	for _, want := range []string{second.path("admin.token"), "from 127.0.0.1", "tandem init --invite"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("it says nothing of %q: %v", want, err)
		}
	}
	if left, _ := os.ReadDir(second.Dir); len(left) > 0 {
		t.Errorf("it leaves %v", left)
	}
	if err := pass(t, second, first.filesFor); err != nil {
		t.Errorf("with the file: %v", err)
	}
	if all, _ := filepath.Glob(filepath.Join(second.Dir, "*.key")); len(all) != 2 {
		t.Errorf("it has the keys %v", all)
	}
}

func TestAnInvitedBalancerIsAddedToTheListAsPeopleWriteIt(t *testing.T) {
	for text, want := range map[string]string{
		"join = [\"a\"]\n":                   "join = [\"a\", \"b\"]\n",
		"join = [\"a\", ]\n":                 "join = [\"a\", \"b\"]\n",
		"[cluster]\r\n\tjoin=[ ] # none\r\n": "[cluster]\r\n\tjoin=[\"b\"] # none\r\n",
		"join = [\n  \"a\",\n]\n":            "",
		"# join = [\"a\"]\n":                 "",
	} {
		got, found := withSeed([]byte(text), `"b"`)
		if found != (want != "") || found && string(got) != want {
			t.Errorf("%q became %q, %v; want %q", text, got, found, want)
		}
	}
}

func TestTheAddressOfTheStatusPageCanBeOpened(t *testing.T) {
	for vip, want := range map[string]string{"192.168.42.42": "http://192.168.42.42:1936/", "2001:db8::42": "http://[2001:db8::42]:1936/"} {
		var out strings.Builder
		s := Setup{Dir: t.TempDir(), Out: &out, Pool: "web"}
		s.finish(t.Context(), &config.Config{VIPs: []config.VIP{{Address: netip.MustParseAddr(vip)}}})
		if !strings.Contains(out.String(), want) {
			t.Errorf("want %s in %s", want, out.String())
		}
	}
}

func TestTheMachineOfAnAppGetsOnlyTheGossipKey(t *testing.T) {
	first, second := pairOf(t, invitedTo)
	first.Pool, second.AppPort = "web", 3000
	cfg, err := config.Load(first.path(configName))
	if err != nil {
		t.Fatal(err)
	}
	files, err := first.filesForApp(cfg)
	if err != nil || len(files) != 1 {
		t.Fatal(len(files), err)
	}
	if err := pass(t, second, func(enroll.Joiner) (enroll.Files, error) { return files, nil }); err != nil {
		t.Fatal(err)
	}
	if names, _ := filepath.Glob(second.path("*")); !slices.Equal(names, []string{second.path(agentName), second.path(gossipName)}) {
		t.Errorf("it has %q", names)
	}
	if keys, err := config.ReadKeys("", second.path(gossipName)); err != nil || !reflect.DeepEqual(keys, cfg.Cluster.GossipKeys) {
		t.Errorf("it has another key: %v", err)
	}
	agent, err := config.LoadAgent(second.path(agentName), config.AgentFlags{Name: "web1"})
	if want := append(slices.Clone(cfg.Cluster.Join), cfg.VIPs[0].Address.String()+":7946"); err != nil || !slices.Equal(agent.Join, want) {
		t.Errorf("it does not join %v: %+v, %v", want, agent, err)
	}
	first.Pool = "shop"
	if _, err := first.filesForApp(cfg); err == nil || !strings.Contains(err.Error(), "--pool: web") {
		t.Errorf("for a pool that does not exist: %v", err)
	}
}

func TestATokenServesOnlyTheKindOfMachineThatIsInvited(t *testing.T) {
	for _, port := range []uint16{0, 3000} {
		s := Setup{AppPort: port}
		filesFor := s.ifInvited(func(enroll.Joiner) (enroll.Files, error) { return enroll.Files{}, nil })
		for _, app := range []bool{false, true} {
			if files, err := filesFor(enroll.Joiner{App: app}); (files != nil) != (app == (port != 0)) {
				t.Errorf("invited with port %d, joining as an app %v: %v", port, app, err)
			}
		}
	}
}

func TestARepeatedInvitationKeepsItsPoolAndDirectory(t *testing.T) {
	for want, s := range map[string]Setup{
		"sudo tandem init --invite":                           {Pool: "web"},
		"sudo tandem init --invite --dir /srv":                {Pool: "web", Dir: "/srv"},
		"sudo tandem init --invite --pool shop --app-port 80": {Pool: "shop", AppPort: 80},
	} {
		if got := s.inviteCommand(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAnInvitationThatCannotWorkSaysWhy(t *testing.T) {
	packaged, bare := pairOf(t, "# only comments\n")
	hasty, _ := pairOf(t, invitedTo)
	hasty.AppPort = 3000
	for s, want := range map[*Setup]string{&packaged: "run this on a balancer", &bare: "run this on a balancer", &hasty: "no time to join"} {
		if err := s.Invite(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
