package diagnose

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
)

// says checks a text for words that it must contain. Those that begin with "!" it must not contain.
func says(t *testing.T, text string, words ...string) {
	t.Helper()
	for _, word := range words {
		if word, not := strings.CutPrefix(word, "!"); strings.Contains(text, word) == not {
			t.Errorf("%q: contained is %v, want %v:\n%s", word, not, !not, text)
		}
	}
}

// advice returns all troubles, and the answer for a reboot of the answering balancer.
func advice(c status.Cluster) string {
	own, _ := c.Find(c.Node)
	return fmt.Sprintf("%+v\n%+v", Of(c), Reboot(c, own))
}

func TestAdviceToRestartPointsToTheAnswerForAReboot(t *testing.T) {
	says(t, change(pair(), "edit it", "vip.prefix"), "restart the balancers", "safe to reboot")
	c := pair()
	c.Nodes[0].Status.Config.Others = []string{"lb2"}
	says(t, sameFiles(c), "restart one that refuses the reload", "safe to reboot")
}

func TestAdviceToApplyAllowsForAChangeByHand(t *testing.T) {
	c := pair()
	for _, v := range c.Nodes {
		v.Status.Config.Applied = &status.Applied{}
	}
	says(t, change(c, "edit it", "vip.prefix"), "tandem apply", "!--force")
	c.Nodes[0].Status.Config.Others = []string{"lb2"}
	says(t, change(c, "edit it", "vip.prefix"), "tandem apply", "--force")
	says(t, sameFiles(c), "tandem apply", "--force")
}

func TestABalancerWithAnotherGossipKeyIsNeitherStoppedNorBehindAFirewall(t *testing.T) {
	addr := netip.MustParseAddr("192.168.42.12")
	heard := func() status.Cluster {
		c := pair()
		c.Nodes[1].Member, c.Nodes[1].Age = "left", 12*time.Second
		c.Nodes[0].Status.Groups[0].Peers = []status.Peer{{Node: "lb2", Addr: addr, State: "backup", Priority: 100, Fitness: 2}}
		return c
	}
	c := heard()
	says(t, advice(c), "lb2 runs, but gossip does not reach it", "!has been stopped")
	c.Nodes[0].Status.Gossip.Strangers = []netip.Addr{addr}
	says(t, advice(c), "lb2 runs, but has another gossip key", "restart", "!has been stopped", "!7946", "!its agent")
	says(t, State(c, c.Nodes[1], c.Nodes[1].Status.Groups[0]), "backup (by its adverts)")
	c.Nodes = c.Nodes[:1] // as the one with the wrong key sees it, which knows no other member
	says(t, advice(c), "lb2 runs, but has another gossip key", "restart", "!7946", "!its agent")

	c = heard()
	c.Nodes[1].Age = time.Second // its last adverts are still recent
	says(t, advice(c), "lb2 has been stopped")
	c = heard()
	c.Nodes[0].Status.Groups[0].Peers[0].HeardAgo = 12 * time.Second
	says(t, advice(c), "lb2 has been stopped")
}

func TestADrainedPrimaryIsNotBlamedOnItsStandby(t *testing.T) {
	c := pair()
	for _, v := range c.Nodes {
		v.Status.Pools[0].Backends = []status.Backend{
			{ID: "standby", State: "down", Reason: "status 503", CheckedAt: time.Unix(1, 0)},
			{ID: "primary", State: "drain", Override: &status.Override{State: "drain"}},
		}
	}
	says(t, advice(c), "Bad:true", "primary is drained", "standby is down", "Do:tandem ready web/primary")
	expect(c, 1)
	says(t, advice(c), "Bad:true", "primary is drained", "Do:tandem ready web/primary", "!standby", "!503")
}

func TestAFullServerIsTroubleAlthoughItIsUp(t *testing.T) {
	c := pair()
	c.Nodes[0].Status.Pools[0].Backends = []status.Backend{{ID: "db1", State: "up", Full: true}}
	says(t, advice(c), "Bad:true", "db1 of pool web has too many connections", "max_connections")
	story, _ := WhyBackend(c, "db1", nil)
	says(t, fmt.Sprint(story), "turns new clients away", "!Nothing is wrong")
}

func TestABackendThatSentSurplusBytesIsTrouble(t *testing.T) {
	c := pair()
	c.Nodes[0].Status.Pools[0].Backends = []status.Backend{{ID: "app1", State: "up", SentSurplus: true}}
	says(t, advice(c), "Bad:true", "app1 of pool web sent bytes that no request had asked for", "close_after_response")
}

func TestABackendThatLoopsIsTrouble(t *testing.T) {
	c := pair()
	c.Nodes[0].Status.Pools[0].Backends = []status.Backend{{ID: "app1", State: "up", Loops: true}}
	says(t, advice(c), "Bad:true", "Requests of pool web went in a loop", "app1 leads back to the balancers")
}

