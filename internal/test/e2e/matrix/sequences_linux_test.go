package matrix

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A sequence is what happens to a sound cluster until it is sound again: faults and commands that overlap. Connections
// are held throughout, and the costliest step says which of them may be lost. In writing, a sequence is one line:
//
//	nat groups | active | handover +1s keeper-kill/1s +4s
//
// The first part has the features of the cluster. The second says which balancer is the victim of the faults: the one that
// is active at the beginning, or a backup. In the third, a fault has its duration after a slash, and a plus sign begins a
// pause.

var (
	sequenceText  = flag.String("sequence", "", "let TestSequences run this sequence, and no other")
	sequenceSeeds = flag.Int("seeds", 0, "let TestSequences run this many new seeds in place of its own")
	shorten       = flag.Bool("shorten", true, "let TestSequences look for the shortest form of a sequence that fails")
)

type sequence struct {
	features []string
	onActive bool // the victim is the active balancer
	moves    []move
}

// move is an action, and the pause after it.
type move struct {
	action
	lasts, pause time.Duration
}

func (q sequence) has(feature string) bool { return slices.Contains(q.features, feature) }

// applies reports whether the balancers must take part in 'tandem apply'.
func (q sequence) applies() bool {
	return slices.ContainsFunc(q.moves, func(m move) bool { return m.name == "apply" || m.name == "rollback" })
}

// actions returns the steps that its features allow.
func (q sequence) actions() []action {
	if q.has("vrrp") {
		return slices.Concat(actions, partnerActions)
	}
	return actions
}

// cost returns what the sequence may lose.
func (q sequence) cost() (most fault.Cost) {
	for _, m := range q.moves {
		most = max(most, m.costIn(q))
	}
	return most
}

func (q sequence) String() string {
	text := strings.Join(q.features, " ") + map[bool]string{true: " | active |", false: " | backup |"}[q.onActive]
	for _, m := range q.moves {
		if text += " " + m.name; m.lasts > 0 {
			text += "/" + m.lasts.String()
		}
		if m.pause > 0 {
			text += " +" + m.pause.String()
		}
	}
	return strings.TrimSpace(text)
}

func parseSequence(t testing.TB, text string) (q sequence) {
	t.Helper()
	duration := func(word string) time.Duration {
		d, err := time.ParseDuration(word)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		return d
	}
	parts := strings.Split(text, "|")
	if len(parts) != 3 {
		t.Fatalf("%q is not FEATURES | active or backup | STEPS", text)
	}
	q.features, q.onActive = strings.Fields(parts[0]), strings.TrimSpace(parts[1]) == "active"
	actions := q.actions()
	for word := range strings.FieldsSeq(parts[2]) {
		name, lasts, isFault := strings.Cut(word, "/")
		i := slices.IndexFunc(actions, func(a action) bool { return a.name == name })
		switch {
		case word[0] == '+' && len(q.moves) > 0:
			q.moves[len(q.moves)-1].pause += duration(word)
		case i < 0:
			t.Fatalf("%s: there is no step %q", text, name)
		case isFault:
			q.moves = append(q.moves, move{action: actions[i], lasts: duration(lasts)})
		default:
			q.moves = append(q.moves, move{action: actions[i]})
		}
	}
	return q
}

// drawSequence returns the sequence of a seed.
func drawSequence(seed uint64) (q sequence) {
	r := rand.New(rand.NewPCG(seed, 0))
	for _, choices := range [][]string{
		{"", "nat", "forward"}, {"", "", "spread", "safety"}, {"", "", "three"}, {"", "groups"}, {"", "", "two-networks"}, {"", "", "", "preempt"},
	} {
		if feature := choices[r.IntN(len(choices))]; feature != "" {
			q.features = append(q.features, feature)
		}
	}
	if seed%7 == 0 && !q.has("safety") { // the experiments need a balancer to have the VIP
		q.features = append(q.features, "vrrp")
	} else {
		q.features = append(q.features, drawExperiment(seed)...)
	}
	actions := q.actions()
	q.onActive = r.IntN(3) > 0
	limit := []fault.Cost{fault.Free, fault.Free, fault.Proxied, fault.Everything}[r.IntN(4)]
	durations := []time.Duration{100 * time.Millisecond, 700 * time.Millisecond, 1500 * time.Millisecond, 3 * time.Second, 6 * time.Second}
	pauses := []time.Duration{0, 50 * time.Millisecond, 300 * time.Millisecond, time.Second, 2 * time.Second, 4 * time.Second}
	for length := 5 + r.IntN(4); len(q.moves) < length; {
		m := move{action: actions[r.IntN(len(actions))], pause: pauses[r.IntN(len(pauses))]}
		if r.IntN(4) == 0 { // most of what goes wrong needs a moved VIP
			m.action = actions[0]
		}
		if m.part != "" {
			m.lasts = durations[r.IntN(len(durations))]
		}
		if m.costIn(q) <= limit {
			q.moves = append(q.moves, m)
		}
	}
	return q
}

