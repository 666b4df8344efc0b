package demo

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/owners"
)

// Report is the result of the demo, and the object that --json prints.
type Report struct {
	Balancers int     `json:"balancers"`
	Backends  int     `json:"backends"`
	Faults    []Fault `json:"faults"`
	OK        bool    `json:"ok"`
}

// Fault is the effect of one fault, as the client and the wire show it.
type Fault struct {
	Name         string `json:"fault"`         // one of Faults
	OutageMS     int64  `json:"outage_ms"`     // longest gap between two good answers, rounded up
	Requests     int    `json:"requests"`      // ended in the window
	Failed       int    `json:"failed"`        // of these
	ActiveBefore string `json:"active_before"` // the only owner just before; empty if there was not exactly one
	ActiveAfter  string `json:"active_after"`  // the only owner at the window's end; empty likewise
	MaxOwners    int    `json:"max_owners"`    // of the VIP at once
	Clicks       int    `json:"clicks"`        // of the browsers, begun in the window
	SlowClicks   int    `json:"slow_clicks"`   // of these, those that waited for more than a second, or failed

	waited string       // what did not come within its deadline; empty if everything did
	tally  client.Tally // the requests in detail

	inWindow, inOutage punctuality
}

// The names of the faults.
const (
	PowerLoss     = "power-loss"
	PowerBack     = "power-back"
	AppStop       = "app-stop"
	AppStart      = "app-start"
	CleanShutdown = "clean-shutdown"
)

// Faults lists all of them, in the order in which they are injected.
var Faults = []string{PowerLoss, PowerBack, AppStop, AppStart, CleanShutdown}

// What a fault may cost.
const (
	requestsMin = 200
	outageMax   = 1000 // ms
	// A backup waits up to a second more for an active whose adverts were late. On a busy machine,
	// the takeover itself takes longer, too.
	outageBusyMax = 3000 // ms
)

// punctuality returns that of all windows.
func (r Report) punctuality() (p punctuality) {
	for _, f := range r.Faults {
		p = p.plus(f.inWindow)
	}
	return p
}

// costsNothing reports whether no request may fail because of a fault. When the active loses power,
// its connections die with it. A shutdown hands them over if the kernel can forward, which the demo
// does not require. Failures of both kinds are counted and shown.
func costsNothing(fault string) bool {
	return fault == PowerBack || fault == AppStop || fault == AppStart
}

// Verdict returns a sentence for each result that is not as promised. If there is none, all is well.
func (r Report) Verdict() []string {
	bad, doubtful := r.judge()
	if len(r.Faults) != len(Faults) {
		bad = slices.Insert(bad, 0, fmt.Sprintf("%d of %d faults were injected", len(r.Faults), len(Faults)))
	}
	return append(bad, doubtful...)
}

// onlyBusy reports whether a run that ended with err has failed, and the busy machine explains all of it.
func (r Report) onlyBusy(err error) bool {
	bad, doubtful := r.judge()
	return len(bad) == 0 && (err == nil && len(doubtful) > 0 || errors.As(err, new(tooBusy)))
}

