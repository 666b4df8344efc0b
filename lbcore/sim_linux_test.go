package lbcore

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// The simulation runs a real pool in fake time, with its checker and retryState. Only the apps, and the sockets and
// the queue of an exchange, are imitated. simcheck_linux_test.go has what must hold.

const (
	simWait    = 3 * time.Second        // PoolConfig.RestartWait
	simTraffic = 45 * time.Second       // how long clients come
	simBound   = 300 * time.Millisecond // for how long a crashing app has its port
	simWork    = 5 * time.Millisecond   // for a request
)

type (
	simFault  string
	simClient string
)

const (
	simRestart   simFault = "restart" // twice, with some seconds of service between
	simRolling   simFault = "rolling" // each ordinary app restarts in turn
	simExit      simFault = "exit"
	simCrashLoop simFault = "crash loop" // it binds its port, and crashes before it answers
	simDrops     simFault = "drops"      // it acts on requests, and then closes their connections

	simHTTP   simClient = "http"
	simTCP    simClient = "tcp"
	simSignIn simClient = "sign-in"
)

// simScene is a pool, a fault of its first app, and the habits of its clients.
type simScene struct {
	Apps, MaxConn, Fall                             int
	Backup, Sticky, Outlier, CloseOnDown, Unchecked bool
	Policy                                          string
	Interval                                        time.Duration
	MaintAt                                         time.Duration // of the second app; 0: never

	Fault           simFault
	FaultAt, Length time.Duration

	Clients        simClient
	Pace, Patience time.Duration
}

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// drawScene gives the times odd nanoseconds, so that the order of events does not depend on the scheduler.
func drawScene(seed uint64) simScene {
	r := rand.New(rand.NewPCG(seed, 0))
	ms := func(choices ...time.Duration) time.Duration { return oneOf(r, choices...) * time.Millisecond }
	upTo := func(d time.Duration) time.Duration { return time.Duration(r.Int64N(int64(d))) }
	s := simScene{
		Apps: oneOf(r, 1, 1, 2, 2, 3), MaxConn: oneOf(r, 0, 0, 1, 4), Fall: oneOf(r, 1, 2, 3, 3, 3, 5),
		Backup: r.IntN(2) == 0, Outlier: r.IntN(3) == 0, CloseOnDown: r.IntN(5) == 0, Unchecked: r.IntN(8) == 0,
		Policy: oneOf(r, "roundrobin", "leastconn", "first", "hash"), Interval: ms(300, 1000, 1000, 2000, 3000, 5000, 8000),
		Fault:   oneOf(r, simRestart, simRestart, simRolling, simExit, simCrashLoop, simDrops),
		FaultAt: 2*time.Second + upTo(5*time.Second), Length: 200*time.Millisecond + upTo(ms(2500, 12000)),
		Clients: oneOf(r, simHTTP, simHTTP, simTCP, simSignIn), Pace: ms(70, 170, 330) + 7, Patience: ms(1000, 5000, 30000),
	}
	s.Sticky = s.Clients != simTCP && r.IntN(2) == 0
	if s.Apps > 1 && r.IntN(3) == 0 {
		s.MaintAt = 1 + upTo(ms(10, 15000))
	}
	if s.Fault == simDrops && s.Apps == 2 && r.IntN(2) == 0 { // chance alone seldom brings maintenance during an ejection
		s.Outlier, s.MaintAt = true, s.FaultAt+s.Length
	}
	if s.restartsWithin(simWait) && s.Apps > 1 && r.IntN(4) == 0 { // nor a short restart under users whom only a hash ties
		s.Policy, s.Sticky, s.MaxConn, s.MaintAt = "hash", false, 0, 0
	}
	return s
}

// closedSince returns when the outage began that an app has at this time, or 0.
func (s simScene) closedSince(app int, now time.Duration) time.Duration {
	var starts []time.Duration
	switch {
	case s.Fault == simRolling && app < s.Apps:
		starts = append(starts, s.FaultAt+time.Duration(app)*(s.Length+time.Second))
	case app != 0 || now < s.FaultAt || s.Fault == simDrops:
	case s.Fault == simRestart:
		starts = append(starts, s.FaultAt, s.FaultAt+s.Length+6*time.Second)
	default:
		return s.FaultAt
	}
	for _, start := range starts {
		if now >= start && now < start+s.Length {
			return start
		}
	}
	return 0
}

