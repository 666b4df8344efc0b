package forward

import (
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/dsr"
)

// flowTable is a DirectTable that has connections, by their client.
type flowTable struct {
	DirectTable
	flows map[netip.AddrPort]dsr.Flow
}

func (t *flowTable) Connections() ([]dsr.Flow, error) {
	return slices.Collect(maps.Values(t.flows)), nil
}
func (t *flowTable) Exceptions() ([]dsr.Flow, error) { return nil, nil }

func (t *flowTable) Import(flows []dsr.Flow) (carried []dsr.Flow, _ error) {
	for _, x := range flows {
		t.flows[x.Client] = x
	}
	return nil, nil
}

func (t *flowTable) Merge(flows []dsr.Flow) error {
	_, err := t.Import(slices.DeleteFunc(flows, func(x dsr.Flow) bool { _, known := t.flows[x.Client]; return known }))
	return err
}

func (t *flowTable) Forget(flows []dsr.Flow) error {
	for _, x := range flows {
		delete(t.flows, x.Client)
	}
	return nil
}

var web1, web2, goneWeb = netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2"), netip.MustParseAddr("10.0.0.3")

// flowPair is two balancers, of which the first is active.
type flowPair struct {
	t      *testing.T
	tables [2]*flowTable
	copies [2]flowCopies
	cut    bool
	sent   []int // the length of each message
}

func newFlowPair(t *testing.T) *flowPair {
	p := &flowPair{t: t}
	for i := range p.copies {
		p.restart(i)
	}
	p.copies[0].setActive(true)
	return p
}

func (p *flowPair) restart(i int) {
	p.tables[i] = &flowTable{flows: map[netip.AddrPort]dsr.Flow{}}
	p.copies[i] = flowCopies{send: func(flows []dsr.Flow) {
		if p.sent = append(p.sent, len(flows)); p.cut {
			return
		}
		if err := p.copies[1-i].receive(slices.Clone(flows), map[uint16][]dsr.Backend{80: {{Addr: web1}, {Addr: web2}}}); err != nil {
			p.t.Fatal(err)
		}
	}}
	p.copies[i].use(p.tables[i])
}

// open gives a balancer a connection of the client with that number.
func (p *flowPair) open(lb, client int, backend netip.Addr) dsr.Flow {
	addr := netip.AddrFrom4([4]byte{10, byte(client >> 16), byte(client >> 8), byte(client)})
	x := dsr.Flow{Port: 80, Client: netip.AddrPortFrom(addr, 4000), Backend: backend}
	p.tables[lb].flows[x.Client] = x
	return x
}

func (p *flowPair) rounds(n int) {
	for range n {
		for i := range p.copies {
			if err := p.copies[i].round(); err != nil {
				p.t.Fatal(err)
			}
		}
	}
}

func (p *flowPair) want(lb int, when string, flows ...dsr.Flow) {
	p.t.Helper()
	if got := p.tables[lb].flows; len(got) != len(flows) || slices.ContainsFunc(flows, func(x dsr.Flow) bool { return got[x.Client] != x }) {
		p.t.Errorf("%s, balancer %d has %v, want %v", when, lb+1, got, flows)
	}
}

func TestACopyLivesUntilTheActiveListsItsConnectionsWithoutIt(t *testing.T) {
	p := newFlowPair(t)
	p.rounds(1)
	stays, ends := p.open(0, 1, web1), p.open(0, 2, web2)
	p.rounds(1)
	p.want(1, "after a round", stays, ends)
	if p.rounds(listEvery - 3); !slices.Equal(p.sent, []int{2}) {
		t.Errorf("the messages had %v flows, want each flow once", p.sent)
	}
	delete(p.tables[0].flows, ends.Client)
	p.cut = true
	p.rounds(3600)
	p.want(1, "after an hour without news", stays, ends)
	p.cut = false
	p.rounds((forgetAfter + 2) * listEvery)
	p.want(1, "after many lists", stays)
	p.restart(1)
	p.rounds(listEvery)
	p.want(1, "after its restart", stays)
}

func TestWhatTwoActivesHaveSeenIsMerged(t *testing.T) {
	p := newFlowPair(t)
	p.cut = true
	p.copies[1].setActive(true)
	winners, losers, disputed := p.open(0, 1, web1), p.open(1, 2, web2), p.open(0, 3, web1)
	p.open(1, 3, web2)
	p.rounds(3)
	dead := p.open(1, 4, goneWeb)
	p.copies[1].setActive(false)
	p.rounds(1) // the channel comes up later than the adverts
	p.cut = false
	p.rounds(1)
	p.want(0, "when the split has healed", winners, losers, disputed)
	p.rounds(listEvery)
	p.want(1, "after the next list", winners, losers, disputed, dead)
}

func TestTheLargestTableIsCopiedInParts(t *testing.T) {
	p := newFlowPair(t)
	for i := range dsr.MaxOpen {
		p.open(0, i, web1)
	}
	p.rounds(dsr.MaxOpen / flowsPerRound)
	if got := len(p.tables[1].flows); got != dsr.MaxOpen || slices.Max(p.sent) > flowsPerRound {
		t.Errorf("%d of %d flows have come, in parts of %v", got, dsr.MaxOpen, p.sent)
	}
}

// oneTable is a Kernel that has only a table for backends.
type oneTable struct {
	Kernel
	flowTable
}

func (k *oneTable) OpenDirect(dsr.Config) (DirectTable, error) { return k, nil }
func (k *oneTable) Set(uint16, []dsr.Backend) error            { return nil }

// An operator may hand over right after draining a backend.
func TestTheYoungestConnectionsAreSentAsSoonAsTheBackendsChange(t *testing.T) {
	var sent []dsr.Flow
	kernel := &oneTable{flows: map[netip.AddrPort]dsr.Flow{}}
	a := NewApplier(ApplierConfig{Kernel: kernel, SendFlows: func(flows []dsr.Flow) { sent = append(sent, flows...) }})
	now := time.Now()
	apply := func(seq uint64, backends ...dsr.Backend) {
		a.Submit(Plan{Seq: seq, Active: true, Direct: &Direct{Backends: map[uint16][]dsr.Backend{80: backends}}})
		a.Apply(t.Context(), now)
	}
	apply(1, dsr.Backend{Addr: web1, Weight: 1})
	young := dsr.Flow{Port: 80, Backend: web1}
	kernel.flows[young.Client] = young
	if apply(2, dsr.Backend{Addr: web1}, dsr.Backend{Addr: web2, Weight: 1}); !slices.Equal(sent, []dsr.Flow{young}) {
		t.Errorf("%v were sent, want %v", sent, young)
	}
}
