package nft

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// commitTimeout bounds the wait for the kernel's answers once a request was sent. They are there by then, so a short
// one would pass only while this process stands still.
const commitTimeout = time.Minute

// Errors to branch on.
var (
	// ErrUnsupported says that this kernel lacks the family, an expression, or a flag.
	ErrUnsupported = errors.New("not supported by this kernel's nftables")
	// ErrOwned says that the table belongs to another process.
	ErrOwned = errors.New("the table belongs to another process")
	// ErrForbidden says that the kernel refuses a batch although this process may change its tables. Linux 6.18.44, for one,
	// lets no rule in a user namespace rewrite a packet.
	ErrForbidden = errors.New("the kernel forbids such a rule here, as it may in an unprivileged container")
	// ErrNotFound says that there is no such table, or that a set lacks a key.
	ErrNotFound = errors.New("no such table")
)

// Conn is a netlink socket. It owns the tables that it makes with Owned.
type Conn struct {
	nl   *netlink.Conn
	port uint32 // the kernel's number for the socket

	kept  map[tableID]*keptTable
	limit Protection
}

// Open makes a Conn in the calling thread's network namespace, where it stays. Commit needs CAP_NET_ADMIN
// there.
func Open() (*Conn, error) {
	nl, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return nil, fmt.Errorf("nft: open netlink: %w", explain(err))
	}
	port, err := portOf(nl)
	if err != nil {
		nl.Close()
		return nil, fmt.Errorf("nft: open netlink: %w", err)
	}
	return &Conn{nl: nl, port: port, kept: make(map[tableID]*keptTable), limit: ByOwner}, nil
}

func portOf(nl *netlink.Conn) (port uint32, err error) {
	raw, err := nl.SyscallConn()
	if err != nil {
		return 0, err
	}
	var sa unix.Sockaddr
	var nameErr error
	if err := raw.Control(func(fd uintptr) { sa, nameErr = unix.Getsockname(int(fd)) }); err != nil {
		return 0, err
	}
	if own, ok := sa.(*unix.SockaddrNetlink); ok {
		port = own.Pid
	}
	return port, nameErr
}

// Close closes the socket. Its owned tables go with it, unless they are persistent.
func (c *Conn) Close() error { return c.nl.Close() }

// Commit makes the kernel carry out the batch as one transaction. After any error, none of its commands is in
// effect. The batch must be small: see CommitInParts.
func (c *Conn) Commit(b *Batch) error {
	if b.err != nil {
		return b.err
	}
	before := maps.Clone(c.kept)
	b, err := c.expand(b)
	if err != nil {
		return err
	}
	if err = c.transact(b.commands, true); err != nil {
		err = c.commitToTwins(b.commands, err)
	}
	if err != nil {
		c.kept = before
		return err
	}
	c.countRules(b.commands)
	return nil
}

// Check asks whether the kernel would carry out the batch, as 'nft --check' does. It changes no table.
func (c *Conn) Check(b *Batch) error {
	if b.err != nil {
		return b.err
	}
	return c.transact(b.commands, false)
}

// transact sends one transaction. Without commit it lacks its end, so the kernel undoes it.
func (c *Conn) transact(commands []command, commit bool) error {
	if len(commands) == 0 {
		return nil
	}
	edge := func(kind int) netlink.Message {
		return netlink.Message{
			Header: netlink.Header{Type: netlink.HeaderType(kind), Flags: netlink.Request},
			Data:   genmsg(unix.AF_UNSPEC, unix.NFNL_SUBSYS_NFTABLES),
		}
	}
	msgs := []netlink.Message{edge(unix.NFNL_MSG_BATCH_BEGIN)}
	for _, cmd := range commands {
		msgs = append(msgs, cmd.message())
	}
	// The kernel reports each error, and acknowledges the last command only after it has carried out all of them. An
	// acknowledgement for each would overflow the socket's buffer after some 200 commands.
	msgs[len(msgs)-1].Header.Flags |= netlink.Acknowledge
	if commit {
		msgs = append(msgs, edge(unix.NFNL_MSG_BATCH_END))
	}
	if _, err := c.nl.SendMessages(msgs); err != nil {
		return fmt.Errorf("nft: send batch: %w", explain(err))
	}
	// The kernel commits the batch before SendMessages returns. While another program changes the ruleset, that can
	// take seconds. So the time for the answer begins only now.
	if err := c.nl.SetReadDeadline(time.Now().Add(commitTimeout)); err != nil {
		return fmt.Errorf("nft: %w", err)
	}
	if _, err := c.nl.Receive(); err != nil {
		c.discard()
		return fmt.Errorf("nft: commit: %w", c.explainRefusal(commands, err))
	}
	return nil
}

