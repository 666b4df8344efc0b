package rollout

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// These are the reasons for which a command changes nothing, unless it is forced.

// objections returns them for a version that has passed each balancer's check. It sets the operator's edits aside if
// the fault lies in them. One that only cannot be rolled out now can still be loaded by hand.
func (c *Coordinator) objections(before, checked answers, r Result, o Order) error {
	faults := errors.Join(o.review(o.Bundle, before[c.Self].Line), c.refusedByClients(checked, o),
		cutLists(checked, o), c.deadEnds(before, checked, o))
	if o.Force {
		return nil
	}
	if why := errors.Join(faults, taken(before, checked), c.keyObjection(checked)); why != nil {
		c.setAside(o, why, false)
	}
	err := errors.Join(c.unknownChange(before, o.Sum), faults, c.harm(before, checked, r))
	if err != nil || o.DryRun { // whoever considers --force must know this, too
		err = errors.Join(err, c.foresee(before, r))
	}
	return err
}

// findFault reports whether a balancer's check has found something wrong with a version.
func (checked answers) findFault() bool {
	for _, a := range checked {
		if a.Error != "" && !a.Report.ByHand {
			return true
		}
	}
	return false
}

// setAside keeps a restart of this balancer from loading the files of an order.
func (c *Coordinator) setAside(o Order, why error, tried bool) {
	if !o.DryRun { // the command fails in any case, and the status shows what a restart would load
		_, _ = c.Call(c.Self, Request{Op: OpSetAside, Bundle: o.Bundle, Why: phrase.FirstLine(why.Error()), Tried: tried})
	}
}

// refuse ends a command before it has changed anything. The timeline gets the reason, since nobody reads the output
// of a renewal's hook.
func (c *Coordinator) refuse(o Order, why error) error {
	if !o.DryRun {
		// The refusal stands without its entry.
		_, _ = c.Call(c.Self, Request{Op: OpRefused, User: o.User, Why: phrase.FirstLine(why.Error())})
	}
	return fmt.Errorf("%w\nnothing has changed", why)
}

// unknownChange says why a version from this balancer would overwrite what its operator may not know.
func (c *Coordinator) unknownChange(all answers, sum string) error {
	own := all[c.Self]
	for _, node := range c.Nodes {
		switch a := all[node]; {
		case node == c.Self:
		case own.Line.Parted(a.Line):
			v := a.Line.Head()
			return fmt.Errorf("%s and %s were changed apart from each other: %s has version %d, applied by %s on %s\n"+
				"'tandem history' on each shows how; run 'tandem apply --force' on the one whose files shall count",
				c.Self, node, node, v.Number, v.User, v.Node)
		case a.InEffect == sum || a.InEffect == own.InEffect:
		case own.Line.Behind(a.Line):
			return fmt.Errorf("%s lacks version %d, which %s has; run the command there, "+
				"or overrule that version with --force", c.Self, a.Line.Head().Number, node)
		case a.Line.Head().ID != "" && !a.Line.Holds(a.InEffect) && !own.Line.Holds(a.InEffect):
			return fmt.Errorf("the configuration of %s was changed by hand; run 'tandem apply' there to keep that, "+
				"or overwrite it with --force", node)
		}
	}
	return nil
}

// sayEdits says what becomes of the files that were saved and not applied.
func (c *Coordinator) sayEdits(checked answers) {
	for _, node := range c.Nodes {
		for _, e := range checked[node].Report.Edits {
			fate := "it stays as it is, and needs this change before it can be applied"
			if e.KeptAs != "" {
				fate = "it is kept as " + e.KeptAs
			}
			c.Note(fmt.Sprintf("%s on %s has an edit that is not applied; %s", e.Path, node, fate))
		}
	}
}

// harm says what a version would do to clients.
func (c *Coordinator) harm(all, checked answers, r Result) error {
	return errors.Join(c.otherVIPs(all), taken(all, checked), c.mayRestart(all, r), cuts(checked),
		c.keyObjection(checked))
}

// refusedByClients objects to certificates that the clients of the present ones would refuse. A rollback only notes
// them, since the present ones may be the mistake.
func (c *Coordinator) refusedByClients(checked answers, o Order) error {
	all := checked.collect(func(r Report) []string { return r.Refusals })
	if len(all) > 0 && !o.Force && !o.Rollback {
		return errors.New(strings.Join(all, "\n") + "\ncorrect the files, or use --force if the clients are ready for that")
	}
	for _, why := range all {
		c.Note(why)
	}
	return nil
}

