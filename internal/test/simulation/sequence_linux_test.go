package simulation

import (
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// A sequence is a cluster and what happens to it.
type sequence struct {
	seed     uint64   // of the small choices, such as when clients come
	features []string // of the cluster
	steps    []step
}

// A step is written WHAT[:WHO][:LASTS][+PAUSE]. WHO is A for the active balancer, B and C for the others, and V for the one
// that was harmed since the last check. A step without LASTS lasts until the next check. The next one begins after PAUSE.
type step struct {
	what, who    string
	lasts, pause time.Duration
}

func (s step) String() string {
	text := s.what
	if s.who != "" {
		text += ":" + s.who
	}
	if s.lasts > 0 {
		text += ":" + s.lasts.String()
	}
	if s.pause > 0 {
		text += "+" + s.pause.String()
	}
	return text
}

// String returns the form that parseSequence reads: the seed, the features, and the steps.
func (q sequence) String() string {
	return fmt.Sprint(q.seed, " ", strings.Join(q.features, ","), " ", strings.Trim(fmt.Sprint(q.steps), "[]"))
}

func parseSequence(t *testing.T, text string) (q sequence) {
	duration := func(text string) time.Duration {
		d, err := time.ParseDuration(text)
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	words := strings.Fields(text)
	seed, err := strconv.ParseUint(words[0], 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	q.seed, q.features = seed, strings.Split(words[1], ",")
	for _, word := range words[2:] {
		word, pause, paused := strings.Cut(word, "+")
		parts := strings.Split(word, ":")
		s := step{what: parts[0]}
		if paused {
			s.pause = duration(pause)
		}
		for _, part := range parts[1:] {
			if len(part) == 1 {
				s.who = part
			} else {
				s.lasts = duration(part)
			}
		}
		q.steps = append(q.steps, s)
	}
	return q
}

func (q sequence) has(feature string) bool { return slices.Contains(q.features, feature) }

func oneOf[T any](rng *rand.Rand, all ...T) T { return all[rng.IntN(len(all))] }

// drawSequence draws a cluster and three rounds of steps. In one round of four, any balancer may be harmed.
func drawSequence(seed uint64) sequence {
	const ms, s, minute = time.Millisecond, time.Second, time.Minute
	rng := rand.New(rand.NewPCG(seed, 1))
	q := sequence{seed: seed, features: []string{oneOf(rng, "pair", "pair", "trio"), oneOf(rng, "standby", "standby", "spread", "ecmp", "safety")}}
	for _, feature := range []string{"nat", "forward", "preempt", "streams", "twonets"} {
		if rng.IntN(2) == 0 && !(q.has("ecmp") && feature == "nat") {
			q.features = append(q.features, feature)
		}
	}
	menu := []string{
		"handover", "handover", "handover", "reload", "drain", "stop", "stop", "power", "power", "kill", "kill", "freeze", "maintenance",
		"nobackends", "tracks", "outdated", "hungproxy", "killproxy", "apply",
	}
	if !q.has("ecmp") {
		menu = append(menu, "split", "split", "deadport", "deadport")
	}
	if q.has("twonets") {
		menu = append(menu, "backlink")
	}
	if q.has("nat") {
		menu = append(menu, "flush", "slowcopies")
	}
	anybody := []string{"A", "A", "B"}
	if q.has("trio") {
		anybody = append(anybody, "C")
	}
	for range 3 {
		wild := rng.IntN(4) == 0
		for range 1 + rng.IntN(6) {
			next := step{what: oneOf(rng, menu...), who: oneOf(rng, anybody...), pause: oneOf(rng, 0, 50*ms, 200*ms, s/2, s, 2*s, 4*s, 15*s)}
			if wild && rng.IntN(6) == 0 || rng.IntN(30) == 0 {
				next.what = oneOf(rng, "refusals", "witness")
			}
			kind := stepKinds[next.what]
			if kind.harms {
				next.lasts = oneOf(rng, 100*ms, 300*ms, 700*ms, 1500*ms, 3*s, 6*s, 12*s)
			}
			if kind.mayLast && rng.IntN(5) == 0 {
				next.lasts = 0
			}
			if kind.harms && !wild && slices.ContainsFunc(q.lastRound(), func(s step) bool { return stepKinds[s.what].harms }) {
				next.who = "V"
			}
			if q.steps = append(q.steps, next); rng.IntN(10) == 0 {
				q.steps = append(q.steps, step{what: "quiet", lasts: oneOf(rng, 2*minute, 6*minute, 11*minute, 50*minute, 120*minute)})
			}
		}
		q.steps = append(q.steps, step{what: "check"})
	}
	q.steps = append(q.steps, step{what: oneOf(rng, "handover", "power"), who: "A", pause: calmTime}) // is the spare a real one?
	return q
}

// lastRound returns the steps since the last check.
func (q sequence) lastRound() []step {
	for i, s := range slices.Backward(q.steps) {
		if s.what == "check" {
			return q.steps[i:]
		}
	}
	return q.steps
}

// failure is what the world panics with.
type failure struct {
	at     time.Duration
	format string // tells one sort of failure from another
	text   string
}

// play runs a sequence, with a check at its end. It returns nil if all went well. log may be nil.
func (q sequence) play(log func(string, ...any)) (failed *failure) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case *failure:
			failed = r
		default:
			failed = &failure{format: "panic", text: fmt.Sprintf("%v\n%s", r, debug.Stack())}
		}
	}()
	w := newWorld(q, log)
	w.check()
	for _, s := range q.steps {
		w.take(s)
	}
	w.check()
	return nil
}

