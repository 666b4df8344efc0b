package acme

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

func randomStore(t *rapid.T, label string) CertStore {
	at := func(t *rapid.T, what string) time.Time {
		return time.Unix(rapid.Int64Range(1, 4).Draw(t, what), 0).UTC()
	}
	b := CertStore{Version: storeVersion, Accounts: map[string]Account{}, Names: map[string]Entry{}}
	for _, ca := range rapid.SliceOfDistinct(rapid.SampledFrom([]string{"ca", "cb"}), rapid.ID).Draw(t, label+" accounts") {
		b.Accounts[ca] = Account{Key: []byte{rapid.Byte().Draw(t, "key")}, Made: at(t, "made")}
	}
	for _, name := range rapid.SliceOfDistinct(rapid.SampledFrom([]string{"a", "b"}), rapid.ID).Draw(t, label+" names") {
		e := Entry{Plan: Plan{Number: rapid.Uint64Range(0, 3).Draw(t, "number"), By: rapid.SampledFrom([]string{"lb1", "lb2"}).Draw(t, "by"), Failures: rapid.IntRange(0, 2).Draw(t, "failures")}}
		if rapid.Bool().Draw(t, "has a certificate") {
			e.Certificate = &Certificate{NotBefore: at(t, "not before"), NotAfter: at(t, "not after"), Chain: []byte{rapid.Byte().Draw(t, "chain")}}
		}
		if e.Certificate != nil && rapid.Bool().Draw(t, "has a rank") {
			e.Certificate.Rank = at(t, "rank")
		}
		e.Orders = e.Orders.with(at(t, "order"), at(t, "order"))
		b.Names[name] = e
	}
	return b
}

func TestBalancersAgreeInWhateverOrderTheySync(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b, c := randomStore(t, "a"), randomStore(t, "b"), randomStore(t, "c")
		for _, same := range []struct {
			what string
			x, y CertStore
		}{
			{"who is asked", Merge(a, b), Merge(b, a)},
			{"who is first", Merge(Merge(a, b), c), Merge(a, Merge(b, c))},
			{"how often", Merge(a, b), Merge(Merge(a, b), b)},
			{"nobody else", Merge(a, CertStore{}), a},
		} {
			if diff := cmp.Diff(same.x, same.y); diff != "" {
				t.Fatalf("it matters %s:\n%s", same.what, diff)
			}
		}
	})
}

func TestWhatIsNext(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2030, 1, n, 0, 0, 0, 0, time.UTC) }
	c := &Certificate{Authority: "ca", NotBefore: day(1), NotAfter: day(31)}
	for _, x := range []struct {
		why  string
		e    Entry
		what action
		at   time.Time
	}{
		{"nothing is there", Entry{}, actOrder, time.Time{}},
		{"it has failed", Entry{Plan: Plan{Authority: "ca", Retry: day(2)}}, actOrder, day(2)},
		{"it has failed while the clock was a year ahead", Entry{Plan: Plan{Authority: "ca", Retry: day(366)}}, actOrder, time.Time{}},
		{"the renewal has failed while the clock was a year ahead", Entry{Certificate: c, Plan: Plan{Authority: "ca", Renew: day(15), Ask: day(16), Retry: day(366)}}, actOrder, day(15)},
		{"it has failed elsewhere", Entry{Plan: Plan{Authority: "cb", Retry: day(2)}}, actOrder, time.Time{}},
		{"it is of another authority", Entry{Certificate: &Certificate{Authority: "cb", NotAfter: day(31)}}, actOrder, time.Time{}},
		{"it is new", Entry{Certificate: c, Plan: Plan{Authority: "ca"}}, actRenewalInfo, time.Time{}},
		{"the authority was asked", Entry{Certificate: c, Plan: Plan{Authority: "ca", Renew: day(15), Ask: day(3)}}, actRenewalInfo, day(3)},
		{"it is to be renewed", Entry{Certificate: c, Plan: Plan{Authority: "ca", Renew: day(15), Ask: day(16)}}, actOrder, day(15)},
		{"the authority says nothing", Entry{Certificate: c, Plan: Plan{Authority: "ca", Ask: day(22)}}, actOrder, day(21)},
		{"the renewal has failed", Entry{Certificate: c, Plan: Plan{Authority: "ca", Renew: day(15), Ask: day(30), Retry: day(17)}}, actOrder, day(17)},
		{"the renewal is under way", Entry{Certificate: c, Plan: Plan{Authority: "ca", Renew: day(15), Order: "x"}}, actOrder, time.Time{}},
	} {
		if what, at := x.e.next("ca", day(10)); what != x.what || !at.Equal(x.at) {
			t.Errorf("%s: %v at %v, want %v at %v", x.why, what, at, x.what, x.at)
		}
	}
}

