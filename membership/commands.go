package membership

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sync/errgroup"
)

// Limits for commands between members.
const (
	commandTries    = 3               // how many times a command is sent to a member that does not answer
	commandTimeout  = 2 * time.Second // how long each try waits for the answer
	maxSending      = 32              // how many members a command is sent to concurrently
	maxExecuting    = 16              // limit of concurrent commands; more are dropped, and the sender retries
	maxSeen         = 1024            // how many finished commands are remembered, to recognize repeats
	maxCommandError = 200             // the longest error text in a report, in bytes
)

// The kinds of command.
const (
	cmdListKeys  = iota + 1 // no body
	cmdAddKey               // the body is the key
	cmdUseKey               // the body is a key's fingerprint
	cmdRemoveKey            // the body is a key's fingerprint
	cmdEvent                // the body is a user event
	cmdAsk                  // the body is a question for Config.Answer
	cmdSigned               // the body is a command of another kind, with a signature; see sign
)

// command is a request from one member to another. It names its receiver by the wire name, which changes with each
// restart, and the receiver remembers the command's id. So an eavesdropper can neither replay a recorded command nor
// send it to another member.
type command struct {
	id     uint64
	target string // wire name of the receiver
	op     byte
	body   []byte
}

// encodeCommand returns the body of a frameCommand: the id (8 bytes, big endian), the length (uvarint) and the wire
// name of the target, the kind, and its arguments.
func encodeCommand(o command) []byte {
	b := binary.BigEndian.AppendUint64(nil, o.id)
	b = append(binary.AppendUvarint(b, uint64(len(o.target))), o.target...)
	return append(append(b, o.op), o.body...)
}

func decodeCommand(b []byte) (command, error) {
	if len(b) < 8 {
		return command{}, errors.New("truncated command")
	}
	target, rest, ok := cutBytes(b[8:])
	if !ok || len(rest) == 0 || rest[0] < cmdListKeys || rest[0] > cmdSigned {
		return command{}, errors.New("unknown kind of command")
	}
	return command{id: binary.BigEndian.Uint64(b), target: string(target), op: rest[0], body: rest[1:]}, nil
}

// report is the answer to a command.
type report struct {
	id      uint64
	errText string // why the command was not carried out; empty on success
	body    []byte
}

// encodeReport returns the body of a frameReport: the command's id, the length (uvarint) and the text of the error, and
// the report's body.
func encodeReport(r report) []byte {
	b := binary.BigEndian.AppendUint64(nil, r.id)
	note := strings.Map(func(c rune) rune {
		if unicode.IsControl(c) { // such as the newline that errors.Join puts between errors
			return ' '
		}
		return c
	}, strings.ToValidUTF8(r.errText[:min(len(r.errText), maxCommandError)], ""))
	b = append(binary.AppendUvarint(b, uint64(len(note))), note...)
	return append(b, r.body...)
}

func decodeReport(b []byte) (report, error) {
	if len(b) < 8 {
		return report{}, errors.New("truncated report")
	}
	note, body, ok := cutBytes(b[8:])
	if !ok || len(note) > maxCommandError || !cleanText(string(note)) {
		return report{}, errors.New("report with a malformed error text")
	}
	return report{id: binary.BigEndian.Uint64(b), errText: string(note), body: body}, nil
}

// commands tracks this node's commands that wait for a report, and the commands of other members that it has carried
// out.
type commands struct {
	mu        sync.Mutex // protects the following
	waiting   map[uint64]pendingCommand
	seen      map[seenCommand]bool // true for a command that was carried out, false for one under way
	oldest    []doneCommand        // the commands in seen that were carried out, oldest first
	forgotten time.Time            // when the command last evicted from seen was carried out
	executing int
}

type doneCommand struct {
	seenCommand
	at time.Time
}

type pendingCommand struct {
	target string // wire name of the receiver; a report from any other sender is ignored
	report chan report
}

type seenCommand struct {
	from string
	id   uint64
}

func newCommands() *commands {
	return &commands{waiting: map[uint64]pendingCommand{}, seen: map[seenCommand]bool{}}
}

// admit reports whether a command may be carried out now (ok), and whether it was carried out before (again). If ok is
// true, the caller must call done afterwards.
func (o *commands) admit(s seenCommand) (ok, again bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	again, known := o.seen[s]
	if o.executing >= maxExecuting || known && !again {
		return false, false
	}
	o.executing++
	o.seen[s] = again
	return true, again
}

