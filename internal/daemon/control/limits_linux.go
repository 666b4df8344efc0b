package control

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// Limits by source hold for all proxies of all balancers. Each proxy reports what it has allowed. Control adds that to
// its ledger, lowers the buckets of its other proxies, and passes the report on to the other balancers, which do the same.
// A proxy or balancer that is new, or has missed something, gets all buckets. Everything is sent as a signed question;
// nothing is taken from an answer but the number of the run.

const (
	countsPrefix = "limits v1 " // followed by a countsRequest in JSON; the answer is a countsResponse
	// countsPerRequest is how many counts fit into a question.
	countsPerRequest = 1300
	// countsHeartbeat is how often a balancer is asked while there is no news, to find out whether it has been restarted.
	countsHeartbeat = time.Second
	// openFor is how long the connections at another balancer count without news.
	openFor = 2 * time.Second
)

type countsRequest struct {
	Run     uint64           `json:"run"`    // of the sender's control process
	Number  uint64           `json:"number"` // grows with each request, since a question may arrive twice
	Spent   ipc.SourceCounts `json:"spent,omitempty"`
	Buckets ipc.SourceCounts `json:"buckets,omitempty"`
	Open    ipc.SourceCounts `json:"open,omitempty"` // the whole list, if HasOpen
	HasOpen bool             `json:"has_open,omitempty"`
}

type countsResponse struct {
	Run uint64 `json:"run"`
}

// sharedLimits connects the ledger with proxies and peers. It is safe for concurrent use.
type sharedLimits struct {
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

func newSharedLimits() *sharedLimits {
	return &sharedLimits{
		began: time.Now(), run: rand.Uint64() | 1,
		proxies: map[*ipc.Conn]bool{}, to: map[string]*countsQueue{}, from: map[string]*countsHeard{},
	}
}

// addProxy sends a new proxy all buckets.
func (s *sharedLimits) addProxy(conn *ipc.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, known := s.proxies[conn]; !known && conn.Send(&ipc.Counts{Buckets: s.ledger.buckets(time.Since(s.began)), HasOpen: true}) == nil {
		s.proxies[conn] = false
	}
}

func (s *sharedLimits) removeProxy(conn *ipc.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.proxies, conn)
}

// record adds to the ledger, and tells the proxies but the one that has reported. The caller holds s.mu.
func (s *sharedLimits) record(spent, buckets ipc.SourceCounts, reporter *ipc.Conn) {
	now := time.Since(s.began)
	for _, lowered := range []ipc.SourceCounts{s.ledger.merge(buckets, now), s.ledger.spend(spent, now)} {
		for conn := range s.proxies {
			if conn != reporter && len(lowered) > 0 && conn.Stuck() < countsDelay { // these must not take the room of lists of backends
				conn.Send(&ipc.Counts{Buckets: lowered})
			}
		}
	}
}

// countingPeers returns the balancers that get this one's counts, and those of them whose connections count here. The
// counts name clients, so a member must also be known to the keeper if there are VIPs.
func (p *Process) countingPeers() (all, beside []string) {
	seen := p.observed.snapshot()
	if seen.keeper == nil || len(p.config.Load().ProvenBy) == 0 {
		return nil, nil
	}
	groups := seen.keeper.Groups
	for _, m := range presentBalancers(seen.members) {
		heard := slices.ContainsFunc(groups, func(g status.Group) bool {
			return slices.ContainsFunc(g.Peers, func(p status.Peer) bool { return p.Node == m.Name })
		})
		if len(all) == maxViews || !heard && len(groups) > 0 {
			continue
		}
		if all = append(all, m.Name); carriesBeside(groups, m.Name) {
			beside = append(beside, m.Name)
		}
	}
	return all, beside
}

