package h2

import (
	"time"

	"golang.org/x/net/http2"
)

// A peer can cause work at little cost to itself. Such work is paid from budgets of the connection, which refill with time.
//
// Cancels: MaxStreams bounds the requests that backends work on, unless the client resets each stream at once and opens
// another (rapid reset, CVE-2023-44487). So a stream that is reset before its response, and less than minLife after it
// opened, costs one token for each millisecond that it falls short of minLife. While this budget is used up, new
// streams are refused, which costs no backend anything, and the open streams go on. The connection stays open, because
// a client whose calls time out looks the same as an attacker, and must not lose its other calls.
//
// A peer that has spent one of the other budgets is disconnected with ENHANCE_YOUR_CALM (RFC 9113, 10.5).
//
// Refusals: this budget pays for the streams that were refused because the cancel budget was spent, or that were reset
// before they began. Only a flood uses it up.
//
// Errors: this budget pays for each stream that exceeds MaxStreams, or in which the peer breaks the rules.
//
// Frames: this budget pays for each frame that carries nothing: PING, SETTINGS, PRIORITY, WINDOW_UPDATE, empty
// DATA, unknown ones (CVE-2019-9511 to 9518). Each frame of DATA or HEADERS, in either direction, refills it a
// little, since a peer that moves bodies sends many window updates.
//
// There are two more limits. A header block has bounds on its bytes and frames (CVE-2024-27316 and others, see
// headers.go). And we read nothing from a peer while more than 64 KiB wait to be sent to it.
const (
	minLife     = 100 * time.Millisecond
	cancelCost  = int64(minLife / time.Millisecond) // the tokens that a stream costs if it is reset at once
	cancelBurst = 500 * cancelCost                  // a browser that leaves a page resets a hundred streams at once
	// The refill per second pays for 1000 streams. That is the rate of 100 concurrent streams that each last minLife.
	cancelRate   = 1000 * cancelCost
	refusalBurst = 2000
	refusalRate  = 10_000 // per second
	errorBurst   = 500
	errorRate    = 50 // per second
	frameBurst   = 2000
	frameRate    = 100 // per second
	frameGain    = 8   // tokens earned by each frame that carries a head or a part of a body
)

// budget is a token bucket.
type budget struct {
	tokens, burst, rate int64
	since               time.Duration
}

func fullBudget(burst, rate int64) budget { return budget{tokens: burst, burst: burst, rate: rate} }

// take spends n tokens, and reports whether the bucket had that many. If not, the balance becomes negative.
func (b *budget) take(now time.Duration, n int64) bool {
	passed := min(now-b.since, time.Hour) // the product below must not overflow
	if gained := int64(passed) * b.rate / int64(time.Second); gained > 0 {
		b.since = now
		b.earn(gained)
	}
	b.tokens -= n
	return b.tokens >= 0
}

func (b *budget) earn(n int64) { b.tokens = min(b.tokens+n, b.burst) }

// spend charges frameBudget for a frame without headers or body bytes. It ends the connection if that is used up.
func (c *Conn) spend() *Error {
	if !c.frameBudget.take(c.now, 1) {
		return c.flood("frames", "too many empty or control frames")
	}
	return nil
}

// spendCancel charges cancelBudget if the client has reset s within minLife, and before its response began.
func (c *Conn) spendCancel(s *Stream) {
	if rest := minLife - (c.now - s.opened); rest > 0 && !s.started {
		c.cancelBudget.take(c.now, rest.Milliseconds())
	}
}

// cancelsTooMuch reports whether the client must not open a stream now.
func (c *Conn) cancelsTooMuch() bool { return !c.cancelBudget.take(c.now, 0) }

// refuse refuses a new stream of a client that cancels too much.
func (c *Conn) refuse(id uint32) *Error {
	c.Stats.Refused++
	c.sendReset(id, http2.ErrCodeRefusedStream)
	return c.spendRefusal()
}

// spendRefusal charges refusalBudget for a stream that was refused or reset before any backend saw it.
func (c *Conn) spendRefusal() *Error {
	if !c.refusalBudget.take(c.now, 1) {
		return c.flood("resets", "too many reset streams")
	}
	return nil
}

// spendError pays for a stream that we reset because of the peer's error.
func (c *Conn) spendError() *Error {
	if !c.errorBudget.take(c.now, 1) {
		return c.flood("resets", "too many invalid or refused streams")
	}
	return nil
}

func (c *Conn) flood(kind, reason string) *Error {
	err := c.fail(http2.ErrCodeEnhanceYourCalm, reason)
	err.Flood = kind
	return err
}