// cutLists objects to files of networks that look like failed downloads. Those of a rollback have been in effect.
func cutLists(checked answers, o Order) error {
	all := checked.collect(func(r Report) []string { return r.CutLists })
	if len(all) == 0 || o.Rollback {
		return nil
	}
	return errors.New(strings.Join(all, "\n") + "\nfetch it again, or use --force if that is meant")
}

// collect returns the different lines of one field in all reports, sorted.
func (checked answers) collect(field func(Report) []string) (all []string) {
	for _, a := range checked {
		all = append(all, field(a.Report)...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// otherVIPs refuses to overwrite a balancer that shares no VIP with this one. One of the two may be a clone of the
// other.
func (c *Coordinator) otherVIPs(all answers) error {
	own := all[c.Self].Health.VIPs
	for _, node := range c.Nodes {
		theirs := all[node].Health.VIPs
		shared := slices.ContainsFunc(theirs, func(vip netip.Addr) bool { return slices.Contains(own, vip) })
		if len(own) > 0 && len(theirs) > 0 && !shared {
			return fmt.Errorf("%s serves %v and %s serves %v, so they may be two sites; "+
				"give a copy its own cluster.join and keys, or use --force to give both these files",
				node, theirs[0], c.Self, own[0])
		}
	}
	return nil
}

// taken names the new VIPs that other hosts have. An address that is a VIP on one of the balancers already does not
// count.
func taken(all, checked answers) (err error) {
	owners := map[netip.Addr]string{}
	for _, a := range checked {
		maps.Copy(owners, a.Report.Taken)
	}
	for _, a := range all {
		for _, addr := range a.Health.VIPs {
			delete(owners, addr)
		}
	}
	for _, addr := range slices.SortedFunc(maps.Keys(owners), netip.Addr.Compare) {
		err = errors.Join(err, fmt.Errorf("the new VIP %v belongs to another host (%s); choose a free address, "+
			"or use --force if that host is about to give it up", addr, owners[addr]))
	}
	return err
}

func cuts(checked answers) error {
	for _, a := range checked {
		if a.Report.Cuts {
			return errors.New("the open connections of a frontend that changes its mode would be reset, or hang; " +
				"--force accepts that")
		}
	}
	return nil
}

// mayRestart says why a restart would interrupt the service.
func (c *Coordinator) mayRestart(all answers, r Result) error {
	for _, p := range r.Balancers {
		switch h := all[p.Node].Health; {
		case !p.Restart:
		case h.Maintenance:
			return fmt.Errorf("%s must restart, which would end its maintenance; run 'tandem maint off' first, "+
				"or use --force", p.Node)
		case len(c.Nodes) == 1:
			return fmt.Errorf("%s must restart, and there is no other balancer to serve meanwhile; "+
				"--force accepts the interruption", p.Node)
		}
	}
	return nil
}

// foresee says what a restart would wait for in vain, if the balancers stay as they are. An apply itself does wait,
// since a voter may be just starting. A missing spare is only a note: the backups change first, which may make them
// fit.
func (c *Coordinator) foresee(all answers, r Result) error {
	spareDrains := false // its own restart ends that
	for _, a := range all {
		spareDrains = spareDrains || a.Health.Draining && a.Health.Unfit == ""
	}
	for _, p := range r.Balancers {
		h := all[p.Node].Health
		lacksSpare := h.Active && !h.Spare && !spareDrains
		switch {
		case !p.Restart:
		case h.Needed:
			return fmt.Errorf("%s must restart, and without its vote no balancer has a majority; "+
				"bring the other voters back", p.Node)
		case h.Draining && len(h.Open) > 0:
			c.Note(fmt.Sprintf("%s must restart, and still has %s; what outlasts %v is cut",
				p.Node, strings.Join(h.Open, " and "), h.Drain))
		case lacksSpare && len(c.Nodes) > 1:
			c.Note(fmt.Sprintf("%s must restart, and at present no other balancer can take over; if none can after %v, "+
				"the version is undone", p.Node, spareWait))
		}
	}
	return nil
}
