package lbcore

import (
	"bytes"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/internal/sys/logformat"
)

// LogFormat is how a line of the access log is written.
type LogFormat string

// The formats of the access log.
const (
	LogNone    LogFormat = ""        // no access log (the default)
	LogJSON    LogFormat = "json"    // one JSON object per line
	LogHAProxy LogFormat = "haproxy" // like HAProxy's option httplog, or tcplog for TCP, after a syslog header
)

// AccessLog says what a frontend writes into the log of [Proxy.SetAccessLog].
type AccessLog struct {
	Format LogFormat
	// Line, if not empty, describes each line in place of Format, in the notation of HAProxy's log-format.
	Line string
	// Sample thins out the log: of the successful requests, only one in Sample is written. A request is
	// successful if its status is below 400, or if it became a tunnel that ended in order. All others are
	// always written. 0 and 1 mean every request; at most MaxSample.
	Sample int
}

// MaxSample bounds AccessLog.Sample.
const MaxSample = 1_000_000

// Sizes and times of the access log. Each loop allocates at most logBuffers buffers, of logBuffer bytes each, in which
// lines wait for the writer.
const (
	logBuffer     = 64 << 10
	logBuffers    = 8
	logFull       = 56 << 10               // a buffer with this many bytes takes no more lines
	logFlushSize  = 32 << 10               // a buffer with this many bytes goes to the writer at once
	logFlushDelay = 200 * time.Millisecond // every line goes to the writer within this time
	logEndTime    = time.Second            // how long a stopping proxy waits for the last lines to be written
	logPause      = time.Minute            // shortest time between two reports that the log cannot be written
)

// The two letters of HAProxy's termination state: who ended a request, and in which phase.
const (
	byClient, byClientTimeout = 'C', 'c'
	byServer, byServerTimeout = 'S', 's'
	byProxy, byLocalReply     = 'P', 'L'

	inRequest, inQueue, inConnect, inHeaders, inData = 'R', 'Q', 'C', 'H', 'D'
)

// AccessLogCounters count the lines of the access log since the proxy's start.
type AccessLogCounters struct {
	Lines uint64 // written
	Lost  uint64 // lost because the log is too slow, or cannot be written
}

// logSink is the writer of the access log. The loops pass it batches of lines, and never wait for it.
type logSink struct {
	on          atomic.Bool
	lines, lost atomic.Uint64
	full        chan logBatch
	free        chan []byte
	ended       chan struct{}
	kick        chan struct{}
	onError     func(error)
	sender      []byte                       // the part of a syslog header after the time: "host tandem[pid]: "
	copyTo      atomic.Pointer[func([]byte)] // see Proxy.CopyAccessLog

	mu      sync.Mutex // protects the fields below
	next    *os.File   // the file that the writer is to switch to; nil: no file
	swap    bool       // the writer must switch to next, even if next is nil
	hasFile bool
}

// logBatch holds whole lines.
type logBatch struct {
	text  []byte
	lines uint64
}

func newLogSink(loops int, onError func(error)) *logSink {
	return &logSink{
		sender: logHeader(nil, time.Time{}, logHost())[len(logTime):],
		full:   make(chan logBatch, loops*logBuffers), free: make(chan []byte, loops*logBuffers),
		ended: make(chan struct{}), kick: make(chan struct{}, 1), onError: onError,
	}
}

// SetAccessLog writes the access log to f from now on, and closes the previous file. A nil f ends the logging to a
// file. Writes to f may block. If the buffers fill up meanwhile, further lines are lost and counted.
func (p *Proxy) SetAccessLog(f *os.File) {
	s := p.sink
	s.mu.Lock()
	// The writer never took the file of the previous call, so it will not close that file.
	if s.swap && s.next != nil {
		s.next.Close()
	}
	s.next, s.swap, s.hasFile = f, true, f != nil
	s.on.Store(s.hasFile || s.copyTo.Load() != nil)
	s.mu.Unlock()
	chans.Wake(s.kick)
}

