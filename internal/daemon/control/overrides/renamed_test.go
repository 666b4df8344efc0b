package overrides

import (
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// listsOf reads "POOL BACKEND…, POOL BACKEND…".
func listsOf(text string) *ipc.Pools {
	lists := new(ipc.Pools)
	for pool := range strings.SplitSeq(text, ", ") {
		words := strings.Fields(pool)
		p := ipc.PoolBackends{Name: words[0]}
		for _, id := range words[1:] {
			p.Backends = append(p.Backends, ipc.Backend{ID: "static " + id})
		}
		lists.Pools = append(lists.Pools, p)
	}
	return lists
}

func (hs table) maintainedIn(text string, now time.Time) string {
	hs.followRenames(listsOf(text), now)
	var all []string
	for _, p := range hs.apply(listsOf(text)).Pools {
		for _, b := range p.Maint {
			all = append(all, p.Name+strings.TrimPrefix(b.ID, "static"))
		}
	}
	return strings.Join(all, ", ")
}

func maintained(backend, lists string) table {
	h := Override{Pool: "db", Backend: backend, State: stateMaint, Node: "lb1", At: overrideTime}
	hs := table{h.key(): h}
	hs.followRenames(listsOf(lists), overrideTime)
	return hs
}

func TestAStoredOverrideFollowsItsServer(t *testing.T) {
	for _, tc := range []struct{ backend, before, after, want string }{
		{"static a", "db a b", "pg a b", "pg a"},
		{"static a", "db a b", "db host/a b", "db host/a"},
		{"static host/a", "db host/a b", "pg a b", "pg a"},
		{"static a", "db a, read a", "pg a, read a", "pg a"},
		{WholePool, "db a b, read a", "pg b c, read a", "pg b, pg c"},
		{WholePool, "db a", "pg b", ""},
		{"static a", "db a, read a", "read a", ""},
		{"static a", "db a, read a", "pg a", ""},
		{"static a", "db a", "one a, two a", ""},
		{"static a", "db a b", "db b, new a", ""},
		{"static x/a", "db x/a y/a", "db y/a", ""},
	} {
		stored, err := decodeOverrides(encodeOverrides(maintained(tc.backend, tc.before).list()))
		hs := table{}
		hs.merge(stored, overrideTime)
		if got := hs.maintainedIn(tc.after, overrideTime); got != tc.want || err != nil {
			t.Errorf("%+v: %q, %v", tc, got, err)
		}
		if hs.followRenames(listsOf(tc.after), overrideTime) {
			t.Errorf("%+v does not come to rest", tc)
		}
	}
}

func TestWhatIsUndoneUnderTheNewNameStaysUndone(t *testing.T) {
	hs := maintained("static a", "db a")
	hs.maintainedIn("pg a", overrideTime)
	if err := hs.set(Override{Pool: "pg", Backend: "static a", Node: "lb1"}, overrideTime); err != nil {
		t.Fatal(err)
	}
	for _, now := range []time.Time{overrideTime, overrideTime.Add(2 * undoneRetention)} {
		hs.expire(now)
		if got := hs.maintainedIn("pg a", now) + hs.of("db", "static a").State; got != "" {
			t.Errorf("at %v: %s", now, got)
		}
	}
}

func TestAPoolThatComesMuchLaterInheritsNothing(t *testing.T) {
	hs, later := maintained(WholePool, "db a"), overrideTime.Add(2*searchTime)
	if got := hs.maintainedIn("web b", overrideTime) + hs.maintainedIn("web b", later) + hs.maintainedIn("pg a", later); got != "" {
		t.Error(got)
	}
}