// done ends a command that admit has accepted. If carriedOut is set, it remembers the command, to recognize repeats.
func (o *commands) done(s seenCommand, carriedOut bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.executing--
	switch {
	case o.seen[s]: // the command was repeated, and is remembered already
		return
	case !carriedOut:
		delete(o.seen, s)
		return
	}
	if len(o.oldest) >= maxSeen {
		delete(o.seen, o.oldest[0].seenCommand)
		o.forgotten, o.oldest = o.oldest[0].at, o.oldest[1:]
	}
	o.seen[s] = true
	o.oldest = append(o.oldest, doneCommand{s, time.Now()})
}

// remembersSince reports whether every command that was carried out at or after the given time is still remembered.
func (o *commands) remembersSince(then time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return then.After(o.forgotten)
}

// reported passes a report on to the call that waits for it, and returns whether such a call exists.
func (o *commands) reported(wire string, r report) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	w, ok := o.waiting[r.id]
	if !ok || w.target != wire {
		return false
	}
	delete(o.waiting, r.id)
	w.report <- r // never blocks: the channel has capacity 1, and only the first report gets here
	return true
}

// target is the receiver of a command.
type target struct {
	name string
	addr netip.AddrPort
	wire string
	node *memberlist.Node
}

// targets returns all live members except this node, sorted by name. If several live processes use one member name, it
// returns each of them.
func (c *Cluster) targets() []target {
	c.mu.Lock()
	defer c.mu.Unlock()
	var all []target
	for _, r := range c.table.incarnations {
		if r.present() && r.wire != c.wire {
			name, _, _ := parseWireName(r.wire)
			all = append(all, target{name, r.addr, r.wire, r.node()})
		}
	}
	slices.SortFunc(all, func(a, b target) int {
		return cmp.Or(cmp.Compare(a.name, b.name), a.addr.Compare(b.addr))
	})
	return all
}

// sendCommandToAll sends one command to each target. The last argument is a callback that gets each result, with the
// index of its target. Calls of the callback never overlap.
func (c *Cluster) sendCommandToAll(ctx context.Context, targets []target, op byte, body []byte, with func(i int, r report, err error)) {
	var (
		senders errgroup.Group
		mu      sync.Mutex // serializes the calls of the callback
	)
	senders.SetLimit(maxSending)
	for i, t := range targets {
		senders.Go(func() error {
			r, err := c.sendCommand(ctx, t, op, body)
			mu.Lock()
			defer mu.Unlock()
			with(i, r, err)
			return nil
		})
	}
	_ = senders.Wait() // the errors went to the callback
}

// sendCommand sends t a command, and sends it again with a signature if t demands one. The error says why the command
// was not carried out.
func (c *Cluster) sendCommand(ctx context.Context, t target, op byte, body []byte) (report, error) {
	r, err := c.roundTrip(ctx, t, command{rand.Uint64(), t.wire, op, body})
	if r.errText == ErrNotSigned.Error() && len(r.body) == challengeSize && c.cfg.SigningKey != nil {
		if key := c.cfg.SigningKey(); len(key) == ed25519.PrivateKeySize {
			r, err = c.roundTrip(ctx, t, sign(key, c.wire, command{rand.Uint64(), t.wire, op, body}, r.body))
		}
	}
	switch r.errText {
	case "":
		return r, err
	case ErrNotSigned.Error():
		return report{}, ErrNotSigned
	}
	return r, errors.New(r.errText)
}

// roundTrip sends o to t, up to commandTries times, until t answers with a report.
func (c *Cluster) roundTrip(ctx context.Context, t target, o command) (report, error) {
	w := pendingCommand{t.wire, make(chan report, 1)}
	c.commands.mu.Lock()
	c.commands.waiting[o.id] = w
	c.commands.mu.Unlock()
	defer func() {
		c.commands.mu.Lock()
		defer c.commands.mu.Unlock()
		delete(c.commands.waiting, o.id)
	}()
	frame := encodeFrame(frameCommand, c.wire, encodeCommand(o))
	failed := errors.New("no response")
	for range commandTries {
		sent := make(chan error, 1)
		if !c.spawn(func() { sent <- c.ml.SendReliable(t.node, frame) }) {
			return report{}, ErrClosed
		}
		wait := time.NewTimer(commandTimeout)
		select {
		case r := <-w.report:
			wait.Stop()
			return r, nil
		case <-wait.C:
		case <-ctx.Done():
			wait.Stop()
			return report{}, fmt.Errorf("no answer: %w", ctx.Err())
		}
		select {
		case err := <-sent:
			if err != nil {
				failed = fmt.Errorf("not reached: %w", err)
			}
		default:
			failed = errors.New("not reached: its host does not answer")
		}
	}
	return report{}, failed
}

