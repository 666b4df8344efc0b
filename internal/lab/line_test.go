package lab

import (
	"testing"
	"time"
)

func TestALineKeepsItsRateAndDelay(t *testing.T) {
	l, now := newLine(Quality{Delay: time.Second, Rate: 800_000}, 0), time.Now()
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

func TestALineLosesItsShare(t *testing.T) {
	l, lost := newLine(Quality{Loss: 0.05, Seed: 1}, 0), 0
	for range 10_000 {
		if _, passes := l.admit(time.Time{}, nil); !passes {
			lost++
		}
	}
	if lost < 400 || lost > 600 {
		t.Errorf("at 5 %% loss: got %d of 10000 frames lost, want about 500", lost)
	}
}
