package membership

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tandem-lb/tandem/internal/sys/connlimit"
)

// Bounds of TCP connections to other members.
const (
	// connectTimeout is long enough for one retransmission of the SYN, which comes after 1 s. memberlist would wait for
	// streamTimeout. But if the host comes back meanwhile, a new attempt reaches it sooner than the next retransmission
	// would.
	connectTimeout = 1500 * time.Millisecond
	streamTimeout  = 3 * time.Second // the deadline for all reads and writes on one stream
)

// Limits for all incoming streams together. They are needed because a stream proves that its sender has the key only
// with its last byte, and until then memberlist would buffer up to 20 MiB for each stream.
const (
	maxStreams     = 1024
	maxStreamBytes = 12 << 20 // enough for the state of a cluster with maxIncarnations members
)

// newStreamLimiter returns the limiter of incoming streams, in which members have a larger share than other hosts.
func (c *Cluster) newStreamLimiter() *connlimit.Limiter {
	return connlimit.New(connlimit.Config{
		Name: "gossip", Conns: maxStreams, Bytes: maxStreamBytes, Log: c.log,
		Refuse: func(conn net.Conn) bool { return c.turnsAway(connlimit.Addr(conn.RemoteAddr())) },
		Known: func(addr netip.Addr) bool {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.table.entry.byAddr[addr] > 0
		},
	})
}

// DroppedStreams returns how many incoming TCP connections were closed because of a limit.
func (c *Cluster) DroppedStreams() uint64 { return c.streams.Dropped() }

// boundedTransport limits the time of every outgoing stream (memberlist sets no deadline on some of them). It also
// tells a join attempt when its connection has been accepted; see attempts.
type boundedTransport struct {
	memberlist.NodeAwareTransport
	attempts *attempts
}

// DialTimeout connects to addr.
func (t boundedTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout connects to a member.
func (t boundedTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := t.NodeAwareTransport.DialAddressTimeout(a, min(timeout, connectTimeout))
	if err != nil {
		return nil, err
	}
	if err := conn.SetDeadline(time.Now().Add(streamTimeout)); err != nil {
		conn.Close()
		return nil, err
	}
	t.attempts.connected(a.Name)
	return conn, nil
}

// attempts tracks the joins under way, to learn whether their TCP connections were accepted. memberlist's error does
// not distinguish a host that is off from one that is busy. So each attempt passes a unique name to memberlist's Join
// in place of the node name, which a join does not need. boundedTransport sees that name when it dials, and sets the
// attempt's flag.
type attempts struct {
	mu   sync.Mutex // protects the following
	next uint64
	all  map[string]*atomic.Bool
}

func newAttempts() *attempts { return &attempts{all: map[string]*atomic.Bool{}} }

// begin registers an attempt and returns its name. flag is set when the connection is accepted.
func (a *attempts) begin(flag *atomic.Bool) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.next++
	name := "attempt-" + strconv.FormatUint(a.next, 10)
	a.all[name] = flag
	return name
}

func (a *attempts) end(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.all, name)
}

func (a *attempts) connected(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if flag := a.all[name]; flag != nil {
		flag.Store(true)
	}
}

// mlLog converts memberlist's lines ("[WARN] memberlist: text") into log records. Its errors become warnings, since
// none of them needs action by itself: memberlist keeps trying, and important changes arrive as an Event or from the
// rejoin loop.
//
// Any host can make memberlist log a line with each packet, so at most maxLines are logged per linesPer.
type mlLog struct {
	log       *slog.Logger
	suspected func(wire string)
	strangers *strangers
	closed    <-chan struct{} // closed by Cluster.Close; later errors are only caused by the shutdown

	window time.Time // when the current period of linesPer began; no lock, since log.Logger serializes calls of Write
	lines  int       // lines in the current period, not counting debug lines
}

const (
	maxLines = 50
	linesPer = 10 * time.Second
)

