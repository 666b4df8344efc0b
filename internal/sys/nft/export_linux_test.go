package nft

import (
	"time"

	"github.com/mdlayher/netlink"
)

// Stall makes the Conn behave as in a process that loses the processor for d whenever it has set a deadline.
func (c *Conn) Stall(d time.Duration) { c.nl = netlink.NewConn(stalled{c.nl, d}, c.port) }

type stalled struct {
	*netlink.Conn
	pause time.Duration
}

func (s stalled) Send(m netlink.Message) error { return s.SendMessages([]netlink.Message{m}) }

func (s stalled) SendMessages(msgs []netlink.Message) error {
	_, err := s.Conn.SendMessages(msgs)
	return err
}

func (s stalled) SetReadDeadline(t time.Time) error {
	defer time.Sleep(s.pause)
	return s.Conn.SetReadDeadline(t)
}
