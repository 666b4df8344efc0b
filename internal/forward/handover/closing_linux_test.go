package handover_test

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A program closes a connection while the kernel still has data for a slow client. Until the client has it all, the
// connection is counted, reported to the peers, and kept by a table that is opened meanwhile.
func TestAClosedConnectionLivesUntilItsDataIsAcknowledged(t *testing.T) {
	bed := newTestbed(t)
	closing := func() (n int) {
		check(t, bed.a.Do(func() (err error) { n, err = handover.Closing(context.Background(), vips); return err }))
		return n
	}
	for _, web := range webs {
		k := bed.dial(web)
		k.wantServer(bed.a)
		server := bed.accepted(bed.a, addrPort(k.LocalAddr()))
		if n := closing(); n != 0 {
			t.Errorf("%v: %d closing connections before any was closed", web, n)
		}
		sent := testenv.SendUnread(t, server, k.TCPConn)
		check(t, server.Close())
		testenv.Until(t, "the closed connection is counted", func() bool { return closing() == 1 })
		check(t, bed.a.Do(func() error {
			c, err := handover.NewCollector(handover.CollectorConfig{VIPs: vips})
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Collect(context.Background())
			if reported, _ := c.Known(); reported != 1 {
				t.Errorf("%v: %d connections are reported to the peers, want the closed one", web, reported)
			}
			return err
		}))
		table := bed.forward(bed.a, bed.b)
		k.SetDeadline(time.Now().Add(testenv.Patience))
		if got, err := io.Copy(io.Discard, k); err != nil || got != int64(sent) {
			t.Errorf("%v: got %d of %d bytes, %v", web, got, sent, err)
		}
		testenv.Until(t, "the connection is no longer counted", func() bool { return closing() == 0 })
		check(t, table.Close())
	}
}
