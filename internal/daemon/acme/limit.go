package acme

import (
	"fmt"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/plural"
)

// These limits for one name hold whatever its plan says, so that no fault can order in a loop.
const (
	maxOrders         = 10
	orderPeriod       = time.Hour
	maxCertificates   = 4
	certificatePeriod = 24 * time.Hour
)

// history is a sorted set of times. Balancers merge theirs, so a limit holds for all of them together.
type history []time.Time

// with returns the union of h and times.
func (h history) with(times ...time.Time) history {
	all := slices.Concat(h, times)
	slices.SortFunc(all, time.Time.Compare)
	return slices.CompactFunc(all, time.Time.Equal)
}

// within returns the times that are less than period away from now. Later ones come from a clock that is ahead.
func (h history) within(period time.Duration, now time.Time) (near history) {
	for _, t := range h {
		if now.Sub(t).Abs() < period {
			near = append(near, t)
		}
	}
	return near
}

// limitError says that no order may begin yet.
type limitError struct {
	count  string
	period time.Duration
	until  time.Time
}

func (e *limitError) Error() string {
	return fmt.Sprintf("this name has reached Tandem's limit of %s in %v", e.count, e.period)
}

// checkLimits returns a [*limitError] if no order for the name may begin now. No period is longer than the life of the
// name's certificate, so short-lived ones can be renewed.
func (e *Entry) checkLimits(now time.Time) error {
	for _, l := range []struct {
		times  history
		most   int
		period time.Duration
		noun   string
	}{{e.Issued, maxCertificates, certificatePeriod, "certificate"}, {e.Orders, maxOrders, orderPeriod, "order"}} {
		if c := e.Certificate; c != nil {
			l.period = min(l.period, max(c.NotAfter.Sub(c.NotBefore), time.Minute))
		}
		if near := l.times.within(l.period, now); len(near) >= l.most {
			return &limitError{plural.Count(l.most, l.noun), l.period, near[len(near)-l.most].Add(l.period)}
		}
	}
	return nil
}
