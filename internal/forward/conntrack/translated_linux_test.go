package conntrack_test

import (
	"context"
	"net/netip"
	"testing"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
)

// countingContext counts how often it is asked whether it has ended.
type countingContext struct {
	context.Context
	asked int
}

func (c *countingContext) Err() error {
	c.asked++
	return c.Context.Err()
}

// The kernel handles no packets on a processor while it fills one piece of a dump there.
func TestAFewTranslatedEntriesAmongManyAreReadInShortPieces(t *testing.T) {
	const others, mostInAPiece = 3000, 300
	h, table, _, _ := onHost(t)
	check(t, table.Create(examples["TCP"]))
	for i := range others {
		e := untranslated()
		e.Client = netip.AddrPortFrom(e.Client.Addr(), uint16(1+i))
		e.Source = e.Client
		check(t, table.Create(e))
	}
	ctx := &countingContext{Context: t.Context()}
	var got []conntrack.Entry
	check(t, h.Do(func() error { return conntrack.EachTranslated(ctx, func(e conntrack.Entry) { got = append(got, e) }) }))
	if len(got) != 1 || !same(got[0], examples["TCP"]) {
		t.Errorf("got %+v, want only %+v", got, examples["TCP"])
	}
	if ctx.asked < others/mostInAPiece {
		t.Errorf("the kernel has gone through %d entries in only %d pieces", others, ctx.asked)
	}
}
