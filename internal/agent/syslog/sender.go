// Package syslog sends lines to a collector as messages of RFC 5424: over UDP (RFC 5426), TCP with octet counting (RFC
// 6587, 3.4.1) or TLS (RFC 5425). It can also write the older form of RFC 3164, and to a Unix socket such as /dev/log.
//
// It guarantees:
//   - [Sender.Send] never blocks. Messages that the collector does not accept wait in a buffer of
//     limited size. When it is full, the oldest message is dropped and counted. The collector is
//     told how many were dropped as soon as it accepts messages again.
//   - After an error the sender connects again, after a pause that grows from 100 ms to 30 s. It
//     looks the name up again each time. Over TCP and TLS, a message that failed is sent again.
//   - If TLS is configured, nothing is sent unencrypted, and the collector's certificate is verified.
//
// Syslog has no acknowledgements. Messages that the kernel had accepted when a connection broke may be lost, and with
// UDP any message may be. The sender notices at once when a collector closes its end, so that few are lost.
//
// Run owns the connection and returns when it is closed.
package syslog

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/backoff"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

// Config says where to send messages, and describes their sender.
type Config struct {
	Network  string // "udp", "tcp", "tls" or "unixgram"
	Address  string // host and port, or the path of a socket
	TLS      *tls.Config
	Host     string // HOSTNAME of the messages
	Facility int    // 0 to 23
	Buffer   int    // bytes of messages that may wait
	Log      *slog.Logger
	BSD      bool   // messages have the older form of RFC 3164, without HOSTNAME; over TCP a line feed ends each
	Name     string // APP-NAME of the notice about dropped messages; empty: the agent's
}

// Message is one line.
type Message struct {
	Time    time.Time
	App     string // APP-NAME: the process
	PID     int    // PROCID; 0: none
	Failing bool   // severity error instead of informational
	Text    string

	notice bool // about dropped messages
}

// Stats contains counters since New, and the present state.
type Stats struct {
	Sent      uint64 `json:"sent"`
	Dropped   uint64 `json:"dropped"`              // because the buffer was full
	Waiting   int    `json:"waiting"`              // messages in the buffer
	Connected bool   `json:"connected"`            // for UDP: the address is known
	Error     string `json:"last_error,omitempty"` // why the last message could not be sent; empty after a success
}

const (
	minPause    = 100 * time.Millisecond // before the first attempt to connect again
	maxPause    = 30 * time.Second
	dialTimeout = 5 * time.Second  // for connecting, TLS included
	sendTimeout = 10 * time.Second // for one message; after that the connection counts as broken
	overhead    = 64               // memory for a waiting message besides its text, in bytes
	maxDatagram = 2048             // RFC 5426, 3.2: the size that every receiver should accept
)

// Sender sends messages to one collector.
type Sender struct {
	cfg   Config
	ready chan struct{} // signals that there are messages; capacity 1

	mu      sync.Mutex // protects what follows
	waiting []Message
	size    int
	dropped uint64 // part of stats.Dropped that the collector was not told about yet
	stats   Stats
}

// New returns a Sender. It sends while Run runs.
func New(cfg Config) *Sender {
	return &Sender{cfg: cfg, ready: make(chan struct{}, 1)}
}

// Send queues m. If there is no room, it drops the oldest waiting message. It never blocks.
func (s *Sender) Send(m Message) {
	s.mu.Lock()
	s.waiting = append(s.waiting, m)
	s.size += overhead + len(m.Text)
	for s.size > s.cfg.Buffer && len(s.waiting) > 0 {
		s.shift()
		s.dropped++
		s.stats.Dropped++
	}
	s.mu.Unlock()
	chans.Wake(s.ready)
}

// Stats returns the counters.
func (s *Sender) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.stats
	st.Waiting = len(s.waiting)
	return st
}

// shift removes the oldest message. The caller must hold s.mu.
func (s *Sender) shift() {
	s.size -= overhead + len(s.waiting[0].Text)
	s.waiting[0] = Message{}
	s.waiting = s.waiting[1:]
}

