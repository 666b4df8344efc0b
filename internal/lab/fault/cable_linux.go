package fault

import "github.com/tandem-lb/tandem/internal/lab"

// Impair gives a quality to the victim's lab.Cable.
func Impair(q lab.Quality) Fault {
	return func(t Target) (Undo, error) {
		seeded := q
		seeded.Seed = t.Seed
		return func() error { return t.Victim.Cable().Set(lab.Quality{}) }, t.Victim.Cable().Set(seeded)
	}
}

// HoldFrames queues all frames in the victim's lab.Cable.
var HoldFrames Fault = func(t Target) (Undo, error) {
	return t.Victim.Cable().Release, t.Victim.Cable().Hold()
}
