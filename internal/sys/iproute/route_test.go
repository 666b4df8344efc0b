package iproute

import (
	"strings"
	"testing"
)

var written = map[string]string{
	"default via 10.0.0.1":                               "0.0.0.0/0 via 10.0.0.1",
	"default dev eth0 via fe80::1":                       "::/0 via fe80::1 dev eth0",
	"  10.1.0.9\tdev eth1 table main ":                   "10.1.0.9/32 dev eth1",
	"10.1.0.0/16 table 254 metric 0 dev eth1":            "10.1.0.0/16 dev eth1",
	"blackhole 10.2.0.0/24 table 100 metric 5":           "blackhole 10.2.0.0/24 metric 5 table 100",
	"10.3.0.0/24 onlink src 10.0.0.9 via 10.9.9.9 dev a": "10.3.0.0/24 via 10.9.9.9 dev a src 10.0.0.9 onlink",
}

func TestRoutesThatMeanTheSameAreWrittenAlike(t *testing.T) {
	for text, want := range written {
		if r, err := Parse(text); err != nil || r.String() != want {
			t.Errorf("%q: %q, %v; want %q", text, r, err, want)
		}
	}
}

func TestAWrongRouteIsRefusedWithTheCause(t *testing.T) {
	for text, want := range map[string]string{
		"":                                    "no destination",
		"blackhole":                           "no destination",
		"10.0.0.0/8":                          "needs via or dev",
		"10.0.0.1/8 dev a":                    "the network is 10.0.0.0/8",
		"web dev a":                           "not a network",
		"10.0.0.0/8 via":                      "after via",
		"10.0.0.0/8 dev a table":              "after table",
		"10.0.0.0/8 via fd00::1":              "different address families",
		"10.0.0.0/8 dev a dev b":              "dev twice",
		"10.0.0.0/8 dev a mtu 1400":           `"mtu" is none of`,
		"10.0.0.0/8 dev a metric -1":          "not a number",
		"10.0.0.0/8 dev sixteen-letters-long": "not the name of an interface",
		"10.0.0.0/8 dev a onlink":             "onlink needs",
		"prohibit 10.0.0.0/8 dev a":           "neither via nor dev",
		"default via fe80::1":                 "needs dev",
	} {
		if _, err := Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v; want %q", text, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for text := range written {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		r, err := Parse(text)
		if err != nil {
			return
		}
		if again, err := Parse(r.String()); err != nil || again != r {
			t.Errorf("%q is %q, and that is %q, %v", text, r, again, err)
		}
	})
}
