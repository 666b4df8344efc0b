package readiness

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestAGapNamesWhatAPeerLacksAndChangesNoFitness(t *testing.T) {
	now := time.Unix(2e9, 0)
	need := func(level Level, key, within string) Need {
		return Need{Level: level, AnyOf: []string{key, "any " + key}, Within: within, Missing: "no " + key, Expired: "old " + key}
	}
	ended, elsewhere := need(LevelCertificate, "ended", ""), need(LevelFrontend, "elsewhere", "")
	ended.Until, elsewhere.Group = now, "other"
	needs := []Need{need(LevelFrontend, "port", ""), need(LevelCertificate, "name", "port"), ended, elsewhere}
	port := Offered{Level: LevelFrontend, Key: "port"}
	name := func(key string, left time.Duration) Offered {
		return Offered{Level: LevelCertificate, Key: key, Until: now.Add(left)}
	}
	many := []Offered{port}
	for i := range maxOffered {
		many = append(many, name(fmt.Sprint(i), time.Hour))
	}
	for what, c := range map[string]struct {
		offer Offer
		want  []string
	}{
		"all":                      {NewOffer([]Offered{port, name("name", time.Hour)}), nil},
		"an alternative":           {NewOffer([]Offered{port, name("any name", time.Hour)}), nil},
		"an old one and a new one": {NewOffer([]Offered{port, name("name", time.Hour), name("name", -time.Hour)}), nil},
		"nothing":                  {NewOffer(nil), []string{"no port"}},
		"no certificate":           {NewOffer([]Offered{port}), []string{"no name"}},
		"an expired one":           {NewOffer([]Offered{port, name("name", 0)}), []string{"old name"}},
		"no offer":                 {"", nil},
		"too many to tell":         {NewOffer(many), nil},
		"too many, and no port":    {NewOffer(append(many[1:], name("one more", time.Hour))), []string{"no port"}},
	} {
		v := new(Evaluator).Evaluate(now, Facts{Group: "default", Needs: needs, Peers: []Peer{{Name: "lb2", Offer: c.offer}}})
		var got []string
		for _, g := range v.Gaps {
			got = append(got, g.Lacks...)
		}
		if !slices.Equal(got, c.want) || v.Fitness != base || v.Reason != "" {
			t.Errorf("%s: %+v; want a fit balancer, and a peer with %q", what, v, c.want)
		}
	}
}

func FuzzParseOffer(f *testing.F) {
	f.Add([]byte(NewOffer([]Offered{{Key: "a"}, {Key: "b", Until: time.Unix(5, 0)}})))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		o, err := ParseOffer(b)
		if err != nil {
			return
		}
		has := false
		for i := range o.len() {
			has = has || uint32(o.entry(i)>>32) == hashOf("a")
		}
		if found, _ := o.find(time.Unix(0, 0), "a"); found != has {
			t.Errorf("%x: found %v, want %v", b, found, has)
		}
	})
}
