package arrival

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// Config says what a Meter counts.
type Config struct {
	Device   string
	Index    int
	VIPs     []netip.Addr
	Proxied  []uint16           // the proxy's TCP ports
	Others   []uint16           // those of UDP and layer 4
	PeerMACs []net.HardwareAddr // of all other balancers
	// Predecessor has that balancer's own addresses, to which detours lead. It is empty on the predecessor itself.
	Predecessor []netip.Addr
}

// Meter counts the packets of clients in the kernel. It needs Linux 5.10.
type Meter struct {
	Config
	detours atomic.Pointer[[]Attempt]
}

// Readings come quickly while a command waits for them, and then more seldom.
const minPause, maxPause = 10 * time.Millisecond, 200 * time.Millisecond

// SetDetours says whose new connections go to the predecessor. It may be called from any goroutine.
func (m *Meter) SetDetours(all []Attempt) { m.detours.Store(&all) }

// Run reports readings until ctx ends, and then removes its tables.
func (m *Meter) Run(ctx context.Context, report func(Counts)) error {
	conn, err := nft.Open()
	if err != nil {
		return err
	}
	defer conn.Close()
	name := fmt.Sprintf("%sarrival_%08x", handover.TablePrefix, rand.Uint32())
	meter, detour := table{conn: conn, family: nft.Inet, name: name}, table{conn: conn, family: nft.Netdev, name: name}
	defer meter.remove()
	defer detour.remove()
	if err := meter.create(m.meterRules); err != nil {
		return err
	}
	for began := time.Now(); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(min(max(time.Since(began)/8, minPause), maxPause)):
		}
		c, err := m.read(&meter)
		if err = errors.Join(err, m.applyDetours(&detour)); err != nil {
			return err
		}
		report(c)
	}
}

func (m *Meter) applyDetours(t *table) error {
	wanted := m.detours.Swap(nil)
	if wanted == nil || len(*wanted) == 0 && !t.exists {
		return nil
	}
	if !t.exists {
		if err := t.create(m.detourRules); err != nil {
			return err
		}
	}
	return t.change(func(b builder) { fillDetours(b, *wanted) })
}
