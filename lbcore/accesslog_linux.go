package lbcore

import (
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/accesslog"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// logRecord collects what the access log needs to know about an exchange. The zero value is an empty record.
type logRecord struct {
	captured       bool          // there is a request to log or trace; for HTTP, text holds its parts
	counted        bool          // countOutcome has been called
	eventStream    bool          // the response is an event stream, so it may be silent for any time
	startAt        time.Duration // when the request's first byte came
	firstAttemptAt time.Duration // when the first attempt began; 0: never
	connectedAt    time.Duration // when the connection to the backend was ready; 0: never
	responseAt     time.Duration // when the whole head of the response had come; 0: never
	in, out        uint64        // bytes from and to the client
	status         int           // status of the final response; 0: there was none
	flags          [2]byte
	reason         string
	backend        *Backend
	retries        int // attempts beyond the first
	trace          traceState

	// text holds the method, host, target, user agent and referer, one after the other, and then the headers that a
	// custom log line (AccessLog.Line) needs. ends has the end offsets of the first five parts.
	text []byte
	ends [5]uint32
}

// setTermination records how the exchange ends, unless that was recorded before.
func (r *logRecord) setTermination(who, phase byte, reason string) {
	if r.flags[0] == 0 {
		r.flags, r.reason = [2]byte{who, phase}, reason
	}
}

// logPhase returns the phase of the exchange, for logRecord.setTermination.
func (x *exchange) logPhase() byte {
	switch {
	case x.responseStarted:
		return inData
	case x.up == nil || x.up.connecting:
		return inConnect
	}
	return inHeaders
}

// captureRequest copies what the log needs from the head in x.req.
func (x *exchange) captureRequest() {
	format := x.view.cfg.AccessLog.Format
	if (format == LogNone || !x.w.sink.on.Load()) && !x.rec.trace.Sampled {
		return
	}
	r := &x.rec
	r.captured = true
	parts := [5][]byte{x.req.Method, x.req.Host, x.req.Target}
	if format == LogJSON {
		parts[3], parts[4] = x.req.Get("user-agent"), x.req.Get("referer")
	}
	n := 0
	for i := range parts {
		parts[i] = parts[i][:min(len(parts[i]), accesslog.MaxField)]
		n += len(parts[i])
	}
	var headers []byte
	if f := x.view.logLine; f != nil {
		headers = x.appendHeaders(x.w.access.scratch[:0], f, accesslog.MaxField)
		x.w.access.scratch = headers
	}
	r.text = x.w.get(n + len(headers))
	for i, p := range parts {
		r.text = append(r.text, p...)
		r.ends[i] = uint32(len(r.text))
	}
	r.text = append(r.text, headers...)
}

// recaptureRequest copies the headers for a custom log line again, since a sign-in service has just answered and may
// have changed them.
func (x *exchange) recaptureRequest() {
	if f, r := x.view.logLine, &x.rec; r.captured && f != nil && len(f.headers) > 0 {
		x.w.access.scratch = x.appendHeaders(x.w.access.scratch[:0], f, accesslog.MaxField)
		old := r.text[:r.ends[4]]
		r.text = append(append(x.w.get(len(old)+len(x.w.access.scratch)), old...), x.w.access.scratch...)
		x.w.put(old)
	}
}

// field returns part i of r.text: 0 is the method, then come the host, target, user agent and referer.
func (r *logRecord) field(i int) []byte {
	from := uint32(0)
	if i > 0 {
		from = r.ends[i-1]
	}
	return r.text[from:r.ends[i]]
}

// log records an exchange that has ended: it counts the outcome, ends the tracing span and writes the access log line.
// For a subrequest, all that is left to the client's own exchange.
func (x *exchange) log() {
	if c := x.c.via.sub; c != nil {
		c.exchangeEnded()
		return
	}
	x.countOutcome()
	x.countEnding()
	x.countRuleBytes()
	r, w := &x.rec, x.w
	if r.trace.Sampled {
		x.endSpan()
	}
	nothingToLog := !r.captured && r.status == 0
	if x.view == nil || nothingToLog || !w.sink.on.Load() {
		return
	}
	cfg := &x.view.cfg.AccessLog
	if cfg.Format == LogNone || cfg.Sample > 1 && r.successful() && w.skip(cfg.Sample) {
		return
	}
	e := accesslog.Entry{
		Frontend: x.c.f.name, TCP: x.raw, TLS: x.c.overTLS(), HTTP2: x.c.via.stream != nil, HTTP3: x.c.overHTTP3(), Minor: x.minor,
		Method: r.field(0), Host: r.field(1), Target: r.field(2), UserAgent: r.field(3), Referer: r.field(4),
		Status: r.status, In: r.in, Out: r.out, Flags: r.flags, Reason: r.reason,
		Request: since(r.startAt, x.headDoneAt), Queue: since(x.headDoneAt, r.firstAttemptAt), Connect: since(r.firstAttemptAt, r.connectedAt), Response: since(r.connectedAt, r.responseAt),
		Total: w.Now() - r.startAt, Retries: r.retries,
		Conns: w.total.Load(), FrontendConns: x.c.count().current.Load(), PoolConns: w.inFlight.Load(),
	}
	if x.raw {
		e.Queue = since(r.startAt, r.firstAttemptAt)
	}
	e.Source, e.Trace = x.source, r.trace.Trace
	e.Client = netip.AddrPortFrom(netip.AddrFrom16(x.c.peer).Unmap(), x.c.port)
	if x.pool != nil { // the pool is logged even if it had no backend for the request
		e.Pool = x.targetPool.name
	}
	if r.backend != nil {
		e.Backend, e.BackendConns = r.backend.id, r.backend.slots.at(w.slot).count.current.Load()
		if name := r.backend.name.Load(); name != nil {
			e.BackendName = *name
		}
		e.Redispatched = len(x.tried) > 0 && r.backend != x.tried[0]
	}
	if x.rule != nil {
		e.Rule = x.rule.name
	}
	x.identify(&e)
	now := time.Now()
	e.Time = now.Add(-e.Total)
	if f := x.view.logLine; f != nil {
		d := x.details(f)
		e.Client, d.Headers = x.client(), r.text[r.ends[4]:]
		if w.hasLogRoom() {
			w.addLogLine(accesslog.AppendLine(w.access.buf, f.parts, &e, &d))
		}
		return
	}
	w.writeLog(&e, cfg.Format, now)
}

// overTLS reports whether the client speaks TLS, possibly with HTTP/2 on top of it.
func (c *client) overTLS() bool {
	if s := c.via.stream; s != nil {
		return s.h.c.via.tls != nil || s.h.c.via.h3 != nil
	}
	return c.via.tls != nil
}

// overHTTP3 reports whether the client is an HTTP/3 request.
func (c *client) overHTTP3() bool { return c.via.stream != nil && c.via.stream.h.c.via.h3 != nil }

// successful reports whether the exchange ended normally with a status below 400, so that sampling may omit its line.
func (r *logRecord) successful() bool {
	return r.status < 400 && (r.flags[0] == 0 || r.flags[0] == byLocalReply)
}

// since returns how long a phase took, given the end of the previous phase and its own end. If either time is 0, the
// phase was not completed, and the result is accesslog.Never.
func since(before, end time.Duration) time.Duration {
	if before == 0 || end == 0 {
		return accesslog.Never
	}
	return max(0, end-before)
}

// logState is a loop's own part of the access log.
type logState struct {
	buf       []byte // lines that have not been passed to the writer yet
	lines     uint64
	buffers   int // how many buffers this loop has allocated; at most logBuffers
	sampled   int
	timer     loop.Timer // expires when buf must go to the writer
	header    []byte     // the syslog header for LogHAProxy, cached for the Unix second headerSec
	headerSec int64
	scratch   []byte // reused for the values that a custom log line or a formatted header needs
}

// skip reports whether sampling omits the current line. One line in every sample lines is kept.
func (w *worker) skip(sample int) bool {
	l := &w.access
	l.sampled++
	if l.sampled >= sample {
		l.sampled = 0
		return false
	}
	return true
}

// writeLog appends a line for e to the loop's log buffer. If there is no room, the line is counted as lost.
func (w *worker) writeLog(e *accesslog.Entry, format LogFormat, now time.Time) {
	l := &w.access
	if !w.hasLogRoom() {
		return
	}
	if format == LogHAProxy {
		if sec := now.Unix(); sec != l.headerSec {
			l.headerSec, l.header = sec, logHeader(l.header[:0], now, w.host)
		}
		w.addLogLine(accesslog.AppendHAProxy(append(l.buf, l.header...), e))
	} else {
		w.addLogLine(accesslog.AppendJSON(l.buf, e))
	}
}

// hasLogRoom reports whether the loop's log buffer can take another line, flushing or replacing the buffer if
// necessary. If it cannot, the line is counted as lost.
func (w *worker) hasLogRoom() bool {
	l := &w.access
	full := len(l.buf) >= logFull && !w.flushLog()
	if full || l.buf == nil && !w.takeLogBuffer() {
		w.sink.lost.Add(1)
		return false
	}
	return true
}

// addLogLine stores buf, which is the loop's log buffer with one more line appended, and flushes it now or later.
func (w *worker) addLogLine(buf []byte) {
	l := &w.access
	l.buf = buf
	l.lines++
	if len(l.buf) >= logFlushSize {
		w.flushLog()
	} else if !l.timer.Active() {
		w.Wheel.Set(&l.timer, logFlusher{w}, w.Now()+logFlushDelay)
	}
}

// takeLogBuffer gives the loop a recycled or a new log buffer. It returns false if none is free and the loop may
// allocate no more.
func (w *worker) takeLogBuffer() bool {
	l := &w.access
	select {
	case l.buf = <-w.sink.free:
	default:
		if l.buffers >= logBuffers {
			return false
		}
		l.buffers++
		l.buf = make([]byte, 0, logBuffer)
	}
	return true
}

// flushLog passes the buffer to the writer, and reports whether the writer has taken it.
func (w *worker) flushLog() bool {
	l := &w.access
	if len(l.buf) == 0 {
		return true
	}
	grown := cap(l.buf) != logBuffer // the writer does not recycle a buffer that has grown
	select {
	case w.sink.full <- logBatch{l.buf, l.lines}:
	default:
		return false
	}
	if grown {
		l.buffers--
	}
	l.buf, l.lines = nil, 0
	w.Wheel.Stop(&l.timer)
	return true
}

// endLog passes the last lines to the writer when the loop has ended.
func (w *worker) endLog() {
	if w.access.buf != nil {
		select {
		case w.sink.full <- logBatch{w.access.buf, w.access.lines}:
		case <-time.After(logEndTime):
			w.sink.lost.Add(w.access.lines)
		}
	}
}

// logFlusher flushes a loop's log buffer when logState.timer expires.
type logFlusher struct{ w *worker }

// Expired implements loop.Expirer.
func (f logFlusher) Expired() {
	if !f.w.flushLog() {
		f.w.Wheel.Set(&f.w.access.timer, f, f.w.Now()+logFlushDelay)
	}
}
