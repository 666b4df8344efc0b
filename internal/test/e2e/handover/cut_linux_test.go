package handover

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quic-go/quic-go/http3"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestClientsThatOutlastAStopDoNotHang(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.Briefly(rig.PairConf(""))
	active := s.Pair()
	s.UntilLinked(active)
	w := s.Wait(3, time.Minute)
	s.UntilKnown(rig.Other(active), 3)
	s.Signal(active, syscall.SIGTERM)
	w.Closed()
}

func TestClientsThatOutlastAStopWithSpreadDoNotHang(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.Briefly(rig.SpreadConf())
	s.UntilSpread(s.Pair())
	first := s.OpenClients(rig.VIP, []netip.Addr{rig.Place("client").Addrs[0].Addr()})[0]
	first.Close()
	w := s.Wait(3, time.Minute)
	s.UntilKnown(rig.Other(first.Carrier), 3)
	s.Signal(first.Carrier, syscall.SIGTERM)
	w.Closed()
}

func TestClientsOfALossyHandoverWithSpreadDoNotHang(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = rig.SpreadConf()
	for _, lb := range rig.Balancers {
		s.Nft(lb, fmt.Sprintf(guarded, rig.Place(lb).Addrs[0].Addr()))
	}
	active := s.Pair()
	s.UntilTested(active)
	w := s.Wait(3, time.Minute)
	s.UntilKnown(rig.Other(active), 3)
	s.Run(active, "handover")
	w.Reset()
}

func TestClientsOnASecondInterfaceDoNotHang(t *testing.T) {
	s := rig.NewSiteOn(t, lab.Config{Segments: []string{"lan", "back"}})
	for _, h := range []string{"lb1", "lb2", "client"} {
		s.Must(s.Hosts[h].Attach("back", netip.MustParsePrefix(fmt.Sprintf("10.1.0.%d/24", rig.Numbers[h]))))
	}
	s.Conf = rig.PairConf("") + "[[vip]]\naddress = \"10.1.0.1\"\n"
	active := s.Pair()
	s.UntilLossless(active)
	s.UntilLinked(active)
	s.Target = netip.MustParseAddr("10.1.0.1")

	w := s.Wait(3, time.Minute)
	if out := s.Run(active, "handover"); !strings.Contains(out, "except any through the proxy to 10.1.0.1") {
		t.Errorf("the handover does not say what it has cut: %s", out)
	}
	w.Reset()
	s.UntilState(active, "backup") // its drain does not wait for them

	w = s.Wait(3, time.Minute)
	s.UntilKnown(active, 3)
	s.Power(rig.Other(active), false)
	w.Reset()
}

// One of three balancers drains, and the keeper of the active is killed. The one that drains takes over, or else the third
// one forwards to it.
func TestADrainOutlivesTheActiveAmongThree(t *testing.T) {
	t.Parallel()
	for name, late := range map[string]bool{"in time": false, "late": true} {
		t.Run(name, func(t *testing.T) {
			s := rig.NewSite(t)
			drainer := s.Pair()
			s.StartLB("web3")
			for _, lb := range rig.ThreeBalancers {
				s.Until(lb+" has tested both peers, and they can serve", func() (bool, string) {
					st, err := s.Status(lb)
					if err != nil || len(st.Groups) == 0 {
						return false, fmt.Sprint(err)
					}
					g := st.Groups[0]
					return len(g.SelfTests) == 2 && len(g.Peers) == 2 && min(g.Peers[0].Fitness, g.Peers[1].Fitness) == 255, fmt.Sprintf("%+v", g)
				})
			}
			w := s.Wait(10, 10*time.Second)
			s.UntilKnown("web3", 10)
			s.Run(drainer, "handover", "--to", "web3")
			if late {
				s.Signal(drainer, syscall.SIGSTOP)
			}
			s.Signal("web3", syscall.SIGKILL)
			if late {
				s.UntilOwnedBy(rig.Other(drainer))
				s.Signal(drainer, syscall.SIGCONT)
			}
			w.Answered()
		})
	}
}

// A stateful firewall drops a bare ACK that is not in the connection's window, so these clients need a real reset.
func TestClientsBehindAFirewallThatOutlastADrainDoNotHang(t *testing.T) {
	s := rig.NewSite(t)
	page, err := os.ReadFile("../../../../docs/start/install.md")
	s.Must(err)
	rules := regexp.MustCompile(`(?s)table inet filter \{.*?\n\n`).Find(page)
	if rules == nil {
		t.Fatal("the manual has no rules for nftables")
	}
	for _, host := range []string{"lb1", "lb2", "client"} {
		s.Nft(host, string(rules))
	}
	s.Conf = rig.Briefly(rig.PairConf(""))
	active := s.Pair()
	s.UntilLossless(active)
	s.UntilLinked(active)
	w := s.Wait(3, time.Minute)
	s.UntilKnown(rig.Other(active), 3)
	s.Move(active)
	w.Reset()
}

// The first tickle of each client is lost.
func TestClientsBehindALossyFirewallLearnOfAPowerLoss(t *testing.T) {
	s, active := rig.NewKeyedPair(t)
	s.Nft("client", "table inet wall { chain in { type filter hook input priority 0; ct state invalid drop; }; }\n")
	w := s.Wait(20, time.Minute)
	s.UntilKnown(rig.Other(active), 20)
	s.Nft("client", "add rule inet wall in tcp window 512 tcp flags syn ct mark 0 ct mark set 1 drop\n")
	s.Power(active, false)
	w.Reset()
}

func TestTheEndOfADrainClosesHTTP3(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	cert, keyFile := filepath.Join(t.TempDir(), "www.pem"), s.KeyFile("balancer.key", rig.Key('a'))
	roots := rig.TLSFile(t, cert, 1)
	s.Conf = strings.Replace(rig.Briefly(rig.PairConf("")), "[cluster]\n", fmt.Sprintf("[cluster]\nbalancer_key_file = %q\n", keyFile), 1)
	s.Conf += fmt.Sprintf("[[frontend]]\nlisten = ':443'\npool = 'web'\nhttp3 = true\ntls.certificates = [%q]\n", cert)
	active := s.Pair()
	s.UntilLossless(active)
	s.UntilLinked(active)
	client := s.NewHTTP3Client(roots)
	client.Transport.(*http3.Transport).QUICConfig.KeepAlivePeriod = 0 // it only listens
	end := client.Upload()
	s.Move(active)
	s.UntilState(active, "backup")
	err := end()
	if closed, ok := errors.AsType[*http3.Error](err); !ok || !closed.Remote {
		t.Errorf("the request ended with %v, want that the draining balancer closed its connection", err)
	}
}
