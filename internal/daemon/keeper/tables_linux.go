package keeper

import (
	"context"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// tablesDeleted is an event: one of Tandem's nftables tables, or a rule of it, may be missing.
type tablesDeleted struct{}

// watchTables has the tables checked whenever the kernel reports a deletion. The groups' muters watch their own tables.
func (l *loop) watchTables() error {
	if len(l.groups) == 0 {
		return nil
	}
	conn, err := nft.Open()
	if err != nil {
		return err
	}
	defer conn.Close()
	if p, err := conn.Protection(); err != nil || p == nft.ByOwner {
		return err
	}
	watcher, err := nft.NewWatcher()
	if err != nil {
		return err
	}
	deleted := make(chan struct{}, 1) // a flush has a message for each rule
	deleted <- struct{}{}             // the fences are older than the watcher
	l.goBackground(func(ctx context.Context) {
		defer close(deleted)
		err := watcher.Run(ctx, func(_ nft.Family, table string) {
			if (table == "" || strings.HasPrefix(table, "tandem_")) && len(deleted) == 0 {
				deleted <- struct{}{}
			}
		})
		if err != nil {
			l.log.Error("tables that another program removes are no longer restored", "err", err)
		}
	})
	groups := slices.Clone(l.groups)
	l.goBackground(func(context.Context) {
		for range deleted {
			for _, g := range groups {
				g.forwarding.applier.CheckTables()
			}
			l.emit(tablesDeleted{})
		}
	})
	return nil
}