// shortest leaves out each step without which the sequence still fails.
func (q sequence) shortest(fails func(sequence) bool) sequence {
	for i := len(q.moves) - 1; i >= 0 && len(q.moves) > 1; i-- {
		shorter := q
		if shorter.moves = slices.Delete(slices.Clone(q.moves), i, i+1); fails(shorter) {
			q = shorter
		}
	}
	return q
}

// seenToFail has sequences that have lost connections, or have left something behind.
var seenToFail = map[string]string{
	"silent forwarded connections and a drain":     "forward | active | handover +300ms drain-backend +1s",
	"the same after two takeovers":                 "forward | active | power-loss/1s +2s drain-backend +4s handover +3s",
	"the keeper is killed with its tables":         "forward | backup | handover +1s keeper-kill/1s +4s",
	"the draining keeper is killed":                "three | active | handover +1s keeper-kill/1s +300ms handover +4s",
	"the draining keeper is frozen":                "| active | handover +1s keeper-stuck/3s +5s",
	"a retired proxy outlives its keeper":          "| active | replace-proxy +1s keeper-kill/1s +4s",
	"a keeper that was frozen is killed":           "| active | keeper-stuck/3s +5s handover +1s keeper-kill/2s +4s",
	"a stopping keeper is killed":                  "| active | stop +1s keeper-kill-and-clear-run/1s +3s",
	"an orderly stop follows a killed keeper":      "groups | active | keeper-kill/1s +6s stop +4s",
	"a keeper that shares is killed and then ends": "spread | active | keeper-kill/1s +1300ms stop +4s",
	"each host pauses, and then the switch":        "| active | pause +2s pause-other +2s stall-switch +2s",
}

// After any sequence, the connections that docs/failover/failures.md promises still work. Then the cluster has one active balancer
// for each group and a spare that takes over, and nothing is left over.
func TestSequences(t *testing.T) {
	t.Parallel()
	all := map[string]sequence{}
	var short []string // the first of each table
	for _, written := range []map[string]string{seenToFail, claimsToTry, withPartner} {
		short = append(short, slices.Sorted(maps.Keys(written))[0])
		for name, text := range written {
			all[name] = parseSequence(t, text)
		}
	}
	seeds := []uint64{1, 2, 3, 4, 5, 6, 7, 14}
	if *sequenceSeeds > 0 {
		clear(all)
		for seeds = nil; len(seeds) < *sequenceSeeds; {
			seeds = append(seeds, uint64(rand.Uint32()))
		}
	}
	for _, seed := range seeds {
		all[fmt.Sprint("seed ", seed)] = drawSequence(seed)
	}
	if *sequenceText != "" {
		all = map[string]sequence{"given": parseSequence(t, *sequenceText)}
	}
	for name, q := range all {
		t.Run(name, func(t *testing.T) {
			if slices.Contains(short, name) {
				rig.Tagged(t, rig.Short)
			}
			rig.NeedLab(t)
			t.Logf("-run TestSequences -sequence '%v'", q)
			c := newCluster(t, q)
			err := c.undergo(q)
			if err == nil {
				return
			}
			if t.Error(err); !*shorten {
				return
			}
			c.Must(c.network.Close())
			t.Errorf("the shortest sequence that fails: -sequence '%v'", q.shortest(func(q sequence) bool {
				if end, limited := t.Deadline(); limited && time.Until(end) < 3*testenv.Patience { // a timeout would lose the report
					return false
				}
				c := newCluster(t, q)
				defer func() { clear(c.Logs); c.Must(c.network.Close()) }()
				return c.undergo(q) != nil
			}))
		})
	}
}

// One of the two keepers is of the last release: the one that is killed, or the one that takes over.
func TestThisVersionAndTheReleasedOneAreAPairForAKilledKeeper(t *testing.T) {
	rig.Tagged(t, rig.Short)
	t.Parallel()
	for _, old := range rig.Balancers {
		t.Run(old, func(t *testing.T) {
			rig.NeedLab(t)
			q := parseSequence(t, "| active | keeper-kill/1s +5s")
			c := newCluster(t, q)
			c.Exes = map[string]string{old: c.NeedReleased()}
			if err := c.keepConnections(q); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestASequenceIsReadAsItIsWritten(t *testing.T) {
	for seed := range uint64(100) {
		if q := drawSequence(seed); parseSequence(t, q.String()).String() != q.String() {
			t.Fatalf("seed %d: %v is read as %v", seed, q, parseSequence(t, q.String()))
		}
	}
}

func TestTheShortestSequenceHasOnlyTheStepsThatMatter(t *testing.T) {
	q := parseSequence(t, "nat | active | quiet handover +1s reload keeper-kill/1s stop")
	got := q.shortest(func(q sequence) bool {
		return strings.Contains(q.String(), "handover") && strings.Contains(q.String(), "keeper-kill")
	})
	if want := "nat | active | handover +1s keeper-kill/1s"; got.String() != want {
		t.Errorf("it is %q, want %q", got, want)
	}
}
