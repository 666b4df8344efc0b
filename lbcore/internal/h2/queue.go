package h2

import "sync"

const blockSize = 2 * maxFrame

var spareBlocks = sync.Pool{New: func() any { return new([blockSize]byte) }}

// queue holds the bytes of a body until they are read. A flow-control window may allow megabytes, and growing one slice
// that far would stall the event loop. So only the first block grows as needed, and the rest waits in blocks of a fixed
// size.
type queue struct {
	first []byte
	off   int // how much of first was read
	rest  [][]byte
	len   int
}

func (q *queue) write(p []byte) {
	q.len += len(p)
	last := &q.first
	for len(p) > 0 {
		if n := len(q.rest); n > 0 {
			last = &q.rest[n-1]
		}
		n := min(len(p), blockSize-len(*last))
		*last = append(*last, p[:n]...)
		if p = p[n:]; len(p) > 0 {
			q.rest = append(q.rest, spareBlocks.Get().(*[blockSize]byte)[:0])
		}
	}
}

// peek returns the next bytes, up to the end of their block.
func (q *queue) peek() []byte { return q.first[q.off:] }

// discard removes n of the bytes that peek has returned.
func (q *queue) discard(n int) {
	q.len -= n
	if q.off += n; q.off < len(q.first) {
		return
	}
	q.off = 0
	if len(q.rest) == 0 {
		q.first, q.rest = q.first[:0], nil
		return
	}
	spareBlocks.Put((*[blockSize]byte)(q.first))
	q.first, q.rest[0] = q.rest[0], nil
	q.rest = q.rest[1:]
}

// reset empties the queue. It keeps the memory of a small body.
func (q *queue) reset() {
	if *q = (queue{first: q.first[:0]}); cap(q.first) > keptText {
		q.first = nil
	}
}

// memory returns how many bytes the blocks take.
func (q *queue) memory() int { return cap(q.first) + len(q.rest)*blockSize }
