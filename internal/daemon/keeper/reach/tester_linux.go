package reach

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/chans"
)

const (
	// requestTimeout limits the wait for a peer's response.
	requestTimeout = 2 * time.Second
	// refreshTimeout limits the wait for a new report. It allows for one spare that does not answer.
	refreshTimeout = 2 * requestTimeout
	// settleTime passes between a change and its round. After a takeover the kernel has more urgent tables to change.
	settleTime = 500 * time.Millisecond
	// inboxSize limits the messages that wait. A peer has one request under way, and a few operators may ask for a round.
	inboxSize = 32
)

// Peer is another balancer whose adverts are heard.
type Peer struct {
	Node      string
	Boot      uint64
	TakesPart bool
	Draining  bool // when that ends, its host loses the VIPs, and is tried again
}

// Roles says who is in a group.
type Roles struct {
	Active string // "": none is known
	Peers  []Peer
	Forced bool // see Tracker.Forced
}

// Keeper is what a [Tester] needs of its keeper.
type Keeper struct {
	Node   string
	Send   func(to Peer, message []byte) // must not block
	Report func(Report)                  // gets each report, whoever has made it
	Log    *slog.Logger
}

// Tester runs the rounds of one group while this balancer is active, and otherwise serves those of the active. Its methods
// are safe for concurrent use, and only Run and Refresh block.
type Tester struct {
	keeper  Keeper
	host    *groupHost
	tracker *Tracker
	inbox   chan request
	changed chan struct{}

	mu      sync.Mutex // protects what follows
	cfg     Config
	roles   Roles
	pending map[uint64]chan response // by the ID of the request
}

// request is a message that waits for Run.
type request struct {
	message
	from    string
	respond func(*response)
}

// NewTester returns a tester that does nothing until it is configured.
func NewTester(kernel *Kernel, k Keeper) *Tester {
	host := kernel.addGroup(k.Log)
	return &Tester{
		keeper: k, host: host, tracker: NewTracker(k.Node, host, rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))),
		inbox: make(chan request, inboxSize), changed: make(chan struct{}, 1), pending: make(map[uint64]chan response),
	}
}

// Configure describes the group on this host. The tester keeps cfg.
func (t *Tester) Configure(cfg Config) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cfg = cfg
	t.wake()
}

// SetRoles says who is in the group now.
func (t *Tester) SetRoles(r Roles) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r.Active != t.roles.Active || !slices.Equal(r.Peers, t.roles.Peers) {
		t.roles = Roles{r.Active, slices.Clone(r.Peers), r.Forced}
		t.wake()
	}
}

func (t *Tester) wake() {
	chans.Wake(t.changed)
}

func (t *Tester) current() (Config, Roles) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.cfg, t.roles
}

// Receive takes a peer's message.
func (t *Tester) Receive(from Peer, b []byte) {
	m, err := decode(b)
	switch {
	case err != nil:
		t.keeper.Log.Debug("a peer's message about probes cannot be read", "peer", from.Node, "err", err)
	case m.Response != nil:
		t.mu.Lock()
		defer t.mu.Unlock()
		select {
		case t.pending[m.ID] <- *m.Response:
		default: // it is late, or the second one
		}
	default:
		t.enqueue(request{m, from.Node, func(r *response) { t.keeper.Send(from, message{ID: m.ID, Response: r}.encode()) }})
	}
}

func (t *Tester) enqueue(r request) {
	select {
	case t.inbox <- r:
	default: // its sender gives up after a time
	}
}

// Refresh asks the active balancer for a new report. It returns when the keeper has got that, or when it cannot be expected.
func (t *Tester) Refresh(ctx context.Context) {
	ctx, finish := context.WithTimeout(ctx, refreshTimeout)
	defer finish()
	_, roles := t.current()
	if active, ok := roles.activePeer(); ok {
		_, _ = t.call(ctx, active, message{Retest: true}, refreshTimeout) // the keeper notices if no report comes
	}
	// A spare makes no round for this. It only waits for the active's report, which is ahead in the inbox.
	t.enqueue(request{ID: 1, Retest: true, respond: func(*response) { finish() }})
	<-ctx.Done()
}

