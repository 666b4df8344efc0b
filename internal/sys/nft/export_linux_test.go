package nft

import (
	"errors"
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

// TablesTooLate is Tables in a process that stands still until its deadline has passed.
func (c *Conn) TablesTooLate() error {
	nl := c.nl
	defer func() { c.nl = nl }()
	c.nl = netlink.NewConn(late{stalled{Conn: nl}}, c.port)
	_, err := c.Tables()
	return err
}

type late struct{ stalled }

func (l late) Send(m netlink.Message) error {
	return errors.Join(l.stalled.Send(m), l.SetReadDeadline(time.Unix(1, 0)))
}
