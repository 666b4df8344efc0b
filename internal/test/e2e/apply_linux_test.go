package e2e

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// applyPair is a pair whose balancers have a directory each, which lasts through a power cut.
type applyPair struct {
	*site
	dirs map[string]string
	conf string // what both have at first
}

const (
	secondVIP = "[[vip]]\naddress = \"192.168.42.43\"\n"
	// renewed is where certbot would write. Each host has a /run of its own.
	renewed   = "/run/letsencrypt/live/www/"
	secureWeb = "[[frontend]]\nlisten = \":443\"\npool = \"web\"\ntls = { certificates = [\"" + renewed + "\"] }\n"
)

func plainWeb(port int) string {
	return fmt.Sprintf("[[frontend]]\nlisten = \":%d\"\npool = \"web\"\n", port)
}

func newApplyPair(s *site) *applyPair {
	p := &applyPair{site: s, dirs: map[string]string{}}
	p.conf = pairConf("balancer_key_file = \"balancer.key\"\napply = true") + "backends = [\"192.168.42.21:3000\"]\n"
	for _, lb := range balancers {
		p.dirs[lb] = s.t.TempDir()
		p.put(filepath.Join(p.dirs[lb], "balancer.key"), key('a'))
		p.put(p.file(lb), p.conf)
	}
	s.start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	return p
}

func (p *applyPair) file(lb string) string { return filepath.Join(p.dirs[lb], "tandem.toml") }

func (p *applyPair) put(path, text string) {
	p.t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		p.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

func (p *applyPair) boot(lbs ...string) {
	for _, lb := range lbs {
		p.start(lb, "lb", "--config", p.file(lb))
	}
}

// bootOutdated starts a balancer that has missed a version. It must stand back by the time it begins to change its
// configuration. Before it has compared its version it may be ready, since its election has not begun. The log names only the
// gravest reason, which may be another one.
func (p *applyPair) bootOutdated(lb string) {
	p.t.Helper()
	changing := regexp.MustCompile(`msg="(configuration reloaded|restarting, since)`)
	earlier := len(p.logs[lb].String())
	p.boot(lb)
	var parts []string
	p.until(lb+" changes its configuration", func() (bool, string) {
		parts = changing.Split(p.logs[lb].String()[earlier:], 2)
		return len(parts) == 2, parts[0]
	})
	if strings.LastIndex(parts[0], "serving=true") > strings.LastIndex(parts[0], "serving=false") {
		p.t.Errorf("%s has not stood back while it had its old version", lb)
	}
}

// ready starts both, and returns the active one once it could hand over.
func (p *applyPair) ready() string {
	p.t.Helper()
	p.boot(balancers...)
	p.untilServedBy("web1")
	p.untilSelfTested()
	return p.untilOwnedBy("")
}

func (p *applyPair) untilSelfTested() {
	p.t.Helper()
	p.until("both have tested the way to the other", func() (bool, string) {
		for _, lb := range balancers {
			if st, err := p.status(lb); err != nil || len(st.Groups) == 0 || len(st.Groups[0].SelfTests) == 0 {
				return false, fmt.Sprint(lb, st.Groups, err)
			}
		}
		return true, ""
	})
}

// run runs a command that must succeed, and say this.
func (p *applyPair) run(lb, says string, args ...string) string {
	p.t.Helper()
	out, err := p.tandem(lb, args...)
	p.t.Logf("%s# tandem %s\n%s", lb, strings.Join(args, " "), out)
	if err != nil || !strings.Contains(out, says) {
		p.t.Fatalf("%v; want %q", err, says)
	}
	return out
}

// refused runs a command that must fail, and say this.
func (p *applyPair) refused(lb, says string, args ...string) {
	p.t.Helper()
	out, err := p.tandem(lb, args...)
	p.t.Logf("%s# tandem %s\n%s%v", lb, strings.Join(args, " "), out, err)
	if err == nil || !strings.Contains(err.Error(), says) {
		p.t.Fatalf("want an error with %q", says)
	}
}

type appliedStatus struct {
	Hash    string
	Applied *struct {
		Version int
		Busy    bool
		Trouble string
	}
}

func (p *applyPair) applied(lb string) (appliedStatus, error) {
	var st struct{ Config appliedStatus }
	err := p.getJSON(lb, "/v1/status", &st)
	if err == nil && st.Config.Applied == nil {
		err = fmt.Errorf("%s says nothing of versions", lb)
	}
	return st.Config, err
}

// agreed waits until both are at rest with one version, in effect and on the disk, and returns its text.
func (p *applyPair) agreed() (text string) {
	p.t.Helper()
	p.until("both have one version", func() (bool, string) {
		var all []string
		for _, lb := range balancers {
			st, err := p.applied(lb)
			if err != nil {
				return false, err.Error()
			}
			cfg, err := config.Load(p.file(lb))
			if err != nil || cfg.Hash() != st.Hash || st.Applied.Busy || st.Applied.Trouble != "" {
				return false, fmt.Sprintf("%s: %v, %+v", lb, err, st.Applied)
			}
			text, all = string(cfg.Bundle().Text), append(all, fmt.Sprint(st.Applied.Version, cfg.Bundle().Sum()))
		}
		return all[0] == all[1], fmt.Sprint(all)
	})
	return text
}

func (p *applyPair) bothHave(want string) {
	p.t.Helper()
	if got := p.agreed(); got != want {
		p.t.Fatalf("both have\n%s\nwant\n%s", got, want)
	}
}

// renew writes a certificate with this serial number on one host, as certbot does.
func (p *applyPair) renew(lb string, serial int64) {
	p.t.Helper()
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(serial), DNSNames: []string{"www.example.com"}, NotAfter: time.Now().AddDate(1, 0, int(serial))}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		p.t.Fatal(err)
	}
	der, _ := x509.MarshalPKCS8PrivateKey(private)
	dir, err := p.hosts[lb].File(renewed)
	if err != nil {
		p.t.Fatal(err)
	}
	p.put(filepath.Join(dir, "fullchain.pem"), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})))
	p.put(filepath.Join(dir, "privkey.pem"), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})))
}

