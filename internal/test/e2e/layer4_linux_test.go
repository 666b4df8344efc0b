package e2e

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
)

// layer4Conf forwards port 3000 of the VIP to the apps, which listen on the VIP themselves. More of [pool.whole] may
// follow. In the status, this pool comes after web.
const layer4Conf = `
[[frontend]]
listen = ":3000"
mode = "forward"
pool = "whole"
[pool.whole]
`

// Connections go to the apps without a proxy. They survive the power loss of the active balancer, and also when apps
// come and go.
func TestForwardedConnectionsSurviveTheLossOfTheActive(t *testing.T) {
	tagged(t, smoke)
	s := newSite(t)
	s.conf = pairConf("") + layer4Conf + `backends = ["192.168.42.23:3000 backup"] # it does not have the VIP` + "\n" + allowAgents
	s.startLB("lb1", "lb2")
	s.startDirect("web1", "web2")
	s.startFor("web", vip.String(), "web3")
	active := s.untilOwnedBy("")
	s.untilForwarded(3)
	s.until("the backend without the VIP is named", func() (bool, string) {
		st, err := s.status(other(active))
		if err != nil || len(st.Groups) == 0 || len(st.Groups[0].Forwards) == 0 {
			return false, fmt.Sprint(err)
		}
		without := st.Groups[0].Forwards[0].NoVIP
		return len(without) == 1 && slices.Contains(slices.Collect(maps.Values(without)), vip.String()), fmt.Sprint(without)
	})
	all := s.openForwarded(40)
	by := map[string]int{}
	for _, k := range all {
		by[k.by]++
	}
	if by["web1"] == 0 || by["web2"] == 0 || len(by) != 2 {
		t.Fatalf("%v have answered, want web1 and web2", by)
	}
	if out, err := s.tandem(active, "status"); err != nil || !strings.Contains(out, "packets for :3000/forward go to") {
		t.Errorf("the status does not tell of it: %v, %s", err, out)
	}
	if out, err := s.tandem(active, "drain", "web1-3000"); err != nil {
		t.Fatalf("%s, %v", out, err)
	}
	s.until("nothing new goes to web1", func() (bool, string) {
		all := s.openForwarded(10)
		for _, k := range all {
			if k.by == "web1" {
				return false, "something did"
			}
		}
		return true, ""
	})
	s.checkForwarded(all) // the connections to web1 go on
	s.untilFlowsKnown(other(active), all)
	lost := time.Now()
	s.power(active, false)
	s.checkForwarded(all)
	t.Logf("all %d connections had an answer %v after the power was lost", len(all), time.Since(lost))
	s.untilOwnedBy(other(active))
	s.checkForwarded(all)
}

// All 64 frontends that a configuration may have forward.
func TestSixtyFourFrontendsForward(t *testing.T) {
	s := newSite(t)
	s.conf = strings.Replace(pairConf(""), "[[frontend]]\nlisten = \":80\"\npool = \"web\"\n[pool.web]\n", "", 1)
	s.command("web1", requireProgram(t, "sysctl", "procps"), "net.ipv4.conf.all.arp_ignore=1", "net.ipv4.conf.all.arp_announce=2")
	s.ip("web1", "address add 192.168.42.42/32 dev lo")
	for port := 3000; port < 3064; port++ {
		s.conf += fmt.Sprintf("[[frontend]]\nlisten = \":%d\"\nmode = \"forward\"\npool = \"p%[1]d\"\n[pool.p%[1]d]\nbackends = [\"192.168.42.21:%[1]d\"]\n", port)
		l, err := s.hosts["web1"].Listen("tcp", netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(port)))
		s.must(err)
		defer l.Close()
		go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("X-Served-By", "web1") }))
	}
	s.startLB("lb1")
	s.untilOwnedBy("lb1")
	for port := uint16(3000); port < 3064; port++ {
		s.until(fmt.Sprintf("port %d is forwarded", port), func() (bool, string) {
			r, err := s.fetchOnce(netip.AddrPortFrom(vip, port), vip.String())
			return r.by == "web1", fmt.Sprint(r.by, err)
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
			s := newSite(t)
			s.conf = pairConf("") + layer4Conf
			s.runNft(tc.host, "add table netdev port { chain out { type filter hook egress device eth0 priority 0; "+tc.drop+" drop; }; }")
			s.startLB("lb1")
			s.startDirect("web1")
			s.untilOwnedBy("lb1")
			problems := func() (string, bool) {
				ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				defer cancel()
				if c, err := s.client.Dial(ctx, "tcp", netip.AddrPortFrom(vip, 3000)); err == nil {
					c.Close()
				}
				var st struct {
					Groups []struct {
						Forwards []struct{ Problems map[string]string }
					}
				}
				if err := s.getJSON("lb1", "/v1/status", &st); err != nil || len(st.Groups) == 0 || len(st.Groups[0].Forwards) == 0 {
					return fmt.Sprint(err), false
				}
				return st.Groups[0].Forwards[0].Problems["web1-3000"], true
			}
			s.until("the problem is reported", func() (bool, string) { text, _ := problems(); return strings.Contains(text, tc.want), text })
			s.runNft(tc.host, "delete table netdev port")
			s.until("the report ends", func() (bool, string) { text, ok := problems(); return ok && text == "", text })
		})
	}
}
