package election

import (
	"cmp"
	"fmt"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tandem-lb/tandem/election/quorum"
)

// transcriptVotes plays the voters of a transcript.
type transcriptVotes struct {
	says     map[string]string // by voter
	requests []quorum.Request  // not answered yet
	wish     quorum.Wish       // of the last request
	hold     Hold              // the last one
}

func (v *transcriptVotes) set(d *datadriven.TestData) {
	v.says = make(map[string]string)
	for _, a := range d.CmdArgs {
		v.says[a.Key] = a.Vals[0]
	}
}

// text returns the line for a Canvass or a Hold, or "" if it only renews the last one.
func (v *transcriptVotes) text(a Action, now time.Time) string {
	was := *v
	switch a := a.(type) {
	case Canvass:
		v.requests = append(v.requests, a.Request)
		if v.wish = a.Wish; v.wish != was.wish {
			return [...]string{quorum.Return: "return the votes", quorum.Lapse: "let the votes lapse", quorum.Ask: "ask for votes"}[a.Wish]
		}
	case Hold:
		if v.hold = a; !was.hold.Until.After(now) || a.Drain != was.hold.Drain {
			return fmt.Sprintf("hold until %v, drain: %v", a.Until.Sub(epochStart), a.Drain)
		}
	}
	return ""
}

// vote answers the requests so far, and those that the answers cause.
func (tr *transcript) vote() {
	for v := &tr.votes; len(v.requests) > 0; {
		r := v.requests[0]
		v.requests = v.requests[1:]
		vote := quorum.Vote{Round: r.Round, Answer: quorum.Withheld}
		switch says := v.says[r.Voter]; {
		case says == "":
			continue
		case says == "starting":
			vote.Answer = quorum.NotYet
		case says != "granted":
			vote.Holder = says
		case r.Wish == quorum.Ask:
			vote.Answer, vote.Holder = quorum.Granted, r.Node
		}
		tr.step(Voted{vote})
	}
}

func (tr *transcript) voters() {
	s, _ := tr.m.Quorum()
	fmt.Fprintf(&tr.out, "a majority is %d, spare: %d\n", s.Majority, s.Spare)
	if !s.Until.IsZero() {
		fmt.Fprintf(&tr.out, "the lease ends at %v, the hold at %v\n", s.Until.Sub(epochStart), tr.votes.hold.Until.Sub(epochStart))
	}
	for _, v := range s.Voters {
		fmt.Fprintf(&tr.out, "  %s: heard %v, starting %v, backs %s\n", v.Name, v.Heard, v.Starting, cmp.Or(v.Holder, "none"))
	}
}
