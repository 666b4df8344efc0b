package h2

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// Stream is one request and its response.
//
//	open ──END_STREAM from both──► closed
//	  └────RST_STREAM of either──► closed
type Stream struct {
	// Owner is any value that the caller wants to attach to the stream. Close clears it.
	Owner any
	// TooLarge says that a request's headers exceed Config.HeaderList. Read then returns nothing.
	TooLarge bool

	c      *Conn
	id     uint32
	opened time.Duration // when the client opened it

	src      inbound // the peer's message
	headOnly bool    // the request is HEAD
	gotHead  bool    // the peer's final head came, not just an interim one

	recvEnded   bool // END_STREAM came
	sendEnded   bool // END_STREAM was sent
	closed      bool
	closeCalled bool          // Close was called: the stream only waits for its end
	late        bool          // the stream is in Conn.late
	code        http2.ErrCode // why the peer has reset it
	wasReset    bool
	refused     bool   // the peer has not processed it
	flaw        string // see Flaw

	sendWindow, recvWindow, unreturned int64
	narrow                             bool // the client has only the stream's initial window so far; see Widen
	blocked, queued                    bool

	tuning tuning

	// The remaining fields describe the message that we send.
	urgency  uint8
	sent     int64 // bytes of its body
	headSent bool
	started  bool // its final head was sent
	req      http1.Request
	resp     http1.Response
	body     http1.BodyReader
	held     bool   // END_STREAM is held back until EndWith is called
	trailers []byte // from EndWith
}

func (c *Conn) newStream(id uint32) *Stream {
	var s *Stream
	if k := len(c.free); k > 0 {
		s, c.free = c.free[k-1], c.free[:k-1]
	} else {
		s = new(Stream)
	}
	s.c, s.id, s.sendWindow, s.recvWindow = c, id, c.peer.window, int64(c.firstWindow())
	s.unreturned, s.narrow = int64(c.cfg.StreamWindow)-s.recvWindow, c.cfg.Server
	s.urgency = defaultUrgency
	c.streams[id] = s
	return s
}

// Gone is a placeholder for a closed stream. After Close, the owner replaces its pointer by Gone, because the stream's
// memory may be reused for another stream. Closing Gone does nothing.
var Gone = &Stream{closed: true, closeCalled: true}

// recycle keeps the memory of a stream that has ended and is no longer used.
func (s *Stream) recycle() {
	c := s.c
	inUse := !s.closed || !s.closeCalled || s.late || c.block.s == s
	if inUse || len(c.free) >= keptStreams {
		return
	}
	src := inbound{kept: s.src.kept[:0], body: s.src.body}
	if cap(src.kept) > keptText {
		src.kept = nil
	}
	src.body.reset()
	*s = Stream{req: s.req, resp: s.resp, src: src}
	c.free = append(c.free, s)
}

// unsent is set in the id of a stream that we have opened, until its head is sent. No frame can name such an id.
const unsent = 1 << 31

// Open opens a stream for a request. It returns nil if the peer's limit of streams is reached, the peer has sent
// GOAWAY, or the stream ids are used up.
func (c *Conn) Open() *Stream {
	if !c.CanOpen() {
		return nil
	}
	c.Stats.Streams++
	return c.newStream(unsent | uint32(c.Stats.Streams))
}

// assignID gives a stream its real id, when its head is sent. The ids must grow in the order of the heads (RFC 9113,
// 5.1.1), and a head that waits for room can be overtaken.
func (s *Stream) assignID() {
	c := s.c
	delete(c.streams, s.id)
	s.id = c.nextID
	c.nextID += 2
	c.streams[s.id] = s
}

// CanOpen reports whether Open would return a stream.
func (c *Conn) CanOpen() bool {
	open := uint32(len(c.streams)) // an open stream gets its id only with its head, so reserve one for each
	return !c.goAwayReceived && open < c.peer.streams && c.nextID+2*open < maxStreamID
}

// Ended reports whether the peer's message is complete.
func (s *Stream) Ended() bool { return s.recvEnded }

// Reset reports whether the stream was ended too early. refused says that the peer has certainly not processed it.
func (s *Stream) Reset() (reset, refused bool) { return s.wasReset, s.refused }