// shrink leaves out steps and features for as long as the sequence fails.
func (q sequence) shrink(fails func(sequence) bool) sequence {
	for shorter := true; shorter; {
		shorter = false
		try := func(other sequence) {
			if fails(other) {
				q, shorter = other, true
			}
		}
		for i := range slices.Backward(q.steps) {
			try(sequence{q.seed, q.features, slices.Delete(slices.Clone(q.steps), i, i+1)})
		}
		for i := len(q.features) - 1; i >= 2; i-- { // every cluster has the first two
			try(sequence{q.seed, slices.Delete(slices.Clone(q.features), i, i+1), q.steps})
		}
	}
	return q
}

// test fails with the shortest sequence that fails in the same way.
func (q sequence) test(t *testing.T, verbose bool) {
	t.Parallel()
	failed := q.play(nil)
	if failed == nil {
		return
	}
	short := q.shrink(func(other sequence) bool { f := other.play(nil); return f != nil && f.format == failed.format })
	var log func(string, ...any)
	if verbose {
		log = t.Logf
	}
	if again := short.play(log); again != nil {
		failed = again
	}
	t.Errorf("after %v: %s\nthe shortest sequence: %v", failed.at, failed.text, short)
}

func TestClustersServeAndKeepTheirConnections(t *testing.T) {
	percent := debug.SetGCPercent(2000) // the small heap gets much garbage
	t.Cleanup(func() { debug.SetGCPercent(percent) })
	first, count := 1, 40
	if n, err := strconv.Atoi(os.Getenv("TANDEM_SCHEDULES")); err == nil {
		count = n
	}
	if seed, err := strconv.Atoi(os.Getenv("TANDEM_SEED")); err == nil {
		first, count = seed, 1
	}
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) { drawSequence(uint64(seed)).test(t, count == 1) })
	}
}

// Each of these has lost connections once.
func TestKnownSequences(t *testing.T) {
	for _, text := range []string{
		"1 pair,standby,nat power:A:3s+15s check quiet:11m check handover:A check quiet:2h",
		"1 pair,standby,nat split:A:6s+6s",
		"1 pair,standby,nat flush:B+200ms power:A+3s",
		"1 pair,standby,nat slowcopies:B+4s",
		"1 pair,standby,forward handover:A+4s drain",
		"1 pair,standby handover:A+500ms kill:B:3s+3s",
		"1 pair,standby handover:A+500ms freeze:B:3s+3s",
		"1 pair,spread,streams stop:B",
		"1 pair,standby kill:B+10s deadport:A:2s+20s",
		"1 pair,standby kill:B+1s deadport:A:2s+20s",
		"1 pair,standby split:A:300ms+1s check split:A:300ms+1s check split:A:300ms+1s check power:B+10s",
		"1 pair,standby split:A:300ms+1s check split:A:300ms+1s check split:A:300ms+1s check kill:B+20s",
		"222 pair,standby,forward,preempt freeze:A:12s tracks:V:3s+500ms check drain:B+2s handover:A+4s",
		"1 pair,ecmp,forward quiet:50m check quiet:11m check",
		"275 trio,ecmp,forward drain:A+500ms tracks:C:3s+2s",
		"206 pair,ecmp,forward,streams,twonets handover:B+2s killproxy:B:100ms+500ms reload:B+500ms check handover:A+200ms " +
			"power:B:1.5s+200ms stop:V+1s check tracks:B+1s drain:A+1s stop:V:300ms+4s stop:V:700ms+1s",
	} {
		t.Run(text, func(t *testing.T) { parseSequence(t, text).test(t, true) })
	}
}

func TestASequenceShrinksToTheStepsThatMatter(t *testing.T) {
	q := parseSequence(t, "7 trio,spread,nat,preempt drain+1s kill:A:3s+50ms check quiet:2h0m0s power:V reload")
	short := q.shrink(func(q sequence) bool {
		return q.has("nat") && strings.Contains(q.String(), "kill") && strings.Contains(q.String(), "power")
	})
	if want := "7 trio,spread,nat kill:A:3s+50ms power:V"; short.String() != want {
		t.Errorf("got %q, want %q", short, want)
	}
}