func TestABackupThatCannotCheckTheWriterIsNoSpare(t *testing.T) {
	c := pair()
	says(t, advice(c), "!No spare")
	pool := &c.Nodes[1].Status.Pools[0]
	pool.Present, pool.Backends = "db1", []status.Backend{{ID: "db1", State: "down", Spared: true}, {ID: "db2", State: "up"}}
	says(t, advice(c), "No spare", "lb2 cannot check the present server web/db1", "Safe:no", "!without loss")
}

func TestTheHostOfTheWriterIsNotSafeToReboot(t *testing.T) {
	c := pair()
	c.Nodes[1].Addr = netip.MustParseAddrPort("192.168.42.12:7946")
	pool := &c.Nodes[0].Status.Pools[0]
	pool.Present, pool.Backends[0].Addr = "web1", netip.MustParseAddrPort("192.168.42.12:3306")
	says(t, fmt.Sprintf("%+v", Reboot(c, c.Nodes[1])), "Safe:no", "present server of pool web", "First:tandem drain web/web1", "AppsOnly:true")
	pool.Present, pool.Backends[0].State = "web2", "drain"
	says(t, fmt.Sprintf("%+v", Reboot(c, c.Nodes[1])), "Safe:yes")
}

func TestABackupIsNeededWhileTheActiveCannotCheckTheWriter(t *testing.T) {
	c := pair()
	pool := &c.Nodes[0].Status.Pools[0]
	pool.Present, pool.Backends[0].State, pool.Backends[0].Spared = "web1", "down", true
	says(t, fmt.Sprintf("%+v", Reboot(c, c.Nodes[1])), "Safe:no", "cannot check the present server", "First:tandem why web/web1", "AppsOnly:false")
}

func TestAHandoverDoesNotPromiseToKeepLongSessions(t *testing.T) {
	c := pairOf("active", "backup")
	c.Nodes[0].Status.Frontends = []status.Frontend{{Current: 9}}
	says(t, advice(c), "without loss", "!drain_time")
	c.Nodes[0].Status.Frontends = []status.Frontend{{Current: 9, Tunnels: 2}, {Current: 4, Tunnels: 4}}
	says(t, advice(c), "(6 now)", "proxy.drain_time", "First:tandem handover")
	c.Nodes[1].Status.Groups[0].Peers = []status.Peer{{Node: "lb1", State: "active"}}
	for _, c.Node = range []string{"lb1", "lb2"} {
		says(t, fmt.Sprint(Findings(c)), "without loss, except", "(6 now)")
	}
}

func TestNoHandoverIsPromisedToAPeerThatOnlyAnOlderReportHears(t *testing.T) {
	c := pairOf("backup", "backup")
	c.Nodes[1].Age = time.Second
	c.Nodes[1].Status.Groups[0].Peers = []status.Peer{{Node: "lb3", State: "active"}}
	g := c.Nodes[0].Group("default")
	g.SelfTests = []status.SelfTest{{Peer: "lb3", Lossless: true}}
	for silence, want := range map[time.Duration]string{0: "lb3", 1400 * time.Millisecond: "!lb3"} {
		g.Peers = []status.Peer{{Node: "lb3", State: "active", HeardAgo: silence}}
		says(t, fmt.Sprint(Handovers(c, c.Nodes[0], *g)), want)
	}
}

func TestBackendsThatOnlyOneBalancerSeesDownAreNoOutage(t *testing.T) {
	c := pair()
	backends := c.Nodes[1].Status.Pools[0].Backends
	backends[1].State, backends[1].Why = "down", "Its check fails."
	says(t, advice(c), "is down: web2. The balancers disagree: web2 is down for lb2, but up for lb1.")
	story, _ := WhyBackend(c, "web2", nil)
	says(t, fmt.Sprint(story.Next), "it passes the checks of lb1", "from lb2", "!does the app run")

	down(c, 1) // a standby
	expect(c, 1)
	for i := range backends {
		backends[i].State = "down"
	}
	says(t, advice(c), "Bad:true", "web2 is down for lb2, but up for lb1", "Do:tandem why web/web2", "!its requests fail", "Requests for pool web fail if they go through lb2")
	down(c, 5)
	says(t, advice(c), "its requests fail", "!disagree")
}

func TestWhyKnowsThatAStandbyIsExpectedToBeDown(t *testing.T) {
	c := pair()
	down(c, 4)
	expect(c, 1)
	story, _ := WhyBackend(c, "web1", nil)
	says(t, fmt.Sprint(story.Next), "if it is a standby", "expected_backends")
	expect(c, 2)
	story, _ = WhyBackend(c, "web1", nil)
	says(t, fmt.Sprint(story.Next), "does the app run", "!standby")
}

