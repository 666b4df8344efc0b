package e2e

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// halves is a pair in which each balancer has a folder of its own, with its configuration and certificate.
type halves struct {
	*site
	base string // the configuration that both begin with
	dirs map[string]string
}

func newHalves(s *site) *halves {
	h := &halves{site: s, base: s.keyedConf(key('a')), dirs: map[string]string{}}
	for _, lb := range balancers {
		h.dirs[lb] = s.t.TempDir()
	}
	return h
}

const httpsFrontend = "[[frontend]]\nlisten = \":443\"\npool = \"web\"\n[frontend.tls]\ncertificates = [\"site.pem\"]\n"

func (h *halves) file(lb string) string { return filepath.Join(h.dirs[lb], "tandem.toml") }

func (h *halves) begin(lb, conf string) {
	write(h.t, h.file(lb), conf)
	h.start(lb, "lb", "--config", h.file(lb))
}

// certify gives a balancer a new certificate for www.example.com.
func (h *halves) certify(lb string, left time.Duration) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	h.must(err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"www.example.com"}, NotBefore: time.Now().AddDate(0, 0, -90), NotAfter: time.Now().Add(left)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	h.must(err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	h.must(err)
	write(h.t, filepath.Join(h.dirs[lb], "site.pem"), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))+string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})))
}

// untilActiveIs moves the VIP to a balancer, unless it is there.
func untilActiveIs(s *site, lb string) {
	s.t.Helper()
	s.until(lb+" is active", func() (bool, string) {
		if s.net.Owner() == lb {
			return true, ""
		}
		out, err := s.tandem(lb, "handover", "--to", lb, "--force")
		return false, fmt.Sprint(out, err)
	})
}

// refusesFor checks that a command does not move the VIP away from lb1, for this reason. It never succeeds unnoticed.
func refusesFor(s *site, why, at string, args ...string) {
	s.t.Helper()
	s.until(fmt.Sprint(args, " is refused"), func() (bool, string) {
		untilActiveIs(s, "lb1") // a pause of the machine may have moved it
		out, err := s.tandem(at, args...)
		if err == nil && strings.Contains(out, "lb2 is active") {
			s.t.Fatalf("%v on %s: %s", args, at, out)
		}
		if err == nil && args[0] == "maint" {
			s.run("lb1", "maint", "off")
		}
		return err != nil && strings.Contains(err.Error(), why) && strings.Contains(err.Error(), "--force"), fmt.Sprint(out, err)
	})
}

func (s *site) accepts(port uint16) bool {
	c, err := connect(s.t.Context(), s.client, netip.Addr{}, netip.AddrPortFrom(vip, port))
	if err == nil {
		c.Close()
	}
	return err == nil
}

func TestAFrontendOnOneBalancerAloneIsNamedAndKeepsTheVIPThere(t *testing.T) {
	h := newHalves(newSite(t))
	h.begin("lb1", h.base)
	h.begin("lb2", h.base)
	h.startApp("web1", "web2")
	h.untilPeerFit("lb1")
	h.untilPeerFit("lb2")
	untilActiveIs(h.site, "lb1")
	h.untilTold("lb1", "reload --node all", "lb2: the file says", "<nil>")

	const lacks = "lb2 has no frontend :443"
	h.certify("lb1", 1000*time.Hour)
	write(t, h.file("lb1"), h.base+httpsFrontend)
	h.untilTold("lb1", "reload --node all", lacks, "exit code 1")
	refusesFor(h.site, lacks, "lb1", "handover")
	refusesFor(h.site, lacks, "lb2", "handover", "--to", "lb2")
	refusesFor(h.site, lacks, "lb2", "maint", "on", "--node", "lb1")
	h.until("port 443 is served", func() (bool, string) { untilActiveIs(h.site, "lb1"); return h.accepts(443), "it is closed" })
	h.untilTold("lb2", "status", "trouble: "+lacks)
	h.until("the active is not safe to reboot", func() (bool, string) {
		untilActiveIs(h.site, "lb1")
		out, err := h.tandem("lb2", "status")
		return strings.Contains(out, "reboot lb1? no: It is active, and no other balancer would serve all its clients: "+lacks), fmt.Sprint(out, err)
	})
	h.untilTold("lb2", "doctor", lacks)

	h.untilTold("lb2", "handover --to lb2 --force", "lb2 is active")
	h.untilTold("lb1", "handover --to lb1", "lb1 is active") // it has more than lb2, so this needs no force
	h.untilTold("lb2", "maint on --node lb1 --force", "lb1 is in maintenance")
	h.run("lb1", "maint", "off")

	untilActiveIs(h.site, "lb1")
	h.power("lb1", false)
	h.untilOwnedBy("lb2")
	h.untilServedBy("web1", "web2")
}