// newLogger returns the logger for memberlist. suspected is called with the wire name of each member that did not
// answer a probe, since memberlist reports that only in its log. Once the channel closed is closed, all lines are
// logged at debug level: they are about sockets that no longer exist.
func newLogger(to *slog.Logger, suspected func(wire string), others *strangers, closed <-chan struct{}) *log.Logger {
	return log.New(&mlLog{log: to, suspected: suspected, strangers: others, closed: closed}, "", 0)
}

// strangers is a set of hosts that were refused recently. Such a host tries several times a second, and the set ensures
// that it is logged only once a minute.
type strangers struct {
	mu   sync.Mutex
	seen map[netip.Addr]time.Time
}

const (
	strangerFor  = time.Minute
	maxStrangers = 16
)

// add notes a host, and reports whether it is a new one.
func (s *strangers) add(from netip.Addr, now time.Time) (fresh bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forget(now)
	if _, known := s.seen[from]; known || len(s.seen) == maxStrangers {
		return false
	}
	if s.seen == nil {
		s.seen = make(map[netip.Addr]time.Time)
	}
	s.seen[from] = now
	return true
}

// forget drops the hosts that were added more than strangerFor ago. The caller must hold s.mu.
func (s *strangers) forget(now time.Time) {
	maps.DeleteFunc(s.seen, func(_ netip.Addr, at time.Time) bool { return now.Sub(at) > strangerFor })
}

// list returns the hosts, sorted.
func (s *strangers) list(now time.Time) []netip.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forget(now)
	return slices.SortedFunc(maps.Keys(s.seen), netip.Addr.Compare)
}

// Strangers returns the hosts that have tried to join within the last minute or so with another gossip key, or without
// one: at most 16, sorted.
func (c *Cluster) Strangers() []netip.Addr { return c.strangers.list(time.Now()) }

// Write logs one line of memberlist's output.
func (l *mlLog) Write(p []byte) (int, error) {
	level, text := parseLine(string(p))
	if rest, ok := strings.CutPrefix(text, "Suspect "); ok {
		if wire, ok := strings.CutSuffix(rest, " has failed, no acks received"); ok {
			l.suspected(wire)
		}
	}
	// Two of memberlist's warnings are harmless. A restarted member is still probed under its old wire name for a
	// second or two. And 'tandem doctor' connects without memberlist's cluster label, to see whether this port has a
	// listener.
	if strings.HasPrefix(text, "Got ping for unexpected node") || strings.HasPrefix(text, `discarding stream with unacceptable label ""`) {
		level = slog.LevelDebug
	}
	if strings.Contains(text, net.ErrClosed.Error()+" from=") { // the limiter has dropped the stream, and reports that itself
		level = slog.LevelDebug
	}
	select {
	case <-l.closed:
		level = slog.LevelDebug
	default:
	}
	wrongKey := level != slog.LevelDebug && strings.HasPrefix(text, "failed to receive: ") && isKeyError(text)
	if _, at, found := strings.Cut(text, " from="); found && wrongKey {
		if from, err := netip.ParseAddrPort(at); err == nil {
			level = slog.LevelDebug
			if l.strangers.add(from.Addr().Unmap(), time.Now()) {
				l.log.Warn("a host with another gossip key, or none, wants to join", "host", from.Addr().Unmap(), "remedy", "give it a copy of the gossip key file")
			}
		}
	}
	if level == slog.LevelDebug || l.admit() {
		l.log.Log(context.Background(), level, text, "from", "memberlist")
	}
	return len(p), nil
}

// admit counts a line and reports whether it may be logged.
func (l *mlLog) admit() bool {
	now := time.Now()
	if now.Sub(l.window) >= linesPer {
		if l.lines > maxLines {
			l.log.Warn("lines were left out", "count", l.lines-maxLines, "from", "memberlist")
		}
		l.window, l.lines = now, 0
	}
	l.lines++
	return l.lines <= maxLines
}

// parseLine splits a line of memberlist's into level and text. A line without a known level is a warning.
func parseLine(line string) (slog.Level, string) {
	line = strings.TrimSpace(line)
	level := slog.LevelWarn
	if word, rest, ok := strings.Cut(line, "] "); ok && strings.HasPrefix(word, "[") {
		switch word[1:] {
		case "DEBUG":
			level, line = slog.LevelDebug, rest
		case "INFO":
			level, line = slog.LevelInfo, rest
		case "WARN", "ERR", "ERROR":
			line = rest
		}
	}
	return level, strings.TrimPrefix(line, "memberlist: ")
}

