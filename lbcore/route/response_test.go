package route_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// wantProblems checks that each filter has a problem with that text.
func wantProblems(t *testing.T, cases map[string]route.Filter) {
	t.Helper()
	for want, f := range cases {
		if got := fmt.Sprint(f.Problems()); !strings.Contains(got, want) {
			t.Errorf("%s, want %q", got, want)
		}
	}
}

func TestNonsenseAboutResponsesIsRefused(t *testing.T) {
	ok := []string{"2xx"}
	wantProblems(t, map[string]route.Filter{
		`"20x" is neither`:                          {ResponseStatus: []string{"20x"}},
		`"600" is neither`:                          {ResponseStatus: []string{"600"}},
		`"" is neither`:                             {ResponseStatus: []string{""}},
		`{response_header 0 "a b: " is not`:         {ResponseHeaders: [][2]string{{"a b", ""}}},
		`{not_response_header 0 "a b: " is not`:     {NotResponseHeaders: [][2]string{{"a b", ""}}},
		`{response_header_regex 0 "(" is not`:       {ResponseHeaderRegex: [][2]string{{"A", "("}}},
		"{not_response_header 0 the filter demands": {NotResponseHeaders: [][2]string{{"A", ""}}, Rule: route.Rule{Auth: "staff"}},
		"client_timeout to 1s, which":               {ResponseStatus: ok, ClientTimeout: time.Second},
		"interim":                                   {ResponseStatus: []string{"103"}},
		"a password of staff, which":                {ResponseStatus: ok, Rule: route.Rule{Auth: "staff"}},
		"removes request header A, which":           {ResponseStatus: ok, Rule: route.Rule{RemoveRequest: []string{"A"}}},
		"server_timeout to 1s, which":               {ResponseStatus: ok, ServerTimeout: time.Second},
	})
}

func TestEffectsNameTheConditionsOnTheResponse(t *testing.T) {
	f := route.Filter{RemoveResponse: []string{"A"}, ResponseStatus: []string{"2xx", "304"}, NotResponseHeaders: [][2]string{{"B", "secret"}}}
	const want = "[removes response header A if the response has status 2xx or 304 and lacks header B with a certain value]"
	if got := fmt.Sprint(f.Effects()); got != want || len(f.Problems()) > 0 {
		t.Errorf("%s, with problems %v", got, f.Problems())
	}
}
