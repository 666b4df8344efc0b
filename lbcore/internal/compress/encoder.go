package compress

import (
	"io"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
)

const (
	// MaxEncoders bounds the responses that one event loop compresses at a time. Each takes 1 to 2 MB.
	MaxEncoders = 32
	// keptEncoders is how many idle encoders of each coding are kept for reuse, since creating an encoder costs more
	// than compressing a small response.
	keptEncoders = 2
)

// window is how far back an encoder looks for repetitions. Doubling it would make the output only 2 % smaller, and
// would need twice the memory for the window.
const window = 17 // as a power of two: 128 KiB

// Encoders has the encoders of one event loop. The zero value is ready.
type Encoders struct {
	used int
	free [codings][]*Encoder
	out  []byte // the output of the latest Next or Last call; all encoders of the loop share this buffer
}

// Write implements io.Writer for encoders.
func (e *Encoders) Write(b []byte) (int, error) {
	e.out = append(e.out, b...)
	return len(b), nil
}

// An Encoder compresses one body at a time.
type Encoder struct {
	coding   Coding
	all      *Encoders
	w        writer
	buffered bool // w has received input since its last Flush
}

type writer interface {
	io.WriteCloser
	Flush() error
	Reset(w io.Writer)
}

// Take returns an encoder for a new body, or nil if MaxEncoders are at work.
func (e *Encoders) Take(c Coding) *Encoder {
	if e.used == MaxEncoders {
		return nil
	}
	e.used++
	if n := len(e.free[c]); n > 0 {
		enc := e.free[c][n-1]
		e.free[c] = e.free[c][:n-1]
		enc.w.Reset(e)
		enc.buffered = false
		return enc
	}
	return &Encoder{coding: c, all: e, w: newWriter(c, e)}
}

// newWriter makes a compressor for c. Its options are fixed and valid, so the panics cannot happen.
func newWriter(c Coding, to io.Writer) writer {
	switch c {
	case Brotli:
		return brotli.NewWriterOptions(to, brotli.WriterOptions{Quality: 5, LGWin: window})
	case Zstd:
		w, err := zstd.NewWriter(to, zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true),
			zstd.WithWindowSize(1<<window), zstd.WithEncoderLevel(zstd.SpeedDefault), zstd.WithEncoderCRC(false))
		if err != nil {
			panic(err)
		}
		return w
	}
	w, err := gzip.NewWriterLevel(to, 6)
	if err != nil {
		panic(err)
	}
	return w
}

// Release returns the encoder to its Encoders. It may be called before the body is complete.
func (e *Encoder) Release() {
	all := e.all
	all.used--
	if len(all.free[e.coding]) < keptEncoders {
		all.free[e.coding] = append(all.free[e.coding], e)
	}
}

// Next takes a piece of the body, and returns the compressed bytes to send. The result is often empty, because the
// encoder buffers its input. If now is true, the encoder flushes everything that it has buffered. The result is valid
// until the next call to an encoder of the same loop.
func (e *Encoder) Next(piece []byte, now bool) []byte {
	e.all.out = e.all.out[:0]
	if len(piece) > 0 {
		e.buffered = true
		e.w.Write(piece) // this cannot fail, since Encoders.Write cannot
	}
	if now && e.buffered {
		e.buffered = false
		e.w.Flush()
	}
	return e.all.out
}

// Last is Next for the last piece.
func (e *Encoder) Last(piece []byte) []byte {
	e.all.out = e.all.out[:0]
	e.w.Write(piece)
	e.w.Close()
	return e.all.out
}
