package lbcore

import (
	"math"

	"github.com/tandem-lb/tandem/lbcore/internal/loop"
)

// stop ends the loop, which then closes the connections that are registered with it.
func (w *worker) stop() {
	w.EachHandler(0, math.MaxInt, func(h loop.Handler) {
		if c, ok := h.(*client); ok {
			c.resetIfCutShort()
		}
	})
	w.Stop()
}

// closeUnregistered closes the client connections that were not registered with epoll. It runs after the loop has
// ended.
func (w *worker) closeUnregistered() {
	w.Wheel.Each(func(owner loop.Expirer) {
		if c, ok := owner.(*client); ok && c.unregistered() {
			c.resetIfCutShort()
			loop.Close(int(c.fd))
		}
	})
}

// resetIfCutShort makes a socket close with a reset if its peer is still owed data. After an orderly close, a peer that
// does not know the length of the data would mistake the part that it has received for all of it.
func (c *client) resetIfCutShort() {
	switch c.phase {
	case phaseBusy:
		c.w.ResetLater(int(c.fd))
	case phaseTunnel:
		if !c.x.tunnel.clientShut {
			c.w.ResetLater(int(c.fd))
		}
		if !c.x.tunnel.clientDone {
			c.w.ResetLater(int(c.x.up.fd))
		}
	}
}
