package fault

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestCombinedFaultsAreDoneAndUndoneInOrder(t *testing.T) {
	var steps []string
	record := func(name string, err error) Fault {
		return func(t Target) (Undo, error) {
			step := fmt.Sprint(name, t.Seed)
			steps = append(steps, "+"+step)
			return func() error { steps = append(steps, "-"+step); return nil }, err
		}
	}
	failure := errors.New("a failure")
	undo, err := All(record("a", nil), record("b", failure).On(Backends), record("c", nil).ForGood())(Target{Backends: make([]Host, 2)})
	err = errors.Join(err, undo.Run())
	if got, want := strings.Join(steps, " "), "+a0 +b0 +b1 +c0 -b0 -b1 -a0"; got != want || !errors.Is(err, failure) {
		t.Errorf("doing and undoing gave %q and %v, want %q and %v", got, err, want, failure)
	}
}
