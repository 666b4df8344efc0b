package demo

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
)

func TestRequestsThatWereSkippedOrLateMeasureTheMachine(t *testing.T) {
	const ms = time.Millisecond
	p := punctualityOf([]client.Request{
		{Due: 0, Start: 90 * ms}, // before the window
		{Due: 10 * ms, Start: 10 * ms, Fail: client.Skipped},
		{Due: 12 * ms, Start: 33 * ms},
		{Due: 14 * ms, Start: 34 * ms},
		{Due: 16 * ms, Start: 16 * ms, End: time.Second, Fail: client.Timeout}, // the site's doing
	}, client.Window{From: 10 * ms, To: 20 * ms})
	if p != (punctuality{due: 4, late: 2}) || p.keptUp(time.Second) != 500*ms {
		t.Errorf("%+v, so it kept up for %v of a second", p, p.keptUp(time.Second))
	}
}

func TestABusyMachineExplainsOnlyWhatItCanCause(t *testing.T) {
	starved, slightly := punctuality{due: 1000, late: 800}, punctuality{due: 1000, late: 100}
	outage := func(ms int64, window, gap punctuality) func(*Fault) {
		return func(f *Fault) { f.OutageMS, f.inWindow, f.inOutage = ms, window, gap }
	}
	failures := func(kind client.Kind, window punctuality) func(*Fault) {
		return func(f *Fault) { f.Failed, f.tally.Kinds, f.inWindow = 3, map[client.Kind]int{kind: 3}, window }
	}
	gaveUp := fmt.Errorf("app-start: %w", tooBusy{starved})
	for name, c := range map[string]struct {
		change func(*Fault)
		err    error
		want   bool
	}{
		"nothing went wrong":                  {outage(9, starved, starved), nil, false},
		"an outage while it was starved":      {outage(4236, starved, starved), nil, true},
		"an outage beyond its delays":         {outage(4236, slightly, slightly), nil, false},
		"it was starved, but at another time": {outage(4236, starved, punctuality{due: 1000}), nil, false},
		"timeouts while it was starved":       {failures(client.Timeout, starved), nil, true},
		"timeouts while it kept up":           {failures(client.Timeout, punctuality{due: 1000}), nil, false},
		"error pages while it was starved":    {failures(client.Status, starved), nil, false},
		"two owners beside an outage":         {func(f *Fault) { outage(4236, starved, starved)(f); f.MaxOwners = 2 }, nil, false},
		"a wait was in vain":                  {func(f *Fault) { f.inWindow, f.waited = starved, "web1 to end" }, nil, false},
		"a wait got too little time":          {func(*Fault) {}, gaveUp, true},
		"the same after two owners":           {func(f *Fault) { f.MaxOwners = 2 }, gaveUp, false},
		"a daemon has ended":                  {outage(4236, starved, starved), errors.New("it ended"), false},
	} {
		r := fine()
		c.change(&r.Faults[2])
		if got := r.onlyBusy(c.err); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestAMachineThatIsTooBusyGetsOneSentenceAndNoOK(t *testing.T) {
	r := fine()
	r.Faults[4].OutageMS, r.Faults[4].inWindow.late, r.Faults[4].inOutage.late = 4236, 500, 3
	var b bytes.Buffer
	view{w: &b}.table(r)
	const want = "\n\nno result: this machine is too busy for the demo: its client could not send 500 of 3050 requests on time; try again when less is running\n"
	if !strings.HasSuffix(b.String(), "lb2 -> lb1   1"+want) || len(r.Verdict()) == 0 {
		t.Errorf("the verdict is %q, and the table %s", r.Verdict(), b.String())
	}
}
