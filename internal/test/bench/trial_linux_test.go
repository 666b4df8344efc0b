package main

import (
	"fmt"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/owners"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestAGapThatWasThereBeforeTheUndoingIsNotItsCost(t *testing.T) {
	const ms = time.Millisecond
	good := func(at ...time.Duration) (reqs []client.Request) {
		for _, end := range at {
			reqs = append(reqs, client.Request{Due: end - ms, End: end})
		}
		return reqs
	}
	for _, tc := range []struct {
		name string
		reqs []client.Request
		want time.Duration
	}{
		{"nothing was ever answered", nil, 0},
		{"the fault's gap ends at last", good(10*ms, 150*ms, 160*ms, 200*ms), 40 * ms},
		{"it never ends", good(10*ms, 90*ms), 0},
		{"a new one begins", good(90*ms, 99*ms, 101*ms, 170*ms, 180*ms, 199*ms), 69 * ms},
		{"and lasts", good(90*ms, 99*ms, 101*ms, 110*ms), 90 * ms},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := returnGap(tc.reqs, 100*ms, 200*ms); got != tc.want {
				t.Errorf("got %v, want %v", got, tc.want)
			}
		})
	}
}

func TestAFaultThatAStackCannotHaveIsNotInTheTable(t *testing.T) {
	o := options{faults: []string{"control-kill", "stop"}}
	var got []string
	for _, r := range newTable(o, []*stack{tandem(0), tandem(5 * time.Millisecond), keepalived(settings[0])}).results {
		got = append(got, r.Fault+" "+r.Stack)
	}
	want := []string{"control-kill tandem", "control-kill tandem-5ms", "stop tandem", "stop tandem-5ms", "stop keepalived-1s"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEveryFaultOfTheCommandLineExists(t *testing.T) {
	own := faultTarget{}.ownFaults()
	for _, r := range allFaults {
		if (r.Fault == nil) == (own[r.Name] == nil) {
			t.Errorf("%s must be defined exactly once", r.Name)
		}
	}
	for name := range methods {
		if !slices.Contains(faultNames(), name) {
			t.Errorf("there is a method for %s, but no such fault", name)
		}
	}
}

func TestATakeoverIsCountedWhenAnotherGetsTheAddress(t *testing.T) {
	book := owners.NewHistory("lb1", "lb2")
	s := &testbed{Site: &site.Site{Owners: &owners.Watch{History: book}}, lbs: []*node{{hostAddr: balancers[0]}, {hostAddr: balancers[1]}}}
	c := &takeoverCounter{site: s, has: map[*node]bool{}}
	for i, step := range []struct {
		lb1, lb2 bool
		want     int
	}{
		{false, false, 0},
		{true, false, 1},
		{true, false, 1},
		{true, true, 2}, // both: a takeover without a loss
		{false, true, 2},
		{false, false, 2},
		{false, true, 3},
	} {
		book.Address("lb1", step.lb1, time.Duration(i))
		book.Address("lb2", step.lb2, time.Duration(i))
		if c.sample(); c.takeovers != step.want {
			t.Errorf("step %d: %d takeovers, want %d", i, c.takeovers, step.want)
		}
	}
}

func TestACacheIsWrongWhileItPointsAtWhoDoesNotOwnTheVIP(t *testing.T) {
	const ms = time.Millisecond
	// lb1 owns the VIP until 100 ms. There is no owner until 150 ms, then lb2 owns it. The client's cache
	// follows at 160 ms, and has no entry from 300 ms on.
	book := owners.NewHistory("lb1", "lb2")
	book.Address("lb1", true, 0)
	book.Address("lb2", true, 0)
	c := &arpCache{}
	for at := time.Duration(0); at < 400*ms; at += 5 * ms {
		n := book.Sent(at)
		switch {
		case at < 100*ms:
			book.Answer(n, "lb1", at+ms)
		case at >= 150*ms:
			book.Answer(n, "lb2", at+ms)
		}
		host := "lb1"
		if at >= 160*ms {
			host = "lb2"
		}
		if at >= 300*ms {
			host = ""
		}
		c.add(cacheSample{at, host})
	}
	for _, tc := range []struct {
		from, to, want time.Duration
	}{
		{0, 100 * ms, 0},
		{0, 400 * ms, 160*ms - 115*ms}, // from the last response of lb1, plus sampleTolerance, until the client knows
		{165 * ms, 400 * ms, 0},
		{120 * ms, 140 * ms, 20 * ms},
	} {
		if got := c.wrong(tc.from, tc.to, book.Owned); got != tc.want {
			t.Errorf("from %v to %v: %v, want %v", tc.from, tc.to, got, tc.want)
		}
	}
	nobodyAsked := owners.NewHistory()
	if got := c.wrong(0, 400*ms, nobodyAsked.Owned); got != 0 {
		t.Errorf("wrong for %v, though nobody has asked who owns it", got)
	}
}

func TestAThreadStandsStillUntilItIsReleased(t *testing.T) {
	// The process is a grandchild, as the daemons are. If it was a child of this process, its waiting parent
	// would learn of its end first.
	c := exec.Command("/bin/sh", "-c", "sleep 1000 & echo $!; wait")
	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	var pid int
	if _, err := fmt.Fscan(out, &pid); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Kill(pid, syscall.SIGKILL) })

	g, err := stopThreads([]int{pid})
	if err != nil {
		t.Fatal(err)
	}
	if !site.Stopped(pid) {
		t.Error("it moves while it is held")
	}
	if stoppedInPoll(pid) {
		t.Error("it is said to wait for sockets, but has none")
	}
	g.release()
	testenv.Until(t, "it runs again", func() bool { return !site.Stopped(pid) })

	// If it is killed while it is held, it must still end for its parent.
	if g, err = stopThreads([]int{pid}); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- c.Wait() }()
	select {
	case <-ended:
	case <-time.After(testenv.Patience):
		t.Error("its parent has not heard of its death")
	}
	g.release()
	if _, err := stopThreads([]int{pid}); err == nil {
		t.Error("the dead can be held")
	}
}

func TestTheBusiestIsWhoWorksNow(t *testing.T) {
	const ms = time.Millisecond
	before := []thread{{tid: 1, ran: 900 * ms}, {tid: 2, ran: 10 * ms}, {tid: 5, ran: ms, poll: true}}
	now := []thread{{tid: 1, ran: 901 * ms, poll: true}, {tid: 2, ran: 19 * ms, poll: true}, {tid: 4, ran: 2 * ms, poll: true}, {tid: 5, ran: 100 * ms}}
	if got, found := busiest(before, now); got.tid != 2 || !found {
		t.Errorf("%d is called the busiest (%v)", got.tid, found)
	}
	if got, found := busiest(now, now); found {
		t.Errorf("%+v has not run", got)
	}
}

func TestOwnThreadsAreFound(t *testing.T) {
	all, err := threads(syscall.Getpid())
	if err != nil || len(all) == 0 {
		t.Fatalf("%v, %v", all, err)
	}
	var naps int
	for _, x := range all {
		naps += x.naps
		if x.name == "" || x.ran <= 0 && x.tid == syscall.Getpid() {
			t.Errorf("nothing is known of %+v", x)
		}
	}
	if naps == 0 {
		t.Error("none of our threads ever slept")
	}
}
