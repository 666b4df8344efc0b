package fault

import "github.com/tandem-lb/tandem/internal/lab"

// Impair gives a quality to the victim's lab.Cable.
func Impair(q lab.Quality) Fault {
	return func(t Target) (Undo, error) {
		seeded := q
		seeded.Seed = t.Seed
		t.Victim.Cable().Set(seeded)
		return func() error { t.Victim.Cable().Set(lab.Quality{}); return nil }, nil
	}
}

// HoldFrames queues all frames in the victim's lab.Cable.
var HoldFrames Fault = func(t Target) (Undo, error) {
	t.Victim.Cable().Hold()
	return func() error { t.Victim.Cable().Release(); return nil }, nil
}