// Limits for admitting new or restarted members. A host with the gossip key can invent members. Invented members do not
// affect known members, and these limits bound what they cost.
const (
	newAtOnce       = 2048 // the burst: more members than ever join a real cluster at once
	newPerSecond    = 200  // the sustained rate, once the burst is used up
	maxPerAddr      = 256  // the most live members at one IP address; maxAbsent limits those that failed or left
	balancerReserve = 32   // extra burst for balancers only, so that a flood of agents cannot keep them out
)

// Errors of admission.
var (
	errTooManyIncarnations = errors.New("too many members")
	errTooManyAtAddr       = errors.New("too many members at one address")
	errTooManyNew          = errors.New("too many new members at once")
)

// admission decides which new or restarted members are accepted now. It is a token bucket of size newAtOnce, refilled
// at newPerSecond, and it allows at most maxPerAddr live members at one IP address. Refusing a real member only delays
// it, since gossip reports it again within seconds. Cluster.mu protects the admission.
type admission struct {
	left   float64            // tokens in the bucket; negative while balancers use balancerReserve
	at     time.Time          // when the bucket was last refilled
	byAddr map[netip.Addr]int // by address, the number of incarnations that memberlist considers alive
}

func newAdmission() *admission { return &admission{left: newAtOnce, byAddr: map[netip.Addr]int{}} }

// admit takes a token for a new member at addr, or returns why the member is refused for now. known is the number of
// incarnations in the table.
func (a *admission) admit(addr netip.Addr, role Role, known int, now time.Time) error {
	switch {
	case known >= maxIncarnations:
		return errTooManyIncarnations
	case a.byAddr[addr] >= maxPerAddr:
		return errTooManyAtAddr
	}
	if !a.at.IsZero() {
		a.left = min(newAtOnce, a.left+newPerSecond*now.Sub(a.at).Seconds())
	}
	a.at = now
	if a.left < 1 && (role != RoleBalancer || a.left+balancerReserve < 1) {
		return errTooManyNew
	}
	a.left--
	return nil
}

// moved updates byAddr when a member's address changes. The argument from is the zero Addr for a member that has
// appeared, and to is the zero Addr for one that has failed or left.
func (a *admission) moved(from, to netip.Addr) {
	if from == to {
		return
	}
	if a.byAddr[from]--; a.byAddr[from] <= 0 {
		delete(a.byAddr, from)
	}
	if to.IsValid() {
		a.byAddr[to]++
	}
}

// delegate has the methods that memberlist calls. During most of these calls memberlist holds its node lock. So the
// methods never block or call memberlist, and Cluster.mu is always taken after that lock, never before.
type delegate struct{ c *Cluster }

var (
	_ memberlist.Delegate      = delegate{}
	_ memberlist.EventDelegate = delegate{}
	_ memberlist.AliveDelegate = delegate{}
	_ memberlist.MergeDelegate = delegate{}
	_ memberlist.PingDelegate  = delegate{}
)

// NodeMeta returns this node's Meta. Open and SetMeta have checked its size.
func (d delegate) NodeMeta(int) []byte { return *d.c.metaBytes.Load() }

// NotifyAlive refuses invalid messages about members. If it returns an error, memberlist ignores the message: a new
// member is not added, and a known member keeps its previous Meta.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	r := d.c.table.incarnations[n.Name]
	if r != nil && r.repeats(n) { // the usual case: nothing has changed, so there is nothing to decode
		d.c.table.suspect(n.Name, false, time.Now())
		return nil
	}
	addr, announced, err := readNode(n)
	if err != nil {
		d.c.stats.BadMeta++
		return err
	}
	if n.Name != d.c.wire && d.c.refusesMember(addr.Addr(), &announced.meta) {
		return errNotAdmitted
	}
	if r == nil && n.Name != d.c.wire {
		if err := d.c.table.entry.admit(addr.Addr(), announced.meta.Role, len(d.c.table.incarnations), time.Now()); err != nil {
			d.c.stats.RefusedNew++
			return err
		}
	}
	d.c.table.suspect(n.Name, false, time.Now())
	return nil
}

