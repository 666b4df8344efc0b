package proxy

import (
	"context"
	"net"
	"os"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// listenForAdoption takes the rendezvous socket that a command has brought, if any.
func (p *Process) listenForAdoption(files []*os.File) {
	if len(files) == 0 {
		return
	}
	var err error
	if p.rendezvous, err = ipc.ListenForAdoption(files[0]); err != nil {
		p.log.Warn("a restarted keeper will not be able to adopt this proxy", "err", err)
	}
}

// awaitKeeper waits for one connection at the rendezvous socket.
func (p *Process) awaitKeeper(ctx context.Context) {
	rendezvous := p.rendezvous
	if rendezvous == nil {
		return
	}
	go func() {
		c, err := rendezvous.AcceptUnix()
		if err != nil {
			return // closed: this proxy ends
		}
		select {
		case p.newKeepers <- c:
		case <-ctx.Done():
			c.Close()
		}
	}()
}

// adoptKeeper accepts a caller as the new keeper if it runs as the same user as the first one. Such a process could
// end this one anyway. The new keeper gets everything that the first one gave.
func (p *Process) adoptKeeper(ctx context.Context, c *net.UnixConn) bool {
	conn := ipc.FromUnix(c)
	peer, err := conn.Peer()
	if err != nil || peer.UID != p.keeperUID {
		p.log.Warn("refused a program that is not this balancer's keeper", "pid", peer.PID, "uid", peer.UID, "err", err)
		conn.Close()
		return false
	}
	file, err := p.rendezvous.File()
	if err != nil {
		p.log.Error("cannot pass on the rendezvous socket", "err", err)
		conn.Close()
		return false
	}
	defer file.Close()
	s := p.state(p.core.Summary())
	s.LogLost += p.collectors.dropped()
	p.partial.Store(true) // the new keeper's control process may have other lists
	hello := &ipc.Orphan{
		Build: ipc.Build(), Start: *p.start, Since: p.startedAt,
		State:   ipc.ProxyState{Up: s.Up, Total: s.Total, Listed: p.listed.Load(), Warming: p.warming()},
		Clients: p.clients(),
	}
	if !p.retiredUntil.IsZero() {
		hello.Start, hello.RetiredUntil = ipc.ProxyStart{}, p.retiredUntil
	}
	if err := conn.Send(hello, append(append([]*os.File{}, p.files...), file)...); err != nil {
		p.log.Error("this proxy could not connect to a new keeper", "err", err)
		conn.Close()
		return false
	}
	p.log.Info("a new keeper has connected", "pid", peer.PID)
	p.readCommands(ctx, conn)
	return true
}
