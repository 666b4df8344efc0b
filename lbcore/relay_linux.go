package lbcore

import (
	"slices"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// relay is one direction of an exchange. It frames the body that comes from one side for the other, and keeps what the
// other side has not taken yet.
type relay struct {
	body    http1.BodyReader
	framing http1.BodyKind // as the receiver gets it
	done    bool           // everything has come; a response of our own is complete at once
	readAhead

	filter bodyFilter // nil: the body is passed on as it is

	out     []byte // waits for the receiver, which has taken the first written bytes
	written int
	pipe    *loop.Pipe // waits to be sent after out; nil: nothing does
}

// reset forgets everything.
func (r *relay) reset(w *worker) {
	r.free(w)
	r.setBusy(w, false)
	if r.lags {
		w.lagging.remove(&r.readAhead)
	}
	w.putPipe(r.pipe)
	if r.filter != nil {
		r.filter.release()
	}
	*r = relay{}
}

// pending reports whether something waits for the receiver.
func (r *relay) pending() bool { return r.written < len(r.out) || r.pipe != nil }

// unwritten returns the part of out that still waits.
func (r *relay) unwritten() []byte { return r.out[r.written:] }

// buffer stores b, which the receiver has not taken.
func (r *relay) buffer(w *worker, b []byte) {
	if len(b) > 0 {
		r.out, r.written = append(w.get(len(b)), b...), 0
	}
}

// advance records that the receiver has taken n bytes of out. It reports whether these were the last.
func (r *relay) advance(w *worker, n int) bool {
	if r.written += n; r.written < len(r.out) {
		return false
	}
	r.free(w)
	return true
}

// free gives the memory of out back.
func (r *relay) free(w *worker) {
	w.put(r.out)
	r.out, r.written = nil, 0
}

// frame appends the part of the body that in holds to dst, framed for the receiver. rest has the bytes that follow the
// body. If possible, out is a part of in, so that nothing is copied. more says that the sender can send more at
// once.
func (r *relay) frame(dst, in []byte, more bool) (out, rest []byte, err *http1.Error) {
	for {
		part, n, done, err := r.body.Next(in)
		if err != nil {
			return dst, in, err
		}
		in = in[n:]
		if r.filter != nil {
			part = r.transform(part, done, !more && len(in) == 0)
		}
		switch {
		case r.framing == http1.Chunked:
			dst = http1.AppendChunk(dst, part)
		case len(dst) == 0 && len(in) == 0:
			dst = part
		default:
			dst = append(dst, part...)
		}
		if done {
			r.done = true
			if r.framing == http1.Chunked {
				dst = r.body.AppendEnd(dst)
			}
		}
		if done || n == 0 || len(in) == 0 {
			return dst, in, nil
		}
	}
}

// splice makes the next part of the body, which is in p, wait for the receiver.
func (r *relay) splice(p *loop.Pipe) {
	r.body.Advance(int64(p.Held()))
	r.done, r.pipe = r.body.Done(), p
}

// transform passes a part of the body through the filter.
func (r *relay) transform(part []byte, last, flush bool) []byte {
	out := r.filter.transform(part, last, flush)
	if last {
		r.filter.release()
		r.filter = nil
	}
	return out
}

// There is one read buffer for each loop. A connection owns buffers only while something waits in them.
const (
	readSize    = 64 << 10
	firstRead   = 16 << 10 // of a response: bytes that come with its head are copied, the rest may be spliced
	smallBuffer = 4 << 10
	bigBuffer   = readSize + 8<<10 // one read, plus the fields and chunk lines that we add
)

// bufferSizes has a size for each read that budget.Pace allows, and keptBuffers how many unused ones a loop keeps.
var (
	bufferSizes = [...]int{smallBuffer, bigBuffer / 8, bigBuffer / 4, bigBuffer / 2, bigBuffer}
	keptBuffers = [len(bufferSizes)]int{256, 64, 64, 32, 64}
)

// get returns an empty buffer for at least n bytes, n ≤ bigBuffer.
func (w *worker) get(n int) []byte {
	i := 0
	for bufferSizes[i] < min(n, bigBuffer) {
		i++
	}
	if list := w.buffers[i]; len(list) > 0 {
		w.buffers[i] = list[:len(list)-1]
		return list[len(list)-1]
	}
	return make([]byte, 0, bufferSizes[i])
}

// put takes a buffer back. b may be nil.
func (w *worker) put(b []byte) {
	if b == nil {
		return
	}
	if i := slices.Index(bufferSizes[:], cap(b)); i >= 0 && len(w.buffers[i]) < keptBuffers[i] {
		w.buffers[i] = append(w.buffers[i], b[:0])
	}
}

// grow moves the content of b to a buffer with room for n more bytes.
func (w *worker) grow(b []byte, n int) []byte {
	if cap(b)-len(b) >= n {
		return b
	}
	c := append(w.get(len(b)+n), b...)
	w.put(b)
	return c
}

// growOut makes room in the output of an HTTP/2 connection for as much of n bytes as a stream may write now. If the
// buffer grew in small steps, large bodies would cause several times as much garbage.
func (w *worker) growOut(out []byte, n int) []byte {
	return w.grow(out, min(n, max(0, h2MaxOut-len(out)))+smallBuffer/4)
}