// explainRefusal is explain for a transaction, where EPERM has three causes. The list of tables tells them apart.
func (c *Conn) explainRefusal(commands []command, err error) error {
	if !errors.Is(err, unix.EPERM) {
		return explain(err)
	}
	tables, unlisted := c.kernelsTables()
	if unlisted != nil {
		return explain(err)
	}
	for _, t := range tables {
		changed := slices.ContainsFunc(commands, func(cmd command) bool { return cmd.table == t.id() })
		if changed && t.Owner != 0 && !c.Owns(t) {
			return fmt.Errorf("%w: %w", ErrOwned, err)
		}
	}
	return fmt.Errorf("%w: %w", ErrForbidden, err)
}

// discard drops the remaining answers to a batch that has failed, so that they are not taken for answers to the next
// one. The kernel has queued them all by now. A read with a deadline would miss them on a busy host.
func (c *Conn) discard() {
	raw, err := c.nl.SyscallConn()
	if err != nil {
		return
	}
	raw.Control(func(fd uintptr) {
		for buf := make([]byte, 1); err == nil || err == unix.ENOBUFS || err == unix.EINTR; {
			_, _, err = unix.Recvfrom(int(fd), buf, unix.MSG_DONTWAIT)
		}
	})
}

// maxPart bounds one transaction of CommitInParts, in bytes. A transaction must fit into the socket's send buffer.
// That has 208 KiB by default, and a process in a user namespace may be unable to enlarge it much.
const maxPart = 96 << 10

// CommitInParts commits a batch of any size as several transactions, in order. After an error, the earlier ones stay
// in effect.
func (c *Conn) CommitInParts(b *Batch) error {
	part, size := Batch{err: b.err}, 0
	for _, cmd := range b.commands {
		m := cmd.message()
		if size += unix.NLMSG_HDRLEN + len(m.Data); size > maxPart {
			if err := c.Commit(&part); err != nil {
				return err
			}
			part.commands, size = nil, unix.NLMSG_HDRLEN+len(m.Data)
		}
		part.commands = append(part.commands, cmd)
	}
	return c.Commit(&part)
}

// explain wraps the usual errors in those that callers can check for.
func explain(err error) error {
	switch {
	case errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.EAFNOSUPPORT), errors.Is(err, unix.EPROTONOSUPPORT):
		return fmt.Errorf("%w: %w", ErrUnsupported, err)
	case errors.Is(err, unix.EPERM):
		return fmt.Errorf("this needs CAP_NET_ADMIN: %w", err)
	case errors.Is(err, unix.ENOENT):
		return fmt.Errorf("%w: %w", ErrNotFound, err)
	}
	return err
}

// tableOwner is NFTA_TABLE_OWNER of linux/netfilter/nf_tables.h; golang.org/x/sys lacks it.
const tableOwner = 7

// Table is a table as the kernel describes it.
type Table struct {
	Family Family
	Name   string
	Flags  TableFlags
	Owner  uint32 // netlink port of the Conn that owns it; 0: it has no owner
}

func (t Table) id() tableID { return tableID{t.Family, t.Name} }

// Tables lists all tables of all families. It needs CAP_NET_ADMIN.
func (c *Conn) Tables() ([]Table, error) {
	tables, err := c.kernelsTables()
	return joinTwins(tables), err
}

