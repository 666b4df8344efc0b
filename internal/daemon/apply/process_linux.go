package apply

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/connlimit"
)

const (
	// busyPause is the time between two steps while a version is on its way. An order, or a peer that connects, ends any
	// pause.
	busyPause = 250 * time.Millisecond
	// maxInbound limits the connections from other hosts.
	maxInbound = 32
)

// process is the applier.
type process struct {
	log    *slog.Logger
	keeper *ipc.Conn
	due    chan struct{} // a step should be taken now

	start  atomic.Pointer[ipc.ApplierStart]
	effect atomic.Pointer[inEffect]
	next   atomic.Pointer[outline] // the last configuration that this process has accepted
	parsed atomic.Pointer[parsed]

	// These are set by the first ipc.ApplierStart.
	store
	ctx       context.Context
	overrides config.Overrides
	node      *rollout.Node
	broken    error // why there is no node

	mu        sync.Mutex // protects what follows
	orders    map[uint64]chan *ipc.Outcome
	lastOrder uint64
	published *ipc.Applied
}

// inEffect is the configuration that the balancer uses.
type inEffect struct {
	*outline
	bundle []byte
	sum    string
	since  time.Time
	trust  *tls.Config

	previous string // the sum of the files before these; empty after a start
}

// parsed is the last bundle that was read. A version is checked, compared, accepted and used, which takes one reading.
type parsed struct {
	digest [sha256.Size]byte
	*outline
}

// outline returns that of a bundle. The caller must not change it.
func (p *process) outline(bundle []byte) (*outline, error) {
	digest := sha256.Sum256(bundle)
	if last := p.parsed.Load(); last != nil && last.digest == digest {
		return last.outline, nil
	}
	o, err := outlineOf(bundle, p.path, p.overrides)
	if err == nil {
		p.parsed.Store(&parsed{digest, o})
	}
	return o, err
}

// Run runs the applier until the keeper ends it.
func Run(f *os.File, _ *slog.LevelVar, log *slog.Logger) error {
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGUSR1)
	conn, err := ipc.New(f)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	p := &process{log: log, keeper: conn, ctx: ctx, due: make(chan struct{}, 1), orders: map[uint64]chan *ipc.Outcome{}}
	inbound := connlimit.New(connlimit.Config{Name: "tandem apply", Conns: maxInbound, Known: p.isPeer, Log: log})
	var first []byte
	handle := func(m ipc.Message, files []*os.File) error {
		switch m := m.(type) {
		case *ipc.InEffect:
			if p.start.Load() != nil {
				defer p.wake()
				return p.use(m.Bundle)
			}
			first = m.Bundle
		case *ipc.ApplierStart:
			defer p.wake()
			if p.start.Swap(m) == nil {
				return p.begin(g, m, first)
			}
		case *ipc.ApplyPeer:
			if p.start.Load() == nil { // there are no keys yet; the peer tries again, as when this process is down
				break
			}
			for _, f := range files {
				if raw, err := net.FileConn(f); err == nil {
					if conn := inbound.Admit(raw); conn != nil {
						go p.servePeer(conn)
					}
				}
			}
		case *ipc.Outcome:
			p.answered(m)
		case *ipc.Stop:
			stop()
		}
		return nil
	}
	g.Go(func() error {
		defer stop()
		var failed error
		err := conn.Run(ctx, func(m ipc.Message, files []*os.File) {
			if failed == nil {
				if failed = handle(m, files); failed != nil {
					stop()
				}
			}
			for _, f := range files {
				f.Close()
			}
		})
		return cmp.Or(failed, err)
	})
	return g.Wait()
}

// begin reads what is stored, and starts the work.
func (p *process) begin(g *errgroup.Group, m *ipc.ApplierStart, bundle []byte) error {
	p.path = config.Absolute(m.File)
	if err := json.Unmarshal(m.Overrides, &p.overrides); err != nil {
		return err
	}
	if err := p.use(bundle); err != nil {
		return err
	}
	if stored, err := p.read(); err != nil {
		p.broken = err
		p.Publish(rollout.State{Trouble: fmt.Sprintf("%s cannot read its history: %v, after a restart", m.Node, err)})
	} else {
		p.node = rollout.NewNode(m.Node, p, stored)
		g.Go(p.work)
	}
	socket := p.effect.Load().socket + socketSuffix
	os.Remove(socket) // of a killed process
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket, Net: "unix"})
	if err == nil {
		err = os.Chmod(socket, 0o600)
	}
	if err != nil {
		return err
	}
	g.Go(func() error { <-p.ctx.Done(); return l.Close() })
	g.Go(func() error {
		for p.ctx.Err() == nil {
			if conn, err := l.AcceptUnix(); err == nil {
				go p.serveLocal(conn)
			} else {
				time.Sleep(10 * time.Millisecond) // out of descriptors, or the end
			}
		}
		return nil
	})
	return p.keeper.Send(&ipc.Ready{})
}

