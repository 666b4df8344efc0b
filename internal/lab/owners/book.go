package owners

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"
)

// Bounds of a Book; older entries are forgotten.
const (
	probesMax  = 1 << 15 // 2.7 minutes at one per 5 ms
	changesMax = 1 << 10 // per host
	answersMax = 8       // per request
)

// Window is a stretch of time, From included, To excluded, on the clock of the
// book's times.
type Window struct{ From, To time.Duration }

// A Report says what the observations in a window proved.
type Report struct {
	Max     int           // greatest number of owners at once; 0: none answered
	Hosts   []string      // all hosts that owned it at some time, sorted
	Two     time.Duration // how long several hosts owned it together
	None    time.Duration // longest stretch without any answered request
	Probes  int           // requests sent
	Doubled int           // requests answered by two or more owners
}

// History records which hosts answered and which had the address. Its times are
// monotonic, on one clock of the caller's. It may be used from any goroutine.
type History struct {
	known map[string]bool // hosts whose kernel is asked

	mu      sync.Mutex // protects what follows
	probes  []probe    // oldest first
	first   int        // number of probes[0]
	address map[string][]change
}

type probe struct {
	sent    time.Duration
	answers []answer
}

type answer struct {
	host string
	at   time.Duration
}

type change struct {
	at  time.Duration
	has bool
}

// NewHistory returns a book about these hosts, none of which has the address yet.
func NewHistory(hosts ...string) *History {
	b := &History{known: map[string]bool{}, address: map[string][]change{}}
	for _, h := range hosts {
		b.known[h] = true
	}
	return b
}

// Sent notes a request that leaves at that time, and returns its number.
func (b *History) Sent(at time.Duration) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.probes) >= probesMax {
		drop := probesMax / 8
		b.probes = append(b.probes[:0], b.probes[drop:]...)
		b.first += drop
	}
	b.probes = append(b.probes, probe{sent: at})
	return b.first + len(b.probes) - 1
}

// Answer notes that a host answered the request of that number. A second answer
// of the same host to the same request is ignored.
func (b *History) Answer(number int, host string, at time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := number - b.first
	if i < 0 || i >= len(b.probes) {
		return
	}
	p := &b.probes[i]
	again := slices.ContainsFunc(p.answers, func(a answer) bool { return a.host == host })
	if again || len(p.answers) >= answersMax {
		return
	}
	p.answers = append(p.answers, answer{host, at})
}

// Address notes that a host has the address from then on, or no longer.
func (b *History) Address(host string, has bool, at time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	list := b.address[host]
	if n := len(list); n > 0 && list[n-1].has == has {
		return
	}
	if len(list) >= changesMax {
		list = append(list[:0], list[changesMax/8:]...)
	}
	b.address[host] = append(list, change{at, has})
}

// Has reports whether a host has the address now, as far as its kernel has
// reported.
func (b *History) Has(host string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	list := b.address[host]
	return len(list) > 0 && list[len(list)-1].has
}

// Report sums up a window.
func (b *History) Report(w Window) Report {
	b.mu.Lock()
	defer b.mu.Unlock()
	probes := b.within(w)
	r := Report{Probes: len(probes)}
	seen := map[string]bool{}
	last := w.From
	for _, p := range probes {
		n := 0
		for _, a := range p.answers {
			if b.owning(p, a) {
				n++
				seen[a.host] = true
			}
		}
		if n == 0 {
			continue
		}
		if n > 1 {
			r.Doubled++
		}
		r.None = max(r.None, p.sent-last)
		last = p.sent
	}
	r.None = max(r.None, w.To-last)
	for h := range seen {
		r.Hosts = append(r.Hosts, h)
	}
	slices.Sort(r.Hosts)
	r.Max, r.Two = overlap(b.runs(probes))
	if r.Max == 0 && len(seen) > 0 {
		r.Max = 1 // a host owned it, but never answered two requests in a row
	}
	return r
}

