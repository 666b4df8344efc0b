package lab_test

import (
	"errors"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/labtest"
)

func TestACableCarriesHoldsAndLosesFrames(t *testing.T) {
	t.Parallel()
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
	const server = "10.0.0.2:80"
	echo(t, b, server)
	mustAsk(t, a, server)
	b.Cable().Hold()
	mustNotReach(t, a, server)
	b.Cable().Release()
	awaitReach(t, a, server)
	b.Cable().Set(lab.Quality{Loss: 1})
	mustNotReach(t, a, server)
}
