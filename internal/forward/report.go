package forward

import (
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/forward/slots"
)

// Report is what balancers tell each other about sharing a group's connections.
type Report struct {
	Spreads     bool   // sharing is configured
	Excluded    string // why the sender cannot carry connections now; "": it can
	Weight      int
	SlotsGiven  int // how many slots belong to others, while the sender is active
	Connections int
	BackendsUp  int
	Shares      string // from the active: the members that determine the slots, as alternating names and weights
	Metric      uint32 // of the routes that the sender announces, if all balancers announce; 0: none
	Lost        string // a balancer that is gone together with its connections; "": none
}

func formatShares(members []slots.Member) string {
	var words []string
	for _, m := range members {
		words = append(words, m.Name, strconv.Itoa(m.Weight))
	}
	return strings.Join(words, " ")
}

// parseShares parses the result of formatShares, and skips unreadable parts.
func parseShares(s string) (members []slots.Member) {
	words := strings.Fields(s)
	for ; len(words) > 1 && len(members) <= election.MaxPeers; words = words[2:] {
		if weight, err := strconv.ParseUint(words[1], 10, 16); err == nil {
			members = append(members, slots.Member{Name: words[0], Weight: int(weight)})
		}
	}
	return members
}
