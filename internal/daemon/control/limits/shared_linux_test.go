package limits

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

func TestCountsOfAPeerAreTakenOnce(t *testing.T) {
	spent := make(ipc.SourceCounts, countsPerRequest)
	spent[0] = ipc.SourceCount{Limit: 1, Value: int64(time.Hour)}
	b, err := json.Marshal(Request{Run: 1<<64 - 1, Number: 1<<64 - 1, Spent: spent, HasOpen: true})
	request := append([]byte(Prefix), b...)
	if err != nil || len(request) > membership.MaxQuestion {
		t.Fatalf("want a request that fits: %d bytes, %v", len(request), err)
	}
	s := New(nil, nil)
	for range 2 {
		if _, err := s.HandlePeer(membership.Member{Name: "lb2"}, b); err != nil {
			t.Fatal(err)
		}
	}
	if all := s.ledger.buckets(time.Since(s.began)); len(all) != 1 || time.Duration(all[0].Value).Round(time.Hour) != time.Hour {
		t.Errorf("want one bucket that is full in an hour: %+v", all)
	}
}