func (c *Conn) kernelsTables() ([]Table, error) {
	msgs, err := c.dump(unix.NFT_MSG_GETTABLE, 0, nil)
	if err != nil {
		return nil, fmt.Errorf("nft: list tables: %w", explain(err))
	}
	var tables []Table
	for _, m := range msgs {
		if t, err := decodeTable(m.Data); err == nil {
			tables = append(tables, t)
		}
	}
	return tables, nil
}

// Rules returns how many rules a table has. It returns 0 also if there is no such table.
func (c *Conn) Rules(f Family, table string) (int, error) {
	msgs, err := c.dump(unix.NFT_MSG_GETRULE, f, func(ae *netlink.AttributeEncoder) {
		ae.String(unix.NFTA_RULE_TABLE, table)
	})
	if err != nil {
		return 0, fmt.Errorf("nft: list rules: %w", explain(err))
	}
	return len(msgs), nil
}

// Unowned returns the names of the tables that no living process owns, and that begin with one of the prefixes.
func (c *Conn) Unowned(f Family, prefixes ...string) (names []string, err error) {
	tables, err := c.Tables()
	for _, t := range tables {
		if t.Family == f && t.Owner == 0 && slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(t.Name, p) }) {
			names = append(names, t.Name)
		}
	}
	return names, err
}

// Owns reports whether the table belongs to this Conn.
func (c *Conn) Owns(t Table) bool { return t.Owner != 0 && t.Owner == c.port }

func (c *Conn) dump(kind int, f Family, fill func(*netlink.AttributeEncoder)) ([]netlink.Message, error) {
	ae := netlink.NewAttributeEncoder()
	if fill != nil {
		fill(ae)
	}
	attrs, err := ae.Encode()
	if err != nil {
		return nil, err
	}
	if err := c.nl.SetReadDeadline(time.Now().Add(commitTimeout)); err != nil {
		return nil, err
	}
	msgs, err := c.nl.Execute(netlink.Message{
		Header: netlink.Header{
			Type:  netlink.HeaderType(unix.NFNL_SUBSYS_NFTABLES<<8 | kind),
			Flags: netlink.Request | netlink.Dump,
		},
		Data: append(genmsg(uint8(f), 0), attrs...),
	})
	if err != nil {
		c.discard() // otherwise each later request would read the answer to the one before
	}
	return msgs, err
}

// decodeTable reads the description of a table.
func decodeTable(data []byte) (t Table, err error) {
	if len(data) < 4 {
		return t, fmt.Errorf("nft: %d bytes are too few for a table", len(data))
	}
	ad, err := netlink.NewAttributeDecoder(data[4:])
	if err != nil {
		return t, err
	}
	ad.ByteOrder = binary.BigEndian
	t.Family = Family(data[0])
	for ad.Next() {
		switch ad.Type() {
		case unix.NFTA_TABLE_NAME:
			t.Name = ad.String()
		case unix.NFTA_TABLE_FLAGS:
			t.Flags = TableFlags(ad.Uint32())
		case tableOwner:
			t.Owner = ad.Uint32()
		}
	}
	return t, ad.Err()
}

// Counter holds what Count has counted.
type Counter struct{ Packets, Bytes uint64 }

// Counters returns what the rules of a table have counted, summed by chain.
func (c *Conn) Counters(f Family, table string) (map[string]Counter, error) {
	msgs, err := c.dump(unix.NFT_MSG_GETRULE, f, func(ae *netlink.AttributeEncoder) {
		ae.String(unix.NFTA_RULE_TABLE, c.working(f, table))
	})
	if err != nil {
		return nil, fmt.Errorf("nft: read counters: %w", explain(err))
	}
	sums := make(map[string]Counter)
	for _, m := range msgs {
		chain, n, err := decodeCounter(m.Data)
		if err != nil {
			return nil, fmt.Errorf("nft: read counters: %w", err)
		}
		sum := sums[chain]
		sums[chain] = Counter{sum.Packets + n.Packets, sum.Bytes + n.Bytes}
	}
	return sums, nil
}

