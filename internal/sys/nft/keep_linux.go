package nft

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Protection is how a kernel protects a kept table from other programs.
type Protection int32

// From the weakest to the strongest.
const (
	Unprotected Protection = iota + 1 // before Linux 5.12, any program can remove the table
	ByTwin                            // before 6.9, an owned table goes with its owner; see twin_linux.go
	ByOwner                           // the table itself is owned and persistent
)

// Transient returns the flags for a table that should go with its Conn.
func (p Protection) Transient() TableFlags {
	if p == Unprotected {
		return 0
	}
	return Owned
}

// kernelsProtection is the result of the first probe that had one.
var kernelsProtection atomic.Int32

// Protection finds out, by trying, how this kernel protects a kept table. It changes nothing.
func (c *Conn) Protection() (Protection, error) {
	if kernelsProtection.Load() == 0 {
		p, err := c.probe()
		if err != nil {
			return 0, err
		}
		kernelsProtection.Store(int32(p))
	}
	return min(c.limit, Protection(kernelsProtection.Load())), nil
}

func (c *Conn) probe() (Protection, error) {
	for _, try := range []struct {
		flags TableFlags
		means Protection
	}{{Owned | Persistent, ByOwner}, {Owned, ByTwin}} {
		var b Batch
		b.Table(unix.NFPROTO_IPV4, "tandem-probe", try.flags)
		if err := c.Check(&b); !errors.Is(err, ErrUnsupported) && !errors.Is(err, unix.EINVAL) {
			return try.means, err
		}
	}
	return Unprotected, nil
}

// Limit makes the Conn keep tables as an older kernel does. It is for tests.
func (c *Conn) Limit(p Protection) { c.limit = p }

// Keep adds a table that stays in force when its process dies. Until then, no other program can take it out of force,
// unless the kernel leaves it [Unprotected]. A table that a dead process has kept is taken over with all that is in it.
// Use [Conn.Remove] to remove it, and make it anew when it is no longer [Conn.Intact].
//
// A packet may meet the rules more than once, so that must do no harm. learns selects the chains that change a set for
// a packet which they then drop or forward, and all chains that these go to. It may be nil.
func (b *Batch) Keep(f Family, name string, learns func(chain string) bool) {
	if learns == nil {
		learns = func(string) bool { return false }
	}
	b.Table(f, name, 0)
	b.last().learns = learns
}

// AllChains selects every chain, for [Batch.Keep].
func AllChains(string) bool { return true }

// tableID names a table.
type tableID struct {
	family Family
	name   string
}

// keptTable is what a Conn remembers of a table that it keeps.
type keptTable struct {
	protection Protection
	learns     func(chain string) bool
	rules      int // how many it must have
}

// expand returns the commands that carry out a batch on this kernel.
func (c *Conn) expand(b *Batch) (*Batch, error) {
	out := new(Batch)
	for _, cmd := range b.commands {
		if cmd.learns != nil && c.kept[cmd.table] == nil {
			p, err := c.Protection()
			if err == nil && p == ByTwin {
				err = c.nl.SetWriteBuffer(twinBuffer)
			}
			if err != nil {
				return nil, err
			}
			c.kept[cmd.table] = &keptTable{protection: p, learns: cmd.learns}
		}
		switch kept := c.kept[cmd.table]; {
		case c.hasTwin(cmd.table):
			out.addTwinned(cmd, kept.learns)
		case cmd.learns != nil && kept.protection == ByOwner:
			out.Table(cmd.table.family, cmd.table.name, Owned|Persistent)
		default:
			out.commands = append(out.commands, cmd)
		}
	}
	return out, out.err
}

// countRules notes how many rules the kept tables must have after these commands.
func (c *Conn) countRules(commands []command) {
	for _, cmd := range commands {
		switch kept := c.kept[cmd.table]; {
		case kept == nil:
		case cmd.kind == unix.NFT_MSG_NEWRULE:
			kept.rules++
		case cmd.kind == unix.NFT_MSG_DELRULE, cmd.kind == unix.NFT_MSG_DELTABLE:
			kept.rules = 0
		}
	}
}

// Intact reports whether a table that this Conn keeps has all its rules. If another program has removed it, its twin may
// still be in force, but would go with this process. A [Watcher] says when to ask.
func (c *Conn) Intact(f Family, name string) bool {
	kept := c.kept[tableID{f, name}]
	if kept == nil || kept.protection == ByOwner {
		return kept != nil
	}
	n, err := c.Rules(f, name)
	return err == nil && n == kept.rules
}

// Remove deletes a table if it is there. If another process owns the table, it stays, and Remove returns
// ErrOwned.
func (c *Conn) Remove(f Family, name string) error {
	id := tableID{f, name}
	tables, err := c.Tables()
	if err != nil {
		return err
	}
	if slices.ContainsFunc(tables, func(t Table) bool { return t.id() == id && t.Owner != 0 && !c.Owns(t) }) {
		return fmt.Errorf("nft: %w", ErrOwned) // the kernel would protect only its twin
	}
	var b Batch
	b.Delete(f, name)
	if err := c.Commit(&b); err != nil && !errors.Is(err, ErrNotFound) {
		return err
	}
	delete(c.kept, id)
	return nil
}