// bothShow checks which certificate each balancer shows at its own address.
func (p *applyPair) bothShow(serial int64) {
	p.t.Helper()
	for _, lb := range balancers {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		raw, err := p.client.Dial(ctx, "tcp", netip.AddrPortFrom(place(lb).Addrs[0].Addr(), 443))
		if err != nil {
			p.t.Fatal(err)
		}
		defer raw.Close()
		conn := tls.Client(raw, &tls.Config{InsecureSkipVerify: true})
		if err := conn.HandshakeContext(ctx); err != nil {
			p.t.Fatal(err)
		}
		if got := conn.ConnectionState().PeerCertificates[0].SerialNumber.Int64(); got != serial {
			p.t.Fatalf("%s shows certificate %d, want %d", lb, got, serial)
		}
	}
}

func TestApplyBringsACertificateThatOnlyOneBalancerHas(t *testing.T) {
	tagged(t, smoke)
	p := newApplyPair(newSite(t))
	p.ready()
	p.noneFailed(p.load(func() {
		p.renew("lb1", 1)
		p.put(p.file("lb1"), p.conf+secureWeb)
		p.run("lb1", "nothing has changed", "apply", "--dry-run")
		if left, _ := os.ReadDir(p.dirs["lb2"]); len(left) != 2 {
			t.Errorf("a dry run has left %v", left)
		}
		p.run("lb1", "version 2 is in effect on lb1, lb2", "apply")
		p.bothShow(1)
		p.bothHave(p.conf + secureWeb)
		var again struct{ Changed, Version any }
		if err := json.Unmarshal([]byte(p.run("lb2", "nothing changes", "apply", "--json")), &again); err != nil || again.Changed != false || again.Version != 2.0 {
			t.Errorf("the second time: %+v, %v", again, err)
		}

		p.renew("lb1", 2)
		p.run("lb1", "fullchain.pem: valid until", "apply")
		p.bothShow(2)
		p.refused("lb2", "has only renewed certificates", "rollback")
		p.run("lb2", "nothing changes", "rollback", "2")
		p.run("lb2", "version 4 is in effect", "rollback", "--old-certificates")
		p.bothShow(1)
		p.run("lb1", "the file says what is in effect already", "reload") // a start would read the same
		p.run("lb2", "- frontend.", "rollback", "1")
		p.bothHave(p.conf)
	}))
	p.run("lb1", "rollback to 2", "history")
	p.refused("lb1", "there is no version 9", "rollback", "9")
	if out := p.run("lb2", "version 5", "timeline", "--kind", "reload"); strings.Count(out, "configuration") != 4 {
		t.Errorf("want one entry for each of the four versions")
	}
	if dir, _ := p.hosts["lb2"].File(filepath.Dir(renewed)); fileExists(dir) {
		t.Error("lb2 has written outside its directory")
	}
}

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func TestApplyRestartsBothForANewVIPAndWhenItIsNotConfirmed(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.ready()
	p.noneFailed(p.load(func() {
		p.put(p.file("lb1"), p.conf+secondVIP)
		p.run("lb1", "(needs a restart)", "apply", "--confirm", "1h")
		if _, err := p.getFrom(netip.MustParseAddr("192.168.42.43")); err != nil {
			t.Errorf("the new VIP: %v", err)
		}
		p.until("the status warns", func() (bool, string) {
			out, _ := p.tandem("lb2", "status")
			return strings.Contains(out, "is not confirmed"), out
		})
		p.refused("lb2", "waits for its confirmation", "apply")
		p.run("lb2", "version 2 is in effect on lb1, lb2", "confirm")
		p.bothHave(p.conf + secondVIP)

		p.put(p.file("lb2"), p.conf)
		p.run("lb2", "is undone in 5s", "apply", "--confirm", "5s")
		p.bothHave(p.conf + secondVIP)
		p.refused("lb1", "it was not confirmed in time", "confirm")
	}))
	if kept, err := os.ReadFile(p.file("lb2") + ".rejected"); string(kept) != p.conf {
		t.Errorf("the operator's file is lost: %v", err)
	}
}