// next returns the next message to send, if there is one. A notice about dropped messages comes first.
func (s *Sender) next() (m Message, told uint64, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dropped > 0 {
		m = dropNotice(s.dropped)
		m.App, m.notice = cmp.Or(s.cfg.Name, m.App), true
		return m, s.dropped, true
	}
	if len(s.waiting) == 0 {
		return m, 0, false
	}
	m = s.waiting[0]
	s.shift() // a message that cannot be sent is put back
	return m, 0, true
}

// done records that the result of next was sent.
func (s *Sender) done(told uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Sent++
	s.dropped -= told
}

// putBack makes m the oldest message again if there is room. Otherwise it counts as dropped.
func (s *Sender) putBack(m Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.size+overhead+len(m.Text) > s.cfg.Buffer {
		s.dropped++
		s.stats.Dropped++
		return
	}
	s.waiting = append([]Message{m}, s.waiting...)
	s.size += overhead + len(m.Text)
}

// Run sends until ctx ends. Then it sends the waiting messages, if the collector accepts them within grace.
func (s *Sender) Run(ctx context.Context, grace time.Duration) {
	sending, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(grace, cancel) })
	defer stop()
	retry := backoff.Backoff{Min: minPause, Max: maxPause}
	for sending.Err() == nil && !s.idle(ctx) {
		link, err := s.connect(sending)
		if err == nil {
			s.open()
			var sent bool
			if sent, err = s.transfer(ctx, sending, link); sent {
				retry.Reset()
			}
			link.close()
		}
		if err == nil {
			return // ctx has ended, and no message waits
		}
		pause := retry.Next()
		s.failed(err, pause)
		select {
		case <-time.After(pause):
		case <-sending.Done():
		}
	}
}

// idle reports whether ctx has ended and no message waits.
func (s *Sender) idle(ctx context.Context) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return ctx.Err() != nil && len(s.waiting) == 0
}

func (s *Sender) failed(err error, pause time.Duration) {
	s.mu.Lock()
	first := s.stats.Error == ""
	s.stats.Connected, s.stats.Error = false, err.Error()
	waiting, dropped := len(s.waiting), s.stats.Dropped
	s.mu.Unlock()
	level := slog.LevelDebug
	if first {
		level = slog.LevelWarn
	}
	s.cfg.Log.Log(context.Background(), level, "the log collector does not accept lines", "to", s.cfg.Address, "err", err,
		"waiting", waiting, "dropped", dropped, "again_in", pause)
}

func (s *Sender) open() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Connected = true
}

// taken records that the collector accepts messages.
func (s *Sender) taken() {
	s.mu.Lock()
	again := s.stats.Error != ""
	s.stats.Error = ""
	dropped := s.stats.Dropped
	s.mu.Unlock()
	if again {
		s.cfg.Log.Info("the log collector accepts lines again", "to", s.cfg.Address, "dropped", dropped)
	}
}

// transfer sends all messages until ctx has ended and no message waits (nil), or until an error. sent says whether it
// sent any.
func (s *Sender) transfer(ctx, sending context.Context, link *link) (sent bool, err error) {
	ended := ctx.Done()
	for {
		m, told, ok := s.next()
		if ok {
			if err := link.send(s.encode(m)); err != nil {
				if told == 0 {
					s.putBack(m)
				}
				return sent, err
			}
			s.done(told)
			if !sent {
				sent = true
				s.taken()
			}
			continue
		}
		if ended == nil {
			return sent, nil
		}
		select {
		case <-s.ready:
		case <-ended:
			ended = nil // look once more for messages
		case err := <-link.broken:
			return sent, err
		}
		if sending.Err() != nil {
			return sent, nil
		}
	}
}

// stream reports whether messages follow each other in a stream of bytes.
func (s *Sender) stream() bool { return s.cfg.Network == "tcp" || s.cfg.Network == "tls" }

// link is one connection to the collector.
type link struct {
	conn   net.Conn
	framed bool       // each message begins with its length
	broken chan error // the collector has closed the connection, or it is lost; capacity 1
	reader sync.WaitGroup
	stop   func() bool
}

