package proxy

import (
	"testing"
	"time"
)

func TestAFewReportsGoAtOnceAndManyTakeATenthOfTheTime(t *testing.T) {
	const took, reports = 2 * time.Millisecond, 1000
	var notBefore time.Time
	began := time.Now()
	now := began
	for i := range reports {
		if notBefore.After(now) {
			if now = notBefore; i < 5 {
				t.Fatalf("report %d has to wait", i+1)
			}
		}
		notBefore, now = pauseEnd(notBefore, now, now.Add(took)), now.Add(took)
	}
	if share := float64(reports*took) / float64(now.Sub(began)); share < 0.09 || share > 0.1 {
		t.Errorf("reports take %.3f of the time", share)
	}
}