// judge returns a sentence for each result of a fault that is not as promised. It is doubtful if the machine was busy enough
// at that time to cause it: that makes answers late, but gives the VIP no second owner.
func (r Report) judge() (bad, doubtful []string) {
	sayIf := func(busy bool, format string, args ...any) {
		if busy {
			doubtful = append(doubtful, fmt.Sprintf(format, args...))
		} else {
			bad = append(bad, fmt.Sprintf(format, args...))
		}
	}
	say := func(format string, args ...any) { sayIf(false, format, args...) }
	for i, f := range r.Faults {
		if i < len(Faults) && f.Name != Faults[i] {
			say("%s came where %s belongs", f.Name, Faults[i])
		}
		if f.Requests < requestsMin {
			say("%s: %d requests are too few to tell, %d are needed", f.Name, f.Requests, requestsMin)
		}
		if f.MaxOwners != 1 {
			say("%s: the VIP had %d owners at once", f.Name, f.MaxOwners)
		}
		if !isBalancer(f.ActiveAfter) {
			say("%s: not exactly one balancer was active at the end", f.Name)
		}
		allowed := int64(outageMax)
		if f.inWindow.busy() {
			allowed = outageBusyMax
		}
		if f.OutageMS > allowed {
			keptUp := millis(f.inOutage.keptUp(time.Duration(f.OutageMS) * time.Millisecond))
			sayIf(f.inWindow.busy() && keptUp <= allowed, "%s: an outage of %d ms, %d are allowed", f.Name, f.OutageMS, allowed)
		}
		if f.Failed > 0 && costsNothing(f.Name) {
			slow := f.tally.Kinds[client.Timeout] + f.tally.Kinds[client.Overrun]
			sayIf(f.inWindow.busy() && slow == f.Failed, "%s: %d requests failed, none may", f.Name, f.Failed)
		}
		if f.waited != "" {
			say("%s: waited in vain for %s", f.Name, f.waited)
		}
	}
	return bad, doubtful
}

func isBalancer(name string) bool {
	return slices.ContainsFunc(balancers, func(r role) bool { return r.name == name })
}

// writeJSON prints the report as one object on one line.
func (r Report) writeJSON(w io.Writer) error {
	if r.Faults == nil {
		r.Faults = []Fault{} // [] and not null
	}
	return json.NewEncoder(w).Encode(r)
}

// millis rounds up, so that half a millisecond of outage does not become none.
func millis(d time.Duration) int64 {
	return int64((d + time.Millisecond - 1) / time.Millisecond)
}

// How much of each is shown if something went wrong.
const (
	explainLines    = 20
	explainRequests = 5
)

// explain prints what helps to judge a failed run: what the observers saw of each fault, and the
// last lines of every daemon.
func (r *runner) explain(w io.Writer) {
	for _, win := range r.windows {
		r.explainFault(w, win)
	}
	for _, m := range r.site.machines {
		state := "has ended"
		if m.running() {
			state = "is running"
		}
		fmt.Fprintf(w, "--- %s: tandem %s %s; the last lines it wrote:\n", m.name, m.args[0], state)
		for _, line := range m.Log.Last(explainLines) {
			fmt.Fprintf(w, "    %s\n", line)
		}
	}
}

func (r *runner) explainFault(w io.Writer, win window) {
	s := r.site
	reqs := s.Log.Requests()
	count := s.count(win)
	gap := client.Outage(reqs, client.Window{From: win.from, To: win.calm}, s.Log.Settled())
	own := s.Owners.Report(owners.Window{From: win.from, To: win.until})
	since := func(t time.Duration) string { return fmt.Sprintf("%+.1f ms", (t-win.from).Seconds()*1000) }
	fmt.Fprintf(w, "--- %s at %.3f s: calm at %s; longest gap %s to %s; slowest good answer %v; the client started %d late and skipped %d\n",
		win.name, win.from.Seconds(), since(win.calm), since(gap.From), since(gap.To), count.Slowest.Round(time.Millisecond), count.Late, count.Skipped)
	fmt.Fprintf(w, "    answers from %v; failures %v\n", count.From, count.Kinds)
	fmt.Fprintf(w, "    owners %v; two at once for %v; nobody answered for %v; requests that two answered: %d of %d\n",
		own.Hosts, own.Two, own.None.Round(time.Millisecond), own.Doubled, own.Probes)
	shown := 0
	for _, q := range reqs {
		if q.Good() || q.Fail == client.Skipped || !(client.Window{From: win.from, To: win.until}).Has(q.End) {
			continue
		}
		if shown++; shown > explainRequests {
			break
		}
		fmt.Fprintf(w, "    failed: due %s, begun %s, ended %s: %s, status %d, from %q\n",
			since(q.Due), since(q.Start), since(q.End), q.Fail, q.Code, q.From)
	}
}