// The balancer that restarts last holds a group that the other one no longer has.
func TestApplyAddsAndRemovesAGroup(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.ready()
	p.noneFailed(p.load(func() {
		p.put(p.file("lb1"), p.conf+secondVIP+"group = \"other\"\n")
		p.run("lb1", "version 2 is in effect", "apply")
		p.run("lb2", "version 3 is in effect", "rollback")
		p.bothHave(p.conf)
	}))
}

func TestApplyOfAFileThatOneBalancerCannotUseChangesNothing(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.ready()
	taken, err := p.hosts["lb2"].Listen("tcp", netip.MustParseAddrPort("0.0.0.0:81"))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	proposal := filepath.Join(t.TempDir(), "new.toml")
	p.noneFailed(p.load(func() {
		for _, c := range []struct{ text, reason string }{
			{p.conf + plainWeb(81), "lb2: frontend"},
			{p.conf + "[node.lb2]\ninterface = \"eth7\"\n", "lb2: "},
			{p.conf + "[track.disk]\ncommand = [\"/usr/local/bin/none\"]\n", "programs do not travel"},
			{strings.Replace(p.conf, "apply = true", "", 1), "lacks apply = true"},
			{p.conf + "[pool.api]\nbackends = [\"192.168.42.21:3001\"]\n", "the pool api has no backend that is up"},
		} {
			p.put(proposal, c.text)
			p.refused("lb1", c.reason, "apply", proposal)
			p.bothHave(p.conf)
		}
		// Only a start shows that the log cannot be opened.
		p.put(p.file("lb1"), p.conf+secondVIP+"[access_log]\nfile = \"/run/nowhere/access.log\"\n")
		p.refused("lb1", "did not start with it", "apply")
		p.bothHave(p.conf)
	}))
}

func TestApplyReachesABalancerThatWasAwayAndOverwritesNoSideOfASplit(t *testing.T) {
	testenv.ForFullCI(t)
	p := newApplyPair(newSite(t))
	p.conf = strings.Replace(p.conf, "[[vip]]\n", "[node.lb2]\npriority = 200\n[[vip]]\npreempt = true\n", 1)
	for _, lb := range balancers {
		p.put(p.file(lb), p.conf)
	}
	p.ready()
	p.power("lb2", false)
	p.untilOwnedBy("lb1")
	away := strings.Replace(p.conf, "[pool.web]\n", "[pool.web]\nretries = 3\n", 1) + secondVIP + "preempt = true\n"
	p.put(p.file("lb1"), away)
	p.refused("lb1", "no other balancer to serve meanwhile", "apply")
	p.run("lb1", "lb2 is away", "apply", "--force")
	p.untilServedBy("web1")
	p.power("lb2", true)
	p.noneFailed(p.load(func() {
		p.bootOutdated("lb2")
		p.bothHave(away)
		p.untilOwnedBy("lb2")
	}))

	if err := p.hosts["lb1"].CutLink(p.hosts["lb2"]); err != nil {
		t.Fatal(err)
	}
	for i, lb := range balancers {
		p.put(p.file(lb), away+plainWeb(81+i))
		p.run(lb, other(lb)+" is away", "apply")
	}
	if err := p.hosts["lb1"].HealLink(p.hosts["lb2"]); err != nil {
		t.Fatal(err)
	}
	for i, lb := range balancers {
		p.until(lb+" says that they have parted", func() (bool, string) {
			st, err := p.applied(lb)
			return err == nil && strings.Contains(st.Applied.Trouble, "changed apart"), fmt.Sprint(st.Applied, err)
		})
		if text, _ := os.ReadFile(p.file(lb)); string(text) != away+plainWeb(81+i) {
			t.Errorf("%s has\n%s", lb, text)
		}
	}
	if out, _ := p.tandem("lb1", "status"); strings.Count(out, "lb1 and lb2 were changed apart") != 1 {
		t.Errorf("the status is\n%s", out)
	}
	p.refused("lb1", "changed apart", "apply")
	p.run("lb1", "in effect on lb1, lb2", "apply", "--force")
	p.bothHave(away + plainWeb(81))
}

