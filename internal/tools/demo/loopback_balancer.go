package demo

import (
	"context"
	"net"
	"net/netip"

	"github.com/tandem-lb/tandem/internal/tools/minilb"
	"github.com/tandem-lb/tandem/lbcore"
)

// balancerHeader tells the client of the loopback demo which balancer has answered.
const balancerHeader = "X-Balancer"

// RunBalancer runs one balancer of the loopback demo until ctx ends. It listens at shared while it is elected.
func RunBalancer(ctx context.Context, name string, gossip netip.AddrPort, seeds []string, shared string) error {
	b, err := minilb.New(name, gossip, seeds)
	if err != nil {
		return err
	}
	return b.Run(ctx, &sharedPort{name: name, addr: shared, proxy: b.Proxy})
}

// sharedPort takes the place of a VIP, and needs no rights: to hold it is to listen there.
type sharedPort struct {
	name, addr string
	proxy      *lbcore.Proxy
	held       bool
}

func (p *sharedPort) Claim(context.Context) error {
	if p.held {
		return nil
	}
	l, err := net.Listen("tcp", p.addr)
	if err != nil {
		return err
	}
	err = p.proxy.SetFrontends([]lbcore.FrontendConfig{{
		Name: "http", NetListeners: []net.Listener{l}, Pool: minilb.Pool,
		ResponseHeaders: [][2]string{{balancerHeader, p.name}},
	}})
	if p.held = err == nil; !p.held {
		l.Close()
	}
	return err
}

func (p *sharedPort) Release(context.Context) error {
	p.held = false
	return p.proxy.SetFrontends(nil)
}

// A port has no lease to renew, and no neighbours to ask or to tell.

func (*sharedPort) Run(context.Context) error                       { return nil }
func (*sharedPort) Probe(context.Context) (net.HardwareAddr, error) { return nil, nil }
func (*sharedPort) Announce(context.Context) error                  { return nil }
