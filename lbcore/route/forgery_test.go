package route_test

import (
	"net/netip"
	"reflect"
	"testing"

	"github.com/tandem-lb/tandem/lbcore/route"
)

func signInWith(headers ...string) route.Filter {
	return route.Filter{ForwardAuth: &route.ForwardAuth{Pool: "signin", Headers: headers}}
}

func denialFor(header string) route.Filter {
	return route.Filter{
		Headers: [][2]string{{header, ""}},
		Deny:    []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")},
	}
}

func isGuard(signIn, denial route.Filter) bool {
	return route.SiteWideHeadersOf([]route.Filter{signIn, denial}).IsGuardFilter(&denial)
}

func TestOnlyAHeaderThatEveryUserHasMakesAGuard(t *testing.T) {
	for header, want := range map[string]bool{
		"Remote-User":         true,
		"x_auth_request_user": true,
		"Remote-Groups":       false,
		"X-Tenant-Id":         false,
		"X-Banned":            false,
		"X-Blocked-User":      false,
	} {
		if got := isGuard(signInWith(header), denialFor(header)); got != want {
			t.Errorf("a refusal for %s: guard is %v, want %v", header, got, want)
		}
	}
}

// The fields of a rule up to Split are its name and its conditions, so a new condition is tested, too.
func TestAnyFurtherConditionEndsAGuard(t *testing.T) {
	conditions := []string{"Pools", "Users", "NotUsers"}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[route.Rule]())[1:] {
		if field.Name == "Split" {
			break
		}
		conditions = append(conditions, field.Name)
	}
	signIn, denial := signInWith("Remote-User"), denialFor("Remote-User")
	for _, name := range conditions {
		narrowed := func(f route.Filter) route.Filter {
			if v := reflect.ValueOf(&f).Elem().FieldByName(name); v.Kind() == reflect.String {
				v.SetString("a")
			} else {
				v.Set(reflect.Append(v, reflect.Zero(v.Type().Elem())))
			}
			return f
		}
		if isGuard(signIn, narrowed(denial)) {
			t.Errorf("a refusal with %s is a guard", name)
		}
		if got, want := isGuard(narrowed(signIn), denial), name == "NotPaths" || name == "NotPrefixes"; got != want {
			t.Errorf("behind a sign-in with %s: guard is %v, want %v", name, got, want)
		}
	}
}

func TestARuleIsNoGuardAfterOneThatServesTheSite(t *testing.T) {
	guard := route.Rule{Headers: [][2]string{{"Remote-User", ""}}, Status: 403}
	for pool, want := range map[string]bool{"signin": true, "public": false} {
		rules := []route.Rule{{Prefixes: []string{"/a"}, Pool: pool}, guard}
		rules = route.FailClosed(rules, []route.Filter{signInWith("Remote-User")})
		if got := reflect.DeepEqual(rules[1], guard); got != want {
			t.Errorf("after a rule for the pool %s: guard is %v, want %v", pool, got, want)
		}
	}
}