// Flaw says what is wrong with the peer's message, if the stream was reset because the message is malformed. The text
// never contains the value of a field.
func (s *Stream) Flaw() string { return s.flaw }

// Code returns the error code of the peer's RST_STREAM.
func (s *Stream) Code() http2.ErrCode { return s.code }

// idle reports whether the stream has not been opened yet. After GoAway, a client may have opened streams that we have
// ignored. They do not count as idle, because their frames are no error (RFC 9113, 6.8).
func (c *Conn) idle(id uint32) bool {
	if c.cfg.Server {
		return id%2 == 0 || id > c.lastPeer && !c.goAwaySent
	}
	return id%2 == 0 || id >= c.nextID
}

// data handles a part of a body.
func (c *Conn) data(f *http2.DataFrame) (*Stream, *Error) {
	size := int(f.Header().Length)
	if err := c.received(size); err != nil {
		return nil, err
	}
	data := f.Data()
	if len(data) > 0 || f.StreamEnded() {
		c.frameBudget.earn(frameGain)
	} else if err := c.spend(); err != nil {
		return nil, err
	}
	s := c.streams[f.StreamID]
	if s == nil {
		c.credit(size)
		switch {
		case c.idle(f.StreamID):
			return nil, c.fail(http2.ErrCodeProtocol, "DATA on a stream that is idle")
		case c.wasReset(f.StreamID) || c.goAwaySent:
			return nil, c.spend()
		}
		c.sendReset(f.StreamID, http2.ErrCodeStreamClosed)
		return nil, c.spendRefusal() // we may have refused this stream: c.resets remembers only the latest resets
	}
	if s.recvWindow -= int64(size); s.recvWindow < 0 {
		c.credit(size)
		return c.streamError(s.id, http2.ErrCodeFlowControl)
	}
	// The owner never reads padding, so the padding's bytes are returned to the windows right here. Stream.credit is
	// not used, since it is for bytes that the owner has read.
	if padding := size - len(data); padding > 0 {
		c.credit(padding)
		if !f.StreamEnded() && !s.closeCalled {
			_ = c.fr.WriteWindowUpdate(s.id, uint32(padding))
			s.recvWindow += int64(padding)
		}
	}
	switch {
	case s.recvEnded:
		c.credit(len(data))
		return c.streamError(s.id, http2.ErrCodeStreamClosed)
	case !s.gotHead:
		c.credit(len(data))
		return c.streamError(s.id, http2.ErrCodeProtocol)
	case s.closeCalled: // nobody reads the data: return it to the connection's window, but not to the stream's
		c.credit(len(data))
		s.end(f.StreamEnded())
		return nil, nil
	case !s.src.add(data, f.StreamEnded()):
		c.credit(len(data))
		return c.streamError(s.id, http2.ErrCodeProtocol)
	}
	s.end(f.StreamEnded())
	return s, nil
}

// end records that the peer's message is complete, if ended is true.
func (s *Stream) end(ended bool) {
	if ended {
		s.recvEnded = true
		s.closeIfEnded()
	}
}

// closeIfEnded closes a stream that has ended in both directions.
func (s *Stream) closeIfEnded() {
	if s.recvEnded && s.sendEnded {
		s.close()
	}
}

func (s *Stream) close() {
	s.closed = true
	s.c.forget(s)
	delete(s.c.streams, s.id)
	s.recycle()
}

// Widen raises the client's window for this stream from the initial size to Config.StreamWindow. Call it when the
// request no longer waits for a backend. Until then the small window keeps waiting requests from using up the
// connection's window.
func (s *Stream) Widen() {
	if s.narrow {
		s.narrow = false
		s.credit(0)
	}
}

// release discards the stream's unread bytes, and returns them to the connection's receive window.
func (s *Stream) release() {
	s.setGrowth(0)
	s.c.credit(s.src.drop())
}

