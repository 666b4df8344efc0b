package forward

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/forward/nat"
)

// flushableKernel has tables that another program can remove.
type flushableKernel struct {
	Kernel
	tables  map[*flushableTable]bool
	opened  int
	refusal error
}

type flushableTable struct {
	flowTable
	PeerTable
	k *flushableKernel
}

func (t *flushableTable) Intact() bool { return t.k.tables[t] }
func (t *flushableTable) Close() error { delete(t.k.tables, t); return nil }

func (k *flushableKernel) open() (*flushableTable, error) {
	t := &flushableTable{k: k}
	if k.refusal == nil {
		k.tables[t] = true
		k.opened++
	}
	return t, k.refusal
}

func (k *flushableKernel) OpenDirect(dsr.Config) (DirectTable, error) { return k.open() }

func (k *flushableKernel) OpenTable(context.Context, handover.Config) (PeerTable, error) {
	return k.open()
}

func TestRemovedTablesAreAFaultUntilTheyAreBack(t *testing.T) {
	k := &flushableKernel{tables: map[*flushableTable]bool{}}
	a := NewApplier(ApplierConfig{Kernel: k, Log: slog.New(slog.DiscardHandler)})
	a.Submit(Plan{Seq: 1, Table: &Table{Members: []Member{{Node: "lb2"}}}, Direct: new(Direct)})
	now := time.Now()
	pass := func(when string, tables, opened int) {
		t.Helper()
		r, next := a.Apply(t.Context(), now)
		now = now.Add(next)
		if len(k.tables) != tables || k.opened != opened || !errors.Is(r.BackendsErr(), k.refusal) || !errors.Is(r.TableErr, k.refusal) {
			t.Fatalf("%s: %d tables are there, %d were opened, and the result is %+v", when, len(k.tables), k.opened, r)
		}
	}
	pass("at first", 2, 2)
	a.CheckTables()
	pass("after a false alarm", 2, 2)
	clear(k.tables)
	k.refusal = errors.New("out of memory")
	a.CheckTables()
	pass("while the kernel refuses", 0, 2)
	k.refusal = nil
	pass("at the next attempt", 2, 4)
	pass("afterwards", 2, 4)
}

func TestOnlyAMissingTableOfNATMakesABalancerUnready(t *testing.T) {
	for err, want := range map[error]bool{fmt.Errorf("%w: out of memory", nat.ErrNoTable): true, errors.New("IPv6 forwarding is off"): false} {
		if got := (Result{NATErr: err}).BackendsErr(); (got != nil) != want {
			t.Errorf("%v: %v", err, got)
		}
	}
}
