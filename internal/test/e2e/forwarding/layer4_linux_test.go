package forwarding

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// Connections go to the apps without a proxy. They survive the power loss of the active balancer, and also when apps
// come and go.
func TestForwardedConnectionsSurviveTheLossOfTheActive(t *testing.T) {
	rig.Tagged(t, rig.Smoke)
	s := rig.NewSite(t)
	s.Conf = rig.PairConf("") + rig.Layer4Conf + `backends = ["192.168.42.23:3000 backup"] # it does not have the VIP` + "\n" + rig.AllowAgents
	s.StartLB("lb1", "lb2")
	s.StartDirect("web1", "web2")
	s.StartFor("web", rig.VIP.String(), "web3")
	active := s.UntilOwnedBy("")
	s.UntilForwarded(3)
	s.Until("the backend without the VIP is named", func() (bool, string) {
		st, err := s.Status(rig.Other(active))
		if err != nil || len(st.Groups) == 0 || len(st.Groups[0].Forwards) == 0 {
			return false, fmt.Sprint(err)
		}
		without := st.Groups[0].Forwards[0].NoVIP
		return len(without) == 1 && slices.Contains(slices.Collect(maps.Values(without)), rig.VIP.String()), fmt.Sprint(without)
	})
	all := s.OpenForwarded(40)
	by := map[string]int{}
	for _, k := range all {
		by[k.By]++
	}
	if by["web1"] == 0 || by["web2"] == 0 || len(by) != 2 {
		t.Fatalf("%v have answered, want web1 and web2", by)
	}
	if out, err := s.Tandem(active, "status"); err != nil || !strings.Contains(out, "packets for :3000/forward go to") {
		t.Errorf("the status does not tell of it: %v, %s", err, out)
	}
	if out, err := s.Tandem(active, "drain", "web1-3000"); err != nil {
		t.Fatalf("%s, %v", out, err)
	}
	s.Until("nothing new goes to web1", func() (bool, string) {
		all := s.OpenForwarded(10)
		for _, k := range all {
			if k.By == "web1" {
				return false, "something did"
			}
		}
		return true, ""
	})
	s.CheckForwarded(all) // the connections to web1 go on
	s.UntilFlowsKnown(rig.Other(active), all)
	lost := time.Now()
	s.Power(active, false)
	s.CheckForwarded(all)
	t.Logf("all %d connections had an answer %v after the power was lost", len(all), time.Since(lost))
	s.UntilOwnedBy(rig.Other(active))
	s.CheckForwarded(all)
}

// All 64 frontends that a configuration may have forward.
func TestSixtyFourFrontendsForward(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = strings.Replace(rig.PairConf(""), "[[frontend]]\nlisten = \":80\"\npool = \"web\"\n[pool.web]\n", "", 1)
	s.Command("web1", rig.RequireProgram(t, "sysctl", "procps"), "net.ipv4.conf.all.arp_ignore=1", "net.ipv4.conf.all.arp_announce=2")
	s.IP("web1", "address add 192.168.42.42/32 dev lo")
	for port := 3000; port < 3064; port++ {
		s.Conf += fmt.Sprintf("[[frontend]]\nlisten = \":%d\"\nmode = \"forward\"\nprotocol = \"both\"\npool = \"p%[1]d\"\n[pool.p%[1]d]\nbackends = [\"192.168.42.21:%[1]d\"]\n", port)
		l, err := s.Hosts["web1"].Listen("tcp", netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(port)))
		s.Must(err)
		defer l.Close()
		go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("X-Served-By", "web1") }))
	}
	s.StartLB("lb1")
	s.UntilOwnedBy("lb1")
	for port := uint16(3000); port < 3064; port++ {
		s.Until(fmt.Sprintf("port %d is forwarded", port), func() (bool, string) {
			r, err := s.FetchOnce(netip.AddrPortFrom(rig.VIP, port), rig.VIP.String())
			return r.By == "web1", fmt.Sprint(r.By, err)
		})
	}
}

// The backend passes its health check, but forwarded clients do not get through. The status says so, and stops saying
// so when the fault is gone.
func TestABrokenForwardingPathIsReported(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, host, drop, want string }{
		{"filter at the backend's port", "web1", "ip saddr 192.168.42.42", "does not answer from 192.168.42.42"},
		{"filter at the balancer's port", "lb1", "ip saddr 192.168.42.100", "no handshake completes"},
		{"no way back to the client", "web1", "ip daddr 192.168.42.100", "no handshake completes"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := rig.NewSite(t)
			s.Conf = rig.PairConf("") + rig.Layer4Conf
			s.RunNft(tc.host, "add table netdev port { chain out { type filter hook egress device eth0 priority 0; "+tc.drop+" drop; }; }")
			s.StartLB("lb1")
			s.StartDirect("web1")
			s.UntilOwnedBy("lb1")
			problems := func() (string, bool) {
				ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				defer cancel()
				if c, err := s.Client.Dial(ctx, "tcp", netip.AddrPortFrom(rig.VIP, 3000)); err == nil {
					c.Close()
				}
				var st struct {
					Groups []struct {
						Forwards []struct{ Problems map[string]string }
					}
				}
				if err := s.GetJSON("lb1", "/v1/status", &st); err != nil || len(st.Groups) == 0 || len(st.Groups[0].Forwards) == 0 {
					return fmt.Sprint(err), false
				}
				return st.Groups[0].Forwards[0].Problems["web1-3000"], true
			}
			s.Until("the problem is reported", func() (bool, string) { text, _ := problems(); return strings.Contains(text, tc.want), text })
			s.RunNft(tc.host, "delete table netdev port")
			s.Until("the report ends", func() (bool, string) { text, ok := problems(); return ok && text == "", text })
		})
	}
}