// reset handles the peer's RST_STREAM.
func (c *Conn) reset(f *http2.RSTStreamFrame) (*Stream, *Error) {
	s := c.streams[f.StreamID]
	switch {
	case s != nil:
	case !c.idle(f.StreamID):
		return nil, c.spend()
	case c.cfg.Server && f.StreamID%2 == 1 && c.lastPeer > 0:
		// RFC 9113, 6.4 forbids RST_STREAM on a stream that was never opened. But gRPC's C library sends it for a call
		// whose deadline passes before its head is sent. Closing the connection would fail the client's other calls.
		return nil, c.spendRefusal()
	default:
		return nil, c.fail(http2.ErrCodeProtocol, "RST_STREAM on a stream that is idle")
	}
	c.Stats.ResetsIn++
	s.wasReset, s.code = true, f.ErrCode
	s.refused = f.ErrCode == http2.ErrCodeRefusedStream
	if c.cfg.Server {
		c.spendCancel(s)
	}
	left := s.closeCalled
	if s.close(); left {
		s = nil
	}
	return s, nil
}

// streamError resets a stream after an error of the peer.
func (c *Conn) streamError(id uint32, code http2.ErrCode) (*Stream, *Error) {
	s := c.streams[id]
	c.sendReset(id, code)
	if s != nil {
		s.wasReset = true
		s.close()
		if s.Owner == nil {
			s = nil
		}
	}
	return s, c.spendError()
}

func (c *Conn) sendReset(id uint32, code http2.ErrCode) {
	c.Stats.ResetsOut++
	_ = c.fr.WriteRSTStream(id, code)
	c.resets[c.nextRst] = id
	c.nextRst = (c.nextRst + 1) % resetsKept
}

// wasReset reports whether we may have reset the closed stream id, so that late frames for it are no error. As a
// server, we remember only the last resetsKept resets. As a client, we treat every closed stream as reset, since many
// calls may be cancelled together, and the backend still answers some of them.
func (c *Conn) wasReset(id uint32) bool {
	return !c.cfg.Server && !c.idle(id) || slices.Contains(c.resets[:], id)
}

// Close ends the owner's use of the stream. If our message is not complete, the stream is reset with code.
func (s *Stream) Close(code http2.ErrCode) {
	if s.closeCalled {
		return
	}
	s.closeCalled, s.Owner = true, nil
	s.release()
	switch {
	case s.closed:
		s.recycle()
		return
	case s.sendEnded && s.c.cfg.Server:
		// Let the client finish its upload: many clients read the response only after they have sent everything.
		s.Widen()
		s.c.late, s.late = append(s.c.late, s), true
		return
	case s.sendEnded && s.src.complete():
		return // only the peer's END_STREAM is still to come
	}
	if s.id&unsent == 0 { // the peer does not know a stream whose head was never sent
		s.c.sendReset(s.id, code)
	}
	s.close()
}

// Late returns how many streams wait for ResetLate. On these streams we have sent the whole response, but the client
// has not ended its request. The rest of the request is not needed, and the client could otherwise keep them open for
// ever.
func (c *Conn) Late() int { return len(c.late) }

// ResetLate resets the n oldest of the streams that Late counts, with NO_ERROR (RFC 9113, 8.1). Close does not reset
// them itself, because some clients lose a response if a reset follows it immediately.
func (c *Conn) ResetLate(n int) {
	for _, s := range c.late[:n] {
		s.late = false
		if s.closed {
			s.recycle()
			continue
		}
		c.sendReset(s.id, http2.ErrCodeNo)
		s.close()
	}
	c.late = slices.Delete(c.late, 0, n)
}

// message has the facts about a head that are needed besides its text.
type message struct {
	headOnly bool  // a request is HEAD
	interim  bool  // a response is not the final one
	length   int64 // the value of Content-Length, or -1 if there is none
	bodiless bool  // the response has no body, whatever its Content-Length says
}

// inbound holds a message of the peer, to be read as HTTP/1.1 text.
type inbound struct {
	kept    []byte // the reusable memory behind the field head
	head    []byte // unread text other than the body: the head, or later the last chunk and trailers
	body    queue
	chunked bool
	trailed bool  // see Stream.KeepTrailers
	left    int64 // bytes of the body that are still to come according to Content-Length; -1 if chunked
	ended   bool  // the peer's message is complete
	begun   bool
	tail    []byte // trailers, as field lines
	closed  bool   // the text that ends the body has been put into head, or is no longer wanted
}

// chunkFrame is the room for the framing of a chunk.
const chunkFrame = len("ffffffff\r\n\r\n")