// crashesIn returns for how much longer an app in a crash loop has its port, or 0.
func (s simScene) crashesIn(app int, now time.Duration) time.Duration {
	period := s.Length + simBound
	if left := period - (now-s.FaultAt)%period; s.Fault == simCrashLoop && s.closedSince(app, now) != 0 && left <= simBound {
		return left
	}
	return 0
}

func (s simScene) refuses(app int, now time.Duration) bool {
	return s.closedSince(app, now) != 0 && s.crashesIn(app, now) == 0
}

// simRequest is a request or a session, and what has become of it.
type simRequest struct {
	User         int
	POST, Paused bool
	Began, Ended time.Duration
	Own, Served  int // the user's app so far, and the one that has answered; -1: none
	States       []State
	Deliveries   []simDelivery
}

type simDelivery struct {
	App    int
	At     time.Duration
	States []State // of all backends
}

type sim struct {
	simScene
	pool     *Pool
	backends []*Backend

	mu       sync.Mutex
	own      map[int]int     // by user
	refusals []time.Duration // that checks and requests have met
}

func (s *sim) now() time.Duration { return s.pool.proxy.checks.now() }

// Check implements Checker. It only connects.
func (s *sim) Check(_ context.Context, addr netip.AddrPort) error {
	app := int(addr.Port()) - 1
	time.Sleep(time.Duration(app+1) * time.Microsecond)
	return s.connect(app)
}

func (s *sim) connect(app int) error {
	if !s.refuses(app, s.now()) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusals = append(s.refusals, s.now())
	return syscall.ECONNREFUSED
}

func (s *sim) states() (all []State) {
	for _, b := range s.backends {
		all = append(all, b.State())
	}
	return all
}

// send is one attempt, as the app sees it.
func (s *sim) send(r *simRequest, b *Backend) (failureKind, error) {
	app, states := slices.Index(s.backends, b), s.states()
	time.Sleep(100 * time.Microsecond)
	if err := s.connect(app); err != nil {
		return connectFailed, err
	}
	now := s.now()
	s.mu.Lock()
	r.Deliveries = append(r.Deliveries, simDelivery{app, now, states})
	s.mu.Unlock()
	if left := s.crashesIn(app, now); left > 0 {
		time.Sleep(left + r.Began/time.Millisecond)
		return connClosed, syscall.ECONNRESET
	}
	time.Sleep(simWork)
	if s.Fault == simDrops && app == 0 && now >= s.FaultAt && now < s.FaultAt+s.Length {
		return connClosed, io.EOF
	}
	b.outsideCounts().bytesIn.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	r.Served, s.own[r.User] = app, app
	return 0, nil
}

