package agent

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/agent/docker"
)

// "docker stop -t 60" must not bring new requests to the container while it stops.
func TestAContainerThatStopsSlowlyGetsNothingNew(t *testing.T) {
	for _, tc := range []struct{ own, least, most time.Duration }{
		{0, time.Minute, 2 * time.Minute},
		{2 * time.Minute, 2 * time.Minute, 3 * time.Minute},
		{time.Second, time.Second, 10 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &containers{agents: map[string]*containerAgent{"one": {updates: make(chan containerState, 1)}}, survived: make(chan string)}
			told := time.Now()
			c.drain("one", docker.Container{StopTimeout: tc.own})
			if s := <-c.agents["one"].updates; !s.drain {
				t.Error("it does not drain")
			}
			<-c.survived
			if after := time.Since(told); after < tc.least || after > tc.most {
				t.Errorf("with a stop time of %v it serves again after %v", tc.own, after)
			}
		})
	}
}
