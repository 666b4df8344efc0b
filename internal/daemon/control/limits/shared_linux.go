package limits

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

const (
	// Prefix is followed by a Request in JSON.
	Prefix = "limits v1 "
	// countsPerRequest is how many counts fit into a request.
	countsPerRequest = 1300
	// countsHeartbeat is how often a balancer is asked while there is no news, to find out whether it has been restarted.
	countsHeartbeat = time.Second
	// openFor is how long the connections at another balancer count without news.
	openFor = 2 * time.Second
)

// Request passes counts to another balancer.
type Request struct {
	Run     uint64           `json:"run"`    // of the sender's control process
	Number  uint64           `json:"number"` // grows with each request, since a request may arrive twice
	Spent   ipc.SourceCounts `json:"spent,omitempty"`
	Buckets ipc.SourceCounts `json:"buckets,omitempty"`
	Open    ipc.SourceCounts `json:"open,omitempty"` // the whole list, if HasOpen
	HasOpen bool             `json:"has_open,omitempty"`
}

// Response is the response to a Request.
type Response struct {
	Run uint64 `json:"run"`
}

// Shared connects the ledger with proxies and peers. It is safe for concurrent use.
type Shared struct {
	log   *slog.Logger
	send  func(ctx context.Context, node string, request []byte) ([]byte, error)
	began time.Time
	run   uint64

	mu      sync.Mutex // protects what follows
	ledger  ledger
	proxies map[*ipc.Conn]bool      // those that share counts; true: it was told that others carry beside it
	to      map[string]*countsQueue // by balancer
	from    map[string]*countsHeard // likewise
	number  uint64
}

// countsQueue is what another balancer has not been sent yet.
type countsQueue struct {
	sending bool // a goroutine works on it
	sentAt  time.Time
	run     uint64 // of the process there that has had all buckets; 0: there is none
	spent   ipc.SourceCounts
	open    ipc.SourceCounts
	hasOpen bool
	wasOpen bool // the last list was not empty
}

// countsHeard is what another balancer has last sent.
type countsHeard struct {
	run, number uint64
	open        ipc.SourceCounts
	openAt      time.Time
}

// New returns an empty Shared, which sends its requests to other balancers with send.
func New(log *slog.Logger, send func(ctx context.Context, node string, request []byte) ([]byte, error)) *Shared {
	return &Shared{
		log: log, send: send, began: time.Now(), run: rand.Uint64() | 1,
		proxies: map[*ipc.Conn]bool{}, to: map[string]*countsQueue{}, from: map[string]*countsHeard{},
	}
}

// AddProxy sends a new proxy all buckets.
func (s *Shared) AddProxy(conn *ipc.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, known := s.proxies[conn]; !known && conn.Send(&ipc.Counts{Buckets: s.ledger.buckets(time.Since(s.began)), HasOpen: true}) == nil {
		s.proxies[conn] = false
	}
}

// RemoveProxy forgets a proxy that has ended.
func (s *Shared) RemoveProxy(conn *ipc.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.proxies, conn)
}

// record adds to the ledger, and tells the proxies but the one that has reported. The caller holds s.mu.
func (s *Shared) record(spent, buckets ipc.SourceCounts, reporter *ipc.Conn) {
	now := time.Since(s.began)
	for _, lowered := range []ipc.SourceCounts{s.ledger.merge(buckets, now), s.ledger.spend(spent, now)} {
		for conn := range s.proxies {
			if conn != reporter && len(lowered) > 0 && conn.Stuck() < countsDelay { // these must not take the room of lists of backends
				conn.Send(&ipc.Counts{Buckets: lowered})
			}
		}
	}
}

// HandleProxy handles a proxy's report. One with limits sends one at least every second, which drives all sending.
// newest says that no other proxy has replaced this one.
func (s *Shared) HandleProxy(conn *ipc.Conn, m *ipc.Counts, newest bool, peers Peers) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.record(m.Spent, m.Buckets, conn)
	answer := &ipc.Counts{HasOpen: true, Together: len(peers.beside) > 0}
	if m.WantsAll {
		answer.Buckets = s.ledger.buckets(time.Since(s.began))
	}
	for _, node := range peers.beside {
		if h := s.from[node]; h != nil && time.Since(h.openAt) < openFor {
			answer.Open = append(answer.Open, h.open...)
		}
	}
	if m.WantsAll || answer.Together || s.proxies[conn] {
		s.proxies[conn] = answer.Together
		conn.Send(answer)
	}
	for node := range s.to {
		if !slices.Contains(peers.all, node) {
			delete(s.to, node)
		}
	}
	for _, node := range peers.all {
		q := s.to[node]
		if q == nil {
			q = new(countsQueue)
			s.to[node] = q
		}
		q.add(m, newest)
		news := q.run != 0 && (len(q.spent) > 0 || q.hasOpen)
		if !q.sending && (news || time.Since(q.sentAt) >= countsHeartbeat*3/4 && (len(s.ledger.full) > 0 || q.hasOpen)) {
			q.sending = true
			go s.sendCounts(node, q)
		}
	}
}

