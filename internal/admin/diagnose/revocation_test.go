package diagnose

import (
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestTheStatusSaysWhatAnExpiredRevocationListDoes(t *testing.T) {
	now := time.Now()
	for left, want := range map[time.Duration]string{time.Hour: "will then be refused", -time.Hour: "of that authority are refused"} {
		list := status.Expiry{Kind: revocationList, Due: now.Add(-48 * time.Hour), NotAfter: now.Add(left), Vital: true}
		found := fileFindings(&status.Status{At: now, Expiries: []status.Expiry{list}})
		if len(found) != 1 || !strings.Contains(found[0].predicate, want) || found[0].bad != (left < 0) {
			t.Errorf("with %v left: %+v", left, found)
		}
	}
}
