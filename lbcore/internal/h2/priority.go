package h2

import (
	"strings"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// Among the streams that wait to send, the most urgent goes first (RFC 9218). Equally urgent streams take turns, even
// if they are not marked "incremental": the client chooses the priority before it knows that a response is huge, and
// such a response would block the others.
const (
	defaultUrgency = 3 // urgencies range from 0, the most urgent, to 7
	// After urgentBytes of its body, a response gets at most the default urgency. Browsers give a clicked download the
	// same high urgency as a page, and such a download must not hold up everything else.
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

// reprioritize applies a client's PRIORITY_UPDATE frame. It ignores a frame for a stream that is not open.
func (c *Conn) reprioritize(f *http2.PriorityUpdateFrame) {
	if s := c.streams[f.PrioritizedStreamID]; s != nil && c.cfg.Server {
		s.urgency = parseUrgency(f.Priority)
	}
}

// rank is lower for a stream that goes earlier. At equal urgency, a stream that has sent none of its body goes first,
// because that body may well be small.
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
		case s.headSent && c.sendWindow <= 0: // the connection's window is used up, so only heads can be sent
		case c.turns%fairTurns == fairTurns-1:
			return i
		case best < 0 || s.rank() < c.waiting[best].rank():
			best = i
		}
	}
	return best
}