// decodeCounter reads a rule's chain and counts from the rule's description.
func decodeCounter(data []byte) (chain string, n Counter, err error) {
	if len(data) < 4 {
		return "", n, fmt.Errorf("%d bytes are too few for a rule", len(data))
	}
	ad, err := netlink.NewAttributeDecoder(data[4:])
	if err != nil {
		return "", n, err
	}
	for ad.Next() {
		switch ad.Type() {
		case unix.NFTA_RULE_CHAIN:
			chain = ad.String()
		case unix.NFTA_RULE_EXPRESSIONS:
			ad.Nested(func(list *netlink.AttributeDecoder) error {
				for list.Next() {
					list.Nested(func(e *netlink.AttributeDecoder) error {
						decodeExpression(e, &n)
						return nil
					})
				}
				return nil
			})
		}
	}
	return chain, n, ad.Err()
}

// decodeExpression adds an expression's counts to n, if it is a counter.
func decodeExpression(e *netlink.AttributeDecoder, n *Counter) {
	name := ""
	for e.Next() {
		switch e.Type() {
		case unix.NFTA_EXPR_NAME:
			name = e.String() // the name comes first
		case unix.NFTA_EXPR_DATA:
			if name != "counter" {
				continue
			}
			e.Nested(func(d *netlink.AttributeDecoder) error {
				d.ByteOrder = binary.BigEndian
				for d.Next() {
					switch d.Type() {
					case unix.NFTA_COUNTER_PACKETS:
						n.Packets += d.Uint64()
					case unix.NFTA_COUNTER_BYTES:
						n.Bytes += d.Uint64()
					}
				}
				return nil
			})
		}
	}
}

// groupTables is NFNLGRP_NFTABLES of linux/netfilter/nfnetlink.h: every change of every table.
const groupTables = 7

// Watcher reports changes of nftables in one network namespace.
type Watcher struct{ nl *netlink.Conn }

// NewWatcher begins to listen in the calling thread's network namespace. It misses no change from then on. Run
// or Close must follow.
func NewWatcher() (*Watcher, error) {
	nl, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return nil, fmt.Errorf("nft: watch: %w", explain(err))
	}
	if err := nl.JoinGroup(groupTables); err != nil {
		nl.Close()
		return nil, fmt.Errorf("nft: watch: %w", explain(err))
	}
	return &Watcher{nl}, nil
}

// Close ends the Watcher. If Run is running, it returns.
func (w *Watcher) Close() error { return w.nl.Close() }

// Run calls deleted whenever a table, or a chain or a rule of it, was deleted. If messages were lost, it calls
// deleted with "". A rule that was replaced within one batch is reported too, so look at the table before you
// repair it. Run goes on until ctx ends or the Watcher is closed. It closes the Watcher.
func (w *Watcher) Run(ctx context.Context, deleted func(f Family, table string)) error {
	stop := context.AfterFunc(ctx, func() { w.nl.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	defer w.nl.Close()
	for {
		msgs, err := w.nl.Receive()
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.ENOBUFS):
			deleted(0, "")
			continue
		case err != nil:
			return fmt.Errorf("nft: watch: %w", err)
		}
		for _, m := range msgs {
			if f, name, ok := deletedTable(m); ok {
				deleted(f, name)
			}
		}
	}
}

// deletedTable returns the table that a message about a deletion belongs to.
func deletedTable(m netlink.Message) (Family, string, bool) {
	switch m.Header.Type {
	case unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_DELTABLE,
		unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_DELCHAIN,
		unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_DELRULE:
	default:
		return 0, "", false
	}
	if len(m.Data) < 4 {
		return 0, "", false
	}
	ad, err := netlink.NewAttributeDecoder(m.Data[4:])
	if err != nil {
		return 0, "", false
	}
	for ad.Next() {
		if ad.Type() == unix.NFTA_TABLE_NAME { // likewise NFTA_CHAIN_TABLE and NFTA_RULE_TABLE
			return Family(m.Data[0]), ad.String(), ad.Err() == nil
		}
	}
	return 0, "", false
}
