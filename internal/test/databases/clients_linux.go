package databases

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit"
)

const (
	longSessions = 6
	writePause   = 100 * time.Millisecond
	dialMax      = 3 * time.Second // also for the login; a client then tries again
)

// A session is a client's connection.
type session struct {
	net.Conn
	protocol kit.SQL
}

func (s session) query(sql string) ([]string, error) {
	if err := s.SetDeadline(time.Now().Add(patience / 2)); err != nil {
		return nil, err
	}
	return s.protocol.Query(s.Conn, sql)
}

// connect logs in from the client's host.
func (r *run) connect(ctx context.Context, to netip.Addr) (session, error) {
	ctx, cancel := context.WithTimeout(ctx, dialMax)
	defer cancel()
	conn, err := r.client.Dial(ctx, "tcp", netip.AddrPortFrom(to, r.db.port))
	if err != nil {
		return session{}, err
	}
	if err := errors.Join(conn.SetDeadline(time.Now().Add(dialMax)), r.db.protocol.Login(conn)); err != nil {
		return session{}, errors.Join(err, conn.Close())
	}
	return session{conn, r.db.protocol}, nil
}

// ask runs a statement on a session of its own.
func (r *run) ask(ctx context.Context, to netip.Addr, sql string) ([]string, error) {
	s, err := r.connect(ctx, to)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	return s.query(sql)
}

// A ledger records what the clients see. Any goroutine may use it.
type ledger struct {
	began time.Time

	mu       sync.Mutex // protects what follows
	history  History
	rows     int
	renewals int                     // when it grows, the clients close their sessions and open new ones
	last     [longSessions + 1]Write // by client; the last client opens a session for each row
}

func (l *ledger) now() time.Duration { return time.Since(l.began) }

func (l *ledger) locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// wroteSince reports whether each client has written a row that it began after t.
func (l *ledger) wroteSince(t time.Duration) (all bool) {
	l.locked(func() { all = !slices.ContainsFunc(l.last[:], func(w Write) bool { return w.Began <= t }) })
	return all
}

// write is a client. It writes rows through the VIP until ctx ends.
func (r *run) write(ctx context.Context, client int) {
	for tick := time.Tick(writePause); ctx.Err() == nil; <-tick {
		if s, err := r.connect(ctx, vip); err == nil {
			stop := context.AfterFunc(ctx, func() { s.Close() })
			r.writeOn(ctx, s, client, tick)
			stop()
			s.Close()
		}
	}
}

func (r *run) writeOn(ctx context.Context, s session, client int, tick <-chan time.Time) {
	var renewals int
	r.locked(func() { renewals = r.renewals })
	for server, over := "", false; ; <-tick {
		var w Write
		r.locked(func() { r.rows++; w.Row, w.Began = r.rows, r.now() })
		got, err := s.query(fmt.Sprintf("INSERT INTO ledger VALUES (%d, %s) RETURNING server", w.Row, r.db.hostname))
		r.locked(func() {
			switch {
			case err == nil && len(got) == 1:
				server = got[0]
				w.Server, w.Acked = server, r.now()
				r.history.Writes, r.last[client] = append(r.history.Writes, w), w
			case server == "" || ctx.Err() != nil:
				over = true
			case !errors.Is(err, kit.ErrRefused):
				r.history.Ends, over = append(r.history.Ends, End{server, r.now(), fmt.Sprint(err)}), true
			}
			over = over || client == longSessions || renewals != r.renewals
		})
		if over {
			return
		}
	}
}