// handleCommand handles the body of a frameCommand from the member called wire. It carries out the command in a
// goroutine, which sends a report back. It does not block.
func (c *Cluster) handleCommand(wire string, body []byte) {
	var signed *signature
	o, err := decodeCommand(slices.Clone(body)) // memberlist may reuse body after this call
	if err == nil {
		o, signed, err = unwrap(o)
	}
	if err != nil {
		c.count(&c.stats.BadMessages)
		return
	}
	back, role := c.commandSender(wire)
	if back == nil || o.target != c.wire {
		c.count(&c.stats.RefusedOrders)
		return
	}
	s := seenCommand{wire, o.id}
	ok, again := c.commands.admit(s)
	if !ok {
		c.count(&c.stats.RefusedOrders)
		return
	}
	name, _, _ := parseWireName(wire) // decodeFrame has validated the wire name
	started := c.spawn(func() {
		r, err := report{}, ErrNotSigned
		if now := time.Now(); c.authorized(wire, o, signed, now) {
			r, err = c.execute(name, role, o, again)
		} else if signed == nil {
			r.body = c.challenges.issue(now)
		} else {
			c.count(&c.stats.RefusedOrders)
		}
		r.id = o.id
		if err != nil {
			r.errText = err.Error()
		}
		// Questions and key listings are not remembered, because a repeated one is simply answered again.
		c.commands.done(s, err == nil && o.op != cmdAsk && o.op != cmdListKeys)
		_ = c.ml.SendReliable(back, encodeFrame(frameReport, c.wire, encodeReport(r))) // if this fails, the sender retries
	})
	if !started {
		c.commands.done(s, false)
	}
}

// commandSender returns the memberlist node of the member called wire, and the role that the member claims. The node is
// nil if that member is unknown, has failed or left, or is this node.
func (c *Cluster) commandSender(wire string) (*memberlist.Node, Role) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.table.incarnations[wire]
	if r == nil || !r.present() || wire == c.wire {
		return nil, 0
	}
	return r.node(), r.announced.meta.Role
}

// execute carries out a command of the member called from. again means that the command was carried out before, so it
// must not take effect a second time.
func (c *Cluster) execute(from string, role Role, o command, again bool) (report, error) {
	if o.op == cmdEvent {
		if again {
			return report{}, nil
		}
		return report{}, c.queueUserEvent(from, o.body)
	}
	if o.op == cmdAsk {
		body, err := c.answer(from, o.body)
		return report{body: body}, err
	}
	if role != RoleBalancer {
		c.count(&c.stats.RefusedOrders)
		return report{}, errors.New("only a balancer may change keys")
	}
	var err error
	if !again {
		err = c.changeRing(from, o.op, o.body)
	}
	return report{body: encodeKeyList(c.ring.list())}, err
}

// MaxQuestion is the largest question of [Cluster.Ask], and the largest answer to one, in bytes.
const MaxQuestion = 60 << 10

// Ask sends question to the member called name by TCP, and returns the answer of its Config.Answer. It tries up to
// three times, for 2 s each, so the member may answer a question more than once. The error is ErrUnknownMember if no
// live member has that name. Other errors come from the member's Config.Answer, or say why no answer arrived.
func (c *Cluster) Ask(ctx context.Context, name string, question []byte) ([]byte, error) {
	return c.AskAt(ctx, name, netip.AddrPort{}, question)
}

// AskAt is like Ask, but returns ErrUnknownMember unless the member is at addr. Any member can claim a name, but only a
// host that receives the traffic to addr can answer. The zero addr matches any address.
func (c *Cluster) AskAt(ctx context.Context, name string, addr netip.AddrPort, question []byte) ([]byte, error) {
	if len(question) > MaxQuestion {
		return nil, fmt.Errorf("%w: %d bytes exceed a request's limit of %d", ErrPayloadTooLarge, len(question), MaxQuestion)
	}
	t, err := c.targetOf(name)
	if err != nil {
		return nil, err
	}
	if addr.IsValid() && t.addr != addr {
		return nil, fmt.Errorf("%w: %s at %v", ErrUnknownMember, name, addr)
	}
	r, err := c.sendCommand(ctx, t, cmdAsk, question)
	if err != nil {
		return nil, fmt.Errorf("membership: asked %s: %w", name, err)
	}
	return r.body, nil
}