// begin starts a message whose head is text. If interim responses are still unread, text is queued behind them.
func (s *inbound) begin(text []byte, m message, ended bool) {
	if len(s.head) == 0 {
		s.kept = append(s.kept[:0], text...)
		s.head = s.kept
	} else {
		s.head = append(s.head, text...) // after interim responses
	}
	s.begun, s.ended = true, ended
	s.left = m.length
	switch {
	case m.bodiless:
		s.left = 0
	case m.length < 0 && ended:
		s.left = 0
	case m.length < 0:
		s.chunked = true
	}
}

// add takes a part of the body. It returns false if the body does not have the announced length.
func (s *inbound) add(data []byte, ended bool) bool {
	if !s.chunked {
		if s.left -= int64(len(data)); s.left < 0 || ended && s.left > 0 {
			return false
		}
	}
	s.body.write(data)
	s.ended = s.ended || ended
	return true
}

// finish takes the trailers, and with them the end of the message.
func (s *inbound) finish(trailers []byte) bool {
	if !s.chunked && s.left > 0 {
		return false
	}
	s.ended, s.tail = true, trailers
	return true
}

// complete reports whether the whole message has arrived, except perhaps for END_STREAM.
func (s *inbound) complete() bool { return s.begun && (s.ended || !s.chunked && s.left == 0) }

// pending reports whether there is something to read.
func (s *inbound) pending() bool {
	return len(s.head) > 0 || s.unread() > 0 || s.endIsDue()
}

// endIsDue reports whether the message has ended, but read has yet to produce the last chunk or the trailers.
func (s *inbound) endIsDue() bool { return (s.chunked || s.trailed) && s.ended && !s.closed }

// read fills buf with text. body is how many of its bytes belong to the peer's body.
func (s *inbound) read(buf []byte) (n, body int) {
	for {
		if len(s.head) > 0 {
			k := copy(buf[n:], s.head)
			n += k
			if s.head = s.head[k:]; len(s.head) > 0 {
				return n, body
			}
			s.head = nil
		}
		k, b := s.readBody(buf[n:])
		n, body = n+k, body+b
		if b > 0 {
			continue
		}
		if s.unread() > 0 || !s.endIsDue() {
			return n, body
		}
		s.closed = true
		s.head = s.appendEnd(s.kept[:0])
	}
}

func (s *inbound) readBody(buf []byte) (n, body int) {
	data := s.body.peek()
	switch {
	case len(data) == 0:
		return 0, 0
	case !s.chunked:
		n = copy(buf, data)
		body = n
	case len(buf) <= chunkFrame:
		return 0, 0
	default:
		body = min(len(data), len(buf)-chunkFrame)
		n = len(http1.AppendChunk(buf[:0], data[:body]))
	}
	s.body.discard(body)
	return n, body
}

// unread returns how many bytes of the body wait.
func (s *inbound) unread() int { return s.body.len }

// drop forgets the text that waits, and returns how much of it was body.
func (s *inbound) drop() int {
	n := s.unread()
	s.head, s.tail = nil, nil
	s.body.reset()
	s.closed = true
	return n
}

// appendEnd appends the end of the body, with the trailers.
func (s *inbound) appendEnd(dst []byte) []byte {
	if s.chunked {
		dst = append(dst, "0\r\n"...)
	}
	dst = append(dst, s.tail...)
	return append(dst, "\r\n"...)
}

// KeepTrailers asks for the trailers of a peer's message that has a Content-Length. HTTP/1.1 has no place for them, so
// Read would otherwise stop after the body. After this call, Read also returns the trailers and an empty line, as
// [http1.BodyReader.ExpectTrailers] expects. If the message has already ended without trailers, KeepTrailers changes
// nothing and returns false.
func (s *Stream) KeepTrailers() bool {
	s.src.trailed = !s.src.ended || len(s.src.tail) > 0
	return s.src.trailed
}

// HoldEnd is for a message of ours that has a Content-Length. It holds END_STREAM back after the body, until EndWith is
// called.
func (s *Stream) HoldEnd() { s.held = true }

// EndWith sets the trailers, as field lines, of a message of ours that has a Content-Length. trailers may be empty.
// They are sent after the body, which need not have been written yet.
func (s *Stream) EndWith(trailers []byte) {
	s.held, s.trailers = false, trailers
	s.endIfWhole()
}

