package e2e

import (
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
)

var nextVIP = netip.MustParseAddr("192.168.42.43")

func withNextVIP(conf string) string { return strings.ReplaceAll(conf, vip.String(), nextVIP.String()) }

var joinLine = regexp.MustCompile(`(?m)^join *=.*$`)

// withJoin gives a configuration the addresses of these hosts as its join list.
func withJoin(conf string, hosts ...string) string {
	var addrs []string
	for _, h := range hosts {
		addrs = append(addrs, fmt.Sprintf("%q", place(h).Addrs[0].Addr()))
	}
	return joinLine.ReplaceAllString(conf, "join = ["+strings.Join(addrs, ", ")+"]")
}

// untilOnlyAnswers waits until one app answers 16 requests in a row at an address.
func untilOnlyAnswers(s *site, at netip.Addr, want string) {
	s.t.Helper()
	s.until(fmt.Sprintf("only %s answers at %v", want, at), func() (bool, string) {
		for range 16 {
			if app, err := s.getFrom(at); app != want {
				return false, fmt.Sprint(app, err)
			}
		}
		return true, ""
	})
}

// The clone has the keys, the state directory and the name of the backup, and the highest address. It first boots unchanged.
func TestACloneWithItsOwnVIPIsAnotherSite(t *testing.T) {
	e := newEstate(t)
	active := e.untilOwnedBy("")
	backup := other(active)
	e.until("the backup has stored the members", func() (bool, string) {
		members := e.read(backup, "state/members")
		return strings.Contains(members, "192.168.42.21"), members
	})
	if out, err := exec.Command("cp", "-aT", e.dirs[backup], e.dirs["lb3"]).CombinedOutput(); err != nil {
		t.Fatal(err, string(out))
	}
	e.boot("lb3", "--name", backup)
	e.untilStatusSays(backup, "Two balancers are called "+backup)
	e.stop("lb3")
	e.edit("lb3", func(conf string) string { return withJoin(withNextVIP(conf), "lb3") })
	e.boot("lb3", "--name", backup)
	e.addApp("lb3", "web2")
	untilOnlyAnswers(e.site, nextVIP, "web2")

	e.untilStatusSays(active, "Another site has the same keys: "+backup+" at 192.168.42.13 (VIP 192.168.42.43)")
	e.untilStatusSays("lb3", "(VIP 192.168.42.42)")
	active = e.untilOwnedBy("")
	e.untilStatusSays(active, "can take over without loss")
	e.run(active, "no connection was lost", "handover")
	active, backup = other(active), active
	e.untilOwnedBy(active)
	e.run("lb3", "in effect", "apply", "--force")
	e.stays(active, 6*time.Second) // gossip tries the sources of adverts every 5 s
	untilOnlyAnswers(e.site, vip, "web1")
	e.power(active, false)
	e.untilOwnedBy(backup)
	untilOnlyAnswers(e.site, vip, "web1")
	untilOnlyAnswers(e.site, nextVIP, "web2")
}

func TestTheCloneOfAnAppIsReported(t *testing.T) {
	s := newSite(t)
	s.startLB("lb1")
	s.startApp("web1")
	s.untilServedBy("web1")
	s.start("web2", "agent", "--name", "web1-3000", "--pool", "web", "--port", "3000", "--join", vip.String())
	s.untilStatusSays("lb1", "Two agents are called web1-3000 (at 192.168.42.21 and 192.168.42.22)")
	s.power("web2", false)
	s.until("the trouble ends with the clone", func() (bool, string) {
		out, err := s.tandem("lb1", "status")
		return err == nil && !strings.Contains(out, "Two agents"), out
	})
}

func TestABalancerWithAnotherVIPHoldsAnElectionOfItsOwn(t *testing.T) {
	p, active := besideAThird(t, "192.168.42.44")
	p.refused("lb3", "may be two sites", "apply")
	p.failsOverWithinThePair(active)
}

func TestABalancerThatLacksOneVIPLosesTheElection(t *testing.T) {
	p, active := besideAThird(t, vip.String())
	p.failsOverWithinThePair(active)
}

// besideAThird returns a pair with two VIPs. lb3 has joined it with only the given one, and would win by its address.
func besideAThird(t *testing.T, only string) (p *applyPair, active string) {
	p = newApplyPair(newSiteOn(t, lab.Config{}, "lb3"))
	for _, lb := range balancers {
		p.put(p.file(lb), p.conf+secondVIP)
	}
	active = p.ready()
	p.dirs["lb3"] = t.TempDir()
	p.put(filepath.Join(p.dirs["lb3"], "balancer.key"), key('a'))
	p.put(p.file("lb3"), strings.Replace(p.conf, vip.String(), only, 1))
	p.boot("lb3")
	untilOnlyAnswers(p.site, netip.MustParseAddr(only), "web1")
	p.until("lb3 can serve", func() (bool, string) {
		st, err := p.status("lb3")
		return err == nil && len(st.Groups) > 0 && st.Groups[0].Fitness > 100, fmt.Sprint(st.Groups, err)
	})
	if out := p.untilStatusSays(active, "lb3 has no VIP"); strings.Contains(out, "at the same time") {
		t.Errorf("the status reports two owners:\n%s", out)
	}
	return p, active
}

func (p *applyPair) failsOverWithinThePair(active string) {
	p.t.Helper()
	p.power(active, false)
	p.untilOwnedBy(other(active))
	untilOnlyAnswers(p.site, nextVIP, "web1")
}

func TestAPairThatUsesMulticastChangesItsVIPWithOneApply(t *testing.T) {
	p := newApplyPair(newSite(t))
	conf := withJoin(p.conf)
	for _, lb := range balancers {
		p.put(p.file(lb), conf)
	}
	p.ready()
	p.put(p.file("lb1"), withNextVIP(conf))
	p.run("lb1", "is in effect on lb1, lb2", "apply")
	untilOnlyAnswers(p.site, nextVIP, "web1")
	p.run("lb1", "is in effect on lb1, lb2", "rollback")
	untilOnlyAnswers(p.site, vip, "web1")
}

func TestDismissRefusesAVoter(t *testing.T) {
	p := newApplyPair(newSite(t))
	for _, lb := range balancers {
		p.put(p.file(lb), strings.Replace(p.conf, "apply = true", `policy = "safety"
voters = ["lb1=192.168.42.11", "lb2=192.168.42.12", "lb3=192.168.42.13"]`, 1))
	}
	active := p.ready()
	p.signal(other(active), syscall.SIGTERM)
	p.untilStatusSays(active, "stopped")
	p.refused(active, "cluster.voters", "dismiss", other(active))
}
