package kit

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/tandem-lb/tandem/internal/lab/site"
)

// With Setup.Inside, the balancers are the gateway of a further network, as in docs/recipes/gateway.md. Its one host connects
// to the client's host, and that connects to it by a forwarded port.

func (s *Site) buildInside() error {
	if !s.Setup.Inside {
		return nil
	}
	host, err := s.lab.Host("inside")
	if err != nil {
		return err
	}
	s.inside = &site.Machine{Host: host}
	for i, m := range s.balancers {
		err = errors.Join(err, m.Attach("inside", netip.PrefixFrom(onInside(11+i), 24)))
	}
	return errors.Join(err,
		os.MkdirAll(s.path(s.inside, ""), 0o755),
		s.inside.Attach("inside", netip.PrefixFrom(insideHost, 24)),
		s.shell(s.inside, fmt.Sprint("ip link set eth0 down; ip route add default via ", insideVIP)),
	)
}

// routeForInside does what a balancer's operating system would do at each boot.
func (s *Site) routeForInside(m *site.Machine) error {
	if !s.Setup.Inside {
		return nil
	}
	return s.shell(m, fmt.Sprintf("echo 1 >/proc/sys/net/ipv4/ip_forward; nft '%s'", GatewayRules(VIP, insideHost)))
}

// startCrossing starts the two clients that cross the gateway. Call wait when sending has ended, also after an error.
func (s *Site) startCrossing(sending context.Context) (wait func() (outbound, forwarded Passage), err error) {
	out, in := new(Crosser), new(Crosser)
	ending, closeServers := context.WithCancel(context.Background())
	wait = func() (Passage, Passage) {
		defer closeServers()
		return out.Wait(), in.Wait()
	}
	if !s.Setup.Inside {
		return wait, nil
	}
	for _, m := range []*site.Machine{s.client, s.inside} {
		server, err := ServeEcho(m.Host)
		if err != nil {
			return wait, err
		}
		context.AfterFunc(ending, func() { server.Close() })
	}
	out.From, out.To = s.inside.Host, netip.AddrPortFrom(onSegment(clientNumber), EchoPort)
	in.From, in.To = s.client.Host, netip.AddrPortFrom(VIP, ForwardedPort)
	return wait, errors.Join(out.Start(sending), in.Start(sending))
}
