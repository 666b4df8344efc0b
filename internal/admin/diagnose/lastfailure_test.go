package diagnose

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func withLastFailures(c status.Cluster) status.Cluster {
	night := time.Date(2030, 5, 6, 3, 0, 0, 0, time.UTC)
	for i, how := range []string{"closed the connection", "sent a head that is too large"} {
		b := &c.Nodes[0].Status.Pools[0].Backends[i]
		b.LastError, b.LastAt = how, night.Add(time.Duration(i)*time.Minute)
	}
	return c
}

func TestTheStatusNamesTheLastCauseWhileClientsFail(t *testing.T) {
	c := withLastFailures(servingWith(status.Outcomes{BadGateway: 50}, status.Outcomes{BadGateway: 50}))
	says(t, fmt.Sprint(Unserved(c)), "at 2030-05-06 03:01:00 UTC: web2 sent a head that is too large.")

	c = withLastFailures(servingWith(status.Outcomes{Timeout: 50}, status.Outcomes{Served: 50}))
	says(t, fmt.Sprint(Unserved(c)), "03:00:00 UTC: web1 closed the connection.")

	c = withLastFailures(servingWith(status.Outcomes{AppError: 50}, status.Outcomes{AppError: 50}))
	if got := fmt.Sprint(Unserved(c)); strings.Contains(got, "The last failure") {
		t.Errorf("the app's own errors are blamed on an old failure: %s", got)
	}
}

func TestWhyNamesTheLastCauseTheNextMorning(t *testing.T) {
	c := withLastFailures(servingWith(status.Outcomes{Served: 50}, status.Outcomes{Served: 50}))
	for name, want := range map[string]string{
		"web1": "at 2030-05-06 03:00:00 UTC: it closed the connection.",
		"web":  "at 2030-05-06 03:01:00 UTC: it sent a head that is too large.",
	} {
		story, _ := WhyBackend(c, name, nil)
		says(t, story.Why, want)
	}
}
