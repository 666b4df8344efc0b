package election

import (
	"slices"
	"testing"
	"time"
)

// history plays stalls and claims to a damper.
type history struct {
	damper
	now time.Time
}

func (h *history) wait(d time.Duration)  { h.now = h.now.Add(d) }
func (h *history) stall(d time.Duration) { h.wait(d); h.stalled(h.now, d) }

func (h *history) move(planned bool) { h.claim(seenClaim{planned: planned}) }

// claim lets the other of two nodes become active.
func (h *history) claim(c seenClaim) {
	c.node, c.epoch = []string{"a", "b"}[h.epoch%2], h.epoch+1
	h.sawActive(h.now, c)
}

// moveInStall lets a peer take over at the beginning of a silence, and two calm seconds follow.
func (h *history) moveInStall(d time.Duration) {
	h.move(false)
	h.stall(d)
	h.wait(2 * time.Second)
}

func TestE20OnlyRepeatedNeedlessClaimsSlowFailoverDown(t *testing.T) {
	const short, long = 200 * time.Millisecond, 2 * time.Second
	for _, tc := range []struct {
		then  string // after one move in a short stall
		play  func(*history)
		wait  time.Duration
		moves int
	}{
		{"nothing", func(*history) {}, 0, 0},
		{"a stall without a move", func(h *history) { h.stall(long) }, 0, 0},
		{"a move without a stall", func(h *history) { h.move(false) }, 0, 0},
		{"a handover in a stall", func(h *history) { h.move(true); h.stall(short) }, 0, 0},
		{"a move in an outage", func(h *history) { h.moveInStall(2 * long) }, 0, 0},
		{"the same five minutes later", func(h *history) { h.wait(5 * time.Minute); h.moveInStall(short) }, 4 * short, 2},
		{"the same six minutes later", func(h *history) { h.wait(6 * time.Minute); h.moveInStall(short) }, 0, 0},
		{"a handover back, and the same", func(h *history) { h.move(true); h.moveInStall(short) }, 4 * short, 3},
		{"an ousting after a short silence", func(h *history) {
			h.shortSilence = stall{h.now.Add(-short / 2), h.now}
			h.claim(seenClaim{ousts: true})
		}, 4 * short, 2},
		{"a move just after that stall", func(h *history) { h.wait(-long); h.move(false) }, 0, 0},
		{"an ousting just after that stall", func(h *history) { h.wait(-long); h.claim(seenClaim{ousts: true}) }, 4 * short, 2},
		{"an ousting without a stall", func(h *history) { h.claim(seenClaim{ousts: true}) }, 0, 0},
		{"another move in a short stall", func(h *history) { h.moveInStall(short) }, 4 * short, 2},
		{"a move that is heard after its stall", func(h *history) { h.stall(short); h.move(false) }, 4 * short, 2},
		{"a move in a long stall", func(h *history) { h.moveInStall(long) }, 3 * time.Second, 2},
		{"a second one, and calm", func(h *history) { h.moveInStall(long); h.wait(time.Minute) }, 0, 0},
		{"a second one, another stall, and calm", func(h *history) {
			h.moveInStall(long)
			h.wait(40 * time.Second)
			h.stall(long)
			h.wait(time.Minute)
		}, 0, 0},
		{"a second one, and shorter stalls", func(h *history) {
			h.moveInStall(long)
			for range 10 {
				h.wait(50 * time.Second)
				h.stall(short)
			}
		}, 4 * short, 2},
	} {
		h := &history{damper{interval: DefaultAdvertInterval}, epochStart}
		h.move(false)
		h.moveInStall(short)
		tc.play(h)
		if got := h.damping(h.now); got.Wait != tc.wait || got.Moves != tc.moves {
			t.Errorf("then %s: got %+v, want a wait of %v and %d moves", tc.then, got, tc.wait, tc.moves)
		}
	}
}

// recurring returns a history of stalls, each of which has moved the VIP unless damping covered it.
func recurring(periods, lengths []time.Duration) (h *history, moves int) {
	h = &history{damper{interval: DefaultAdvertInterval}, epochStart}
	h.move(false)
	for i := range 12 {
		length := lengths[i%len(lengths)]
		if h.wait(periods[i%len(periods)] - length); h.damping(h.now).Wait <= length {
			h.move(false)
			moves++
		}
		h.stall(length)
	}
	return h, moves
}

func TestE20StallsThatRecurMoveTheVIPTwice(t *testing.T) {
	const ms, s = time.Millisecond, time.Second
	periods := [][]time.Duration{{59 * s, 61 * s}, {61 * s, 59 * s}, {65 * s, 320 * s, 140 * s}, {320 * s, 65 * s}}
	for period := 5 * s; period <= 330*s; period += 5 * s {
		periods = append(periods, []time.Duration{period})
	}
	for _, period := range periods {
		for _, lengths := range [][]time.Duration{{100 * ms}, {150 * ms, 400 * ms, 250 * ms}, {700 * ms}, {2500 * ms}} {
			h, moves := recurring(period, lengths)
			if wait := h.damping(h.now).Wait; moves != 2 || wait > 4*slices.Max(lengths) {
				t.Errorf("stalls of %v every %v: got %d moves and a wait of %v", lengths, period, moves, wait)
			}
			if h.wait(6 * time.Minute); h.damping(h.now) != (Damping{}) {
				t.Errorf("stalls of %v every %v: got %+v six minutes after the last", lengths, period, h.damping(h.now))
			}
		}
	}
}

func TestE20ALongStallAmongShortOnesCountsForAMinute(t *testing.T) {
	const short, long = 150 * time.Millisecond, 2500 * time.Millisecond
	for _, after := range []time.Duration{time.Second, 40 * time.Second, 3 * time.Minute} {
		h, _ := recurring([]time.Duration{4 * time.Minute}, []time.Duration{short})
		h.wait(after)
		h.moveInStall(long)
		h.stalled(h.now, long) // a stall is often noticed in several ways
		during := h.damping(h.now).Wait
		h.wait(time.Minute)
		if later := h.damping(h.now).Wait; during != 3*time.Second || later != 4*short {
			t.Errorf("%v after a short stall: got a wait of %v, and of %v a minute later", after, during, later)
		}
	}
}

func TestE4AnAnswerCountsHoweverManyQueriesHaveFollowed(t *testing.T) {
	for age, counts := range map[time.Duration]bool{MaxAnswerAge: true, MaxAnswerAge + 1: false} {
		m := newActive(t, testConfig())
		m.sendQuery(nil, Query{Via: AllPaths})
		nonce := m.queries.sent[len(m.queries.sent)-1].nonce
		for range 1000 {
			m.sendQuery(nil, Query{Via: AllPaths})
		}
		m.Step(m.now.Add(age), Answered{Heard: from("z", 9, backupAdvert()), Nonce: nonce, Path: PathWire})
		if got := m.peers.find("z") != nil; got != counts {
			t.Errorf("an answer after %v counts: %v, want %v", age, got, counts)
		}
	}
}