// Read fills buf with the peer's message as HTTP/1.1 text. It returns 0 if nothing has come, or if the message has
// ended. The body bytes that it returns are credited to the peer's flow-control windows.
func (s *Stream) Read(now time.Duration, buf []byte) int {
	n, body := s.src.read(buf)
	if body > 0 {
		s.tune(now, body)
		s.credit(body)
	}
	return n
}

// Buffered returns how many bytes of the peer's body wait, and how much memory holds them.
func (s *Stream) Buffered() (unread, memory int) { return s.src.unread(), s.src.body.memory() }

// Readable reports whether Read would give something.
func (s *Stream) Readable() bool { return s.src.pending() }

// Write takes our message as HTTP/1.1 text, and returns how many bytes it took. If that is less than all, the stream
// must wait until Conn.Writable returns it. A head must be passed in one piece. ok is false if p is not valid HTTP/1.1,
// or goes beyond the end of the message. Then the stream must be closed.
func (s *Stream) Write(p []byte) (n int, ok bool) {
	for n < len(p) {
		switch {
		case s.closed:
			return len(p), true // the peer no longer reads it
		case s.sendEnded:
			return n, false
		case s.started:
			k, ok := s.writeBody(p[n:])
			if n += k; !ok || k == 0 {
				return n, ok
			}
		case s.c.Full():
			s.wait()
			return n, true
		default:
			k, ok := s.writeHead(p[n:])
			if !ok {
				return n, false
			}
			n += k
		}
	}
	return n, true
}

// limits are the greatest that http1 allows, since our own messages were limited elsewhere.
var limits = http1.Limits{Head: http1.MaxHead, Line: http1.MaxHead, Fields: http1.MaxFields}

// writeHead sends the head at the start of p.
func (s *Stream) writeHead(p []byte) (n int, ok bool) {
	c := s.c
	c.encBuf.Reset()
	var body http1.Body
	final := true
	if c.cfg.Server {
		k, err := s.resp.Parse(p, &limits, http1.RequestInfo{Head: s.headOnly})
		if err != nil || k == 0 {
			return 0, false
		}
		n, body, final = k, s.resp.Body, !s.resp.Interim()
		c.field(":status", c.intern(strconv.AppendInt(c.text[:0], int64(s.resp.Status), 10)))
		for i := range s.resp.NumFields() {
			c.passField(s.resp.Field(i))
		}
	} else {
		k, err := s.req.Parse(p, &limits)
		if err != nil || k == 0 {
			return 0, false
		}
		n, body = k, s.req.Body
		s.requestFields()
		s.assignID()
	}
	s.headSent = final
	emptyBody := body.Kind == http1.Length && body.Length == 0
	ends := final && (body.Kind == http1.None || emptyBody && s.endsWithBody())
	c.writeBlock(s.id, ends)
	if !final {
		return n, true
	}
	s.started = true
	s.body.Reset(body, 0, c.cfg.Server)
	s.body.KeepTrailers()
	if ends {
		s.finishSending()
	} else {
		s.endIfWhole()
	}
	return n, true
}

func (s *Stream) requestFields() {
	c, r := s.c, &s.req
	s.headOnly = string(r.Method) == "HEAD"
	c.field(":method", c.intern(r.Method))
	scheme := "http"
	if c.cfg.TLS {
		scheme = "https"
	}
	c.field(":scheme", scheme)
	c.field(":authority", c.intern(r.Host))
	c.field(":path", c.intern(r.Target))
	for i := range r.NumFields() {
		if name, value := r.Field(i); !strings.EqualFold(string(name), "host") {
			c.passField(name, value)
		}
	}
	c.field("te", "trailers") // we pass trailers on (RFC 9110, 10.1.4); gRPC insists on this field
}

// passField encodes a field of HTTP/1.1 text.
func (c *Conn) passField(name, value []byte) {
	var room [64]byte
	lower := room[:0]
	for _, b := range name {
		if 'A' <= b && b <= 'Z' {
			b += 'a' - 'A'
		}
		lower = append(lower, b)
	}
	switch string(lower) {
	case "connection", "proxy-connection", "keep-alive", "transfer-encoding", "upgrade", "te":
	default:
		c.field(c.intern(lower), c.intern(value))
	}
}

