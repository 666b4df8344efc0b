package trace

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// In a container, a balancer listens on other ports than its clients know.
func TestAURLWithoutAPortMeansTheOnlyFrontendOfItsScheme(t *testing.T) {
	plain, secure := settings.Routes{Frontend: "plain", Listen: ":8080", Pool: "web"}, settings.Routes{Frontend: "secure", Listen: ":8443", TLS: true, Pool: "web"}
	other := settings.Routes{Frontend: "other", Listen: ":9080", Pool: "web"}
	for _, c := range []struct {
		url  string
		all  []settings.Routes
		want string // "": none
	}{
		{"http://www.example.com/", []settings.Routes{plain}, "plain"},
		{"http://www.example.com/", []settings.Routes{secure, plain}, "plain"},
		{"https://www.example.com/", []settings.Routes{plain, secure, other}, "secure"},
		{"http://www.example.com/", []settings.Routes{plain, secure, other}, ""},
		{"http://www.example.com:9080/", []settings.Routes{plain, secure, other}, "other"},
		{"http://www.example.com:81/", []settings.Routes{plain, secure}, ""},
		{"https://www.example.com/", []settings.Routes{plain}, ""},
	} {
		a, err := Explain(c.all, Query{URL: c.url})
		got := ""
		if err == nil {
			got = a.Frontend
		}
		if got != c.want {
			t.Errorf("%s with %d frontends: %q (%v), want %q", c.url, len(c.all), got, err, c.want)
		}
	}
}
