package discovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func targets(addrs ...string) (all []Target) {
	for _, a := range addrs {
		all = append(all, Target{Addr: netip.MustParseAddr(a)})
	}
	return all
}

// A name server that fails for a while must not take a backend away.
func TestWhatIsKnownOutlivesABadMoment(t *testing.T) {
	var n Name
	now := time.Unix(1e9, 0)
	answer := func(after time.Duration, a Answer, err error) bool {
		now = now.Add(after)
		return n.update(now, a, err)
	}
	if !answer(0, Answer{Targets: targets("10.0.0.2", "10.0.0.1"), TTL: 20 * time.Second}, nil) {
		t.Fatal("the first answer changed nothing")
	}
	if answer(20*time.Second, Answer{Targets: targets("10.0.0.1", "10.0.0.2"), TTL: 1}, nil) {
		t.Error("another order is a change")
	}
	for range 100 { // an hour without a name server
		if answer(maxPause, Answer{}, errors.New("timeout")) {
			t.Fatal("a silent server took addresses away")
		}
	}
	if answer(maxPause, Answer{}, ErrNone) || answer(maxPause, Answer{}, nil) {
		t.Error("they are gone before Forget is over")
	}
	if !answer(maxPause, Answer{}, ErrNone) || len(n.Targets) != 0 {
		t.Error("they are there after Forget")
	}
	if !answer(maxPause, Answer{Targets: targets("10.0.0.3")}, nil) {
		t.Error("it is not back")
	}
}

func TestAddressesOfAKindThatCannotBeLookedUpStay(t *testing.T) {
	var n Name
	now := time.Unix(1e9, 0)
	for _, c := range []struct {
		answer Answer
		want   []Target
	}{
		{Answer{Targets: targets("10.0.0.1", "fd00::1")}, targets("10.0.0.1", "fd00::1")},
		{Answer{Targets: targets("fd00::2"), No4: true, TTL: time.Hour}, targets("10.0.0.1", "fd00::2")},
		{Answer{Targets: targets("10.0.0.2"), No6: true}, targets("10.0.0.2", "fd00::2")},
		{Answer{Targets: targets("fd00::3")}, targets("fd00::3")},
	} {
		n.update(now, c.answer, nil)
		if got := n.Targets; !slices.Equal(got, c.want) {
			t.Errorf("after %+v: %v, want %v", c.answer, got, c.want)
		}
	}
}

// silent is a source that never reports. The test does that in its place.
type silent struct{}

func (silent) Watch(ctx context.Context, _ string, _ func(Answer, error)) { <-ctx.Done() }

func TestWhatAnEarlierProcessKnewIsRecalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWatcher(map[string]Source{"": silent{}}, func() {}, slog.New(slog.DiscardHandler))
		defer w.Close()
		w.Set(map[string]bool{"app": true})
		fail := func(err error) { w.record("app", w.watches["app"], Answer{}, err) }
		fail(errors.New("timeout"))
		w.Recall("app", targets("10.0.0.2", "10.0.0.1", "10.0.0.2"))
		w.Recall("app", targets("10.0.0.9"))
		ended := w.watches["app"]
		w.Restart()
		w.record("app", ended, Answer{Targets: targets("10.0.0.8")}, nil)
		fail(ErrNone)
		if got := w.Name("app").Targets; !slices.Equal(got, targets("10.0.0.1", "10.0.0.2")) {
			t.Errorf("%v", got)
		}
		time.Sleep(Forget)
		fail(ErrNone)
		if w.Recall("app", targets("10.0.0.1")); len(w.Name("app").Targets) != 0 {
			t.Error("it is back, though the name servers say that it is gone")
		}
	})
}

func TestThePauseBeforeTheNextLookup(t *testing.T) {
	some, timeout := targets("10.0.0.1"), errors.New("timeout")
	steps := []struct {
		answer Answer
		err    error
		pause  time.Duration
	}{
		{Answer{Targets: some, TTL: 20 * time.Second}, nil, 20 * time.Second},
		{Answer{Targets: some}, nil, MinTTL},
		{Answer{Targets: some, TTL: time.Hour}, nil, MaxTTL},
		{Answer{Targets: some, TTL: time.Hour, No6: true}, nil, maxPause},
		{Answer{TTL: time.Hour}, timeout, MinTTL},
		{Answer{}, ErrNone, 2 * MinTTL},
		{Answer{TTL: MinTTL}, nil, MinTTL}, // an answer without addresses can say how long it is valid
		{Answer{TTL: time.Hour}, ErrNone, maxPause},
		{Answer{}, timeout, 4 * MinTTL},
		{Answer{Targets: some}, nil, MinTTL},
		{Answer{}, timeout, MinTTL},
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		i, last := -1, time.Now()
		Poll(ctx, func() (Answer, error) {
			if i >= 0 && time.Since(last) != steps[i].pause {
				t.Errorf("after %+v: a pause of %v", steps[i], time.Since(last))
			}
			if i, last = i+1, time.Now(); i == len(steps) {
				cancel()
				return Answer{}, nil
			}
			return steps[i].answer, steps[i].err
		}, func(Answer, error) {})
	})
}

// For any answers in any order, a name keeps its addresses for at least Forget.
func TestNoNameIsLostOrForgotten(t *testing.T) {
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 0))
	names := map[string]*Name{"a": {}, "b": {}, "c": {}}
	now := time.Unix(1e9, 0)
	good := map[string]time.Time{} // the last answer with addresses
	for range 5000 {
		now = now.Add(time.Duration(rng.IntN(20000)) * time.Millisecond)
		for _, name := range []string{"a", "b", "c"} {
			before := names[name].Targets
			switch rng.IntN(4) {
			case 0:
				names[name].update(now, Answer{}, ErrNone)
				if len(before) > 0 && len(names[name].Targets) == 0 && now.Sub(good[name]) < Forget {
					t.Fatalf("seed %d: %s is gone %v after a good answer", seed, name, now.Sub(good[name]))
				}
			case 1:
				names[name].update(now, Answer{}, errors.New("no answer"))
				if !slices.Equal(before, names[name].Targets) {
					t.Fatalf("seed %d: a server that fails changed %s", seed, name)
				}
				good[name] = now
			default:
				names[name].update(now, Answer{Targets: targets(fmt.Sprintf("10.0.0.%d", rng.IntN(9))), TTL: time.Duration(rng.IntN(1e12))}, nil)
				good[name] = now
			}
		}
	}
}

func TestOneAddressIsKeptWhileItIsAmongTheAnswers(t *testing.T) {
	all := targets("10.0.0.1", "10.0.0.2", "10.0.0.3")
	if got := Pick(all, 1, []netip.Addr{netip.MustParseAddr("10.0.0.2")}); len(got) != 1 || got[0].Addr.String() != "10.0.0.2" {
		t.Errorf("%v", got)
	}
	if got := Pick(all, 2, nil); len(got) != 2 {
		t.Errorf("%v", got)
	}
	if got := Pick(all, 0, nil); len(got) != 3 {
		t.Errorf("%v", got)
	}
}
