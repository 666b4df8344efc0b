package proxy

import (
	"context"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/agent/syslog"
	"github.com/tandem-lb/tandem/internal/config/settings"
)

const (
	syslogBuffer = 4 << 20     // bytes of lines that may wait for one collector
	syslogGrace  = time.Second // for sending them at the end
)

// collectors sends the access log to syslog.
type collectors struct {
	to      []settings.Syslog
	stop    func() // returns when the waiting lines are sent or given up
	senders atomic.Pointer[[]*syslog.Sender]
	lost    atomic.Uint64 // by earlier senders
}

// syslogTo sends the access log to these collectors from now on.
func (p *Process) syslogTo(to []settings.Syslog) {
	c := &p.collectors
	if slices.Equal(to, c.to) {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	running, pid := new(sync.WaitGroup), os.Getpid()
	host, _ := os.Hostname() // a message may lack it
	var senders []*syslog.Sender
	for _, t := range to {
		s := syslog.New(syslog.Config{
			Network: t.Network, Address: t.Address, Host: host, Facility: t.Facility, Buffer: syslogBuffer, Log: p.log, BSD: !t.RFC5424, Name: t.Tag,
		})
		senders = append(senders, s)
		running.Go(func() { s.Run(ctx, syslogGrace) })
	}
	if len(senders) == 0 {
		p.core.CopyAccessLog(nil)
	} else {
		p.core.CopyAccessLog(func(line []byte) {
			m := syslog.Message{Time: time.Now(), PID: pid, Text: string(line)}
			for i, s := range senders {
				m.App = to[i].Tag
				s.Send(m)
			}
		})
	}
	c.lost.Store(c.dropped())
	c.senders.Store(&senders)
	if c.stop != nil {
		go c.stop()
	}
	c.to, c.stop = to, func() { cancel(); running.Wait() }
}

// dropped counts the lines that a collector did not take.
func (c *collectors) dropped() uint64 {
	n := c.lost.Load()
	if senders := c.senders.Load(); senders != nil {
		for _, s := range *senders {
			n += s.Stats().Dropped
		}
	}
	return n
}

// end sends the last lines.
func (c *collectors) end() {
	if c.stop != nil {
		c.stop()
	}
}
