package keeper

import (
	"testing"
	"time"
)

func TestASplitNeedsFourSilentPingsWhileOthersAreHeard(t *testing.T) {
	// a: the peer answers; s: only it is silent; q: the whole segment is quiet.
	for pings, want := range map[string]bool{"sss": false, "ssss": true, "sssasss": false, "sssqsss": false, "ssssq": true, "ssssa": false} {
		var w splitWatch
		for _, result := range pings {
			w.pinged(time.Now(), result == 'a', result != 'q')
		}
		if got := w.unheard(); got != want {
			t.Errorf("unheard after %s: got %v, want %v", pings, got, want)
		}
	}
}
