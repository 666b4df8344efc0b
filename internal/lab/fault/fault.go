// Package fault is the table of what can go wrong with a site, and of how it is undone. The demo, the benchmarks and the
// end-to-end tests share it. Each describes its site as a [Target].
//
// A new fault is a row of [Table]. It happens to one host; [Fault.On] and [All] make the variants:
//
//	All(Freeze(), Isolate).On(Peers) // the machines of the other balancers stand still
package fault

import (
	"errors"
	"slices"

	"github.com/tandem-lb/tandem/internal/lab/site"
)

// A Fault harms the victim of a Target. Beside an error, its Undo ends as much as was done.
type Fault func(Target) (Undo, error)

// Undo ends a fault. It is nil for one that stays, or ends by itself.
type Undo func() error

// Run calls u unless it is nil.
func (u Undo) Run() error {
	if u == nil {
		return nil
	}
	return u()
}

// A Host is a machine, and what its service manager does.
type Host struct {
	*site.Machine
	Boot      func() error // after the power has returned
	Terminate func() error // tells the daemons to end in order
	Revive    func() error // after they were terminated or killed
}

// A Target is a site at the moment of a fault. It needs only the fields that its faults use.
type Target struct {
	Victim                                 Host
	Balancers, Backends, Gateways, Clients []Host
	BackSegment                            string // on which the balancers reach the backends, if it is not the VIP's
	Port                                   uint16 // of the frontend
	Seed                                   uint64
}

// A Group selects hosts of a site.
type Group func(Target) []Host

// The groups. Peers are the balancers other than the victim.
var (
	Peers     Group = func(t Target) []Host { return without(t.Balancers, t.Victim) }
	Balancers Group = func(t Target) []Host { return t.Balancers }
	Backends  Group = func(t Target) []Host { return t.Backends }
	Clients   Group = func(t Target) []Host { return t.Clients }
)

func without(all []Host, h Host) []Host {
	return slices.DeleteFunc(slices.Clone(all), func(other Host) bool { return other.Host == h.Host })
}

// On lets f happen to each host of a group, with a seed of its own. It is undone in the same order.
func (f Fault) On(group Group) Fault {
	return func(t Target) (_ Undo, err error) {
		var undos []Undo
		for _, t.Victim = range group(t) {
			undo, failed := f(t)
			undos = append(undos, undo)
			err = errors.Join(err, failed)
			t.Seed++
		}
		return join(undos), err
	}
}

// All lets faults happen one after the other. The last one is undone first.
func All(faults ...Fault) Fault {
	return func(t Target) (_ Undo, err error) {
		var undos []Undo
		for _, f := range faults {
			undo, failed := f(t)
			undos = slices.Insert(undos, 0, undo)
			err = errors.Join(err, failed)
		}
		return join(undos), err
	}
}

func join(undos []Undo) Undo {
	return func() (err error) {
		for _, undo := range undos {
			err = errors.Join(err, undo.Run())
		}
		return err
	}
}

// ForGood returns f without its Undo.
func (f Fault) ForGood() Fault {
	return func(t Target) (Undo, error) {
		_, err := f(t)
		return nil, err
	}
}

// toggle makes a fault of two operations on the victim.
func toggle(do, undo func(Host) error) Fault {
	return func(t Target) (Undo, error) { return func() error { return undo(t.Victim) }, do(t.Victim) }
}

// PowerBack switches a host on, and boots it.
func (h Host) PowerBack() error {
	if err := h.PowerOn(); err != nil {
		return err
	}
	return h.Boot()
}
