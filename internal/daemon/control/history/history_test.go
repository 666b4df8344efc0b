package history

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

var noon = time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)

// reporting returns the view of a balancer whose frontends have served these requests, and had this rate lately.
func reporting(node string, age time.Duration, requests, rate float64, frontends int) status.NodeView {
	s := &status.Status{Node: node}
	for i := range frontends {
		live := &status.Live{Window: 5 * time.Second, Requests: rate, P50: time.Millisecond}
		s.Frontends = append(s.Frontends, status.Frontend{Name: fmt.Sprint("f", i), Requests: uint64(requests), Live: live})
	}
	return status.NodeView{Node: node, Age: age, Status: s}
}

func (h *History) at(since time.Duration, nodes ...status.NodeView) {
	h.Add(status.Cluster{At: noon.Add(since), Nodes: append(nodes, status.NodeView{Node: "silent"})})
}

func linesOf(t *testing.T, h *History) []Line {
	t.Helper()
	var out []Line
	if err := json.Unmarshal(h.JSON(), &out); err != nil {
		t.Fatal(err)
	}
	return out
}

func TestTheHistoryIsOfFiveMinutesAnHourAndADay(t *testing.T) {
	var h History
	for i := 0; i < 26*3600; i += 5 {
		h.at(time.Duration(i)*time.Second, reporting("lb1", 0, float64(50*i), 50, 1))
	}
	l := linesOf(t, &h)[0]
	for i, s := range []series{l.series, l.Hour, l.Day} {
		n, want := len(s.At), int(resolutions[i].span/resolutions[i].step)
		if n < want-1 || n > want+1 || len(s.Requests) != n || len(s.Errors) != n || len(s.P99) != n || s.P50[0] != int64(time.Millisecond) {
			t.Errorf("over %v: %d steps, want %d: %+v", resolutions[i].span, n, want, s)
		}
		if low, high := slices.Min(s.Requests), slices.Max(s.Requests); math.Abs(low-50) > 0.01 || math.Abs(high-50) > 0.01 || len(s.Incomplete) > 0 {
			t.Errorf("over %v: from %v to %v requests a second, incomplete at %v", resolutions[i].span, low, high, s.Incomplete)
		}
	}
}

// lb1 serves 50 requests a second until it dies or hands over, and lb2 serves them from then on. lb2 keeps the history.
func TestASteadyRateStaysSteadyWhenTheVIPMoves(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		moved, phase, dies := 60+10*random.Float64(), random.Float64(), seed%2 == 0
		view := func(node string, now, measured float64, count func(float64) float64) status.NodeView {
			age := time.Duration((now - measured) * float64(time.Second))
			return reporting(node, age, count(measured), (count(measured)-count(measured-5))/5, 1)
		}
		var h History
		fetched := 0.0
		for now := 10.0; now < 120; now++ {
			if (int(now)%5 == 0 || now > moved && now < moved+10) && !(dies && now > moved) {
				fetched = now - phase
			}
			h.at(time.Duration(now)*time.Second,
				view("lb1", now, fetched, func(t float64) float64 { return 50 * min(t, moved) }),
				view("lb2", now, now-0.5, func(t float64) float64 { return 50 * max(t-moved, 0) }))
		}
		sum, incomplete := map[int64]float64{}, []int64{}
		for _, l := range linesOf(t, &h) {
			for i, at := range l.At {
				sum[at] += l.Requests[i]
			}
			incomplete = append(incomplete, l.Incomplete...)
		}
		if dies != (len(incomplete) > 0) || len(incomplete) > 2 {
			t.Errorf("seed %d: lb1 dies: %v; incomplete at %v", seed, dies, incomplete)
		}
		for at := noon.Unix() + 20; at < noon.Unix()+110; at += 5 {
			if sum[at] > 55 || sum[at] < 45 && !slices.Contains(incomplete, at) {
				t.Errorf("seed %d: %.0f requests a second at %d s; the VIP moved at %.1f s", seed, sum[at], at-noon.Unix(), moved)
			}
		}
	}
}

func TestCountersThatBeginAgainMakeAGapAndNoSpike(t *testing.T) {
	var h History
	for i := range 60 {
		h.at(time.Duration(i)*time.Second, reporting("lb1", 0, float64(1000*(1-i/32)+50*(i%32)), 50, 1))
	}
	if l := linesOf(t, &h)[0]; slices.Max(l.Requests) > 50.01 || !slices.Equal(l.Incomplete, []int64{noon.Unix() + 30}) {
		t.Errorf("%+v", l.series)
	}
}

func TestTheHistoryGoesOnWhenTheClockIsSetBack(t *testing.T) {
	var h History
	h.at(time.Hour, reporting("lb1", 0, 0, 2, 1))
	for i := range 20 {
		h.at(time.Duration(i)*time.Second, reporting("lb1", 0, float64(2*i), 2, 1))
	}
	if l := linesOf(t, &h); len(l) != 1 || !slices.Contains(l[0].At, noon.Unix()+10) {
		t.Errorf("%+v", l)
	}
}

func TestADeadNodesHistoryIsForgottenAfterADay(t *testing.T) {
	var h History
	for _, since := range []time.Duration{0, time.Hour, 25 * time.Hour} {
		h.at(since, reporting("lb1", since, 5, 1, 1))
		if n := len(linesOf(t, &h)); (n == 1) != (since < 24*time.Hour) {
			t.Errorf("after %v there are %d lines", since, n)
		}
	}
}

// With these frontends, two balancers have more lines than are kept.
func TestTheHistoryIsBoundedAndGoesToTheActive(t *testing.T) {
	const frontends = maxHistory*2/3 - 1
	var h History
	nodes := func() (n [2]int) {
		for _, l := range linesOf(t, &h) {
			n[map[string]int{"lb1": 0, "lb2": 1}[l.Node]]++
		}
		return n
	}
	h.at(0, reporting("lb1", 0, 0, 0, frontends), reporting("lb2", 0, 35, 7, frontends))
	if got := nodes(); got != [2]int{0, frontends} {
		t.Errorf("while lb2 is active there are %v lines of lb1 and lb2", got)
	}
	for i := range 600 {
		h.at(time.Duration(i+1)*time.Second, reporting("lb1", 0, float64(7*i), 7, frontends), reporting("lb2", 0, 35, 0, frontends))
	}
	if got := nodes(); got != [2]int{frontends, maxHistory - frontends} {
		t.Errorf("long after lb1 has taken over there are %v lines of lb1 and lb2", got)
	}
}
