package budget

import (
	"testing"
	"time"
)

// transfer moves data in steps of a millisecond, as fast as its receiver and its window allow.
type transfer struct {
	Pace
	Progress
	rtt    time.Duration
	window int
}

// run returns the bytes per second of the last step.
func (x *transfer) run(receiver int64, d time.Duration) (rate int64) {
	for end := x.Now + d; x.Now < end; x.Now += time.Millisecond {
		if x.Due(x.Progress) {
			x.window = x.Update(x.Progress, x.rtt)
		}
		rate = min(receiver, int64(float64(max(x.window, MinAhead))/x.rtt.Seconds()))
		x.Moved += rate / 1000
		x.Waited = rate == receiver
	}
	return rate
}

func TestReadAheadFollowsPaceAndDistance(t *testing.T) {
	for _, rtt := range []time.Duration{100 * time.Microsecond, 5 * time.Millisecond, 40 * time.Millisecond, 200 * time.Millisecond} {
		x := transfer{rtt: rtt, Share: MaxAhead}
		for _, receiver := range []int64{200e3, 125e6, 20e3, 12e6, 200e3} {
			if got := x.run(receiver, time.Second); got != receiver {
				t.Errorf("round trip %v: a receiver of %d bytes/s gets %d", rtt, receiver, got)
			}
			needed := slowAhead + int(float64(receiver)*(aheadTime+windowGain*rtt).Seconds())
			if x.window > needed {
				t.Errorf("round trip %v, %d bytes/s: a window of %d, want at most %d", rtt, receiver, x.window, needed)
			}
		}
	}
}

func TestASilentSenderIsNotTakenForASlowReceiver(t *testing.T) {
	var p Pace
	p.Update(Progress{Moved: paceFrom, Share: MaxAhead}, time.Millisecond)
	if got := p.Update(Progress{Now: time.Hour, Moved: paceFrom, Share: MaxAhead}, time.Millisecond); got != slowAhead || p.Ahead(MaxAhead) != MaxAhead {
		t.Errorf("a window of %d, and reads of %d", got, p.Ahead(MaxAhead))
	}
}

func TestABurstOfTransfersFitsTheBudget(t *testing.T) {
	const b, idle = Budget(128 << 20), 16 << 20
	used := int64(idle)
	for busy := range int64(1000) {
		used += 4 * int64(b.Share(idle, busy)) // the sender's socket holds up to twice its window
	}
	if b.Full(used) {
		t.Errorf("1,000 transfers that start between two measurements take %d MiB", used>>20)
	}
	if got := b.Share(int64(b), 0); got < 1<<20 {
		t.Errorf("the only transfer of a full proxy gets %d", got)
	}
}

func TestOnlyABodyThatEndsSoonBeginsWithALargeWindow(t *testing.T) {
	const near, far = 100 * time.Microsecond, 20 * time.Millisecond
	for _, c := range []struct {
		rest int64
		rtt  time.Duration
		want int
	}{
		{1 << 30, near, slowAhead},
		{0, near, slowAhead},
		{6e6, near, slowAhead},
		{3e6, near, MaxAhead},
		{1e5, near, 1e5},
		{1 << 30, far, farAhead},
		{0, far, farAhead},
		{6e6, far, MaxAhead},
		{1e5, far, 1e5},
	} {
		if got := new(Pace).Update(Progress{Moved: paceFrom, Rest: c.rest, Share: MaxAhead}, c.rtt); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestOnlyAResponseThatEndsSoonIsSpooled(t *testing.T) {
	const b = Budget(1 << 30)
	for rest, want := range map[int64]int{0: 0, 2e6: 2e6, 16 << 20: 4 << 20, 17 << 20: 0} {
		if got := b.Spool(0, 0, rest); got != want {
			t.Errorf("with %d bytes to come: got %d, want %d", rest, got, want)
		}
	}
	if got := b.Spool(b.low(), 0, 2e6); got != 0 {
		t.Errorf("while memory is low: got %d, want 0", got)
	}
}

// The kernel squeezes all TCP sockets once they hold a sixteenth of the host's memory.
func TestSlowDownloadsStayBelowTheLimitOfTheKernel(t *testing.T) {
	for _, host := range []int64{512 << 20, 2 << 30, 16 << 30} {
		for _, size := range []int64{0, 300e3, 1e6, 3e6, 6e6, 1e9} {
			b, downloads := Budget(host/2), 40*host>>30
			var spooled, held int64
			for busy := range downloads {
				window := Progress{Rest: size, Share: b.Share(0, busy)}.firstWindow(0)
				spool := int64(b.Spool(0, spooled, size))
				spooled += spool
				held += max(spool, 2*int64(window))
			}
			if size > 0 {
				held = min(held, downloads*size)
			}
			if held > host/16*4/5 {
				t.Errorf("%d downloads of %d bytes hold %d of %d MiB", downloads, size, held>>20, host>>20)
			}
		}
	}
}

func TestALargerHostSpoolsMore(t *testing.T) {
	for b, want := range map[Budget]int{128 << 20: 2 << 20, 512 << 20: 2 << 20, 1 << 30: 4 << 20, 64 << 30: 4 << 20} {
		if got := b.Spool(0, 0, 6_000_000); got != want {
			t.Errorf("with a budget of %d: got %d, want %d", b, got, want)
		}
	}
}

func TestTheFirstWindowsOfABurstFitTheBudget(t *testing.T) {
	const b, kernelDefault = Budget(128 << 20), 64 << 10
	var used int64
	for clients := range int64(1000) {
		used += 2 * int64(min(b.ConnectWindow(clients), kernelDefault))
	}
	if b.Low(used) || b.ConnectWindow(100) < kernelDefault {
		t.Errorf("1,000 connections take %d MiB, and the 100th gets %d", used>>20, b.ConnectWindow(100))
	}
}