// Encrypted reports whether this member's gossip is encrypted. If so, the questions and answers of Ask are encrypted,
// too.
func (c *Cluster) Encrypted() bool { return c.ring.keys != nil }

// targetOf returns the member called name as the receiver of a command. It fails if that member is unknown, has failed
// or has left.
func (c *Cluster) targetOf(name string) (target, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return target{}, ErrClosed
	}
	e := c.table.entries[name]
	if e == nil || !e.current.present() {
		return target{}, fmt.Errorf("%w: %s", ErrUnknownMember, name)
	}
	return target{name, e.current.addr, e.current.wire, e.current.node()}, nil
}

// answer calls Config.Answer with a question of the member called from.
func (c *Cluster) answer(from string, question []byte) ([]byte, error) {
	if c.cfg.Answer == nil {
		return nil, errors.New("this member answers no questions")
	}
	c.mu.Lock()
	e := c.table.entries[from]
	if e == nil {
		c.mu.Unlock()
		return nil, fmt.Errorf("%w: %s", ErrUnknownMember, from)
	}
	asks := e.shown
	c.mu.Unlock()
	answer, err := c.cfg.Answer(asks, question)
	if err == nil && len(answer) > MaxQuestion {
		return nil, fmt.Errorf("a response of %d bytes exceeds the limit of %d", len(answer), MaxQuestion)
	}
	return answer, err
}

// Bounds of a user event.
const (
	MaxEventPayload = 8 << 10 // bytes
	maxUserEvents   = 256     // events that may wait for the reader of UserEvents
)

// UserEvent is an event that a user has sent to the whole cluster.
type UserEvent struct {
	Name    string // 1 to 64 letters, digits, '.', '_' and '-', like a member's name
	Payload []byte // at most MaxEventPayload bytes; this package does not interpret it
	From    string // the name that the sending member claims
}

// Broadcast sends a user event directly by TCP to every live member, including this one. It tries each member up to
// three times; no member accepts the event twice. It returns how many members have the event, and an error that names
// the others. Members that do not answer delay the return by 6 s for every 32 of them, unless ctx ends first.
func (c *Cluster) Broadcast(ctx context.Context, name string, payload []byte) (int, error) {
	if err := checkName(name); err != nil {
		return 0, fmt.Errorf("membership: event %w", err)
	}
	if len(payload) > MaxEventPayload {
		return 0, fmt.Errorf("%w: %d bytes exceed an event's limit of %d", ErrPayloadTooLarge, len(payload), MaxEventPayload)
	}
	body := encodeUserEvent(name, payload)
	var missed []string
	if err := c.queueUserEvent(c.cfg.Name, body); err != nil {
		missed = append(missed, c.cfg.Name+": "+err.Error())
	}
	targets := c.targets()
	c.sendCommandToAll(ctx, targets, cmdEvent, body, func(i int, _ report, err error) {
		if err != nil {
			missed = append(missed, targets[i].name+": "+err.Error())
		}
	})
	if len(missed) > 0 {
		slices.Sort(missed)
		return len(targets) + 1 - len(missed), fmt.Errorf("membership: not accepted by %s", strings.Join(missed, "; "))
	}
	return len(targets) + 1, nil
}

// UserEvents delivers the events that were sent with Broadcast. Up to 256 unread events are queued. Further events are
// refused, and the sender's Broadcast returns an error. The channel is closed when Run returns.
func (c *Cluster) UserEvents() <-chan UserEvent { return c.userEvents }

// queueUserEvent decodes a user event and queues it for UserEvents. It fails if the queue is full.
func (c *Cluster) queueUserEvent(from string, body []byte) error {
	name, payload, err := decodeUserEvent(body)
	if err != nil {
		c.count(&c.stats.BadMessages)
		return err
	}
	select {
	case c.userInbox <- UserEvent{Name: name, Payload: payload, From: from}:
		return nil
	default:
		c.count(&c.stats.DroppedMessages)
		return errors.New("its queue of events is full")
	}
}

// encodeUserEvent returns the length (uvarint) and the text of the name, and the payload.
func encodeUserEvent(name string, payload []byte) []byte {
	b := binary.AppendUvarint(nil, uint64(len(name)))
	return append(append(b, name...), payload...)
}

func decodeUserEvent(b []byte) (name string, payload []byte, err error) {
	n, payload, ok := cutBytes(b)
	if !ok || len(payload) > MaxEventPayload {
		return "", nil, errors.New("event ends within its name, or is too large")
	}
	return string(n), payload, checkName(string(n))
}
