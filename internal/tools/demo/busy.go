package demo

import (
	"fmt"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
)

// The client shares the processors with the daemons, and keeps its schedule whatever they answer. So the requests that it
// sends late, or not at all, measure how busy the machine is. Limits of time count only the part in which it kept up.

// punctuality counts the requests that were due in some time.
type punctuality struct{ due, late int }

func punctualityOf(reqs []client.Request, w client.Window) (p punctuality) {
	for _, r := range reqs {
		if !w.Has(r.Due) {
			continue
		}
		if p.due++; r.Fail == client.Skipped || r.Start-r.Due > client.LateAfter {
			p.late++
		}
	}
	return p
}

func (p punctuality) plus(o punctuality) punctuality {
	return punctuality{p.due + o.due, p.late + o.late}
}

// busy reports whether more than 5 % of the requests were late.
func (p punctuality) busy() bool { return p.late*20 > p.due }

// keptUp returns the part of d in which the machine kept up. Without a record the client has not run at all.
func (p punctuality) keptUp(d time.Duration) time.Duration {
	if p.due == 0 {
		return 0
	}
	return d * time.Duration(p.due-p.late) / time.Duration(p.due)
}

// tooBusy is the error of a run that says nothing about Tandem.
type tooBusy struct{ punctuality }

func (e tooBusy) Error() string {
	return fmt.Sprintf("this machine is too busy for the demo: its client could not send %d of %d requests on time; try again when less is running", e.late, e.due)
}