// A step is a change to what the balancers have stored. Only some are tried, unless TANDEM_APPLY_STEPS=all.
func TestApplyLeavesOneVersionAfterAPowerCut(t *testing.T) {
	t.Parallel()
	for change, more := range map[string]string{"reload": plainWeb(81), "restart": secondVIP} {
		for _, victim := range balancers {
			for step := 1; step <= 12; step++ {
				if os.Getenv("TANDEM_APPLY_STEPS") != "all" && (change != "reload" || step != map[string]int{"lb1": 6, "lb2": 4}[victim]) {
					continue
				}
				t.Run(fmt.Sprintf("%s-%s-%d", change, victim, step), func(t *testing.T) { newApplyPair(newSite(t)).cutAt(victim, step, more) })
			}
		}
	}
}

func (p *applyPair) cutAt(victim string, step int, more string) {
	p.ready()
	proposal := filepath.Join(p.t.TempDir(), "new.toml")
	p.put(proposal, p.conf+more)
	ended := make(chan error, 1)
	go func() {
		_, err := p.tandem("lb1", "apply", proposal)
		ended <- err
	}()
	seen := map[string]string{}
	for steps := 0; steps < step && len(ended) == 0; time.Sleep(200 * time.Microsecond) {
		for _, lb := range balancers {
			for _, name := range []string{"ledger.json", "copies.json"} {
				path := filepath.Join(config.AppliedDir(p.file(lb)), name)
				if data, _ := os.ReadFile(path); string(data) != seen[path] {
					seen[path] = string(data)
					steps++
				}
			}
		}
	}
	p.power(victim, false)
	if cfg, err := config.Load(p.file(victim)); err != nil || string(cfg.Bundle().Text) != p.conf && string(cfg.Bundle().Text) != p.conf+more {
		p.t.Errorf("%s has no whole version: %v", victim, err)
	}
	p.power(victim, true)
	p.boot(victim)
	err := <-ended
	got := p.agreed()
	p.t.Logf("both have the new version: %v; the command said: %v", got != p.conf, err)
	if got != p.conf+more && (err == nil || got != p.conf) {
		p.t.Errorf("the command said %v, and both have\n%s", err, got)
	}
	p.untilServedBy("web1")
}

func TestApplyIsRefusedUnlessEachBalancerAllowsIt(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.put(p.file("lb2"), strings.Replace(p.conf, "apply = true", "", 1))
	p.ready()
	p.put(p.file("lb1"), p.conf+plainWeb(81))
	p.refused("lb1", "lb2 does not take part: its configuration does not allow it", "apply")
	p.refused("lb2", "set apply = true", "apply")
	p.put(p.file("lb2"), p.conf)
	p.run("lb2", "cluster.apply", "reload")
	p.run("lb2", "no version yet", "history")
	p.run("lb1", "in effect on lb1, lb2", "apply")

	p.put(p.file("lb2"), strings.Replace(p.conf, "apply = true", "", 1))
	p.run("lb2", "cluster.apply", "reload")
	p.until("the applier has ended", func() (bool, string) {
		found := false
		p.each("lb2", func(_ int, args []string) { found = found || args[1] == "applier" })
		return !found, "it runs"
	})
	p.refused("lb1", "lb2 does not take part", "rollback")
}

func TestApplyRefusesTheAddressOfALiveHostAndABalancerLeavesItToThatHost(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.ready()
	backend := place("web1").Addrs[0].Addr()
	for _, addr := range []netip.Addr{place("lb1").Addrs[0].Addr(), backend} {
		p.put(p.file("lb1"), fmt.Sprintf("%s[[vip]]\naddress = \"%v\"\n", p.conf, addr))
		p.refused("lb1", fmt.Sprint(addr, " belongs to another host"), "apply", "--dry-run")
	}
	p.refused("lb1", "belongs to another host", "apply")

	mistyped, _ := os.ReadFile(p.file("lb1"))
	for _, lb := range balancers {
		p.power(lb, false)
		p.put(p.file(lb), string(mistyped))
	}
	for _, lb := range balancers {
		p.power(lb, true)
	}
	active := p.ready() // which it is only if it still reaches the backend
	p.untilLossless(active)
	p.move(active)
	p.untilServedBy("web1")
	var st struct {
		Groups []struct{ Taken []struct{ Addr netip.Addr } }
	}
	p.until("the new active leaves it, too", func() (bool, string) {
		err := p.getJSON(other(active), "/v1/status", &st)
		return err == nil && len(st.Groups[0].Taken) == 1 && st.Groups[0].Taken[0].Addr == backend, fmt.Sprint(st, err)
	})
}