func TestANewCertificateThatLooksOldShowsAWrongClock(t *testing.T) {
	issued := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	c := Certificate{NotBefore: issued.Add(-time.Hour), NotAfter: issued.Add(90 * 24 * time.Hour)}
	for ahead, want := range map[time.Duration]bool{-365 * 24 * time.Hour: false, 0: false, time.Hour: false, 60 * 24 * time.Hour: true, 365 * 24 * time.Hour: true} {
		if got := c.aged(issued.Add(ahead)); got != want {
			t.Errorf("%v ahead: %v, want %v", ahead, got, want)
		}
	}
}

func TestNamesThatAreOrderedNoMoreAreForgotten(t *testing.T) {
	now := time.Now()
	b := CertStore{Names: map[string]Entry{
		"wanted": {}, "never": {}, "over": {Certificate: &Certificate{NotAfter: now.Add(-time.Hour)}}, "good": {Certificate: &Certificate{NotAfter: now.Add(time.Hour)}},
	}}
	b.forget(func(name string) bool { return name == "wanted" }, now)
	if _, good := b.Names["good"]; len(b.Names) != 2 || !good {
		t.Errorf("left: %v", b.Names)
	}
}

func FuzzCertStore(f *testing.F) {
	f.Add([]byte(`{"version":1,"accounts":{"ca":{"key":"AA==","made":"2030-01-01T00:00:00Z"}},"names":{"a":{"plan":{"number":1,"by":"lb1","retry":"2030-01-01T00:00:00Z"}}}}`))
	f.Add([]byte(`{"version":1,"names":{"a":{"certificate":{"chain":"AA==","key":"AA=="}}}}`))
	f.Add([]byte(`{"version":2}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		b, err := decodeStore(data)
		if err != nil {
			return
		}
		merged := Merge(CertStore{}, b)
		merged.forget(func(string) bool { return true }, time.Now())
		if again, err := decodeStore(merged.marshal()); err != nil || !cmp.Equal(again, merged) {
			t.Errorf("%v\n%s", err, cmp.Diff(merged, again))
		}
	})
}

func TestLimitsEndAndAllowShortLivedCertificates(t *testing.T) {
	now := time.Now()
	every := func(d time.Duration, n int) (h history) {
		for i := range n {
			h = h.with(now.Add(-d * time.Duration(i+1)))
		}
		return h
	}
	for why, tc := range map[string]struct {
		e       Entry
		limited bool
	}{
		"4 certificates today":    {Entry{Issued: every(time.Hour, 4)}, true},
		"1 of them was yesterday": {Entry{Issued: every(7*time.Hour, 4)}, false},
		"the clock was far ahead": {Entry{Issued: every(-1000*time.Hour, 4)}, false},
		"they live for 5 minutes": {Entry{Issued: every(200*time.Second, 20), Orders: every(200*time.Second, 20), Certificate: &Certificate{NotBefore: now, NotAfter: now.Add(5 * time.Minute)}}, false},
	} {
		if err := tc.e.checkLimits(now); (err != nil) != tc.limited {
			t.Errorf("%s: %v", why, err)
		}
	}
}