// activePeer returns the active balancer, if it is another one and takes part.
func (r Roles) activePeer() (Peer, bool) {
	if i := slices.IndexFunc(r.Peers, func(p Peer) bool { return p.Node == r.Active && p.TakesPart }); i >= 0 {
		return r.Peers[i], true
	}
	return Peer{}, false
}

func (t *Tester) call(ctx context.Context, to Peer, m message, timeout time.Duration) (response, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answer := make(chan response, 1)
	m.ID = rand.Uint64() | 1
	t.mu.Lock()
	t.pending[m.ID] = answer
	t.mu.Unlock()
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.pending, m.ID)
	}()
	t.keeper.Send(to, m.encode())
	select {
	case r := <-answer:
		return r, nil
	case <-ctx.Done():
		return response{}, fmt.Errorf("%s does not answer", to.Node)
	}
}

// Run works until ctx ends.
func (t *Tester) Run(ctx context.Context) {
	var known Roles
	due := time.Now().Add(Interval)
	soon := func() {
		if at := time.Now().Add(settleTime); at.Before(due) {
			due = at
		}
	}
	for {
		var next *request
		select {
		case <-ctx.Done():
			return
		case <-t.changed:
		case <-time.After(time.Until(due)):
		case r := <-t.inbox:
			next = &r
		}
		cfg, roles := t.current()
		if t.reconcile(cfg, roles) || !reflect.DeepEqual(roles, known) {
			known = roles
			soon()
		}
		switch {
		case next == nil:
		case next.Report != nil:
			t.follow(roles, next)
		case next.Retest && next.ID == 0:
			soon()
		case next.Retest:
			due = t.round(ctx, roles)
			next.respond(new(response))
		default:
			next.respond(serve(ctx, t.host, next.message))
		}
		if !time.Now().Before(due) {
			due = t.round(ctx, roles)
		}
	}
}

// reconcile passes changes on to the host and the tracker, and reports whether the configuration has changed.
func (t *Tester) reconcile(cfg Config, roles Roles) (changed bool) {
	changed = t.host.configure(cfg)
	if !t.leads(roles) {
		t.tracker.StepDown(time.Now())
	}
	if active, ok := roles.activePeer(); ok && changed {
		t.keeper.Send(active, message{Retest: true}.encode())
	}
	return changed
}

func (t *Tester) leads(roles Roles) bool {
	return roles.Active == t.keeper.Node && len(t.host.site.Interfaces) > 0
}

func (t *Tester) follow(roles Roles, r *request) {
	if r.from == r.Report.Active && !t.leads(roles) {
		t.tracker.Follow(time.Now(), *r.Report)
		t.keeper.Report(*r.Report)
	}
}

// round makes and publishes a report if this balancer is active. It returns when the next one is due.
func (t *Tester) round(ctx context.Context, roles Roles) time.Time {
	if !t.leads(roles) {
		return time.Now().Add(Interval)
	}
	var spares []Spare
	for _, p := range roles.Peers {
		s := Spare{Name: p.Node}
		if p.TakesPart {
			s.Host = remote(func(ctx context.Context, m message) (response, error) { return t.call(ctx, p, m, requestTimeout) })
		}
		spares = append(spares, s)
	}
	t.tracker.Forced = roles.Forced
	report, pause := t.tracker.Round(ctx, time.Now(), t.host.site.ports, spares)
	if _, now := t.current(); now.Active == roles.Active {
		for _, p := range roles.Peers {
			if p.TakesPart {
				t.keeper.Send(p, encodeReport(report, p.Node))
			}
		}
		t.keeper.Report(report)
	}
	return time.Now().Add(pause + rand.N(pause/16)) // not in step with a job that reloads the firewall
}
