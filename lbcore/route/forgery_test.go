package route_test

import (
	"testing"

	"github.com/tandem-lb/tandem/lbcore/route"
)

func TestOnlyAHeaderThatEveryUserHasMakesAGuard(t *testing.T) {
	for header, want := range map[string]bool{
		"X-Acme-User":                       true,
		"x_acme_groups":                     true,
		"Remote-Email":                      true,
		"X-Auth-Request-Preferred-Username": true,
		"X-Tenant-ID":                       true,
		"X-Banned":                          false,
		"X-Blocked-User":                    false,
		"X-Acme-Impersonator-Id":            false,
	} {
		names := route.IdentityHeaders{"X-Acme-User", header}
		if got := names.IsGuardRule(&route.Rule{Headers: [][2]string{{header, ""}}, Status: 403}); got != want {
			t.Errorf("a refusal for %s: guard is %v, want %v", header, got, want)
		}
	}
}