func (d delegate) NotifyJoin(n *memberlist.Node)   { d.handleAlive(n) }
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.handleAlive(n) }

func (d delegate) handleAlive(n *memberlist.Node) {
	addr, announced, err := readNode(n)
	if err != nil {
		return // cannot happen: NotifyAlive has refused invalid nodes
	}
	d.c.updateTable(func(now time.Time) []Event {
		events := d.c.table.markAlive(n.Name, addr, announced, now)
		if r := d.c.table.incarnations[n.Name]; r != nil {
			r.raw = n.Meta
		}
		return events
	})
}

// NotifyLeave is called for members that left and for members that failed. The table tells the two apart by the leaving
// flag of the member's last announcement.
func (d delegate) NotifyLeave(n *memberlist.Node) {
	d.c.updateTable(func(now time.Time) []Event { return d.c.table.gone(n.Name, now) })
}

// NotifyMsg receives a direct message from another member.
func (d delegate) NotifyMsg(b []byte) {
	kind, wire, body, err := decodeFrame(b)
	if err != nil {
		d.c.count(&d.c.stats.BadMessages)
		return
	}
	switch kind {
	case framePush:
		announced, err := decodeAnnouncement(body)
		if err != nil {
			d.c.count(&d.c.stats.BadMessages)
			return
		}
		d.c.updateTable(func(now time.Time) []Event { return d.c.table.pushed(wire, announced, now) })
	case framePayload:
		name, _, _ := parseWireName(wire) // decodeFrame has validated the wire name
		select {
		case d.c.inbox <- Message{From: name, Payload: append([]byte(nil), body...)}:
		default:
			d.c.count(&d.c.stats.DroppedMessages)
		}
	case frameCommand:
		d.c.handleCommand(wire, body)
	case frameReport:
		r, err := decodeReport(body)
		switch {
		case err != nil:
			d.c.count(&d.c.stats.BadMessages)
		default:
			r.body = slices.Clone(r.body) // memberlist may reuse b after this call
			d.c.commands.reported(wire, r)
		}
	case frameRelay:
		d.c.handleRelay(wire, body)
	case frameProbe:
		d.c.handleProbe(wire, string(body))
	case frameAlive, frameSilent:
		d.c.handleWitness(string(body), kind == frameAlive)
	case frameAnswer:
		id, datagram, err := decodeAnswer(body)
		switch {
		case err != nil:
			d.c.count(&d.c.stats.BadMessages)
		case !d.c.relayRequests.answer(wire, id, datagram):
			d.c.count(&d.c.stats.RefusedRelays)
		}
	}
}

// AckPayload adds nothing to acks.
func (d delegate) AckPayload() []byte { return nil }

// NotifyPingComplete ends a suspicion, since a probe was answered.
func (d delegate) NotifyPingComplete(n *memberlist.Node, _ time.Duration, _ []byte) {
	d.c.markAlive(n.Name)
}

// GetBroadcasts, LocalState and MergeRemoteState are memberlist's other ways to carry data; we do not need them.
func (d delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (d delegate) LocalState(bool) []byte          { return nil }
func (d delegate) MergeRemoteState([]byte, bool)   {}

// readNode returns the address and the announcement of a node, or why they are invalid.
func readNode(n *memberlist.Node) (netip.AddrPort, announcement, error) {
	if _, _, err := parseWireName(n.Name); err != nil {
		return netip.AddrPort{}, announcement{}, err
	}
	ip, ok := netip.AddrFromSlice(n.Addr)
	addr := netip.AddrPortFrom(ip.Unmap(), n.Port)
	if !ok || !reachable(addr) {
		return netip.AddrPort{}, announcement{}, fmt.Errorf("%v:%d is not an address and port that others can reach", n.Addr, n.Port)
	}
	announced, err := decodeAnnouncement(n.Meta)
	return addr, announced, err
}