// exchange carries out the steps of a retryState, as a loop does.
func (s *sim) exchange(r *simRequest, state retryState) {
	p, tcp := s.pool, s.Clients == simTCP
	state.slot = len(p.slots) - 1
	p.mu.Lock()
	p.slots.at(state.slot).retryWindow.request(p.proxy.engine.now())
	p.mu.Unlock()
	next := nextStep{pickResult: p.pickOutside(state.pickRequest)}
	for {
		if next.pause > 0 {
			time.Sleep(next.pause)
			p.mu.Lock()
			next.pickResult = state.pickAfterPause(p.view.Load(), next.pause)
			p.mu.Unlock()
		}
		for until := s.now() + defaultQueueTimeout; next.full && s.now() < until; {
			time.Sleep(time.Millisecond)
			next.pickResult = p.pickOutside(state.pickRequest)
		}
		left := r.Began + s.Patience - s.now()
		if s.Clients == simSignIn && left <= 0 { // forward_auth_timeout has passed
			next.unreserve()
			return
		}
		if next.b == nil {
			if next.pause = state.pauseForBackend(p.view.Load()); next.pause > 0 {
				continue
			}
			return
		}
		b, lease := next.b, newLease(next.pickResult)
		r.Paused = state.pausedFor > 0
		if !tcp && left < 0 && r.Paused && isAbandoned(!r.POST, s.Patience) {
			lease.Done(nil)
			return
		}
		kind, err := s.send(r, b)
		lease.Done(nil)
		v, sent := p.view.Load(), kind != connectFailed
		if err == nil {
			b.observeResponse(2, &v.cfg.Outlier)
		}
		if err == nil || tcp && sent {
			return
		}
		p.mu.Lock()
		next = state.afterFailure(v, b, failure{
			kind: kind, err: err, sent: sent, repeatable: !r.POST && !tcp, replayable: true, pinned: state.sticksTo(b, v.cfg), tcp: tcp,
			hurried: s.Clients == simSignIn && state.mustHurry(v.cfg, r.Began+s.Patience-s.now(), signInHedgeAfter(s.Patience)),
		})
		p.mu.Unlock()
		b.recordFailure(b.outsideCounts(), &v.cfg.Outlier, kind, err, 0)
		if next.none() && next.pause == 0 {
			return
		}
	}
}

func (s *sim) request(r *simRequest) {
	state := retryState{key: mix(uint64(r.User))}
	s.mu.Lock()
	if own, known := s.own[r.User]; known {
		r.Own = own
	}
	s.mu.Unlock()
	if s.Sticky && r.Own >= 0 && s.pool.view.Load().sticky.has(s.backends[r.Own]) {
		state.preferred = s.backends[r.Own]
	}
	r.Began, r.States = s.now(), s.states()
	s.exchange(r, state)
	r.Ended = s.now()
}

func newSim(t *testing.T, scene simScene) *sim {
	s := &sim{simScene: scene, own: map[int]int{}}
	cfg := PoolConfig{
		Name: "web", Policy: s.Policy, MaxConn: s.MaxConn, CloseOnDown: s.CloseOnDown, RestartWait: simWait,
		RetryBudget: &RetryBudget{Percent: 20, PerSecond: 10}, Check: CheckConfig{Checker: s, Interval: s.Interval, Fall: s.Fall},
	}
	if s.Sticky {
		cfg.Sticky = &StickyConfig{Cookie: "lb", Secrets: [][]byte{make([]byte, 16)}}
	}
	if s.Outlier {
		cfg.Outlier.ConsecutiveErrors = 5
	}
	p := testProxy(t)
	p.engine.clock = loop.NewClock()
	if err := p.SetPools([]PoolConfig{cfg}); err != nil {
		t.Fatal(err)
	}
	var list []BackendConfig
	for i := 0; i < s.Apps || i == s.Apps && s.Backup; i++ {
		list = append(list, at(fmt.Sprint(i), uint16(i+1)))
		list[i].Backup, list[i].Unchecked = i == s.Apps, s.Unchecked
	}
	s.pool = p.Pool("web")
	s.pool.carriesTCP.Store(s.Clients == simTCP)
	set(t, s.pool, list...)
	s.backends = s.pool.backends
	p.checks.begin()
	t.Cleanup(p.checks.stop)
	if s.MaintAt > 0 {
		time.AfterFunc(s.MaintAt, func() {
			s.pool.SetMaintenance(list[1:2])
			if err := s.pool.Set(slices.Delete(list, 1, 2)); err != nil {
				t.Error(err)
			}
		})
	}
	return s
}

// play lets seven users send GETs and POSTs in turn, whether answers come or not.
func (s *sim) play() (all []*simRequest) {
	var running sync.WaitGroup
	for n := 0; s.now() < simTraffic; n++ {
		time.Sleep(s.Pace)
		r := &simRequest{User: n % 7, POST: n%2 == 1 && s.Clients == simHTTP, Own: -1, Served: -1}
		all = append(all, r)
		running.Go(func() { s.request(r) })
	}
	running.Wait()
	s.pool.proxy.checks.stop()
	synctest.Wait() // what they and the checks have written may now be read
	return all
}