// intern returns b as a string. It reuses strings that were sent lately, since most of a head is the same as in
// the last one.
func (c *Conn) intern(b []byte) string {
	if s, ok := c.interned[string(b)]; ok {
		return s
	}
	s := string(b)
	if len(b) > maxInterned {
		return s
	}
	if len(c.interned) >= maxInterned {
		clear(c.interned)
	}
	c.interned[s] = s
	return s
}

// field encodes a field. Fields with secrets stay out of the HPACK table. Otherwise an attacker who can send other
// fields on the same connection could guess them (RFC 7541, 7.1).
func (c *Conn) field(name, value string) {
	f := hpack.HeaderField{Name: name, Value: value}
	switch name {
	case "authorization", "proxy-authorization", "cookie", "set-cookie":
		f.Sensitive = true
	}
	_ = c.enc.WriteField(f)
}

// writeBlock sends the fields that were encoded.
func (c *Conn) writeBlock(id uint32, ends bool) {
	block := c.encBuf.Bytes()
	first := block[:min(len(block), c.peer.frame)]
	block = block[len(first):]
	_ = c.fr.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: first, EndStream: ends, EndHeaders: len(block) == 0})
	for len(block) > 0 {
		part := block[:min(len(block), c.peer.frame)]
		block = block[len(part):]
		_ = c.fr.WriteContinuation(id, len(block) == 0, part)
	}
	c.frameBudget.earn(frameGain)
	if c.encBuf.Cap() > 4*tableSize {
		c.encBuf = bytes.Buffer{}
	}
}

// writeBody sends the part of the body that is in p, as far as the windows and Out have room. n is 0 if there is no
// room.
func (s *Stream) writeBody(p []byte) (n int, ok bool) {
	b := &s.body
	for n < len(p) && !b.Done() {
		raw := b.Raw()
		if raw == 0 { // framing of a chunked body, byte by byte
			_, k, _, err := b.Next(p[n : n+1])
			if err != nil || k == 0 {
				return n, false
			}
			n += k
			continue
		}
		k := min(len(p)-n, int(min(raw, maxFrame)), s.room())
		if k == 0 {
			return n, true
		}
		ends := raw == int64(k) && s.lengthKnown() && s.endsWithBody()
		s.writeData(p[n:n+k], ends)
		b.Advance(int64(k))
		n += k
		if ends {
			s.finishSending()
			return n, true
		}
	}
	s.endIfWhole()
	return n, true
}

// endsWithBody reports whether a message with a Content-Length ends with its body, that is, no trailers can follow.
func (s *Stream) endsWithBody() bool { return !s.held && len(s.trailers) == 0 }

// lengthKnown reports whether our message has a Content-Length, so that the last byte of its body can be recognized.
func (s *Stream) lengthKnown() bool {
	if s.c.cfg.Server {
		return s.resp.Body.Kind == http1.Length
	}
	return s.req.Body.Kind == http1.Length
}

// endIfWhole ends our message if its whole body has been sent. It sends the trailers, or else an empty DATA frame. Flow
// control applies to neither. endIfWhole does not wait for room in Out, since a stream ends only once.
func (s *Stream) endIfWhole() {
	bodySent := s.started && s.body.Done()
	alreadyEnded := s.sendEnded || s.closed
	if !bodySent || s.held || alreadyEnded {
		return
	}
	trailers := s.trailers
	if !s.lengthKnown() {
		trailers = s.body.Trailers()
	}
	if len(trailers) > 0 {
		s.c.encBuf.Reset()
		http1.EachField(trailers, s.c.passField)
		s.c.writeBlock(s.id, true)
	} else {
		s.writeData(nil, true)
	}
	s.finishSending()
}

func (s *Stream) writeData(p []byte, ends bool) {
	c := s.c
	var flags byte
	if ends {
		flags = byte(http2.FlagDataEndStream)
	}
	c.Out = binary.BigEndian.AppendUint32(c.Out, uint32(len(p))<<8|uint32(http2.FrameData))
	c.Out = append(c.Out, flags)
	c.Out = binary.BigEndian.AppendUint32(c.Out, s.id)
	c.Out = append(c.Out, p...)
	s.sendWindow -= int64(len(p))
	c.sendWindow -= int64(len(p))
	s.sent += int64(len(p))
	c.Sent += uint64(len(p))
	c.frameBudget.earn(frameGain)
}

func (s *Stream) finishSending() {
	s.sendEnded = true
	s.closeIfEnded()
}
