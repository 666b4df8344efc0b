package hook

import "slices"

// States are the events that name the new state of a VIP group.
var States = []string{Active, Backup, Draining, Fault}

// Hold keeps the hooks for a group's event [Active] from starting, and with them the later events of these hooks. Each
// call needs a [Scheduler.Release].
func (s *Scheduler) Hold(group string) { s.holds[group]++ }

// Release ends one [Scheduler.Hold].
func (s *Scheduler) Release(group string) { s.holds[group]-- }

func (s *Scheduler) held(e Event) bool { return e.Name == Active && s.holds[e.Group] > 0 }

// SteppedDown reports whether a group's newest state is not [Active], and all hooks for its states have begun.
func (s *Scheduler) SteppedDown(group string) bool {
	isState := func(e Event) bool { return e.Group == group && slices.Contains(States, e.Name) }
	return s.states[group] != Active && !slices.ContainsFunc(s.queues, func(d *queue) bool { return slices.ContainsFunc(d.waiting, isState) })
}
