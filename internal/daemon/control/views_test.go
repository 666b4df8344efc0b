package control

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/membership"
)

// peer is a balancer that is asked.
type peer struct {
	mu    sync.Mutex // protects what follows
	state membership.State
	asked int
	delay time.Duration
	err   error
	gone  bool
}

func (p *peer) set(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// times returns how often the peer was asked.
func (p *peer) times() (n int) {
	p.set(func() { n = p.asked })
	return n
}

func (p *peer) others() []membership.Member {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.gone {
		return nil
	}
	return []membership.Member{{Name: "lb2", State: p.state}}
}

func (p *peer) ask(ctx context.Context, _ string) ([]byte, error) {
	p.mu.Lock()
	p.asked++
	delay, err := p.delay, p.err
	p.mu.Unlock()
	select {
	case <-time.After(delay):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err != nil {
		return nil, err
	}
	return report{Status: status.Status{Node: "lb2"}}.pack(1 << 20)
}

// watched runs the views of p in fake time.
func watched(t *testing.T, p *peer, with func(t *testing.T, v *views)) {
	synctest.Test(t, func(t *testing.T) {
		v := newViews(p.others, p.ask)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- v.run(ctx) }()
		go func() {
			tick := time.NewTicker(status.ViewInterval)
			defer tick.Stop()
			for {
				select {
				case <-ctx.Done():
					return
				case now := <-tick.C:
					v.tick(now)
				}
			}
		}()
		synctest.Wait()
		with(t, v)
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestOthersAreAskedOftenOnlyWhileThereIsAViewer(t *testing.T) {
	p := &peer{state: membership.StateAlive}
	watched(t, p, func(t *testing.T, v *views) {
		time.Sleep(60*time.Second + time.Millisecond)
		idle := p.times()
		if idle < 11 || idle > 13 {
			t.Errorf("asked %d times in an idle minute, want once in 5 s", idle)
		}
		for range 60 {
			v.markViewed(time.Now())
			time.Sleep(time.Second)
		}
		if busy := p.times() - idle; busy < 55 || busy > 61 {
			t.Errorf("asked %d times in a minute of looking, want once a second", busy)
		}
	})
}

func TestAViewerGetsAFreshReportAndItsAge(t *testing.T) {
	p := &peer{state: membership.StateAlive, delay: 100 * time.Millisecond}
	watched(t, p, func(t *testing.T, v *views) {
		time.Sleep(5900 * time.Millisecond) // the last answer came after 5 s
		v.refreshNow(t.Context())
		got := v.list(time.Now())
		if len(got) != 1 || got[0].Node != "lb2" || got[0].Status == nil || got[0].Age != 0 || got[0].Member != "alive" {
			t.Errorf("got %+v", got)
		}
		if age := v.list(time.Now().Add(time.Second))[0].Age; age != time.Second {
			t.Errorf("a second later its age is %v", age)
		}
	})
}

func TestADeadNodesLastReportStaysAndGrowsOld(t *testing.T) {
	p := &peer{state: membership.StateAlive}
	watched(t, p, func(t *testing.T, v *views) {
		v.refreshNow(t.Context())
		p.set(func() { p.err = errors.New("no route") })
		time.Sleep(20 * time.Second)
		got := v.list(time.Now())[0]
		if got.Status == nil || got.Age < 19*time.Second || got.Error != "no route" || got.Fresh() {
			t.Errorf("it does not answer: %+v", got)
		}
		p.set(func() { p.state = membership.StateFailed })
		asked := p.times()
		time.Sleep(20 * time.Second)
		if got := v.list(time.Now())[0]; p.times() != asked || got.Member != "failed" || got.Status == nil {
			t.Errorf("it has failed, asked %d times since: %+v", p.times()-asked, got)
		}
		p.set(func() { p.gone = true })
		time.Sleep(2 * time.Second)
		if got := v.list(time.Now()); len(got) != 0 || len(v.nodes) != 0 {
			t.Errorf("gossip has forgotten it: %+v, %d kept", got, len(v.nodes))
		}
	})
}

func TestANodeThatHangsHoldsNobodyUp(t *testing.T) {
	p := &peer{state: membership.StateAlive, delay: time.Hour}
	watched(t, p, func(t *testing.T, v *views) {
		began := time.Now()
		v.refreshNow(t.Context())
		if took := time.Since(began); took != viewWait {
			t.Errorf("who looks waited %v, want %v", took, viewWait)
		}
		if got := v.list(time.Now())[0]; got.Status != nil || got.Fresh() {
			t.Errorf("got %+v", got)
		}
		time.Sleep(viewTimeout)
		if got := v.list(time.Now())[0]; got.Error == "" {
			t.Error("nobody says that it does not answer")
		}
	})
}

func bigReport(backends int) report {
	p := status.Pool{Name: "web"}
	for i := range backends {
		p.Backends = append(p.Backends, status.Backend{
			ID: fmt.Sprintf("web-%d-%x", i, i*2654435761), State: "up", Requests: uint64(i * 7919), LastError: fmt.Sprintf("connect: refused by %d", i),
			Status: map[string]uint64{"2xx": uint64(i * 7907)}, ErrorsBy: map[string]uint64{"died": uint64(i * 31)},
		})
	}
	r := report{Status: status.Status{Node: "lb1", Pools: []status.Pool{p}, Members: []status.Member{{Name: "secret"}}}}
	for i := range maxNewest {
		r.Newest = append(r.Newest, status.Entry{Seq: uint64(i + 1), Detail: fmt.Sprint("detail ", i*48271)})
	}
	return r
}

func TestAReportFitsIntoAnAnswerWhateverItsSize(t *testing.T) {
	for _, backends := range []int{0, 3, 300, 1000, 3000, 20000} {
		b, err := bigReport(backends).pack(membership.MaxQuestion)
		if err != nil || len(b) > membership.MaxQuestion {
			t.Errorf("%d backends: %d bytes, %v", backends, len(b), err)
			continue
		}
		r, err := unpack("lb1", b)
		if err != nil || r.Status.Node != "lb1" || len(r.Status.Members) != 0 {
			t.Errorf("%d backends: %v, of %q with %d members", backends, err, r.Status.Node, len(r.Status.Members))
		}
		got := len(r.Status.Pools[0].Backends)
		t.Logf("%d backends: %d bytes with %d of them, and %d entries", backends, len(b), got, len(r.Newest))
		if backends <= 3000 && got != backends {
			t.Errorf("of %d backends %d are told", backends, got)
		}
		if up := r.Status.Pools[0].Up(); up != backends {
			t.Errorf("%d backends are up, and the report says %d", backends, up)
		}
		if backends <= 300 && (len(r.Newest) != maxNewest || backends > 0 && r.Status.Pools[0].Backends[0].LastError == "") {
			t.Errorf("%d backends: something is left out though it would fit", backends)
		}
	}
}

func TestAReportThatIsNotTheNodesOwnIsRefused(t *testing.T) {
	b, err := bigReport(1).pack(membership.MaxQuestion)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := unpack("lb2", b); err == nil || !strings.Contains(err.Error(), "lb1") {
		t.Errorf("lb1's report passes as lb2's: %v", err)
	}
	var bomb bytes.Buffer
	z := gzip.NewWriter(&bomb)
	for range 2 * maxReport >> 16 {
		if _, err := z.Write(make([]byte, 1<<16)); err != nil {
			t.Fatal(err)
		}
	}
	z.Close()
	for _, bad := range [][]byte{nil, b[:len(b)/2], []byte("{}"), bomb.Bytes()} {
		if _, err := unpack("lb1", bad); err == nil {
			t.Errorf("%d bytes of nonsense are a report", len(bad))
		}
	}
}

func FuzzUnpack(f *testing.F) {
	b, err := bigReport(2).pack(membership.MaxQuestion)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Add([]byte{0x1f, 0x8b})
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := unpack("lb1", b)
		if err != nil {
			return
		}
		if r.Status.Node != "lb1" || len(r.Newest) > maxNewest || r.Status.Members != nil {
			t.Fatalf("accepted: %+v", r)
		}
		if _, err := r.pack(1 << 30); err != nil {
			t.Fatalf("what was read cannot be written: %v", err)
		}
	})
}

func TestAReportOfManySitesFits(t *testing.T) {
	s := status.Status{Node: "lb1", Frontends: make([]status.Frontend, 1)}
	for i := range 10_000 {
		rule := status.Rule{Name: fmt.Sprint("site", i, ".1"), Requests: uint64(i * 48271)}
		s.Frontends[0].Rules = append(s.Frontends[0].Rules, rule)
	}
	for i := range 10_000 {
		up, served := []status.Backend{{State: status.BackendUp}}, uint64(i*i*7919%100_003)
		s.Pools = append(s.Pools, status.Pool{
			Name: fmt.Sprint("site", i), Backends: up, Requests: served, Outcomes: status.Outcomes{Served: served},
		})
	}
	b, err := report{Status: s}.pack(membership.MaxQuestion)
	if err != nil {
		t.Fatal(err)
	}
	if r, err := unpack("lb1", b); err != nil || len(r.Status.Pools) != len(s.Pools) {
		t.Errorf("%d pools: %v", len(r.Status.Pools), err)
	}
}
