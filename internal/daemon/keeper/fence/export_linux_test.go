package fence

import (
	"time"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// SetClock replaces the clock that a renewal reads between its two datagrams.
func (f *Fence) SetClock(now func() time.Time) { f.now = now }

// Crash closes the sockets and leaves the table, as the death of the process does.
func (f *Fence) Crash() error { return f.release() }

// RemoveTable does what another program can do on an older kernel.
func (f *Fence) RemoveTable() error { return f.conn.Remove(nft.Inet, f.table) }
