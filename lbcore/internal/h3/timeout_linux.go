package h3

import (
	"context"
	"crypto/rand"
	"net/http"
	"strconv"
	"time"
)

// timeoutField is a field in the core's response that replaces Settings.Client for that response. It never leaves the
// process, and its name is random, so no backend can send it.
var timeoutField = http.CanonicalHeaderKey("Timeout-" + rand.Text())

// AppendTimeout appends a field line that gives the client d to accept each piece of the response.
func AppendTimeout(lines []byte, d time.Duration) []byte {
	lines = append(append(lines, timeoutField...), ": "...)
	return append(strconv.AppendInt(lines, int64(d), 10), "\r\n"...)
}

// takeTimeout removes timeoutField from a response and returns its value. Without that field, it returns
// Settings.Client.
func (s *session) takeTimeout(h http.Header) time.Duration {
	values := h[timeoutField]
	if len(values) == 0 {
		return s.set.Client
	}
	delete(h, timeoutField)
	d, _ := strconv.ParseInt(values[0], 10, 64) // cannot fail, because AppendTimeout wrote the value
	return time.Duration(d)
}

// awaitTurns keeps renewing the write deadline of a response while the client accepts data on this connection at
// Settings.MinRate or faster. quic-go follows priorities strictly, so a response may have to wait behind a whole
// download, and must not time out meanwhile. ctx ends with the stream.
func (s *session) awaitTurns(ctx context.Context, w http.ResponseWriter, timeout time.Duration) {
	period, before := timeout/4, s.sent.Load()
	timer := time.AfterFunc(period, func() {
		for ticks := time.Tick(period); ; {
			sent := s.sent.Load()
			if float64(sent-before) >= float64(s.set.MinRate)*period.Seconds() {
				beginWrite(w, timeout)
			}
			before = sent
			select {
			case <-ticks:
			case <-ctx.Done():
				return
			}
		}
	})
	context.AfterFunc(ctx, func() { timer.Stop() })
}
