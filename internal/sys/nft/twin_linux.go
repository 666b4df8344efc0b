package nft

import (
	"errors"
	"slices"
	"strings"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// From Linux 5.12 to 6.8, a table either has an owner and dies with it, or has none and can be flushed. So a kept table is
// there twice: without an owner under its name, and as an owned twin. Each transaction changes both, and either one does
// the work when the other has gone. Outside this package they look like one table.
//
// Of two chains with the same priority, the newer one comes first. A packet meets them in this order:
//
//  1. The table's learning chains. They are copies of its chains that accept where those drop or forward. So the table's
//     sets learn of the packets that the twin will not pass on.
//  2. The twin's chains. They do the work, so sets and counters are read from the twin.
//  3. The table's chains, if the twin has accepted the packet or has gone.

const (
	twinSuffix     = "-owned"
	learningSuffix = "-learn"
	// twinBuffer has room for each command three times. The kernel grants twice what is asked for.
	twinBuffer = 3 * maxPart
)

func (c *Conn) hasTwin(id tableID) bool { return c.kept[id] != nil && c.kept[id].protection == ByTwin }

// working returns the name of the table whose sets and counters count.
func (c *Conn) working(f Family, table string) string {
	if c.hasTwin(tableID{f, table}) {
		return table + twinSuffix
	}
	return table
}

// addTwinned adds a command for a table, for its twin, and for its learning chains.
func (b *Batch) addTwinned(cmd command, learns func(chain string) bool) {
	f, table, twin := cmd.table.family, cmd.table.name, cmd
	twin.table.name += twinSuffix
	b.commands = append(b.commands, cmd)
	if cmd.kind == unix.NFT_MSG_NEWTABLE {
		b.Table(f, twin.table.name, Owned)
		return
	}
	b.commands = append(b.commands, twin)
	switch learning := cmd.chain + learningSuffix; {
	case cmd.chain == "" || !learns(cmd.chain):
	case cmd.kind == unix.NFT_MSG_NEWRULE:
		b.Rule(f, table, learning, onlyLearning(cmd.rule))
	case cmd.hook != nil:
		hook := *cmd.hook
		hook.Name = learning
		b.Chain(f, table, hook)
	default:
		b.SubChain(f, table, learning)
	}
}

// onlyLearning returns a rule as it stands in a learning chain.
func onlyLearning(rule []Part) (learning Part) {
	for _, part := range rule {
		switch verdict := verdictOf(part); {
		case verdict == nil:
			learning = append(learning, part...)
		case verdict.Kind == expr.VerdictStolen: // the whole part only prepares the forwarding
			learning = append(learning, Accept...)
		case verdict.Kind == expr.VerdictGoto:
			learning = slices.Concat(learning, part[:len(part)-1], Goto(verdict.Chain+learningSuffix))
		default:
			learning = slices.Concat(learning, part[:len(part)-1], Accept)
		}
	}
	return learning
}

// verdictOf returns the verdict with which a part ends, or nil.
func verdictOf(part Part) (verdict *expr.Verdict) {
	if len(part) == 0 {
		return nil
	}
	switch last := part[len(part)-1].(type) {
	case forward:
		verdict = &expr.Verdict{Kind: expr.VerdictStolen}
	case known:
		verdict, _ = last.Any.(*expr.Verdict)
	}
	return verdict
}

// commitToTwins is for a transaction that the kernel has refused. A table must not keep its twin from changing, but it may
// have been removed, or its sets may differ by a key that has just expired or found no room.
func (c *Conn) commitToTwins(commands []command, refusal error) error {
	ofTable := func(cmd command) bool { return c.hasTwin(cmd.table) }
	others := slices.DeleteFunc(slices.Clone(commands), ofTable)
	if len(others) == len(commands) {
		return refusal
	}
	table := commands[slices.IndexFunc(commands, ofTable)].table
	tables, err := c.kernelsTables()
	if err != nil {
		return errors.Join(refusal, err)
	}
	there := slices.ContainsFunc(tables, func(t Table) bool { return t.id() == table })
	if slices.ContainsFunc(commands, func(cmd command) bool {
		return cmd.learns != nil || there && cmd.kind != unix.NFT_MSG_NEWSETELEM && cmd.kind != unix.NFT_MSG_DELSETELEM
	}) {
		return refusal
	}
	if err := c.transact(others, true); err != nil {
		return err
	}
	for _, cmd := range commands {
		if there && ofTable(cmd) {
			_ = c.transact([]command{cmd}, true) // the table follows as far as it can
		}
	}
	return nil
}

// joinTwins describes a table and its twin as one table with an owner.
func joinTwins(tables []Table) (joined []Table) {
	for _, t := range tables {
		name, isTwin := strings.CutSuffix(t.Name, twinSuffix)
		switch {
		case isTwin && t.Owner != 0:
			joined = append(joined, Table{t.Family, name, Owned | Persistent, t.Owner})
		case !slices.ContainsFunc(tables, func(x Table) bool { return x.Owner != 0 && x.id() == tableID{t.Family, t.Name + twinSuffix} }):
			joined = append(joined, t)
		}
	}
	return joined
}