// use records which files are in effect.
func (p *process) use(bundle []byte) error {
	b, err := decodeBundle(bundle)
	if err != nil {
		return err
	}
	e := &inEffect{bundle: bundle, sum: b.Sum(), since: time.Now()}
	if e.outline, err = p.outline(bundle); err != nil {
		return err
	}
	if e.trust, err = e.keys().tls(); err != nil {
		return err
	}
	if was := p.effect.Load(); was != nil {
		e.outline = new(*e.outline)
		e.summary = new(*e.summary)
		e.summary.FindFlaws(was.summary) // so that the way back from a flawed chain is not refused
		if e.previous = was.sum; was.sum == e.sum {
			e.previous = was.previous
		}
	}
	p.effect.Store(e)
	return nil
}

func (p *process) wake() {
	chans.Wake(p.due)
}

// work takes the steps of the node.
func (p *process) work() error {
	var logged string
	for {
		busy, err := p.node.Step()
		if err != nil && err.Error() != logged {
			logged = err.Error()
			p.log.Error("the versions of the configuration cannot be stored", "err", err)
		}
		pause := rollout.RestPause
		if busy {
			pause = busyPause
		}
		select {
		case <-p.ctx.Done():
			return nil
		case <-p.due:
		case <-time.After(pause):
		}
	}
}

// serveLocal answers a command on this host.
func (p *process) serveLocal(conn *net.UnixConn) {
	defer conn.Close()
	// The socket has had a wider mode for a moment.
	if who, err := ipc.FromUnix(conn).Peer(); err != nil || who.UID != 0 && int(who.UID) != os.Geteuid() {
		return
	}
	p.serve(conn, true)
}

// servePeer answers another balancer, or a command that runs there.
func (p *process) servePeer(raw *connlimit.Conn) {
	defer raw.Close()
	raw.SetDeadline(time.Now().Add(shortCall))
	conn := tls.Server(raw, p.effect.Load().trust)
	if err := conn.Handshake(); err != nil {
		p.log.Debug("a connection for 'tandem apply' was refused", "from", raw.RemoteAddr(), "err", err)
		return
	}
	raw.SetAuthenticated()
	p.serve(conn, false)
}

func (p *process) serve(conn net.Conn, local bool) {
	conn.SetDeadline(time.Now().Add(longCall))
	var q rollout.Request
	if readMessage(conn, &q) != nil {
		return
	}
	var answer any
	switch start := p.start.Load(); {
	case p.broken != nil:
		answer = rollout.Response{Node: start.Node, Error: p.broken.Error()}
	case q.Op == opHello && local:
		answer = hello{Node: start.Node, File: p.path, Peers: start.Peers, Keys: p.effect.Load().keys()}
	default:
		answer = p.node.Handle(q)
	}
	_ = writeMessage(conn, answer) // the other end knows that a request without an answer may have been carried out
	if q.Op != rollout.OpInfo && q.Op != rollout.OpFetch && q.Op != opHello {
		p.wake()
	}
}

func (p *process) isPeer(addr netip.Addr) bool {
	start := p.start.Load()
	hasAddr := func(peer netip.AddrPort) bool { return peer.Addr().WithZone("") == addr }
	return start != nil && slices.ContainsFunc(start.Peers, hasAddr)
}

// order sends the keeper a message with a new number, and waits for the outcome.
func (p *process) order(message func(id uint64) ipc.Message) (*ipc.Outcome, error) {
	answer := make(chan *ipc.Outcome, 1)
	p.mu.Lock()
	p.lastOrder++
	id := p.lastOrder
	p.orders[id] = answer
	p.mu.Unlock()
	defer p.answered(&ipc.Outcome{ID: id})
	if err := p.keeper.Send(message(id)); err != nil {
		return nil, rollout.ErrEnding
	}
	select {
	case o := <-answer:
		if o.Error != "" {
			return nil, errors.New(o.Error)
		}
		return o, nil
	case <-p.ctx.Done():
		return nil, rollout.ErrEnding
	case <-time.After(2 * longCall):
		return nil, errors.New("the keeper does not answer")
	}
}

func (p *process) answered(o *ipc.Outcome) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if waiting := p.orders[o.ID]; waiting != nil {
		waiting <- o
		delete(p.orders, o.ID)
	}
}
