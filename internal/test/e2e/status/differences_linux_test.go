package status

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

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// halves is a pair in which each balancer has a folder of its own, with its configuration and certificate.
type halves struct {
	*rig.Site
	base string // the configuration that both begin with
	dirs map[string]string
}

func newHalves(s *rig.Site) *halves {
	h := &halves{Site: s, base: s.KeyedConf(rig.Key('a')), dirs: map[string]string{}}
	for _, lb := range rig.Balancers {
		h.dirs[lb] = s.T.TempDir()
	}
	return h
}

const httpsFrontend = "[[frontend]]\nlisten = \":443\"\npool = \"web\"\n[frontend.tls]\ncertificates = [\"site.pem\"]\n"

func (h *halves) file(lb string) string { return filepath.Join(h.dirs[lb], "tandem.toml") }

func (h *halves) begin(lb, conf string) {
	rig.Write(h.T, h.file(lb), conf)
	h.Start(lb, "lb", "--config", h.file(lb))
}

// certify gives a balancer a new certificate for www.example.com.
func (h *halves) certify(lb string, left time.Duration) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	h.Must(err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"www.example.com"}, NotBefore: time.Now().AddDate(0, 0, -90), NotAfter: time.Now().Add(left)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	h.Must(err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	h.Must(err)
	rig.Write(h.T, filepath.Join(h.dirs[lb], "site.pem"), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))+string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})))
}

// untilActiveIs moves the VIP to a balancer, unless it is there.
func untilActiveIs(s *rig.Site, lb string) {
	s.T.Helper()
	s.Until(lb+" is active", func() (bool, string) {
		if s.Net.Owner() == lb {
			return true, ""
		}
		out, err := s.Tandem(lb, "handover", "--to", lb, "--force")
		return false, fmt.Sprint(out, err)
	})
}

// refusesFor checks that a command does not move the VIP away from lb1, for this reason. It never succeeds unnoticed.
func refusesFor(s *rig.Site, why, at string, args ...string) {
	s.T.Helper()
	s.Until(fmt.Sprint(args, " is refused"), func() (bool, string) {
		untilActiveIs(s, "lb1") // a pause of the machine may have moved it
		out, err := s.Tandem(at, args...)
		if err == nil && strings.Contains(out, "lb2 is active") {
			s.T.Fatalf("%v on %s: %s", args, at, out)
		}
		if err == nil && args[0] == "maint" {
			s.Run("lb1", "maint", "off")
		}
		return err != nil && strings.Contains(err.Error(), why) && strings.Contains(err.Error(), "--force"), fmt.Sprint(out, err)
	})
}

func accepts(s *rig.Site, port uint16) bool {
	c, err := rig.Connect(s.T.Context(), s.Client, netip.Addr{}, netip.AddrPortFrom(rig.VIP, port))
	if err == nil {
		c.Close()
	}
	return err == nil
}

func TestAFrontendOnOneBalancerAloneIsNamedAndKeepsTheVIPThere(t *testing.T) {
	h := newHalves(rig.NewSite(t))
	h.begin("lb1", h.base)
	h.begin("lb2", h.base)
	h.StartApp("web1", "web2")
	h.UntilPeerFit("lb1")
	h.UntilPeerFit("lb2")
	untilActiveIs(h.Site, "lb1")
	h.UntilTold("lb1", "reload --node all", "lb2: the file says", "<nil>")

	const lacks = "lb2 has no frontend :443"
	h.certify("lb1", 1000*time.Hour)
	rig.Write(t, h.file("lb1"), h.base+httpsFrontend)
	h.UntilTold("lb1", "reload --node all", lacks, "exit code 1")
	refusesFor(h.Site, lacks, "lb1", "handover")
	refusesFor(h.Site, lacks, "lb2", "handover", "--to", "lb2")
	refusesFor(h.Site, lacks, "lb2", "maint", "on", "--node", "lb1")
	h.Until("port 443 is served", func() (bool, string) { untilActiveIs(h.Site, "lb1"); return accepts(h.Site, 443), "it is closed" })
	h.UntilTold("lb2", "status", "trouble: "+lacks)
	h.Until("the active is not safe to reboot", func() (bool, string) {
		untilActiveIs(h.Site, "lb1")
		out, err := h.Tandem("lb2", "status")
		return strings.Contains(out, "reboot lb1? no: It is active, and no other balancer would serve all its clients: "+lacks), fmt.Sprint(out, err)
	})
	h.UntilTold("lb2", "doctor", lacks)

	h.UntilTold("lb2", "handover --to lb2 --force", "lb2 is active")
	h.UntilTold("lb1", "handover --to lb1", "lb1 is active") // it has more than lb2, so this needs no force
	h.UntilTold("lb2", "maint on --node lb1 --force", "lb1 is in maintenance")
	h.Run("lb1", "maint", "off")

	untilActiveIs(h.Site, "lb1")
	h.Power("lb1", false)
	h.UntilOwnedBy("lb2")
	h.UntilServedBy("web1", "web2")
}

