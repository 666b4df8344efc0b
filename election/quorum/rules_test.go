package quorum

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

var start = time.Unix(1_000_000, 0)

const lease = time.Second

// booth is one voter that is ready, and its time.
type booth struct {
	t     *testing.T
	voter *Voter
	now   time.Time
	sent  time.Duration
}

func newBooth(t *testing.T) *booth {
	return &booth{t: t, voter: NewVoter("w", 1000, start), now: start.Add(MaxLease)}
}

// request returns the next request of a boot, with the current ticket.
func (b *booth) request(node string, boot uint64, wish Wish) Request {
	b.sent++
	r := Request{Voter: "w", Group: "vip", Node: node, Boot: 999, Sent: b.sent, Wish: wish, Lease: lease}
	v, _ := b.voter.Answer(b.now, r)
	r.Boot, r.Ticket = boot, v.Ticket
	return r
}

// backs passes a request in, and checks to whom the vote is promised then.
func (b *booth) backs(r Request, want string) Vote {
	b.t.Helper()
	v, _ := b.voter.Answer(b.now, r)
	if got := b.voter.holder(b.now, "vip"); got != want {
		b.t.Fatalf("after %+v the voter backs %q, want %q", r, got, want)
	}
	return v
}

func TestQ1APromiseHoldsForTheLeaseTime(t *testing.T) {
	b := newBooth(t)
	b.backs(b.request("a", 1, Ask), "a")
	b.now = b.now.Add(lease - 1)
	b.backs(b.request("b", 2, Return), "a")
	b.backs(b.request("a", 1, Lapse), "a")
	for _, r := range []Request{b.request("b", 2, Ask), b.request("a", 3, Ask)} {
		if v := b.backs(r, "a"); v.Answer != Withheld || v.Holder != "a" {
			t.Errorf("%+v gets %+v", r, v)
		}
	}
	b.now = b.now.Add(1)
	b.backs(b.request("b", 2, Ask), "b")
	b.backs(b.request("b", 2, Return), "")
}

func TestQ2AVoterPromisesNothingAfterItsStart(t *testing.T) {
	b := newBooth(t)
	b.now = start.Add(MaxLease - 1)
	b.backs(b.request("a", 1, Ask), "")
}

func TestQ5ARecordedRequestDoesNothing(t *testing.T) {
	b := newBooth(t)
	ask, back := b.request("a", 1, Ask), b.request("a", 1, Return)
	b.backs(ask, "a")
	b.backs(back, "")
	b.backs(ask, "")
	b.backs(b.request("a", 1, Ask), "a")
	b.backs(back, "a")

	b.now = b.now.Add(lease)
	b.backs(b.request("a", 2, Return), "") // the node has restarted
	b.backs(ask, "")

	b.voter = NewVoter("w", 2000, start) // and so has the voter
	b.backs(ask, "")
}

func TestAVoterAnswersToItsNameOrHasNone(t *testing.T) {
	r := newBooth(t).request("a", 1, Ask)
	for name, want := range map[string]bool{"w": true, "": true, "x": false} {
		if _, ok := NewVoter(name, 1, start).Answer(start, r); ok != want {
			t.Errorf("voter %q answers a request to w: %v", name, ok)
		}
	}
}

func TestAVoterRemembersABoundedNumberOfCandidates(t *testing.T) {
	b := newBooth(t)
	for i := range maxSessions + 1 {
		if _, ok := b.voter.Answer(b.now, b.request(fmt.Sprint(i), 1, Return)); ok != (i < maxSessions) {
			t.Fatalf("candidate %d is answered: %v", i, ok)
		}
	}
	b.backs(b.request("0", 1, Ask), "0")
}

// asking returns a candidate b that has heard its voters, and the requests with which it asks them at now.
func asking(now time.Time, voters ...string) (*Candidate, []Request) {
	c := NewCandidate(Config{Group: "vip", Node: "b", Boot: 1, Voters: voters, Lease: lease}, start)
	for _, r := range c.Requests(now.Add(-time.Millisecond), Return) {
		c.Count(Vote{Round: r.Round, Answer: Withheld})
	}
	return c, c.Requests(now, Ask)
}

func TestQ3OnlyAVoteForThisRequestCounts(t *testing.T) {
	now := start.Add(time.Minute)
	for name, change := range map[string]func(*Vote){
		"":                     func(*Vote) {},
		"withheld":             func(v *Vote) { v.Answer = Withheld },
		"of the same voter":    func(v *Vote) { v.Voter = "a" },
		"of no listed voter":   func(v *Vote) { v.Voter = "x" },
		"of another group":     func(v *Vote) { v.Group = "x" },
		"for another node":     func(v *Vote) { v.Node = "x" },
		"for another boot":     func(v *Vote) { v.Boot++ },
		"for a future request": func(v *Vote) { v.Sent++ },
	} {
		c, requests := asking(now, "a", "b", "w")
		c.Count(Vote{Round: requests[0].Round, Answer: Granted})
		second := Vote{Round: requests[2].Round, Answer: Granted}
		change(&second)
		c.Count(second)
		var want time.Time
		if name == "" {
			want = now.Add(900 * time.Millisecond)
		}
		if got := c.Until(); !got.Equal(want) {
			t.Errorf("with a second vote %s, the lease ends at %v, want %v", name, got, want)
		}
	}
}

func TestQ6OnlyTheLaterNameGivesWay(t *testing.T) {
	now := start.Add(time.Minute)
	for holder, want := range map[string]Wish{"a": Return, "c": Ask} {
		c, requests := asking(now, "b", holder)
		c.Count(Vote{Round: requests[0].Round, Answer: Granted, Holder: "b"})
		c.Count(Vote{Round: requests[1].Round, Answer: Withheld, Holder: holder})
		if got := c.Requests(c.Deadline(), Ask)[0].Wish; got != want {
			t.Errorf("in a tie with %s the wish is %d, want %d", holder, got, want)
		}
	}
}

func TestCheckNamesTheFault(t *testing.T) {
	most := strings.Split("abcdefghijklmno", "")
	longest := strings.Repeat("x", maxNameLen)
	for _, tc := range []struct {
		cfg  Config
		want string
	}{
		{Config{Voters: most, Lease: MinLease}, "<nil>"},
		{Config{Voters: []string{longest}, Lease: MaxLease}, "<nil>"},
		{Config{Lease: lease}, "0 voters"},
		{Config{Voters: append([]string{"z"}, most...), Lease: lease}, "16 voters"},
		{Config{Voters: []string{longest + "x"}, Lease: lease}, "want a name"},
		{Config{Voters: []string{"a", "b", "a"}, Lease: lease}, "twice"},
		{Config{Voters: most, Lease: MinLease - 1}, "want 100ms to 2s"},
		{Config{Voters: most, Lease: MaxLease + 1}, "want 100ms to 2s"},
	} {
		if got := fmt.Sprint(tc.cfg.Check()); !strings.Contains(got, tc.want) {
			t.Errorf("%+v: %s, want %s", tc.cfg, got, tc.want)
		}
	}
}