// CopyAccessLog passes each line of the access log to send from now on, whether or not a log file is set. The line has
// no line feed and no syslog header, and is valid only during the call. send should not block. A nil send ends the
// copying.
func (p *Proxy) CopyAccessLog(send func(line []byte)) {
	s := p.sink
	s.mu.Lock()
	defer s.mu.Unlock()
	if send == nil {
		s.copyTo.Store(nil)
	} else {
		s.copyTo.Store(&send)
	}
	s.on.Store(s.hasFile || send != nil)
}

// write passes text, which consists of whole lines, to the function of CopyAccessLog and to the file.
func (s *logSink) write(file *os.File, text []byte) error {
	if send := s.copyTo.Load(); send != nil {
		for line := range bytes.Lines(text) {
			if len(line) > len(logTime) {
				if rest, is := bytes.CutPrefix(line[len(logTime):], s.sender); is {
					line = rest
				}
			}
			(*send)(line[:len(line)-1])
		}
		if file == nil {
			return nil
		}
	}
	return writeLog(file, text)
}

// run writes the batches from the channel s.full until that is closed.
func (s *logSink) run() {
	defer close(s.ended)
	var file *os.File
	var lastLogged time.Time
	defer func() { closeLog(s.currentFile(file)) }()
	for {
		select {
		case <-s.kick:
			file = s.currentFile(file)
		case b, ok := <-s.full:
			if !ok {
				return
			}
			file = s.currentFile(file)
			if err := s.write(file, b.text); err != nil {
				s.lost.Add(b.lines)
				if now := time.Now(); now.Sub(lastLogged) > logPause {
					lastLogged = now
					s.onError(err)
				}
			} else {
				s.lines.Add(b.lines)
			}
			s.recycle(b.text)
		}
	}
}

// currentFile returns the file to write to. If SetAccessLog was called meanwhile, it closes file and returns the new
// one.
func (s *logSink) currentFile(file *os.File) *os.File {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.swap {
		closeLog(file)
		file, s.next, s.swap = s.next, nil, false
	}
	return file
}

func closeLog(f *os.File) {
	if f != nil {
		f.Close()
	}
}

func writeLog(f *os.File, text []byte) error {
	if f == nil {
		return os.ErrClosed
	}
	_, err := f.Write(text)
	return err
}

func (s *logSink) recycle(b []byte) {
	if cap(b) != logBuffer {
		return
	}
	select {
	case s.free <- b[:0]:
	default:
	}
}

// end stops the writer, and waits at most logEndTime for it to write the queued lines.
func (s *logSink) end() {
	close(s.full)
	select {
	case <-s.ended:
	case <-time.After(logEndTime):
	}
}

func (c *AccessLog) check(bad func(string, ...any)) {
	if c.Format != LogNone && c.Format != LogJSON && c.Format != LogHAProxy {
		bad("access log format %q: want %q or %q", c.Format, LogJSON, LogHAProxy)
	}
	if _, err := logformat.Parse(c.Line, logformat.InLog); err != nil {
		bad("line of the access log: %w", err)
	}
	if c.Sample == 0 {
		c.Sample = 1
	}
	if c.Sample < 1 || c.Sample > MaxSample {
		bad("access log sample of one in %d: want 1 to %d", c.Sample, MaxSample)
	}
}

// logHost returns this host's name for the log.
func logHost() string {
	if host, err := os.Hostname(); err == nil && host != "" {
		return host
	}
	return "localhost"
}

// logTime is the layout of the time in a syslog header.
const logTime = "Jan _2 15:04:05 "

// logHeader begins a line of LogHAProxy as syslog does (RFC 3164, 4.1). So programs that read syslog's files
// can read ours.
func logHeader(dst []byte, now time.Time, host string) []byte {
	dst = now.AppendFormat(dst, logTime)
	return fmt.Appendf(dst, "%s tandem[%d]: ", host, os.Getpid())
}
