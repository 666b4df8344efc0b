package children

import (
	"os"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// Conn is what the keeper's loop uses of an [ipc.Conn].
type Conn interface {
	Send(m ipc.Message, files ...*os.File) error
	Close() error
}

// Process is a child as seen by the keeper's loop, with its connection if there is one.
type Process struct {
	Child *Child
	Conn  Conn // nil while there is no connection
}

// Send queues a message. If the child has not read hundreds of them, it hangs. Then its connection is closed, so that
// it is ended and started again.
func (p *Process) Send(m ipc.Message, files ...*os.File) {
	if p.Conn == nil {
		return
	}
	if err := p.Conn.Send(m, files...); err != nil {
		p.Child.Log.Error("message not sent", "process", p.Child.Name, "err", err)
		p.Conn.Close()
	}
}

// Disconnect closes the connection to a process. The process is then killed.
func (p *Process) Disconnect() {
	if p.Conn != nil {
		p.Conn.Close()
	}
}

// SetRestart tells a child whether to restart its ended process.
func (c *Child) SetRestart(again bool) {
	select {
	case c.Restart <- again:
	default: // it has been told already
	}
}
