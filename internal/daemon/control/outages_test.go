package control

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
)

func TestAnOutageThatComesAndGoesMakesFewEntries(t *testing.T) {
	var log outageLog
	var got []string
	for second := range int64(4000) {
		var troubles []diagnose.Trouble
		if second < 3600 && second%20 < 10 {
			troubles = []diagnose.Trouble{{Pool: "web"}}
		}
		for _, e := range log.update(troubles, nil, time.Unix(second, 0)) {
			got = append(got, fmt.Sprint(second, " ", e.To))
		}
	}
	want := []string{"0 failing", "10 no longer failing", "20 failing", "3889 no longer failing"}
	if !slices.Equal(got, want) || len(log.subjects) > 0 {
		t.Errorf("got %q and %d outages left, want %q and none", got, len(log.subjects), want)
	}
}