// handleProxyCounts handles a proxy's report. One with limits sends one at least every second, which drives all sending.
func (p *Process) handleProxyCounts(conn *ipc.Conn, m *ipc.Counts) {
	peers, beside := p.countingPeers()
	s := p.limits
	s.mu.Lock()
	defer s.mu.Unlock()
	s.record(m.Spent, m.Buckets, conn)
	answer := &ipc.Counts{HasOpen: true, Together: len(beside) > 0}
	if m.WantsAll {
		answer.Buckets = s.ledger.buckets(time.Since(s.began))
	}
	for _, node := range beside {
		if h := s.from[node]; h != nil && time.Since(h.openAt) < openFor {
			answer.Open = append(answer.Open, h.open...)
		}
	}
	if m.WantsAll || answer.Together || s.proxies[conn] {
		s.proxies[conn] = answer.Together
		conn.Send(answer)
	}
	for node := range s.to {
		if !slices.Contains(peers, node) {
			delete(s.to, node)
		}
	}
	for _, node := range peers {
		q := s.to[node]
		if q == nil {
			q = new(countsQueue)
			s.to[node] = q
		}
		q.add(m, p.observed.isNewest(conn))
		news := q.run != 0 && (len(q.spent) > 0 || q.hasOpen)
		if !q.sending && (news || time.Since(q.sentAt) >= countsHeartbeat*3/4 && (len(s.ledger.full) > 0 || q.hasOpen)) {
			q.sending = true
			go p.sendCounts(node, q)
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

// sendCounts sends a balancer what is queued for it, and all buckets if it needs them. Each question is limited in time,
// and fails at once when the cluster is closed.
func (p *Process) sendCounts(node string, q *countsQueue) {
	s := p.limits
	s.mu.Lock()
	requests, had := []countsRequest{{}}, q.run
	if q.hasOpen {
		open := slices.SortedFunc(slices.Values(q.open), func(a, b ipc.SourceCount) int { return int(b.Value - a.Value) })
		requests[0] = countsRequest{Open: open[:min(len(open), countsPerRequest)], HasOpen: true}
	}
	for spent := range slices.Chunk(q.spent, countsPerRequest) {
		if last := &requests[len(requests)-1]; last.Spent == nil && len(last.Open)+len(spent) <= countsPerRequest {
			last.Spent = spent
		} else {
			requests = append(requests, countsRequest{Spent: spent})
		}
	}
	q.spent, q.open, q.hasOpen, q.sentAt = nil, nil, false, time.Now()
	s.mu.Unlock()

	run, err := p.askAll(node, requests)
	if err == nil && run != had {
		s.mu.Lock()
		buckets, at := s.ledger.buckets(time.Since(s.began)), time.Now()
		q.spent, q.run = nil, run // the buckets contain what was queued
		s.mu.Unlock()
		for part := range slices.Chunk(buckets, countsPerRequest) {
			for i := range part {
				part[i].Value -= int64(time.Since(at))
			}
			if _, err = p.askAll(node, []countsRequest{{Buckets: part}}); err != nil {
				break
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		p.log.Debug("counts of limits by source not sent", "balancer", node, "err", err)
		q.run, q.spent = 0, nil
	}
	if q.sending = len(q.spent) > 0; q.sending {
		go p.sendCounts(node, q)
	}
}

// askAll sends requests in order, and returns the run that has answered the last one.
func (p *Process) askAll(node string, requests []countsRequest) (run uint64, err error) {
	for _, r := range requests {
		p.limits.mu.Lock()
		p.limits.number++
		r.Run, r.Number = p.limits.run, p.limits.number
		p.limits.mu.Unlock()
		b, err := json.Marshal(r)
		if err == nil {
			ctx, cancel := context.WithTimeout(context.Background(), countsDelay)
			b, err = p.cluster.Ask(ctx, node, append([]byte(countsPrefix), b...))
			cancel()
		}
		var answer countsResponse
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

// handlePeerCounts handles a countsRequest.
func (s *sharedLimits) handlePeerCounts(from membership.Member, body []byte) ([]byte, error) {
	var r countsRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("counts of limits: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.from[from.Name]
	if h == nil || h.run != r.Run {
		if len(s.from) >= 2*maxViews {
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
	return json.Marshal(countsResponse{Run: s.run})
}
