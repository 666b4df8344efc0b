package proxy

import (
	"fmt"
	"log/slog"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/lbcore"
)

// A keeper that hears of its first backend, and then gets an older report without it, hands the VIP over.
func TestNoReportOvertakesANewerOne(t *testing.T) {
	const pools = 300
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ours, theirs, err := ipc.Pair()
	must(err)
	keeper, err := ipc.New(ours)
	must(err)
	p := &Process{log: slog.New(slog.DiscardHandler)}
	p.keeper, err = ipc.New(theirs)
	must(err)
	p.core, err = lbcore.New(lbcore.Config{Loops: 1})
	must(err)
	p.relays = &udpFrontends{core: p.core, log: p.log}
	p.setup.Store(newSetup(new(ipc.ProxyStart)))
	go p.keeper.Run(t.Context(), func(ipc.Message, []*os.File) {})
	heard := make(chan int, pools)
	go keeper.Run(t.Context(), func(m ipc.Message, _ []*os.File) { heard <- m.(*ipc.ProxyState).PoolCount })

	var (
		reporters sync.WaitGroup
		set       []lbcore.PoolConfig
	)
	defer reporters.Wait()
	for i := range pools {
		set = append(set, lbcore.PoolConfig{Name: fmt.Sprint("pool", i)})
		must(p.core.SetPools(set))
		reporters.Go(func() { p.sendState() })
	}
	for most := 0; most < pools; {
		select {
		case n := <-heard:
			if n < most {
				t.Fatalf("after a report of %d pools came one of %d", most, n)
			}
			most = n
		case <-time.After(testTimeout):
			t.Fatalf("the last report has %d pools", most)
		}
	}
}
