package status

import (
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestAFailedAppIsTroubleUntilItReturnsOrIsDismissed(t *testing.T) {
	s, active := rig.NewKeyedPair(t)
	backup := rig.Other(active)
	s.StartApp("web3")
	for _, lb := range rig.Balancers {
		s.UntilSays(lb, "backends --node "+lb, "web3-3000", "!down")
	}
	s.Power("web2", false)
	s.Power("web3", false)
	const both = "web2-3000 and web3-3000 of pool web have failed"
	for _, lb := range rig.Balancers {
		t.Log(s.UntilSays(lb, "status", both, "tandem dismiss web/web2-3000 web/web3-3000"))
	}
	if metrics := s.Fetch(rig.PageOf(active) + "/metrics"); !strings.Contains(metrics, `tandem_pool_failed_apps{pool="web"} 2`) {
		t.Errorf("the metrics do not count them:\n%s", metrics)
	}
	s.ScreenshotPage("dead-app", active, "#pools tr.failed", "web3-3000")
	s.Restart(backup) // its gossip forgets them
	t.Log(s.UntilSays(backup, "backends", "web2-3000", "web3-3000", "failed"))
	s.UntilSays(backup, "status", both)

	s.Power("web2", true)
	s.StartApp("web2")
	s.UntilSays(backup, "status", "web3-3000 of pool web has failed")
	if out, err := s.Tandem(backup, "dismiss", "web/web3-3000"); err != nil {
		t.Fatal(out, err)
	}
	for _, lb := range rig.Balancers {
		s.UntilSays(lb, "status", "reboot lb1?", "!of pool web")
	}
}

func TestTheStandbyOfADatabaseIsNoTrouble(t *testing.T) {
	s := rig.NewSite(t)
	const servers = `backends = ["192.168.42.21:8008", "192.168.42.22:8008"]` + "\n"
	keys := fmt.Sprintf("balancer_key_file = %q\ngossip_key_file = %q", s.KeyFile("balancer.key", rig.Key('a')), s.KeyFile("gossip.key", rig.Key('b')))
	s.Conf = strings.ReplaceAll(rig.PairConf(keys), "web", "primary") + servers + "expected_backends = 1\ncheck = { http = \"/primary\" }\n" +
		"[[frontend]]\nlisten = \":81\"\npool = \"readers\"\n[pool.readers]\n" + servers
	database := func(host string, primary int) *http.Server {
		listener, err := s.Hosts[host].Listen("tcp", netip.MustParseAddrPort("0.0.0.0:8008"))
		s.Must(err)
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(primary) })}
		t.Cleanup(func() { server.Close() })
		go server.Serve(listener)
		return server
	}
	primary := database("web1", http.StatusOK)
	database("web2", http.StatusServiceUnavailable)
	s.StartLB(rig.Balancers...)
	active := s.UntilOwnedBy("")
	t.Log(s.UntilSays(active, "status", "1 up, 1 expected", "503", "reboot "+rig.Other(active)+"? yes", "!of pool primary"))
	if metrics := s.Fetch(rig.PageOf(active) + "/metrics"); !strings.Contains(metrics, `tandem_pool_backends_missing{pool="primary"} 0`) {
		t.Errorf("the metrics miss a backend:\n%s", metrics)
	}
	s.ScreenshotPage("database-pair", active, "#well", "All is well")
	s.Must(primary.Close())
	s.UntilSays(active, "status", "No backend of pool primary is up")
}

func TestABalancerWhoseLinkIsDownNamesIt(t *testing.T) {
	s, active := rig.NewPair(t)
	s.Must(s.Hosts[rig.Other(active)].PortDown())
	s.UntilSays(rig.Other(active), "status", "cannot serve: its link to the clients, eth0, is down")
}
