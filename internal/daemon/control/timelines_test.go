package control

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/membership"
)

// timelinePeer is a balancer with a timeline, which takes some time to answer.
type timelinePeer struct {
	log   *timeline.Log
	takes time.Duration
	says  string // its name
	asked int
}

func (p *timelinePeer) Ask(ctx context.Context, name string, question []byte) ([]byte, error) {
	p.asked++
	of, ok := strings.CutPrefix(string(question), timelinePrefix)
	if !ok {
		return nil, errors.New("something else was asked")
	}
	select {
	case <-time.After(p.takes):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	b, err := serveTimeline(p.log.Query, p.says, []byte(of), membership.MaxQuestion)
	select {
	case <-time.After(p.takes):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	return b, err
}

func newTimelinePeer(t *testing.T, entries int) *timelinePeer {
	t.Helper()
	log, err := timeline.Open()
	if err != nil {
		t.Fatal(err)
	}
	for i := range entries {
		kind := timeline.KindBackend
		if i%100 == 0 {
			kind = timeline.KindState
		}
		// does not compress well
		e := status.Entry{Time: time.Unix(int64(i), 0), Node: "forged", Kind: kind, Group: "web", Subject: fmt.Sprintf("%x", i*i*2654435761), Detail: strings.Repeat(fmt.Sprintf("%x", i*48271*i), 4)}
		log.Append(e)
	}
	return &timelinePeer{log: log, says: "lb2"}
}

// This test uses fake time, since compression takes long on a busy machine.
func TestTheWholeTimelineOfAnotherBalancerIsFetched(t *testing.T) {
	synctest.Test(t, wholeTimeline)
}

func wholeTimeline(t *testing.T) {
	p := newTimelinePeer(t, 4000)
	got, err := queryTimeline(t.Context(), p, "lb2", timelineRequest{})
	if err != nil || got.cut || len(got.Entries) != 4000 {
		t.Fatalf("%d entries, cut %v, %v; want all 4000", len(got.Entries), got.cut, err)
	}
	first := got.Entries[0].Seq
	for i, e := range got.Entries {
		if e.Seq != first+uint64(i) || e.Node != "lb2" {
			t.Fatalf("entry %d is %d of %s", i, e.Seq, e.Node)
		}
	}
	if p.asked < 2 || p.asked > maxPages {
		t.Errorf("it took %d answers", p.asked)
	}
	for _, c := range []struct {
		q    timelineRequest
		want int
	}{
		{timelineRequest{Kinds: []string{timeline.KindState}}, 40},
		{timelineRequest{After: first + 3989}, 10},
		{timelineRequest{Limit: 3}, 3},
		{timelineRequest{Since: time.Unix(3900, 0), Until: time.Unix(3905, 0)}, 5},
		{timelineRequest{Group: "other"}, 0},
	} {
		got, err := queryTimeline(t.Context(), p, "lb2", c.q)
		if err != nil || len(got.Entries) != c.want {
			t.Errorf("%+v: %d entries, %v; want %d", c.q, len(got.Entries), err, c.want)
		}
	}
}

func TestTheClockOfAPeerIsKnownToHalfOfTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTimelinePeer(t, 1)
		p.takes = 3 * time.Millisecond
		got, err := queryTimeline(t.Context(), p, "lb2", timelineRequest{})
		if err != nil || got.clock.offset != 0 || got.clock.exact != 3*time.Millisecond {
			t.Errorf("%+v, %v; want no offset, exact to 3ms", got.clock, err)
		}
	})
	now := time.Unix(1000, 0)
	ahead := readClock(now, now.Add(time.Second), now.Add(10*time.Millisecond))
	if ahead.offset != 995*time.Millisecond || ahead.exact != 5*time.Millisecond {
		t.Errorf("%+v", ahead)
	}
	slow := clock{exact: time.Second, read: now.Add(time.Minute / 2)}
	if got := ahead.better(slow); got != ahead {
		t.Errorf("a less exact reading took the place of a fresh one: %+v", got)
	}
	if slow.read = now.Add(2 * clockAge); ahead.better(slow) != slow {
		t.Error("an old reading stays for ever")
	}
	if got := (clock{}).better(slow); got != slow {
		t.Errorf("the first reading is not taken: %+v", got)
	}
}

func TestAPeerThatRespondsLateIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTimelinePeer(t, 1)
		p.takes = time.Minute
		began := time.Now()
		_, err := queryTimeline(t.Context(), p, "lb2", timelineRequest{})
		if err == nil || !strings.Contains(err.Error(), "no answer within 2s") || time.Since(began) != timelineTimeout {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
	p := newTimelinePeer(t, 1)
	p.says = "lb3"
	if _, err := queryTimeline(t.Context(), p, "lb2", timelineRequest{}); err == nil || !strings.Contains(err.Error(), `"lb3"`) {
		t.Errorf("another's timeline passes as lb2's: %v", err)
	}
}

func TestTheLastReportOfTheDeadIsKept(t *testing.T) {
	v := status.NodeView{Node: "lb2", ClockOffset: time.Second, ClockExact: time.Millisecond}
	for i := range maxNewest {
		v.Newest = append(v.Newest, status.Entry{Seq: uint64(i + 10), Node: "lb2", Kind: "state", Time: time.Unix(int64(i), 0)})
	}
	got := lastReported(v, timelineRequest{After: 50})
	about := got.origin("lb2")
	if len(got.Entries) != 9 || !about.Cut || about.Entries != 9 || about.ClockOffset != time.Second || got.Shift() != -time.Second {
		t.Errorf("%d entries, %+v, shifted by %v", len(got.Entries), about, got.Shift())
	}
}

func FuzzTimelineRequest(f *testing.F) {
	log, err := timeline.Open()
	if err != nil {
		f.Fatal(err)
	}
	log.Append(status.Entry{Kind: "state"})
	f.Add([]byte(`{"kinds":["state"],"limit":1,"before":3}`))
	f.Add([]byte(`{"limit":-1}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, question []byte) {
		b, err := serveTimeline(log.Query, "lb1", question, membership.MaxQuestion)
		if err != nil {
			return
		}
		var a timelineResponse
		if err := decompressJSON(b, &a); err != nil || a.Node != "lb1" || len(a.Entries) > 1 {
			t.Fatalf("answered %+v, %v", a, err)
		}
	})
}
