package forward

import (
	"errors"
	"fmt"

	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// Leftovers names the tables that a killed keeper has left. They go on forwarding, since clients send to this host until
// another balancer has taken over, and its kernel would reset their connections.
type Leftovers []string

// FindLeftovers looks in the calling thread's network namespace. Call it before any table is opened: before Linux 5.12,
// tables that are in use look the same.
func FindLeftovers() (Leftovers, error) {
	conn, err := nft.Open()
	if err != nil {
		return nil, fmt.Errorf("forward tables of an earlier run: %w", err)
	}
	defer conn.Close()
	return conn.Unowned(nft.Netdev, handover.TablePrefix, dsr.TablePrefix)
}

// Remove removes them.
func (l Leftovers) Remove() error {
	if len(l) == 0 {
		return nil
	}
	conn, err := nft.Open()
	if err != nil {
		return fmt.Errorf("forward tables of an earlier run: %w", err)
	}
	defer conn.Close()
	for _, name := range l {
		err = errors.Join(err, conn.Remove(nft.Netdev, name))
	}
	return err
}
