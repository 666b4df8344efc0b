package election

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// onlyReplies is a stateful firewall, as ufw and firewalld make one, which also drops adverts and gossip, as if their
// network had failed.
const onlyReplies = `table inet firewall { chain input {
	type filter hook input priority 0; policy drop
	iif lo accept
	meta l4proto { tcp, udp } th dport { 7946, 7947 } drop
	tcp sport { 7946, 7947 } drop
	ct state established,related accept
	meta l4proto { icmp, igmp } accept
}; }`

// The backup's questions to the VIP are all that is left to it, so their answers must pass its firewall.
func TestE4ABackupBehindAStatefulFirewallHearsTheActiveAtTheVIP(t *testing.T) {
	s, _ := rig.NewPair(t)
	walled := ""
	s.Until("a backup hears the active at the VIP", func() (bool, string) {
		for _, lb := range rig.Balancers {
			var st struct {
				Groups []struct {
					State    string
					Degraded string `json:"path_degraded"`
				}
			}
			if err := s.GetJSON(lb, "/v1/status", &st); err != nil {
				return false, err.Error()
			}
			switch g := st.Groups[0]; {
			case walled == "" && g.State == "backup" && g.Degraded == "":
				walled = lb
				s.Nft(lb, onlyReplies)
			case walled == lb && g.State == "backup":
				return strings.Contains(g.Degraded, "wire"), fmt.Sprint(lb, st)
			case walled == lb: // a machine that stands still may have moved the VIP, so once more
				walled = ""
				s.Nft(lb, "delete table inet firewall")
			}
		}
		return false, "the backup takes the VIP"
	})
}

// That is the state of a firewall in the middle of its reload.
func TestE5ABackupWhoseFirewallDropsEverythingDoesNotTakeOver(t *testing.T) {
	s, active := rig.NewPair(t)
	s.Wall(rig.Other(active), rig.AtInput, "drop")
	s.UntilState(rig.Other(active), "fault")
	s.Nft(rig.Other(active), "delete table inet wall")
	s.UntilBackup(rig.Other(active))
	s.Stays(active, time.Second)
}
