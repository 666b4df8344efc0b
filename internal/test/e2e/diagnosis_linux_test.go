package e2e

import (
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"syscall"
	"testing"
)

// screenshotPage saves the first screen of a balancer's page once it shows a text, if -shots asks for pictures.
func screenshotPage(s *site, name, lb, selector, text string) {
	s.t.Helper()
	if *shots != "" {
		b := s.newBrowser(pageOf(lb))
		b.until(s, selector, text)
		b.screenshot(name, 1280, 1200, "light", false)
	}
}

func TestWithADeadWitnessNoBalancerIsSafeToReboot(t *testing.T) {
	s := newSafeSite(t)
	active := s.startAll()
	backup := other(active)
	s.untilSays(backup, "status", "reboot "+backup+"? yes")
	s.stopWitness()
	t.Log(s.untilSays(backup, "status", "reboot lb1? no", "reboot lb2? no", "would have no majority", "start the voter judge on 192.168.42.22"))
	s.untilSays(backup, "doctor --wire 10ms", "the voter judge does not answer")
	screenshotPage(s.site, "dead-witness", active, "#wrong li", "No spare vote")
	s.startWitness()
	s.untilSays(backup, "status", "reboot "+backup+"? yes", "!No spare")

	s.signal(backup, syscall.SIGTERM)
	s.must(s.ended(backup))
	t.Log(s.untilSays(active, "status", "stopped", "!lossless", "!unknown"))
}

func TestAFailedAppIsTroubleUntilItReturnsOrIsDismissed(t *testing.T) {
	s, active := newKeyedPair(t)
	backup := other(active)
	s.startApp("web3")
	for _, lb := range balancers {
		s.untilSays(lb, "backends --node "+lb, "web3-3000", "!down")
	}
	s.power("web2", false)
	s.power("web3", false)
	const both = "web2-3000 and web3-3000 of pool web have failed"
	for _, lb := range balancers {
		t.Log(s.untilSays(lb, "status", both, "tandem dismiss web/web2-3000 web/web3-3000"))
	}
	if metrics := s.fetch(pageOf(active) + "/metrics"); !strings.Contains(metrics, `tandem_pool_failed_apps{pool="web"} 2`) {
		t.Errorf("the metrics do not count them:\n%s", metrics)
	}
	screenshotPage(s, "dead-app", active, "#pools tr.failed", "web3-3000")
	s.restart(backup) // its gossip forgets them
	t.Log(s.untilSays(backup, "backends", "web2-3000", "web3-3000", "failed"))
	s.untilSays(backup, "status", both)

	s.power("web2", true)
	s.startApp("web2")
	s.untilSays(backup, "status", "web3-3000 of pool web has failed")
	if out, err := s.tandem(backup, "dismiss", "web/web3-3000"); err != nil {
		t.Fatal(out, err)
	}
	for _, lb := range balancers {
		s.untilSays(lb, "status", "reboot lb1?", "!of pool web")
	}
}

func TestTheStandbyOfADatabaseIsNoTrouble(t *testing.T) {
	s := newSite(t)
	const servers = `backends = ["192.168.42.21:8008", "192.168.42.22:8008"]` + "\n"
	keys := fmt.Sprintf("balancer_key_file = %q\ngossip_key_file = %q", s.keyFile("balancer.key", key('a')), s.keyFile("gossip.key", key('b')))
	s.conf = strings.ReplaceAll(pairConf(keys), "web", "primary") + servers + "expected_backends = 1\ncheck = { http = \"/primary\" }\n" +
		"[[frontend]]\nlisten = \":81\"\npool = \"readers\"\n[pool.readers]\n" + servers
	database := func(host string, primary int) *http.Server {
		listener, err := s.hosts[host].Listen("tcp", netip.MustParseAddrPort("0.0.0.0:8008"))
		s.must(err)
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(primary) })}
		t.Cleanup(func() { server.Close() })
		go server.Serve(listener)
		return server
	}
	primary := database("web1", http.StatusOK)
	database("web2", http.StatusServiceUnavailable)
	s.startLB(balancers...)
	active := s.untilOwnedBy("")
	t.Log(s.untilSays(active, "status", "1 up, 1 expected", "503", "reboot "+other(active)+"? yes", "!of pool primary"))
	if metrics := s.fetch(pageOf(active) + "/metrics"); !strings.Contains(metrics, `tandem_pool_backends_missing{pool="primary"} 0`) {
		t.Errorf("the metrics miss a backend:\n%s", metrics)
	}
	screenshotPage(s, "database-pair", active, "#well", "All is well")
	s.must(primary.Close())
	s.untilSays(active, "status", "No backend of pool primary is up")
}

func TestABalancerWhoseLinkIsDownNamesIt(t *testing.T) {
	s, active := newPair(t)
	s.must(s.hosts[other(active)].PortDown())
	s.untilSays(other(active), "status", "cannot serve: its link to the clients, eth0, is down")
}
