package control

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/membership"
)

func inventoryOf(t testing.TB, key string, entries []settings.Entry) *inventory {
	v, err := openInventory(&settings.Inventory{Key: key, Packed: settings.PackEntries(entries)})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func differencesBetween(t *testing.T, own, other *inventory) status.Differences {
	b, err := other.answer(own.request(), membership.MaxQuestion)
	var r inventoryResponse
	if err != nil || len(b) > membership.MaxQuestion || decompressJSON(b, &r) != nil {
		t.Fatalf("an answer of %d bytes: %v", len(b), err)
	}
	d, err := own.differences("lb1", "lb2", r)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestDifferencesAreNamedAmongThousandsOfSettings(t *testing.T) {
	var common []settings.Entry
	for i := range 10_000 {
		common = append(common, settings.Entry{Name: fmt.Sprint("pool.p", i), Table: true}, settings.Entry{Name: fmt.Sprint("pool.p", i, ".retries"), Value: fmt.Sprint(i)})
	}
	own := inventoryOf(t, "k", append([]settings.Entry{
		{Name: "frontend.:443", Table: true},
		{Name: "frontend.:443.pool", Value: `"web"`},
		{Name: "frontend.:4430.tls.certificates", Value: `["a.pem"]`},
		{Name: "frontend.:4430.tls.certificates", Contents: true, Sum: "1"},
		{Name: "frontend.:80.response_headers", Value: `["X: ***"]`, Secret: true, Sum: "1"},
		{Name: "pool.web.retries", Value: "1", Default: "2"},
	}, common...))
	theirs := append([]settings.Entry{
		{Name: "frontend.:4430.tls.certificates", Value: `["a.pem"]`},
		{Name: "frontend.:4430.tls.certificates", Contents: true, Sum: "2"},
		{Name: "frontend.:80.response_headers", Value: `["X: ***"]`, Secret: true, Sum: "2"},
		{Name: "vip.192.0.2.7", Table: true},
	}, common...)
	want := []string{
		"lb2 has no frontend :443",
		"the files of frontend.:4430.tls.certificates differ between lb1 and lb2",
		"frontend.:80.response_headers differs between lb1 and lb2",
		"pool.web.retries is 1 on lb1, and 2 on lb2",
		"lb1 has no VIP 192.0.2.7",
	}
	if d := differencesBetween(t, own, inventoryOf(t, "k", theirs)); !slices.Equal(d.What, want) || d.More {
		t.Errorf("%+v, want %q", d, want)
	}
	if d := differencesBetween(t, own, inventoryOf(t, "other", theirs)); !slices.Equal(d.What, slices.Delete(want, 2, 3)) {
		t.Errorf("sums of secrets with another key were compared: %+v", d)
	}
	if d := differencesBetween(t, own, own); len(d.What) > 0 || d.More {
		t.Errorf("an inventory differs from itself: %+v", d)
	}
	if d := differencesBetween(t, inventoryOf(t, "k", nil), own); len(d.What) != maxDifferences || !d.More {
		t.Errorf("want %d differences and more: %+v", maxDifferences, d)
	}
}

func FuzzInventoryResponse(f *testing.F) {
	f.Add([]byte(`{"parts":{"3":[{"name":"vip.a","table":true},{"name":"b","contents":true,"sum":"1"}]}}`))
	f.Add([]byte(`{"parts":{"-1":[]}}`))
	own := inventoryOf(f, "", []settings.Entry{{Name: "b", Contents: true}})
	f.Fuzz(func(t *testing.T, text []byte) {
		var r inventoryResponse
		if json.Unmarshal(text, &r) != nil {
			return
		}
		if d, _ := own.differences("lb1", "lb2", r); len(d.What) > maxDifferences {
			t.Errorf("%d differences", len(d.What))
		}
	})
}

func TestAnEmptyTableIsADifference(t *testing.T) {
	with := inventoryOf(t, "k", []settings.Entry{{Name: "pool.web.tls", Switch: true, Contents: true}})
	without := inventoryOf(t, "k", nil)
	if got := differencesBetween(t, with, without).What; !slices.Equal(got, []string{"lb2 has no pool web.tls"}) {
		t.Errorf("%q", got)
	}
}

func TestAKeyThatIsNotSetIsNotCalledZero(t *testing.T) {
	got := describeDifference("lb1", "lb2", nil, &settings.Entry{Name: "vip.192.0.2.7.prefix", Value: "25", Default: "0"}, true)
	if want := "vip.192.0.2.7.prefix is not set on lb1, and 25 on lb2"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