func TestPreemptWaitsForABalancerThatLacksAFrontend(t *testing.T) {
	h := newHalves(newSite(t))
	base := strings.Replace(h.base, "[[vip]]\n", "[[vip]]\npreempt = true\n", 1) + "[node.lb2]\npriority = 200\n"
	const more = "[[frontend]]\nlisten = \":81\"\npool = \"web\"\n"
	h.begin("lb1", base+more)
	h.untilOwnedBy("lb1")
	h.begin("lb2", base)
	h.untilTold("lb1", "status", "lb2 has no frontend :81")
	h.stays("lb1", 12*time.Second) // longer than the hold-down
	if out := h.run("lb1", "timeline", "--json"); strings.Contains(out, "preempted") {
		t.Fatalf("lb1 has yielded: %s", out)
	}
	write(t, h.file("lb2"), base+more)
	h.run("lb2", "reload")
	h.untilOwnedBy("lb2")
	h.untilTold("lb1", "status", "!has no frontend", "!different configurations")
}

func TestCertificatesOfAllBalancersAreWatchedAndCompared(t *testing.T) {
	h := newHalves(newSite(t))
	h.certify("lb1", 60*time.Hour)
	h.certify("lb2", 1000*time.Hour)
	h.begin("lb1", h.base+httpsFrontend)
	h.untilOwnedBy("lb1")
	h.begin("lb2", h.base+httpsFrontend)
	for _, command := range []string{"status", "doctor"} {
		h.untilTold("lb2", command, "certificate for www.example.com on lb1 expires in 2 days", "the files of frontend.:443.tls.certificates differ between lb2 and lb1")
	}

	untilActiveIs(h.site, "lb1")
	h.certify("lb2", -time.Hour)
	h.run("lb2", "reload")
	h.untilTold("lb1", "status", "certificate for www.example.com on lb2 has expired", "lb2 has only an expired certificate")
	refusesFor(h.site, "lb2 has only an expired certificate for www.example.com on :443", "lb1", "handover")

	h.certify("lb1", 1000*time.Hour)
	renewed, err := os.ReadFile(filepath.Join(h.dirs["lb1"], "site.pem"))
	h.must(err)
	write(t, filepath.Join(h.dirs["lb2"], "site.pem"), string(renewed))
	h.untilTold("lb1", "reload --node all", "<nil>", "!differ")
	h.untilTold("lb2", "status", "certificate for www.example.com: valid until", "!The certificate for", "!expired", "!differ")
}

func TestABalancerThatWouldNotStartAgainIsNotSafeToReboot(t *testing.T) {
	h := newHalves(newSite(t))
	good := h.base + httpsFrontend
	for _, lb := range balancers {
		h.certify(lb, 1000*time.Hour)
		h.begin(lb, good)
	}
	h.startApp("web1", "web2")
	safe := func() {
		t.Helper()
		write(t, h.file("lb1"), good)
		h.untilTold("lb2", "status", "reboot lb1?", "!reboot lb1? no", "!would not start")
	}
	unsafe := func(why string) {
		t.Helper()
		began := time.Now()
		out, _ := h.tandem("lb1", "status")
		paused := time.Since(began) > 2*time.Second || strings.Contains(out, "does not answer") // then it has not waited for the keeper
		if !paused && !strings.Contains(out, "reboot lb1? no") {
			t.Errorf("right after a change that gives %q: %s", why, out)
		}
		h.untilTold("lb2", "status", "reboot lb1? no: It would not start again", why)
	}
	safe()
	h.start("lb1", "webapp", "--listen", ":8099")
	h.until("another program has a port", func() (bool, string) {
		c, err := h.client.Dial(context.Background(), "tcp", netip.MustParseAddrPort("192.168.42.11:8099"))
		if err == nil {
			c.Close()
		}
		return err == nil, fmt.Sprint(err)
	})
	for why, text := range map[string]string{
		"tandem.toml:":   good + "[[frontend\n",
		"eth7":           good + "[node.lb1]\ninterface = \"eth7\"\n",
		"frontend :8099": good + "[[frontend]]\nlisten = \":8099\"\npool = \"web\"\n",
	} {
		write(t, h.file("lb1"), text)
		unsafe(why)
		safe()
	}
	h.must(os.Remove(filepath.Join(h.dirs["lb1"], "site.pem")))
	unsafe("site.pem")
	h.untilTold("lb2", "doctor", "lb1 would not start again")
	h.certify("lb1", 1000*time.Hour)
	safe()
}

func TestATypoInOneBalancersVIPIsTrouble(t *testing.T) {
	for _, keyed := range []bool{true, false} {
		t.Run(fmt.Sprint("keyed=", keyed), func(t *testing.T) {
			h := newHalves(newSite(t))
			if !keyed {
				h.base = pairConf("")
			}
			h.begin("lb1", h.base)
			h.untilOwnedBy("lb1")
			h.begin("lb2", strings.Replace(h.base, vip.String(), "192.168.42.24", 1))
			const lacks = "lb2 has no VIP 192.168.42.42"
			for _, lb := range balancers {
				h.untilTold(lb, "status", "trouble: "+lacks, "lb1 has no VIP 192.168.42.24")
			}
			h.until("a handover is refused with the reason", func() (bool, string) {
				out, err := h.tandem("lb1", "handover")
				if err == nil {
					t.Fatalf("the handover has succeeded: %s", out)
				}
				return strings.Contains(err.Error(), lacks), fmt.Sprint(out, err)
			})
			h.untilOwnedBy("lb1")
		})
	}
}