// Sole returns the one host that answered at least half of the window's
// requests, if no other owner answered any of them.
func (b *History) Sole(w Window) (host string, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	probes := b.within(w)
	count := map[string]int{}
	for _, p := range probes {
		for _, a := range p.answers {
			if b.owning(p, a) {
				count[a.host]++
			}
		}
	}
	if len(count) != 1 {
		return "", false
	}
	for h, n := range count {
		host, ok = h, 2*n >= len(probes)
	}
	return host, ok
}

// ownerProbes is how many of the latest requests [History.Owner] judges. They are counted and not timed, since a busy
// machine sends them less often.
const ownerProbes = 20

// Owner returns the host that is the [History.Sole] owner in the latest requests, or "" if there is none. It waits until
// that host has also answered a request that was sent at now or later, so a name is never out of date. It returns "" when
// ctx ends.
func (b *History) Owner(ctx context.Context, now time.Duration) string {
	for {
		w := b.latest(ownerProbes)
		host, ok := b.Sole(w)
		if !ok {
			return ""
		}
		if still, _ := b.Owned(host, Window{now, w.To}); still {
			return host
		}
		select {
		case <-ctx.Done():
			return ""
		case <-time.After(time.Millisecond):
		}
	}
}

// latest returns the window of the last n requests.
func (b *History) latest(n int) Window {
	b.mu.Lock()
	defer b.mu.Unlock()
	last := b.probes[max(0, len(b.probes)-n):]
	if len(last) == 0 {
		return Window{}
	}
	return Window{last[0].sent, last[len(last)-1].sent + 1}
}

// Owned reports whether a host answered any request sent in w while it owned the address. asked tells
// whether there was such a request.
func (b *History) Owned(host string, w Window) (owner, asked bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	probes := b.within(w)
	for _, p := range probes {
		for _, a := range p.answers {
			owner = owner || a.host == host && b.owning(p, a)
		}
	}
	return owner, len(probes) > 0
}

// within returns the requests sent in w.
func (b *History) within(w Window) []probe {
	at := func(t time.Duration) int {
		i, _ := slices.BinarySearchFunc(b.probes, t, func(p probe, t time.Duration) int { return int(p.sent - t) })
		return i
	}
	return b.probes[at(w.From):max(at(w.From), at(w.To))]
}

// owning reports whether the answer's host had the address at some time between the
// request and the answer.
func (b *History) owning(p probe, a answer) bool {
	if !b.known[a.host] {
		return true
	}
	has := false
	for _, c := range b.address[a.host] {
		if c.at > a.at {
			break
		}
		if has && c.at > p.sent {
			return true
		}
		has = c.has
	}
	return has
}

// run is a series of successive requests answered by one host. It proves
// ownership from its first answer to its last request; a run of one answer
// proves no stretch at all (from > to).
type run struct {
	from time.Duration // arrival of the first answer
	to   time.Duration // departure of the last request
}

// runs finds every run in successive requests.
func (b *History) runs(probes []probe) []run {
	var done []run
	open := map[string]*run{}
	for _, p := range probes {
		now := map[string]*run{}
		for _, a := range p.answers {
			if !b.owning(p, a) {
				continue
			}
			r := open[a.host]
			if r == nil {
				r = &run{from: a.at}
			}
			r.to = p.sent
			now[a.host] = r
		}
		for h, r := range open {
			if now[h] == nil {
				done = append(done, *r)
			}
		}
		open = now
	}
	for _, r := range open {
		done = append(done, *r)
	}
	return done
}

// overlap returns how many runs share an instant at most, and for how long several
// runs overlap.
func overlap(runs []run) (most int, two time.Duration) {
	type edge struct {
		at   time.Duration
		step int
	}
	var edges []edge
	for _, r := range runs {
		if r.from < r.to {
			edges = append(edges, edge{r.from, +1}, edge{r.to, -1})
		}
	}
	// At one instant, ends come before beginnings: runs that only touch do not
	// overlap.
	slices.SortFunc(edges, func(a, b edge) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.step, b.step))
	})
	level := 0
	var last time.Duration
	for _, e := range edges {
		if level > 1 {
			two += e.at - last
		}
		level += e.step
		last = e.at
		most = max(most, level)
	}
	return most, two
}
