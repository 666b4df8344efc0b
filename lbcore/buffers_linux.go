package lbcore

import "slices"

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