func TestABalancerThatIsCutOffClaimsNoOutage(t *testing.T) {
	c := pair()
	g := &c.Nodes[0].Status.Groups[0]
	g.State, g.ReasonKind, g.Active, g.Peers = "fault", "no-majority", "", nil
	c.Nodes[1].Member, c.Nodes[1].Age = "failed", time.Minute
	says(t, advice(c), "as far as lb1 can see", "!clients get no answer")
	c.Nodes[1].Member = "left"
	says(t, advice(c), "clients get no answer")
}

func TestAFullDiskNeedsNoRestart(t *testing.T) {
	c := pair()
	c.Nodes[0].Status.StateError, c.Nodes[0].Status.StateRetried = "no space left on device", true
	says(t, advice(c), "keeps trying", "!restart")
	c.Nodes[0].Status.StateError, c.Nodes[0].Status.StateRetried = "the files in state_dir were deleted", false
	says(t, advice(c), "restart")
}

func TestWhyExplainsABalancerThatIsGone(t *testing.T) {
	c := pair()
	all := []status.Entry{
		{Seq: 1, Time: noon, Node: "lb2", Kind: timeline.KindState, Group: "default", From: "active", To: "draining", Reason: "shutdown"},
		{Seq: 1, Time: noon.Add(time.Second), Node: "lb1", Kind: timeline.KindState, Group: "default", From: "backup", To: "active", Reason: "handover"},
		{Seq: 2, Time: noon.Add(time.Minute), Node: "lb1", Kind: timeline.KindMember, Subject: "lb2", To: "failed"},
		{Seq: 3, Time: noon.Add(time.Minute), Node: "lb1", Kind: timeline.KindMember, Subject: "web1", To: "failed"},
	}
	story := func(node string) string {
		s, ok := WhyBalancer(c, "", node, all)
		return fmt.Sprint(ok, " ", s.Headline, "\n", s.Why, "\n", s.Sure, "\n", s.Next, "\n", len(s.Events), " events")
	}
	says(t, story("lb2"), "true lb2 gave up being active", "!is now")
	says(t, story("lb3"), "false")
	c.Nodes[1].Member, c.Nodes[1].Age = "failed", 80*time.Second
	says(t, advice(c), "'tandem why --node lb2'")
	says(t, story("lb2"), "true lb2 has failed", "1m20s old", "power", "lb2 was shut down", "2 events", "!needs no action", "!tandem why")
	c.Nodes[1].Member = "left"
	says(t, story("lb2"), "true lb2 has been stopped", "start Tandem on lb2", "!power")
	c.Nodes[1].Status, all = nil, nil
	says(t, story("lb2"), "true lb2 has been stopped", "no report")
}

func TestAnEmptyPoolFromLabelsNeedsAContainer(t *testing.T) {
	c := pair()
	c.Nodes[0].Status.Pools = []status.Pool{{Name: "notes@docker"}}
	says(t, advice(c), "start a container of the service notes", "!tandem agent", "![pool.")
}

const seesNoBackend = "it sees no backend up, but lb1 does"

func TestTheDoctorRefersOnlyToTheDoctorOfAnotherHost(t *testing.T) {
	c := pair()
	c.Nodes[1].Status.Groups[0].CannotServe = seesNoBackend
	says(t, fmt.Sprint(Findings(c)), "'tandem doctor' on lb2")
	c.Node = "lb2"
	c.Nodes[1].Status.Groups[0].Peers = []status.Peer{{Node: "lb3"}}
	says(t, fmt.Sprint(Findings(c)), "no-spare", "gossip-closed", "!tandem doctor")
}

func TestALackOfBackendsIsTracedToItsCause(t *testing.T) {
	c := pair()
	lb2 := c.Nodes[1].Status
	lb2.Groups[0].CannotServe, lb2.Groups[0].LacksBackends, lb2.Pools[0].Present = seesNoBackend, true, "web1"
	says(t, advice(c), seesNoBackend, "!present server")
	lb2.Pools[0].Present = "static 192.168.42.21:5432"
	says(t, advice(c), "lacks the present server web/192.168.42.21:5432", "!"+seesNoBackend)
	says(t, WhyNoSuccessor(Alone(lb2), "default"), "lb2 cannot serve: it lacks the present server", "separately")
	says(t, WhyNoSuccessor(c, "default"), "!lb1")

	addr := netip.MustParseAddr("192.168.42.12")
	c.Nodes = c.Nodes[:1]
	c.Nodes[0].Status.Groups[0].Peers = []status.Peer{{Node: "lb2", Addr: addr, State: "backup", CannotServe: seesNoBackend, LacksBackends: true}}
	c.Nodes[0].Status.Gossip.Strangers = []netip.Addr{addr}
	says(t, fmt.Sprint(Of(c)[0]), "No spare", "same gossip.key")
}

