package supervise

import (
	"os"
	"slices"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
)

// Control is the process that operators and the cluster talk to. The zero value drops all messages.
type Control struct {
	process children.Process
	start   *ipc.Encoded // an ipc.ControlStart
	files   []*os.File
	stats   statsSocket
}

// Send queues a message. It is dropped while there is no process.
func (c *Control) Send(m ipc.Message, files ...*os.File) { c.process.Send(m, files...) }

// Ready says whether the process has started completely.
func (c *Control) Ready() bool { return c.process.Child.Ready.Load() }

// Connected says whether there is a process.
func (c *Control) Connected() bool { return c.process.Conn != nil }

// Renew restarts the process, so that it finds this host's new address.
func (c *Control) Renew() {
	c.process.Child.Renewing.Store(true)
	c.process.Disconnect()
}

func (c *Control) started(conn children.Conn) {
	c.process.Conn = conn
	c.process.Send(c.start, slices.Concat(c.files, c.stats.files())...)
}

// link connects control with another process by a new socket pair, when both run and one of them is new. runner is the
// user of a runner's programs; "" for a proxy.
func (c *Control) link(p *children.Process, runner string) {
	if c.process.Conn == nil || p.Conn == nil {
		return
	}
	a, b, err := ipc.Pair()
	if err != nil {
		c.process.Child.Log.Error("a process could not be connected to the control process", "to", p.Child.Name, "err", err)
		return
	}
	defer a.Close()
	defer b.Close()
	c.process.Send(&ipc.Link{Runner: runner}, a)
	p.Send(&ipc.Link{Build: ipc.Build()}, b)
}

// Refuse answers an order that cannot be carried out. An order without a number comes from the keeper itself, and gets
// no answer.
func (c *Control) Refuse(id uint64, why, remedy string) {
	if id != 0 {
		c.Send(&ipc.Outcome{ID: id, Error: why, Remedy: remedy})
	}
}
