package lab

import (
	"testing"
	"time"
)

func TestALineKeepsItsRateAndDelay(t *testing.T) {
	l, now := line{Delay: time.Second, Rate: 800_000}, time.Now()
	frame := make([]byte, 1000) // takes 10 ms
	for i := range time.Duration(11) {
		due, passes := l.admit(now, frame)
		if want := time.Second + (i+1)*10*time.Millisecond; !passes || due.Sub(now) != want {
			t.Fatalf("frame %d: got %v and passes=%v, want it after %v", i, due.Sub(now), passes, want)
		}
	}
	if _, passes := l.admit(now, frame); passes {
		t.Error("a frame beyond the queue passed, want it lost")
	}
}
