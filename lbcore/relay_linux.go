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
	framing http1.BodyKind // how the body is framed for the receiver
	done    bool           // the whole body has been read; true from the start for a response that the proxy makes
	readAhead

	filter bodyFilter // nil: the body is passed on as it is

	out     []byte // bytes for the receiver; out[:written] has been sent
	written int
	pipe    *loop.Pipe // spliced bytes to be sent after out; nil if there are none
}

// reset releases the relay's buffers, pipe and filter, and returns it to its zero value.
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

// advance records that the receiver has taken n bytes of out. It reports whether all of out has now been sent.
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

// frame takes the body bytes from in, frames them for the receiver, and appends them to dst. rest has the bytes of in
// that follow the body. If possible, out is a part of in, so that nothing is copied. more says that further input is
// ready to be read, so a filter need not flush its output yet.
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

// splice queues the pipe p, which holds the next part of the body, for sending to the receiver.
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
	firstRead   = 16 << 10 // limits the read of a response's head, since body bytes read with it cannot be spliced
	smallBuffer = 4 << 10
	bigBuffer   = readSize + 8<<10 // one read, plus the fields and chunk lines that we add
)

// bufferSizes has a buffer size for each read size that budget.Pace allows. keptBuffers says how many unused buffers of
// each size a loop keeps.
var (
	bufferSizes = [...]int{smallBuffer, bigBuffer / 8, bigBuffer / 4, bigBuffer / 2, bigBuffer}
	keptBuffers = [len(bufferSizes)]int{256, 64, 64, 32, 64}
)

// get returns an empty buffer with room for at least n bytes. n must not exceed bigBuffer.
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

// growOut grows out, the output buffer of an HTTP/2 connection, before a stream writes n bytes. It adds room only for
// the part that fits within h2MaxOut, and a little more. Growing in small steps instead would cause several times as
// much garbage for large bodies.
func (w *worker) growOut(out []byte, n int) []byte {
	return w.grow(out, min(n, max(0, h2MaxOut-len(out)))+smallBuffer/4)
}
