package overrides

import (
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// scaling is a balancer with one pool. The first letter of an app's name gives its address, and "sick" fails its checks.
type scaling struct {
	store  *Store
	agents map[string]membership.Member
	view   View
}

func newScaling(expected int) *scaling {
	s := &scaling{store: NewStore(slog.New(slog.DiscardHandler)), agents: map[string]membership.Member{}}
	s.store.Open("lb1", nil)
	s.view.Expected = map[string]int{"web": expected}
	return s
}

// reconcile does what control does each second.
func (s *scaling) reconcile() {
	var members []membership.Member
	list, checked := ipc.PoolBackends{Name: "web"}, status.Pool{Name: "web"}
	for _, name := range slices.Sorted(maps.Keys(s.agents)) {
		m := s.agents[name]
		if members = append(members, m); m.State.Present() {
			list.Backends = append(list.Backends, ipc.Backend{ID: name, Addr: m.Meta.Apps[0].Addr})
			checked.Backends = append(checked.Backends, status.Backend{ID: name, State: map[bool]status.BackendState{true: "down", false: "up"}[name == "sick"]})
		}
	}
	s.store.MarkFailures(s.view.Members, members, s.view.Lists, time.Now())
	s.view.Members, s.view.Lists, s.view.Checked = members, &ipc.Pools{Pools: []ipc.PoolBackends{list}}, []status.Pool{checked}
	s.store.EndReplaced(s.view, time.Now())
	time.Sleep(time.Second)
}

// play runs steps: +a joins, -a leaves, !a,b fail together, ?a is dismissed, "wait" takes minutes, and "restart" keeps only
// what is stored.
func (s *scaling) play(t *testing.T, steps string) {
	states := map[byte]membership.State{'+': membership.StateAlive, '-': membership.StateLeft, '!': membership.StateFailed}
	for step := range strings.FieldsSeq(steps) {
		switch {
		case step == "wait":
			for range 200 {
				s.reconcile()
			}
		case step == "restart":
			stored, err := decodeOverrides(encodeOverrides(s.store.all.list()))
			if err != nil {
				t.Fatal(err)
			}
			s.store = newScaling(0).store
			s.store.merge(stored)
			maps.DeleteFunc(s.agents, func(_ string, m membership.Member) bool { return !m.State.Present() })
		case step[0] == '?':
			if _, err := s.store.Dismiss(step[1:], "root", s.view.Members, s.view.Lists); err != nil {
				t.Errorf("%s: %v", steps, err)
			}
		default:
			for name := range strings.SplitSeq(step[1:], ",") {
				app := membership.App{Pool: "web", Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, name[0]}), 80)}
				s.agents[name] = membership.Member{Name: name, State: states[step[0]], Since: time.Now(), Meta: membership.Meta{Role: membership.RoleAgent, Apps: []membership.App{app}}}
			}
		}
		s.reconcile()
	}
}

func TestAFailedAppIsTroubleWhileItsPoolIsShort(t *testing.T) {
	for _, c := range []struct {
		what        string
		expected    int
		steps, want string
	}{
		{"not replaced", 0, "!a wait", "a"},
		{"replaced", 0, "!a wait +d", ""},
		{"replaced before it is found dead", 0, "+d !a", ""},
		{"one app replaces only one", 0, "+d !a !b", "b"},
		{"the pool had grown", 0, "+d wait !a", "a"},
		{"a young app", 0, "+d !d", "d"},
		{"the pool had shrunk", 0, "-c !a +d", ""},
		{"after a rolling restart", 0, "-c +c !a", "a"},
		{"history stays history", 0, "!a +d -d wait", ""},
		{"two fail, one is replaced", 0, "!a,b +d", "a"},
		{"at its address", 0, "!a,b +a2", "b"},
		{"one returns", 0, "!a,b +a", "b"},
		{"one is dismissed", 0, "!a,b ?a", "b"},
		{"and the other replaced", 0, "!a,b ?a +d", ""},
		{"dismissed after its replacement", 0, "!a +d ?a", ""},
		{"turnover in a short pool", 0, "!a !b +d !d +e !e +f", "a"},
		{"a restart", 0, "!a restart wait", "a"},
		{"replaced after a restart", 0, "!a restart +d", ""},
		{"as many as expected", 2, "!a", ""},
		{"fewer than expected", 2, "!a !b", "b"},
		{"a replacement that is down", 3, "!a +sick", "a"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newScaling(c.expected)
			s.play(t, "+a,b,c wait "+c.steps)
			var got []string
			for _, a := range s.store.all.failedApps(s.view.Members, s.view.Lists) {
				got = append(got, a.App)
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("%s: %v have failed, want %q", c.what, got, c.want)
			}
		})
	}
}

func TestOnlyAgentsThatNoPoolMissesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScaling(0)
		s.play(t, "+a,b,c,d wait !a !b !c ?b +e wait !d +f")
		if got := s.store.Unmissed(s.view, time.Now().Add(-time.Minute)); !slices.Equal(got, []string{"b", "c"}) {
			t.Errorf("%v, want the dismissed b and the replaced c", got)
		}
	})
}

func TestAMarkOfAnOlderVersionStaysUnlessThePoolSaysWhatItExpects(t *testing.T) {
	c := census{marks: []Override{{Failed: &failure{}}}, backends: []string{"b"}, up: 1}
	for c.expected = range 2 {
		if got := len(c.replaced()); got != c.expected {
			t.Errorf("with %d expected, %d are replaced", c.expected, got)
		}
	}
}
