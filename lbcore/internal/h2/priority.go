package h2

import (
	"strings"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// Among the streams that wait to send, the most urgent goes first (RFC 9218). Equally urgent ones take turns, even if they
// are not "incremental": a client asks before it knows that a response is huge.
const (
	defaultUrgency = 3 // of 0, the most urgent, to 7
	// urgentBytes is how much of a response may be more urgent than the default. A download that begins with a click has
	// the urgency of a page.
	urgentBytes = 1 << 20
	// One turn in fairTurns goes to the stream that has waited longest, so that no backend waits for ever.
	fairTurns = 16
)

// parseUrgency reads the value of a Priority field. What it does not understand means the default (RFC 9218, 4).
func parseUrgency(value string) uint8 {
	urgency := uint8(defaultUrgency)
	for member := range strings.SplitSeq(value, ",") {
		member, _, _ = strings.Cut(member, ";")
		digit, ok := strings.CutPrefix(strings.TrimSpace(member), "u=")
		if ok && len(digit) == 1 && digit[0]-'0' <= 7 {
			urgency = digit[0] - '0'
		}
	}
	return urgency
}

func urgencyOf(fields []hpack.HeaderField) uint8 {
	for i := range fields {
		if fields[i].Name == "priority" {
			return parseUrgency(fields[i].Value)
		}
	}
	return defaultUrgency
}

// reprioritize ignores a stream that is not open.
func (c *Conn) reprioritize(f *http2.PriorityUpdateFrame) {
	if s := c.streams[f.PrioritizedStreamID]; s != nil && c.cfg.Server {
		s.urgency = parseUrgency(f.Priority)
	}
}

// rank is lower for a stream that goes earlier. A message that has not begun may well be small.
func (s *Stream) rank() uint8 {
	switch {
	case s.sent == 0:
		return 2 * s.urgency
	case s.sent < urgentBytes:
		return 2*s.urgency + 1
	}
	return 2*max(s.urgency, defaultUrgency) + 1
}

// nextTurn returns the index in c.waiting of the stream that sends next, or -1 if none can.
func (c *Conn) nextTurn() int {
	best := -1
	for i, s := range c.waiting {
		switch {
		case s.headSent && c.sendWindow <= 0: // only a head needs no window
		case c.turns%fairTurns == fairTurns-1:
			return i
		case best < 0 || s.rank() < c.waiting[best].rank():
			best = i
		}
	}
	return best
}
