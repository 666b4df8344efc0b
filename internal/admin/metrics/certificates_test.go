package metrics

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestAShortLivedCertificateBecomesUrgentOnlyAfterItsRenewalWasDue(t *testing.T) {
	const day = 24 * time.Hour
	for life, left := range map[time.Duration]time.Duration{day: 4 * time.Hour, 6 * day: day, 90 * day: 2 * day} {
		s := full()
		s.Certificates = []status.Certificate{{Frontend: "https"}, {Frontend: "https", NotBefore: noon.Add(-life), NotAfter: noon}}
		got := slices.Collect(maps.Values(series(t, s, "tandem_certificate_urgent_time_seconds")))
		if want := []float64{unix(noon.Add(-left))}; !slices.Equal(got, want) {
			t.Errorf("with a life of %v: %v, want %v", life, got, want)
		}
	}
}
