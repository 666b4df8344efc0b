package route_test

import (
	"testing"

	"github.com/tandem-lb/tandem/lbcore/route"
)

func origins(list ...string) route.CORS { return route.CORS{AllowOrigins: list} }

func TestOriginsAreComparedWhole(t *testing.T) {
	f := route.Filter{CORS: origins("https://a.example", "https://*.b.example", "http://[::1]:3000", "capacitor://localhost")}
	if p := f.Problems(); len(p) > 0 {
		t.Fatal(p)
	}
	for want, list := range map[bool][]string{
		true: {"https://a.example", "https://x-1.b.example", "http://[::1]:3000", "capacitor://localhost"},
		false: {
			"", "null", "*", "http://a.example", "https://a.example:8443", "https://a.example.evil", "https://xa.example", "https://a.example/",
			"https://b.example", "https://.b.example", "https://x.y.b.example", "https://*.b.example", "https://evil/.b.example",
			"https://x.b.example.evil", "https://evil, https://x.b.example", "http://xx.b.example",
		},
	} {
		for _, origin := range list {
			if f.AllowsOrigin([]byte(origin)) != want {
				t.Errorf("%q: want %v", origin, want)
			}
		}
	}
}

func TestNonsenseAboutCORSIsRefused(t *testing.T) {
	a := []string{"https://a.example"}
	wantProblems(t, map[string]route.Filter{
		"act as your users":               {CORS: route.CORS{AllowOrigins: []string{"*"}, AllowCredentials: true}},
		"every origin already":            {CORS: origins("*", "https://a.example")},
		`origin is "null"`:                {CORS: origins("null")},
		`"a.example" is not an origin`:    {CORS: origins("a.example")},
		`"https://*" is not an origin`:    {CORS: origins("https://*")},
		`"https://a*.b" is not an origin`: {CORS: origins("https://a*.b")},
		`write "https://a.example"`:       {CORS: origins("https://A.example:443/")},
		"no effect without it":            {CORS: route.CORS{AllowCredentials: true}},
		`"put" is not a method`:           {CORS: route.CORS{AllowOrigins: a, AllowMethods: []string{"put"}}},
		`"A, B" is not a name`:            {CORS: route.CORS{AllowOrigins: a, AllowHeaders: []string{"A, B"}}},
		"without cors_credentials":        {CORS: route.CORS{AllowOrigins: a, ExposeHeaders: []string{"*"}, AllowCredentials: true}},
		"its method is OPTIONS":           {CORS: origins(a...), Rule: route.Rule{Methods: []string{"PUT"}}},
		"such as X-Key":                   {CORS: origins(a...), Rule: route.Rule{Headers: [][2]string{{"X-Key", ""}}}},
		"before there is a response":      {CORS: origins(a...), ResponseStatus: []string{"200"}},
	})
}
