package h2

import (
	"bytes"
	"math/rand/v2"
	"runtime"
	"testing"
)

func TestAQueueReturnsWhatWasWrittenAndHoldsLittleMore(t *testing.T) {
	const seed = 1
	source := rand.NewChaCha8([32]byte{seed})
	random := rand.New(source)
	var (
		queues [2]queue // they share the spare blocks
		models [2]bytes.Buffer
	)
	for step := range 5000 {
		i := random.IntN(len(queues))
		q, want := &queues[i], &models[i]
		n := []int{0, 1, maxFrame, blockSize, random.IntN(3 * blockSize)}[random.IntN(5)]
		if random.IntN(4) == 0 {
			p := make([]byte, n)
			source.Read(p)
			q.write(p)
			want.Write(p)
		} else {
			n = min(n, len(q.peek()))
			if !bytes.Equal(q.peek()[:n], want.Next(n)) {
				t.Fatalf("seed %d, step %d: wrong bytes", seed, step)
			}
			q.discard(n)
		}
		if q.len != want.Len() || q.len > 0 && len(q.peek()) == 0 || q.memory() < q.len || q.memory() > q.len+3*blockSize {
			t.Fatalf("seed %d, step %d: %d bytes in %d of memory, %d readable; want %d", seed, step, q.len, q.memory(), len(q.peek()), want.Len())
		}
	}
}

func TestAFullWindowIsAllocatedOnlyOnce(t *testing.T) {
	const window = 8 << 20
	body, frame := inbound{left: window}, make([]byte, maxFrame)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range window / maxFrame {
		body.add(frame, false)
	}
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; got > window+window/8 {
		t.Errorf("%d bytes were allocated for a body of %d", got, window)
	}
}
