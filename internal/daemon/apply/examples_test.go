package apply

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestARuleIsComparedAlthoughTheShortestExampleMissesIt(t *testing.T) {
	for _, condition := range []string{
		"not_method = ['GET', 'HEAD']", "path_prefix = ['/api']; not_method = ['GET', 'POST']",
		`host_regex = '^api\.'`, `host_regex = '^api\..*'`, `host_regex = '(?i)^API\.'; path_regex = '^/.*/edit$'`,
		`path_regex = '^/users/[^/]*/photos'`, `path_regex = '/\.'`, `path_regex = '\.php$'`,
		"source = ['10.0.0.0/8']; not_source = ['10.0.0.0/24']", "not_source = ['0.0.0.0/0']",
	} {
		site := func(pool string) []routing {
			return siteWith(t, "pool = 'web'; RULE; "+condition+"; pool = '"+pool+"'").routes
		}
		if got := reroutes(site("blue"), site("green")); len(got) != 1 || !slices.Equal(got[0].To.Pools, []string{"green"}) {
			t.Errorf("%s: %+v", condition, got)
		}
	}
}

// Each combination of a network and a host would be an example.
func TestLongListsGiveFewExamplesAndTheirOrderStillCounts(t *testing.T) {
	rules := func(format, item, pool string) (all []string) {
		for i := range 10 {
			var items []string
			for j := range 100 {
				items = append(items, fmt.Sprintf(item, i, j))
			}
			all = append(all, fmt.Sprintf("RULE; "+format+"; pool = '%s'", strings.Join(items, ", "), pool))
		}
		return all
	}
	byHost, bySource := rules("host = [%s]", "'h%d-%d.example'", "blue"), rules("source = [%s]", "'10.%d.%d.0/24'", "green")
	was := siteWith(t, strings.Join(slices.Concat(byHost, bySource), "; ")).routes
	next := siteWith(t, strings.Join(slices.Concat(bySource[9:], byHost, bySource[:9]), "; ")).routes
	count := 0
	for range examplesFor(was[0].conditions(), next[0].conditions()) {
		count++
	}
	if got := reroutes(was, next); count > 25_000 || len(got) != 1 {
		t.Errorf("%d examples have found %+v", count, got)
	}
}
