package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// These are the reasons for which a command changes nothing, unless it is forced.

// refuse ends a command before it has changed anything. The timeline gets the reason, since nobody reads the output of a
// renewal's hook.
func (c *Coordinator) refuse(o Order, why error) error {
	if !o.DryRun {
		_, _ = c.Call(c.Self, Request{Op: OpRefused, User: o.User, Why: FirstLine(why.Error())}) // the refusal stands without its entry
	}
	return fmt.Errorf("%w\nnothing has changed", why)
}

// objection says why a version from this balancer would overwrite what its operator may not know.
func (c *Coordinator) objection(all answers, sum string) error {
	own := all[c.Self]
	for _, node := range c.Nodes {
		switch a := all[node]; {
		case node == c.Self:
		case own.Line.Parted(a.Line):
			v := a.Line.Head()
			return fmt.Errorf("%s and %s were changed apart from each other: %s has version %d, applied by %s on %s\n"+
				"'tandem history' on each shows how; run 'tandem apply --force' on the one whose files shall count", c.Self, node, node, v.Number, v.User, v.Node)
		case a.InEffect == sum || a.InEffect == own.InEffect:
		case own.Line.Behind(a.Line):
			return fmt.Errorf("%s lacks version %d, which %s has; run the command there, or overrule that version with --force", c.Self, a.Line.Head().Number, node)
		case a.Line.Head().ID != "" && !a.Line.Holds(a.InEffect) && !own.Line.Holds(a.InEffect):
			return fmt.Errorf("the configuration of %s was changed by hand; run 'tandem apply' there to keep that, or overwrite it with --force", node)
		}
	}
	return nil
}

// unapplied refuses to replace a configuration that somebody is working on at another balancer. Only an ordinary apply is
// refused: a rollback or a renewed certificate cannot wait for a colleague. An edit that the new version includes is not lost.
func (c *Coordinator) unapplied(all, checked answers, o Order) (err error) {
	for _, node := range c.Nodes {
		for _, e := range checked[node].Report.Edits {
			if !e.Main || node == c.Self || o.Note != "" {
				continue
			}
			merged, how := false, ""
			if o.Merge != nil && e.Text != "" {
				merged, how = o.Merge(o.Bundle, node, all[node].InEffect, e.Text)
			}
			if !merged {
				err = errors.Join(err, fmt.Errorf("%s on %s has an edit that is not applied; 'tandem apply --dry-run' there shows it\n%s\nor use --force, after which %s",
					e.Path, node, cmp.Or(how, "put both edits into one of the files, take the other edit back, and apply that file"), e.fate()))
			}
		}
	}
	return err
}

// sayEdits says what becomes of the files that were saved and not applied.
func (c *Coordinator) sayEdits(checked answers) {
	for _, node := range c.Nodes {
		for _, e := range checked[node].Report.Edits {
			if e.Renewed {
				c.Note(fmt.Sprintf("%s on %s has a newer certificate than this version; run 'tandem apply' there afterwards", e.Path, node))
				continue
			}
			c.Note(fmt.Sprintf("%s on %s has contents that were never applied; %s", e.Path, node, e.fate()))
		}
	}
}

func (e Edit) fate() string {
	if e.KeptAs == "" {
		return "it stays as it is, and the balancer reads a copy of the new version instead"
	}
	return "it is kept as " + e.KeptAs
}

// harm says what a version would do to clients.
func (c *Coordinator) harm(all, checked answers, r Result) error {
	return errors.Join(c.otherVIPs(all), taken(all, checked), c.mayRestart(all, r), cuts(checked), c.keyObjection(checked))
}

// refusedByClients objects to certificates that the clients of the present ones would refuse. A rollback only notes them,
// since the present ones may be the mistake.
func (c *Coordinator) refusedByClients(checked answers, o Order) error {
	var all []string
	for _, a := range checked {
		all = append(all, a.Report.Refusals...)
	}
	slices.Sort(all)
	all = slices.Compact(all)
	if len(all) > 0 && !o.Force && !o.Rollback {
		return errors.New(strings.Join(all, "\n") + "\ncorrect the files, or use --force if the clients are ready for that")
	}
	for _, why := range all {
		c.Note(why)
	}
	return nil
}

// otherVIPs refuses to overwrite a balancer that shares no VIP with this one. One of the two may be a clone of the other.
func (c *Coordinator) otherVIPs(all answers) error {
	own := all[c.Self].Health.VIPs
	for _, node := range c.Nodes {
		theirs := all[node].Health.VIPs
		if len(own) > 0 && len(theirs) > 0 && !slices.ContainsFunc(theirs, func(vip netip.Addr) bool { return slices.Contains(own, vip) }) {
			return fmt.Errorf("%s serves %v and %s serves %v, so they may be two sites; give a copy its own cluster.join and keys, or use --force to give both these files", node, theirs[0], c.Self, own[0])
		}
	}
	return nil
}

// taken names the new VIPs that other hosts have. An address that is a VIP on one of the balancers already does not count.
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
		err = errors.Join(err, fmt.Errorf("the new VIP %v belongs to another host (%s); choose a free address, or use --force if that host is about to give it up", addr, owners[addr]))
	}
	return err
}

func cuts(checked answers) error {
	for _, a := range checked {
		if a.Report.Cuts {
			return errors.New("the open connections of a frontend that changes its mode would be reset, or hang; --force accepts that")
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
			return fmt.Errorf("%s must restart, which would end its maintenance; run 'tandem maint off' first, or use --force", p.Node)
		case len(c.Nodes) == 1:
			return fmt.Errorf("%s must restart, and there is no other balancer to serve meanwhile; --force accepts the interruption", p.Node)
		}
	}
	return nil
}

// foresee says what a restart would wait for in vain, if the balancers stay as they are. An apply itself does wait, since
// a voter may be just starting. A missing spare is only a note: the backups change first, which may make them fit.
func (c *Coordinator) foresee(all answers, r Result) error {
	spareDrains := false // its own restart ends that
	for _, a := range all {
		spareDrains = spareDrains || a.Health.Draining && a.Health.Unfit == ""
	}
	for _, p := range r.Balancers {
		switch h := all[p.Node].Health; {
		case !p.Restart:
		case h.Needed:
			return fmt.Errorf("%s must restart, and without its vote no balancer has a majority; bring the other voters back", p.Node)
		case h.Draining && len(h.Open) > 0:
			c.Note(fmt.Sprintf("%s must restart, and still has %s; what outlasts %v is cut", p.Node, strings.Join(h.Open, " and "), h.Drain))
		case h.Active && !h.Spare && !spareDrains && len(c.Nodes) > 1:
			c.Note(fmt.Sprintf("%s must restart, and at present no other balancer can take over; if none can after %v, the version is undone", p.Node, spareWait))
		}
	}
	return nil
}
