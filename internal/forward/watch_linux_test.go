package forward

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
)

// forwarder is the planner of lb1, whose plans are in force at once. Its peer is lb2.
type forwarder struct {
	Planner
	clock time.Time
	input Input
	lost  []Loss
}

func newForwarder() *forwarder {
	f := &forwarder{clock: time.Unix(0, 0)}
	f.input = Input{Node: "lb1", DrainTime: 5 * time.Minute, Election: election.Status{State: election.Backup, Active: "lb2"}}
	f.hear(1, election.Active)
	f.after(time.Second)
	return f
}

// hear makes lb2 known with that boot.
func (f *forwarder) hear(boot uint64, state election.State) {
	f.input.Election.Peers = []election.Peer{{Node: "lb2", Boot: boot, State: state, Priority: 100, HasVIP: state != election.Backup}}
	f.input.Paths = map[string]Path{"lb2": {Member: Member{Node: "lb2", Boot: boot, Addrs: []netip.Addr{web2}}, Tested: true}}
}

// after plans at a later time, and returns whether packets then go to lb2.
func (f *forwarder) after(d time.Duration, actions ...election.Action) bool {
	if f.clock = f.clock.Add(d); !f.input.Election.Peers[0].Silent {
		f.input.Election.Peers[0].Heard = f.clock
	}
	var out Output
	for f.input.Actions = actions; ; f.input.Actions = nil {
		out = f.Plan(f.clock, f.input)
		if f.lost = append(f.lost, out.Lost...); f.Result().Seq == out.Plan.Seq {
			return out.Plan.Table.target() == "lb2"
		}
		f.Applied(Result{Seq: out.Plan.Seq, Target: out.Plan.Table.target()})
	}
}

func (f *forwarder) takeOver(why election.Why) bool {
	f.input.Election.State, f.input.Election.Active = election.Active, "lb1"
	return f.after(time.Millisecond, election.Changed{To: election.Active, Reason: election.Reason{Why: why, Node: "lb2"}})
}

// forwarderOfADrain has taken the VIP by a handover.
func forwarderOfADrain() *forwarder {
	f := newForwarder()
	f.after(0, election.Prepare{Token: 1, Node: "lb2", Boot: 1, For: f.input.DrainTime})
	f.hear(1, election.Draining)
	f.takeOver(election.WhyHandover)
	return f
}

func TestTheTableStaysUntilTheHolderOfTheConnectionsIsGone(t *testing.T) {
	silent := func(f *forwarder) { f.input.Election.Peers[0].Silent = true }
	for begins, begin := range map[string]func() *forwarder{
		"the draining keeper falls silent": func() *forwarder {
			f := forwarderOfADrain()
			silent(f)
			f.after(2*time.Second, election.Forget{})
			return f
		},
		"the draining keeper is restarted": func() *forwarder {
			f := forwarderOfADrain()
			f.hear(2, election.Backup)
			f.after(time.Second, election.Forget{})
			return f
		},
		"the active is restarted before it is missed": func() *forwarder {
			f := newForwarder()
			f.hear(2, election.Backup)
			f.input.Election.Active = ""
			f.after(time.Millisecond)
			f.takeOver(election.WhyYielded)
			return f
		},
		"the active falls silent while it hands over": func() *forwarder {
			f := newForwarder()
			f.after(0, election.Prepare{Token: 1, Node: "lb2", Boot: 1, For: time.Minute})
			silent(f)
			f.input.Election.Active = ""
			f.after(50*time.Millisecond, election.Forget{})
			f.takeOver(election.WhyActiveSilent)
			return f
		},
	} {
		for ends, end := range map[string]func(*forwarder) bool{
			"its host does not answer": func(f *forwarder) bool { f.HostGone(f.out.Watch); return f.after(0) },
			"no keeper comes back":     func(f *forwarder) bool { silent(f); return f.after(orphanTime) },
			"it has no connections": func(f *forwarder) bool {
				f.hear(2, election.Backup)
				f.input.Paths["lb2"] = Path{Member: f.input.Paths["lb2"].Member, Empty: true}
				return f.after(time.Second)
			},
			"an older version has drained": func(f *forwarder) bool {
				f.hear(2, election.Backup)
				return !f.after(4*time.Minute) || f.after(time.Minute)
			},
		} {
			f := begin()
			if !f.after(10*time.Second) || len(f.lost) > 0 {
				t.Errorf("%s: its connections are given up: %v", begins, f.lost)
			}
			if end(f) || len(f.lost) != 1 {
				t.Errorf("%s, and %s: the table is %+v, and %v are lost", begins, ends, f.plan.Table, f.lost)
			}
		}
	}
}

func TestTheTableGoesWithADrainThatHasEnded(t *testing.T) {
	if f := forwarderOfADrain(); f.after(time.Second, election.Forget{}) || len(f.lost) > 0 {
		t.Errorf("the table is %+v, and %v are lost", f.plan.Table, f.lost)
	}
	f := newForwarder()
	f.hear(1, election.Backup)
	if f.input.Election.Peers[0].Priority = 0; f.takeOver(election.WhyYielded) {
		t.Error("packets go to a balancer that has released the VIP")
	}
}