// add queues a proxy's report. Only the connections of the newest proxy count, since older ones drain.
func (q *countsQueue) add(m *ipc.Counts, newest bool) {
	if len(m.Buckets) > 0 || len(q.spent)+len(m.Spent) > 2*ipc.MaxCounts {
		q.run = 0
	}
	if q.spent = append(q.spent, m.Spent...); q.run == 0 {
		q.spent = nil
	}
	if newest && (len(m.Open) > 0 || q.wasOpen) {
		q.open, q.hasOpen, q.wasOpen = m.Open, true, len(m.Open) > 0
	}
}

// sendCounts sends a balancer what is queued for it, and all buckets if it needs them. Each request is limited in time,
// and fails at once when the cluster is closed.
func (s *Shared) sendCounts(node string, q *countsQueue) {
	s.mu.Lock()
	requests, had := []Request{{}}, q.run
	if q.hasOpen {
		open := slices.SortedFunc(slices.Values(q.open), func(a, b ipc.SourceCount) int { return int(b.Value - a.Value) })
		requests[0] = Request{Open: open[:min(len(open), countsPerRequest)], HasOpen: true}
	}
	for spent := range slices.Chunk(q.spent, countsPerRequest) {
		if last := &requests[len(requests)-1]; last.Spent == nil && len(last.Open)+len(spent) <= countsPerRequest {
			last.Spent = spent
		} else {
			requests = append(requests, Request{Spent: spent})
		}
	}
	q.spent, q.open, q.hasOpen, q.sentAt = nil, nil, false, time.Now()
	s.mu.Unlock()

	run, err := s.sendAll(node, requests)
	if err == nil && run != had {
		s.mu.Lock()
		buckets, at := s.ledger.buckets(time.Since(s.began)), time.Now()
		q.spent, q.run = nil, run // the buckets contain what was queued
		s.mu.Unlock()
		for part := range slices.Chunk(buckets, countsPerRequest) {
			for i := range part {
				part[i].Value -= int64(time.Since(at))
			}
			if _, err = s.sendAll(node, []Request{{Buckets: part}}); err != nil {
				break
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.log.Debug("counts of limits by source not sent", "balancer", node, "err", err)
		q.run, q.spent = 0, nil
	}
	if q.sending = len(q.spent) > 0; q.sending {
		go s.sendCounts(node, q)
	}
}

// sendAll sends requests in order, and returns the run that has answered the last one.
func (s *Shared) sendAll(node string, requests []Request) (run uint64, err error) {
	for _, r := range requests {
		s.mu.Lock()
		s.number++
		r.Run, r.Number = s.run, s.number
		s.mu.Unlock()
		b, err := json.Marshal(r)
		if err == nil {
			ctx, cancel := context.WithTimeout(context.Background(), countsDelay)
			b, err = s.send(ctx, node, append([]byte(Prefix), b...))
			cancel()
		}
		var answer Response
		if err == nil {
			err = json.Unmarshal(b, &answer)
		}
		if err != nil {
			return 0, err
		}
		run = answer.Run
	}
	return run, nil
}

// HandlePeer serves the body of a Request. The caller must have checked its signature.
func (s *Shared) HandlePeer(from membership.Member, body []byte) ([]byte, error) {
	var r Request
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("counts of limits: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.from[from.Name]
	if h == nil || h.run != r.Run {
		if len(s.from) >= 2*maxPeers {
			clear(s.from)
		}
		h = &countsHeard{run: r.Run}
		s.from[from.Name] = h
	}
	if r.Number > h.number {
		h.number = r.Number
		s.record(r.Spent, r.Buckets, nil)
		if r.HasOpen {
			h.open, h.openAt = r.Open, time.Now()
		}
	}
	return json.Marshal(Response{Run: s.run})
}