// connect returns a link, which is closed when sending ends.
func (s *Sender) connect(sending context.Context) (*link, error) {
	ctx, cancel := context.WithTimeout(sending, dialTimeout)
	defer cancel()
	var (
		conn net.Conn
		err  error
	)
	switch s.cfg.Network {
	case "tls":
		conn, err = (&tls.Dialer{Config: s.cfg.TLS}).DialContext(ctx, "tcp", s.cfg.Address)
	default:
		conn, err = (&net.Dialer{}).DialContext(ctx, s.cfg.Network, s.cfg.Address)
	}
	if err != nil {
		return nil, err
	}
	l := &link{conn: conn, framed: s.stream() && !s.cfg.BSD, broken: make(chan error, 1)}
	l.stop = context.AfterFunc(sending, func() { conn.Close() })
	if s.stream() {
		l.reader.Go(func() {
			// A collector sends nothing. So if reading returns, the connection has ended, and further messages would be
			// lost.
			_, err := io.Copy(io.Discard, conn)
			if err == nil {
				err = errors.New("the collector has closed the connection")
			}
			l.broken <- err
		})
	}
	return l, nil
}

// send writes one message. For UDP, it ignores the error that no program listens, since that is about an earlier
// message.
func (l *link) send(message []byte) error {
	select {
	case err := <-l.broken:
		return err
	default:
	}
	if err := l.conn.SetWriteDeadline(time.Now().Add(sendTimeout)); err != nil {
		return err
	}
	if l.framed {
		message = append(fmt.Appendf(nil, "%d ", len(message)), message...)
	}
	_, err := l.conn.Write(message)
	if _, udp := l.conn.(*net.UDPConn); udp && errors.Is(err, syscall.ECONNREFUSED) {
		_, err = l.conn.Write(message)
	}
	return err
}

func (l *link) close() {
	l.stop()
	l.conn.Close()
	l.reader.Wait()
}

// Severities of RFC 5424, 6.2.1, table 2.
const (
	severityError   = 3
	severityWarning = 4
	severityInfo    = 6
)

// ownName is the APP-NAME of the sender's own messages.
const ownName = "tandem-agent"

// encode returns the message in the form of RFC 5424, 6, version 1, without structured data; or in that of RFC 3164.
func (s *Sender) encode(m Message) []byte {
	severity := severityInfo
	switch {
	case m.App == ownName || m.notice:
		severity = severityWarning
	case m.Failing:
		severity = severityError
	}
	pid := "-"
	if m.PID > 0 {
		pid = strconv.Itoa(m.PID)
	}
	b := fmt.Appendf(nil, "<%d>", 8*s.cfg.Facility+severity)
	switch {
	case !s.cfg.BSD:
		b = fmt.Appendf(b, "1 %s %s %s %s - - ", m.Time.UTC().Format("2006-01-02T15:04:05.000000Z"), word(s.cfg.Host, 255), word(m.App, 48), pid)
	case m.PID > 0:
		b = fmt.Appendf(b, "%s %s[%s]: ", m.Time.Format(time.Stamp), word(m.App, 32), pid)
	default:
		b = fmt.Appendf(b, "%s %s: ", m.Time.Format(time.Stamp), word(m.App, 32))
	}
	b = append(b, text(m.Text)...)
	if s.cfg.Network == "udp" && len(b) > maxDatagram {
		b = bytes.ToValidUTF8(b[:maxDatagram], nil) // the cut may have split a character
	}
	if s.cfg.BSD {
		b = append(b, '\n')
	}
	return b
}

// word returns a header field of at most max bytes: printable ASCII without spaces, or "-" for an empty one.
func word(s string, max int) string {
	s = strings.Map(func(r rune) rune {
		if r <= ' ' || r >= 0x7f {
			return '_'
		}
		return r
	}, s)
	if s == "" {
		return "-"
	}
	return s[:min(len(s), max)]
}

// text returns a MSG that every collector can read: UTF-8, without control characters that some take for the end of a
// line.
func text(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' && r != '\t' || r == 0x7f {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(s, "\uFFFD"))
}

// dropNotice tells the collector how many messages were dropped.
func dropNotice(n uint64) Message {
	return Message{Time: time.Now(), App: ownName, Text: "this collector was too slow: " + plural.Count(n, "line") + " dropped"}
}
