package e2e

import (
	"regexp"
	"strings"
	"testing"
)

// followRebootAdvice types on a balancer what its status advises before its reboot, once the status says a text. It returns
// the command's output when the reboot is called safe.
func followRebootAdvice(s *site, lb, text string) string {
	s.t.Helper()
	question := "reboot " + lb + "? "
	status := s.untilSays(lb, "status --cluster", question+text)
	advice := regexp.MustCompile(regexp.QuoteMeta(question) + `.* First: tandem ([^,.]+)`).FindStringSubmatch(status)
	if advice == nil {
		s.t.Fatalf("no command is advised:\n%s", status)
	}
	out, err := s.tandem(lb, strings.Fields(advice[1])...)
	s.must(err)
	s.untilSays(lb, "status --cluster", question+"yes")
	return out
}

func TestTheAdviceEmptiesAHostWithOneOfTwoGroups(t *testing.T) {
	s := newTwoGroupSite(t)
	s.run("lb1", "handover", "--group", "b")
	s.untilStates("active backup", "backup active")
	noFailures(t, s, func() {
		if out := followRebootAdvice(s, "lb1", "after a handover"); !strings.Contains(out, "b: lb2 is active already; a: lb2 is active") || strings.Contains(out, "not tested") {
			t.Errorf("the handover says %q", out)
		}
	})
	for _, lb := range balancers {
		s.run(lb, "handover", "--to", "lb2")
	}
	s.wantRefusal("lb1", "lb9 is not heard", "handover", "--to", "lb9")
	s.wantRefusal("lb1", "there is no VIP group c", "handover", "--to", "lb2", "--group", "c")
	s.untilStates("backup backup", "active active")
}

func TestAHandoverWithATargetGivesNoGroupBackDuringAMigration(t *testing.T) {
	// The second instance has a lower priority than the balancer, so each host has one group.
	s := newMixedSite(t, dialect{
		instance: onlyIPv4 + "version 3\nadvert_int 0.3\n}\nvrrp_instance b {\ninterface eth0\nvirtual_router_id 52\npriority 99\nversion 3\nadvert_int 0.3\nvirtual_ipaddress {\n192.168.42.43\n}",
		table: `group = "default"
version = 3
interval = "300ms"
[[vrrp]]
id = 52
group = "b"
version = 3
interval = "300ms"
[[vip]]
address = "192.168.42.43"
group = "b"
preempt = true`,
	})
	s.startLB("lb2")
	s.untilBackup("lb2")
	untilStates := func(want string) {
		t.Helper()
		s.until("lb2 is "+want, func() (bool, string) { got := s.states("lb2"); return got == want, got })
	}
	untilStates("backup active")
	s.untilSays("lb2", "status --cluster", "to take it: tandem handover --to lb2, on lb2")
	s.run("lb2", "handover", "--to", "lb2")
	untilStates("active active")

	s.run("lb2", "handover", "--group", "default")
	untilStates("backup active")
	followRebootAdvice(s.site, "lb2", "no: It is active")
	untilStates("backup backup")
	s.servedBy(partnerHost)
}
