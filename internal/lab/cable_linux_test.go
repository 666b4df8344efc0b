package lab_test

import (
	"errors"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/labtest"
)

const cabledServer = "10.0.0.2:80"

// cabledPair returns a client, and an echo server with a cable that has been laid twice.
func cabledPair(t *testing.T) (client *lab.Host, cable *lab.Cable) {
	t.Helper()
	labtest.Need(t)
	l, err := lab.New(lab.Config{Cabled: []string{"b"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	a, b := newHost(t, l, "a", "10.0.0.1/24"), newHost(t, l, "b", "10.0.0.2/24")
	if err := errors.Join(b.PowerOff(), b.PowerOn()); err != nil {
		t.Fatal(err)
	}
	echo(t, b, cabledServer)
	return a, b.Cable()
}

func TestACableCarriesHoldsAndLosesFrames(t *testing.T) {
	t.Parallel()
	client, cable := cabledPair(t)
	mustAsk(t, client, cabledServer)
	must(t, cable.Hold())
	mustNotReach(t, client, cabledServer)
	must(t, cable.Release())
	awaitReach(t, client, cabledServer)
	must(t, cable.Set(lab.Quality{Delay: time.Millisecond}))
	mustAsk(t, client, cabledServer)
	must(t, cable.Set(lab.Quality{Loss: 1}))
	mustNotReach(t, client, cabledServer)
}

func TestACableWithoutAFaultDoesNotWaitForThisProcess(t *testing.T) {
	t.Parallel()
	client, cable := cabledPair(t)
	askStarved := func() {
		defer cable.Starve()()
		mustAsk(t, client, cabledServer)
	}
	askStarved()
	must(t, errors.Join(cable.Hold(), cable.Release()))
	askStarved()
	must(t, errors.Join(cable.Set(lab.Quality{Loss: 1}), cable.Set(lab.Quality{})))
	askStarved()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
