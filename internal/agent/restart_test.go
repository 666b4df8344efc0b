package agent

import (
	"fmt"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/backoff"
)

func TestBackoffDoublesUpToItsBoundAndForgetsAfterALongRun(t *testing.T) {
	p := plan{procs: []*plannedProcess{{
		Restart: config.RestartAlways, MaxBackoff: 5 * time.Second,
		backoff: backoff.Backoff{Min: time.Second, Max: 5 * time.Second},
	}}}
	var got []time.Duration
	for _, ran := range []time.Duration{0, 0, 0, 0, 4 * time.Second, 5 * time.Second, 0} {
		p.procs[0].phase = running
		_, pause := p.ended(0, 1, p.procs[0].started.Add(ran))
		got = append(got, pause)
	}
	if want := "[1s 2s 4s 5s 5s 1s 2s]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