func TestPreemptWaitsForABalancerThatLacksAFrontend(t *testing.T) {
	h := newHalves(rig.NewSite(t))
	base := strings.Replace(h.base, "[[vip]]\n", "[[vip]]\npreempt = true\n", 1) + "[node.lb2]\npriority = 200\n"
	const more = "[[frontend]]\nlisten = \":81\"\npool = \"web\"\n"
	h.begin("lb1", base+more)
	h.UntilOwnedBy("lb1")
	h.begin("lb2", base)
	h.UntilTold("lb1", "status", "lb2 has no frontend :81")
	h.Stays("lb1", 12*time.Second) // longer than the hold-down
	if out := h.Run("lb1", "timeline", "--json"); strings.Contains(out, "preempted") {
		t.Fatalf("lb1 has yielded: %s", out)
	}
	rig.Write(t, h.file("lb2"), base+more)
	h.Run("lb2", "reload")
	h.UntilOwnedBy("lb2")
	h.UntilTold("lb1", "status", "!has no frontend", "!different configurations")
}

func TestCertificatesOfAllBalancersAreWatchedAndCompared(t *testing.T) {
	h := newHalves(rig.NewSite(t))
	h.certify("lb1", 60*time.Hour)
	h.certify("lb2", 1000*time.Hour)
	h.begin("lb1", h.base+httpsFrontend)
	h.UntilOwnedBy("lb1")
	h.begin("lb2", h.base+httpsFrontend)
	for _, command := range []string{"status", "doctor"} {
		h.UntilTold("lb2", command, "certificate for www.example.com on lb1 expires in 2 days", "the files of frontend.:443.tls.certificates differ between lb2 and lb1")
	}

	untilActiveIs(h.Site, "lb1")
	h.certify("lb2", -time.Hour)
	h.Run("lb2", "reload")
	h.UntilTold("lb1", "status", "certificate for www.example.com on lb2 has expired", "lb2 has only an expired certificate")
	refusesFor(h.Site, "lb2 has only an expired certificate for www.example.com on :443", "lb1", "handover")

	h.certify("lb1", 1000*time.Hour)
	renewed, err := os.ReadFile(filepath.Join(h.dirs["lb1"], "site.pem"))
	h.Must(err)
	rig.Write(t, filepath.Join(h.dirs["lb2"], "site.pem"), string(renewed))
	h.UntilTold("lb1", "reload --node all", "<nil>", "!differ")
	h.UntilTold("lb2", "status", "certificate for www.example.com: valid until", "!The certificate for", "!expired", "!differ")
}

func TestABalancerThatWouldNotStartAgainIsNotSafeToReboot(t *testing.T) {
	h := newHalves(rig.NewSite(t))
	good := h.base + httpsFrontend
	for _, lb := range rig.Balancers {
		h.certify(lb, 1000*time.Hour)
		h.begin(lb, good)
	}
	h.StartApp("web1", "web2")
	safe := func() {
		t.Helper()
		rig.Write(t, h.file("lb1"), good)
		h.UntilTold("lb2", "status", "reboot lb1?", "!reboot lb1? no", "!would not start")
	}
	unsafe := func(why string) {
		t.Helper()
		began := time.Now()
		out, _ := h.Tandem("lb1", "status")
		paused := time.Since(began) > 2*time.Second || strings.Contains(out, "does not answer") // then it has not waited for the keeper
		if !paused && !strings.Contains(out, "reboot lb1? no") {
			t.Errorf("right after a change that gives %q: %s", why, out)
		}
		h.UntilTold("lb2", "status", "reboot lb1? no: It would not start again", why)
	}
	safe()
	h.Start("lb1", "webapp", "--listen", ":8099")
	h.Until("another program has a port", func() (bool, string) {
		c, err := h.Client.Dial(context.Background(), "tcp", netip.MustParseAddrPort("192.168.42.11:8099"))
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
		rig.Write(t, h.file("lb1"), text)
		unsafe(why)
		safe()
	}
	h.Must(os.Remove(filepath.Join(h.dirs["lb1"], "site.pem")))
	unsafe("site.pem")
	h.UntilTold("lb2", "doctor", "lb1 would not start again")
	h.certify("lb1", 1000*time.Hour)
	safe()
}

func TestATypoInOneBalancersVIPIsTrouble(t *testing.T) {
	for _, keyed := range []bool{true, false} {
		t.Run(fmt.Sprint("keyed=", keyed), func(t *testing.T) {
			h := newHalves(rig.NewSite(t))
			if !keyed {
				h.base = rig.PairConf("")
			}
			h.begin("lb1", h.base)
			h.UntilOwnedBy("lb1")
			h.begin("lb2", strings.Replace(h.base, rig.VIP.String(), "192.168.42.24", 1))
			const lacks = "lb2 has no VIP 192.168.42.42"
			for _, lb := range rig.Balancers {
				h.UntilTold(lb, "status", "trouble: "+lacks, "lb1 has no VIP 192.168.42.24")
			}
			h.Until("a handover is refused with the reason", func() (bool, string) {
				out, err := h.Tandem("lb1", "handover")
				if err == nil {
					t.Fatalf("the handover has succeeded: %s", out)
				}
				return strings.Contains(err.Error(), lacks), fmt.Sprint(out, err)
			})
			h.UntilOwnedBy("lb1")
		})
	}
}
