package election_test

import (
	"fmt"
	"log"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/election"
)

// A node that hears no other one asks whether a host has the VIP, and then claims it. The caller owns the clock and the
// network, so this example needs neither.
func Example() {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	m, err := election.New(election.Config{Group: "web", Node: "lb1", Boot: 1, Addr: netip.MustParseAddr("192.0.2.11")}, now)
	if err != nil {
		log.Fatal(err)
	}
	events := []election.Event{election.SeedsTried{}}
	for m.State() != election.Active {
		var actions []election.Action
		if len(events) > 0 {
			actions, events = m.Step(now, events[0]), events[1:]
		} else {
			now = m.Deadline()
			actions = m.Tick(now)
		}
		for _, action := range actions { // a real caller also sends the adverts
			switch a := action.(type) {
			case election.Probe:
				fmt.Println("ask who has the VIP")
				events = append(events, election.Probed{Token: a.Token})
			case election.Claim:
				fmt.Println("add the VIP")
				events = append(events, election.Claimed{Token: a.Token})
			case election.Changed:
				fmt.Println("now", a.To)
			}
		}
	}
	// Output:
	// now backup
	// ask who has the VIP
	// add the VIP
	// now active
}
