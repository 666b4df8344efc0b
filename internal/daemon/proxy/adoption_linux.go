package proxy

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// listenForAdoption takes the rendezvous sockets that ipc.Serve has brought.
func (p *Process) listenForAdoption(ctx context.Context, files []*os.File) {
	for i, f := range files {
		l, err := ipc.ListenForAdoption(f)
		if err != nil {
			p.log.Warn("a restarted keeper may not be able to adopt this proxy", "err", err)
			continue
		}
		if i == 0 {
			p.rendezvous = l
		}
		context.AfterFunc(ctx, func() { l.Close() })
		go p.acceptKeepers(ctx, l)
	}
}

// acceptKeepers passes on the callers at a rendezvous socket until that is closed. A caller waits while there is a keeper.
func (p *Process) acceptKeepers(ctx context.Context, l *net.UnixListener) {
	for {
		c, err := l.AcceptUnix()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // out of descriptors
			time.Sleep(pollInterval)
			continue
		}
		select {
		case p.newKeepers <- c:
		case <-ctx.Done():
			c.Close()
		}
	}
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
	var files []*os.File
	if p.rendezvous != nil {
		file, err := p.rendezvous.File()
		if err != nil {
			p.log.Error("cannot pass on the rendezvous socket", "err", err)
			conn.Close()
			return false
		}
		defer file.Close()
		files = append(slices.Clone(p.files), file)
	}
	_, s := p.state()
	p.partial.Store(true) // the new keeper's control process may have other lists
	hello := &ipc.Orphan{
		Build: ipc.Build(), Start: *p.start, Since: p.startedAt,
		State:   ipc.ProxyState{Up: s.Up, Total: s.Total, Listed: p.listed.Load(), Warming: p.warming()},
		Clients: p.clients(),
	}
	if p.files == nil {
		hello.Start, hello.Retired = ipc.ProxyStart{}, true
	}
	if err := conn.Send(hello, files...); err != nil {
		p.log.Error("this proxy could not connect to a new keeper", "err", err)
		conn.Close()
		return false
	}
	p.log.Info("a new keeper has connected", "pid", peer.PID)
	conn.AllowProfiles()
	p.readCommands(ctx, conn)
	return true
}
