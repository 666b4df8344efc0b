package nat

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

var (
	vip     = netip.MustParseAddr("192.0.2.1")
	backend = netip.MustParseAddrPort("10.0.0.1:5432")
)

func planWith(s Service, backends ...Backend) *Plan {
	s.Name, s.VIPs, s.Port = "db", []netip.Addr{vip}, 7
	return &Plan{Services: []Service{s}, Backends: map[string][]Backend{"db": backends}}
}

// surveyOf surveys n connections in one state; conntrack.None stands for UDP.
func surveyOf(p *Plan, state conntrack.State, n int) *survey {
	s := newSurvey(p)
	for i := range n {
		s.add(conntrack.Entry{
			UDP: state == conntrack.None, Service: netip.AddrPortFrom(vip, 7),
			Backend: backend, Source: netip.AddrPortFrom(vip, uint16(i)), State: state,
		})
	}
	return s
}

func TestOnlyTheConnectionsOfLostBackendsEnd(t *testing.T) {
	closing, failed := Service{CloseOnDown: true}, Backend{Addr: backend, Failed: true}
	left := planWith(closing)
	left.Complete = true
	unreported := planWith(closing)
	unreported.Backends = nil
	for name, tc := range map[string]struct {
		plan     *Plan
		tcp, udp int
	}{
		"up":                        {planWith(closing, Backend{Addr: backend, Weight: 1}), 0, 0},
		"draining, or not checked":  {planWith(closing, Backend{Addr: backend}), 0, 0},
		"failed":                    {planWith(Service{}, failed), 0, 1},
		"failed with close_on_down": {planWith(closing, failed), 1, 1},
		"removed":                   {planWith(closing), 0, 1},
		"up at another balancer":    {planWith(closing, Backend{Addr: backend, Failed: true, Spared: true}), 0, 1},
		"replaced":                  {planWith(closing, Backend{Addr: backend, Replaced: true}), 1, 1},
		"left the complete list":    {left, 1, 1},
		"not reported yet":          {unreported, 0, 0},
	} {
		if fenced := tc.plan.lost(&tc.plan.Services[0], []netip.AddrPort{backend}); len(fenced) != tc.tcp {
			t.Errorf("%s: %v are fenced", name, fenced)
		}
		if tcp, udp := len(surveyOf(tc.plan, conntrack.Established, 1).ending), len(surveyOf(tc.plan, conntrack.None, 1).ending); tcp != tc.tcp || udp != tc.udp {
			t.Errorf("%s: %d connections and %d flows end, want %d and %d", name, tcp, udp, tc.tcp, tc.udp)
		}
	}
}

func TestLimitsAreReportedBeforeTheyAreReached(t *testing.T) {
	const first = (warnAt*Ports + 99) / 100
	p := planWith(Service{}, Backend{Addr: backend})
	if usage, warnings := surveyOf(p, conntrack.TimeWait, first-1).backendUsage(nil); warnings != nil || usage["db"][backend] != (BackendUsage{Ports: first - 1}) {
		t.Errorf("below the limit: %+v, %q", usage, warnings)
	}
	if _, warnings := surveyOf(p, conntrack.TimeWait, first).backendUsage(nil); len(warnings) != 1 || !strings.Contains(warnings[0].What, backend.String()) {
		t.Errorf("at the limit: %q", warnings)
	}
	if _, warnings := surveyOf(planWith(Service{KeepClient: true}), conntrack.Established, first).backendUsage(nil); warnings != nil {
		t.Errorf("clients that keep their addresses: %q", warnings)
	}
	for _, tc := range []struct {
		entries int
		picksUp bool
		want    string
	}{{799, true, ""}, {800, true, "nf_conntrack_max"}, {0, false, "nf_conntrack_tcp_loose"}} {
		if got := strings.Trim(fmt.Sprint(hostWarnings(tc.entries, 1000, tc.picksUp)), "[]"); !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
			t.Errorf("%+v: %q", tc, got)
		}
	}
}

func TestABackendIsSilentOnlyInTheSecondSurvey(t *testing.T) {
	waiting := surveyOf(planWith(Service{}, Backend{Addr: backend}), conntrack.SynSent, minAttempts)
	for before, want := range map[*survey]netip.Addr{nil: {}, newSurvey(new(Plan)): {}, waiting: vip} {
		if usage, _ := waiting.backendUsage(before); usage["db"][backend].Silent != want {
			t.Errorf("after %+v: %+v, want silence to %v", before, usage, want)
		}
	}
}

func TestABlockageLastsUntilAConnectionLeaves(t *testing.T) {
	var b blockage
	for _, step := range []struct {
		translated int64
		passed     uint64
		want       bool
	}{{5, 9, false}, {9, 9, false}, {11, 9, false}, {12, 9, true}, {12, 9, true}, {13, 10, false}, {15, 10, false}, {16, 10, true}} {
		if got := b.observe(step.translated, step.passed); got != step.want {
			t.Errorf("%+v: %v", step, got)
		}
	}
}

func TestAClientInItsBackendsSubnetIsNamed(t *testing.T) {
	service, backend := netip.MustParseAddrPort("10.1.0.1:7"), netip.MustParseAddrPort("10.1.0.21:7000")
	plan := &Plan{
		Networks: []Network{{VIP: service.Addr(), Subnet: netip.MustParsePrefix("10.1.0.0/24")}},
		Services: []Service{{Name: "db", VIPs: []netip.Addr{service.Addr()}, Port: service.Port(), KeepClient: true}},
	}
	for client, want := range map[string]int{"10.1.0.9:4000": 1, "10.2.0.9:4000": 0} {
		from, s := netip.MustParseAddrPort(client), newSurvey(plan)
		s.add(conntrack.Entry{Client: from, Service: service, Backend: backend, Source: from, State: conntrack.SynSent})
		if _, warnings := s.backendUsage(nil); len(warnings) > 0 {
			t.Errorf("%s: the answer may be on its way, but: %v", client, warnings)
		}
		if _, warnings := s.backendUsage(s); len(warnings) != want {
			t.Errorf("%s: %q, want %d warnings", client, warnings, want)
		}
	}
}
