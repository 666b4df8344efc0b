package apply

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
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

var nextVIP = netip.MustParseAddr("192.168.42.43")

func withNextVIP(conf string) string {
	return strings.ReplaceAll(conf, rig.VIP.String(), nextVIP.String())
}

var joinLine = regexp.MustCompile(`(?m)^join *=.*$`)

// withJoin gives a configuration the addresses of these hosts as its join list.
func withJoin(conf string, hosts ...string) string {
	var addrs []string
	for _, h := range hosts {
		addrs = append(addrs, fmt.Sprintf("%q", rig.Place(h).Addrs[0].Addr()))
	}
	return joinLine.ReplaceAllString(conf, "join = ["+strings.Join(addrs, ", ")+"]")
}

// untilOnlyAnswers waits until one app answers 16 requests in a row at an address.
func untilOnlyAnswers(s *rig.Site, at netip.Addr, want string) {
	s.T.Helper()
	s.Until(fmt.Sprintf("only %s answers at %v", want, at), func() (bool, string) {
		for range 16 {
			if app, err := s.GetFrom(at); app != want {
				return false, fmt.Sprint(app, err)
			}
		}
		return true, ""
	})
}

// The clone has the keys, the state directory and the name of the backup, and the highest address. It first boots unchanged.
func TestACloneWithItsOwnVIPIsAnotherSite(t *testing.T) {
	e := newEstate(t)
	active := e.UntilOwnedBy("")
	backup := rig.Other(active)
	e.Until("the backup has stored the members", func() (bool, string) {
		members := e.read(backup, "state/members")
		return strings.Contains(members, "192.168.42.21"), members
	})
	if out, err := exec.Command("cp", "-aT", e.Dirs[backup], e.Dirs["lb3"]).CombinedOutput(); err != nil {
		t.Fatal(err, string(out))
	}
	e.boot("lb3", "--name", backup)
	e.UntilStatusSays(backup, "Two balancers are called "+backup)
	e.stop("lb3")
	e.edit("lb3", func(conf string) string { return withJoin(withNextVIP(conf), "lb3") })
	e.boot("lb3", "--name", backup)
	e.addApp("lb3", "web2")
	untilOnlyAnswers(e.Site, nextVIP, "web2")

	e.UntilStatusSays(active, "Another site has the same keys: "+backup+" at 192.168.42.13 (VIP 192.168.42.43)")
	e.UntilStatusSays("lb3", "(VIP 192.168.42.42)")
	active = e.UntilOwnedBy("")
	e.UntilStatusSays(active, "can take over without loss")
	e.Run(active, "no connection was lost", "handover")
	active, backup = rig.Other(active), active
	e.UntilOwnedBy(active)
	e.Run("lb3", "in effect", "apply", "--force")
	e.Stays(active, 6*time.Second) // gossip tries the sources of adverts every 5 s
	untilOnlyAnswers(e.Site, rig.VIP, "web1")
	e.Power(active, false)
	e.UntilOwnedBy(backup)
	untilOnlyAnswers(e.Site, rig.VIP, "web1")
	untilOnlyAnswers(e.Site, nextVIP, "web2")
}

func TestTheCloneOfAnAppIsReported(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	s.StartApp("web1")
	s.UntilServedBy("web1")
	s.Start("web2", "agent", "--name", "web1-3000", "--pool", "web", "--port", "3000", "--join", rig.VIP.String())
	s.UntilStatusSays("lb1", "Two agents are called web1-3000 (at 192.168.42.21 and 192.168.42.22)")
	s.Power("web2", false)
	s.Until("the trouble ends with the clone", func() (bool, string) {
		out, err := s.Tandem("lb1", "status")
		return err == nil && !strings.Contains(out, "Two agents"), out
	})
}

func TestABalancerWithAnotherVIPHoldsAnElectionOfItsOwn(t *testing.T) {
	p, active := besideAThird(t, "192.168.42.44")
	p.Refused("lb3", "may be two sites", "apply")
	failsOverWithinThePair(p, active)
}

func TestABalancerThatLacksOneVIPLosesTheElection(t *testing.T) {
	p, active := besideAThird(t, rig.VIP.String())
	failsOverWithinThePair(p, active)
}

// besideAThird returns a pair with two VIPs. lb3 has joined it with only the given one, and would win by its address.
func besideAThird(t *testing.T, only string) (p *rig.ApplyPair, active string) {
	p = rig.NewApplyPair(rig.NewSiteOn(t, lab.Config{}, "lb3"))
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), p.Conf+rig.SecondVIP)
	}
	active = p.Ready()
	p.Dirs["lb3"] = t.TempDir()
	p.Put(filepath.Join(p.Dirs["lb3"], "balancer.key"), rig.Key('a'))
	p.Put(p.File("lb3"), strings.Replace(p.Conf, rig.VIP.String(), only, 1))
	p.Boot("lb3")
	untilOnlyAnswers(p.Site, netip.MustParseAddr(only), "web1")
	p.Until("lb3 can serve", func() (bool, string) {
		st, err := p.Status("lb3")
		return err == nil && len(st.Groups) > 0 && st.Groups[0].Fitness > 100, fmt.Sprint(st.Groups, err)
	})
	if out := p.UntilStatusSays(active, "lb3 has no VIP"); strings.Contains(out, "at the same time") {
		t.Errorf("the status reports two owners:\n%s", out)
	}
	return p, active
}

func failsOverWithinThePair(p *rig.ApplyPair, active string) {
	p.T.Helper()
	p.Power(active, false)
	p.UntilOwnedBy(rig.Other(active))
	untilOnlyAnswers(p.Site, nextVIP, "web1")
}

func TestAPairThatUsesMulticastChangesItsVIPWithOneApply(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	conf := withJoin(p.Conf)
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), conf)
	}
	p.Ready()
	p.Put(p.File("lb1"), withNextVIP(conf))
	p.Run("lb1", "is in effect on lb1, lb2", "apply")
	untilOnlyAnswers(p.Site, nextVIP, "web1")
	p.Run("lb1", "is in effect on lb1, lb2", "rollback")
	untilOnlyAnswers(p.Site, rig.VIP, "web1")
}

func TestDismissRefusesAVoter(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), strings.Replace(p.Conf, "apply = true", `policy = "safety"
voters = ["lb1=192.168.42.11", "lb2=192.168.42.12", "lb3=192.168.42.13"]`, 1))
	}
	active := p.Ready()
	p.Signal(rig.Other(active), syscall.SIGTERM)
	p.UntilStatusSays(active, "stopped")
	p.Refused(active, "cluster.voters", "dismiss", rig.Other(active))
}