func TestAnEarlierRestartIsNoPartOfAHandover(t *testing.T) {
	story, _ := WhyVIP([]status.Entry{
		{Time: noon, Node: "lb1", Kind: timeline.KindMember, Subject: "lb2", To: "left"},
		{Time: noon.Add(time.Second), Node: "lb2", Kind: timeline.KindState, To: "backup", Reason: "started"},
		{Time: noon.Add(15 * time.Second), Node: "lb1", Kind: timeline.KindState, To: "active", Reason: "handover", Peer: "lb2", Evidence: &status.Evidence{}},
	}, "", "")
	says(t, fmt.Sprint(story.Why, story.Sure), "lb2 handed the VIP over", "!shut down", "!gossip reported")
}

func TestWhatLedToAnEarlierChangeIsNoEvidence(t *testing.T) {
	story, _ := WhyVIP([]status.Entry{
		{Time: noon, Node: "lb1", Kind: timeline.KindMember, Subject: "lb2", To: "failed"},
		{Time: noon.Add(time.Second), Node: "lb1", Kind: timeline.KindCommand, Subject: "handover", To: "asked"},
		{Time: noon.Add(2 * time.Second), Node: "lb2", Kind: timeline.KindState, To: "active", Reason: "handover", Peer: "lb1"},
		{Time: noon.Add(15 * time.Second), Node: "lb1", Kind: timeline.KindState, To: "active", Reason: "active-silent", Peer: "lb2", Evidence: &status.Evidence{}},
		{Time: noon.Add(18 * time.Second), Node: "lb1", Kind: timeline.KindMember, Subject: "lb2", To: "failed"},
	}, "", "")
	says(t, fmt.Sprint(story.Sure), "failed 3s later", "!15s before", "!for: handover")
}

func TestWhyPrefersTheLivingAppOfAHost(t *testing.T) {
	c := pair()
	s := c.Nodes[0].Status
	why := func(name string) string {
		story, _ := WhyBackend(c, name, nil)
		return story.Headline
	}
	s.Outside = []status.Outside{{Member: "mine-8000", App: "mine-8000", Pool: "web", Left: true}}
	says(t, why("mine"), "mine-8000")
	s.Outside = append(s.Outside, status.Outside{Member: "mine-9000", App: "mine-9000", Pool: "web"})
	says(t, why("mine"), "mine-9000")
	s.Outside, s.Pools[0].Backends = s.Outside[:1], []status.Backend{{ID: "mine-5000", State: "up"}}
	says(t, why("mine"), "mine-5000")
	says(t, why("mine-8000"), "mine-8000")
}

func TestNobodyIsSentToReadTheOutputOfASilentHook(t *testing.T) {
	c := pair()
	c.Nodes[0].Status.Hooks = []status.Hook{{Name: "tell", Failing: true, Silent: true}}
	says(t, advice(c), "no output", "!what it printed")
}

func TestABrokenTemplateIsCorrectedBeforeAnyRestart(t *testing.T) {
	c := pairOf("active", "backup")
	s := c.Nodes[1].Status
	s.Config.File = &status.File{State: status.FileGood, Changed: []string{"template"}}
	c.Nodes[0].Status.Config = s.Config
	s.Templates = []status.Template{{Target: "/out", LastErr: "unexpected EOF"}}
	says(t, fmt.Sprintf("%+v", Reboot(c, c.Nodes[1])), "Safe:yes", "template for /out fails")
	says(t, sameFiles(c), "correct the template for /out on lb2", "!restart")
}

func TestABackendInMaintenanceIsNotCalledDrained(t *testing.T) {
	for other, want := range map[string]string{"down": "a is in maintenance.", "maint": "web are in maintenance:", "drain": "web are drained or in maintenance:"} {
		c := pair()
		for _, v := range c.Nodes {
			v.Status.Pools[0].Backends = []status.Backend{{ID: "a", State: "maint"}, {ID: "b", State: status.BackendState(other), CheckedAt: time.Unix(1, 0)}}
		}
		says(t, advice(c), want)
	}
}

func TestEqualReportsOverruleGossipAboutConfigurations(t *testing.T) {
	c := pair()
	c.Nodes[0].Status.Config = status.Config{Hash: "new", Digest: "new", Others: []string{"lb2"}}
	c.Nodes[1].Status.Config = status.Config{Hash: "old", Digest: "old", Others: []string{"lb1"}}
	says(t, advice(c), "different configurations")
	c.Nodes[1].Status.Config.Hash, c.Nodes[1].Status.Config.Digest = "new", "new"
	says(t, advice(c), "!different configurations")
}