// The adverts of a restarted keeper arrive before its addresses.
func TestADrainWaitsForTheAddressesOfItsKeeper(t *testing.T) {
	f := forwarderOfADrain()
	f.input.Election.Peers[0].Boot = 2
	if !f.after(time.Second, election.Forget{}, election.Prepare{Token: 2, Node: "lb2", Boot: 2}) || len(f.out.Events) > 0 {
		t.Fatalf("the table is %+v, and the election hears %v", f.plan.Table, f.out.Events)
	}
	f.hear(2, election.Draining)
	if f.after(pathWait / 2); len(f.out.Events) != 1 || f.out.Events[0] != (election.Prepared{Token: 2}) || f.out.Watch.Node != "" {
		t.Errorf("the election hears %v, and %v is watched", f.out.Events, f.out.Watch)
	}
}

// Both balancers were cut off, and the port of this one is the first to forward again.
func TestIdleClientsWaitForAPortThatMayOnlyBeLate(t *testing.T) {
	for _, c := range []struct {
		name   string
		then   func(*forwarder) // 30 s later
		spared bool
	}{
		{"the host stays away", func(f *forwarder) { f.after(10 * time.Second) }, false},
		{"the host returns", func(f *forwarder) { f.hear(1, election.Backup) }, true},
		{"the host has rebooted", func(f *forwarder) { f.hear(2, election.Backup) }, false},
		{"this balancer is cut off again", func(f *forwarder) {
			f.input.Election.State = election.Fault
			if f.after(10 * time.Second); len(f.lost) > 0 {
				t.Errorf("%v are lost while nobody can be told", f.lost)
			}
			f.input.Election.State = election.Active
		}, false},
	} {
		f := newForwarder()
		f.input.Election.Peers[0].Silent, f.input.Election.Active, f.input.CutOff = true, "", true
		f.after(300 * time.Millisecond)
		f.input.CutOff = false
		f.takeOver(election.WhyActiveSilent)
		f.HostGone(f.out.Watch)
		if f.after(30 * time.Second); len(f.lost) > 0 {
			t.Errorf("%s: %v are lost before the port can be back", c.name, f.lost)
		}
		c.then(f)
		if f.after(time.Second); len(f.lost) != 1 || (f.lost[0].ExceptBoot == 1) != c.spared {
			t.Errorf("%s: got the losses %v, want one that spares the host's connections: %t", c.name, f.lost, c.spared)
		}
	}
}

func TestAFlapAfterATakeoverDelaysNoPrompt(t *testing.T) {
	f := newForwarder()
	f.input.Election.Peers[0].Silent, f.input.Election.Active = true, ""
	f.takeOver(election.WhyActiveSilent)
	f.input.CutOff = true
	f.after(300 * time.Millisecond)
	f.input.CutOff = false
	f.HostGone(f.out.Watch)
	if f.after(time.Second); len(f.lost) != 1 {
		t.Errorf("got the losses %v, want that of the silent host", f.lost)
	}
}

// cutOff lets the active be cut off for two seconds, and returns whether packets go to lb2 when it has resumed.
func (f *forwarder) cutOff() bool {
	f.input.Election.State, f.input.Election.Active, f.input.CutOff = election.Fault, "", true
	f.after(time.Second)
	f.after(time.Second)
	f.input.Election.State, f.input.Election.Active, f.input.CutOff = election.Active, "lb1", false
	return f.after(time.Millisecond, election.Changed{To: election.Active})
}

// forwarderWithABackup is active, and lb2 has said that it has no connections.
func forwarderWithABackup() *forwarder {
	f := forwarderOfADrain()
	f.hear(1, election.Backup)
	f.input.Paths["lb2"] = Path{Member: f.input.Paths["lb2"].Member, Tested: true, Empty: true}
	f.input.HasVIPs, f.input.PauseTime = true, 4*time.Second
	f.after(time.Second, election.Forget{})
	return f
}

func TestNothingIsForwardedToAPeerThatWasGoneBeforeAStall(t *testing.T) {
	for _, hadVIP := range []bool{false, true} {
		f := forwarderWithABackup()
		f.input.Election.Peers[0].Silent, f.input.Election.Peers[0].HasVIP = true, hadVIP
		if f.after(10 * time.Second); f.cutOff() {
			t.Errorf("it had the VIP: %t; got the table %+v, want none", hadVIP, f.plan.Table)
		}
	}
}

func TestASilentBackupIsWatchedOnlyWhileItMayHaveTakenOver(t *testing.T) {
	for name, begin := range map[string]func(*forwarder) bool{
		"the active is cut off": (*forwarder).cutOff,
		"failover is damped":    func(f *forwarder) bool { f.input.DampedWait = time.Second; return f.after(time.Second) },
	} {
		f := forwarderWithABackup()
		f.input.Election.Peers[0].Silent = true
		if !begin(f) || !f.after(3*time.Second) || !f.plan.InUse {
			t.Errorf("%s: got the table %+v, want one that knows what this host routes", name, f.plan.Table)
		}
		if f.after(2 * time.Second) {
			t.Errorf("%s: packets still go to the backup, whose host answers and whose keeper does not", name)
		}
	}
}
