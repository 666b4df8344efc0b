package kit

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/mdlayher/arp"
	"github.com/mdlayher/ethernet"

	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

// This file has the faults of switches and fabrics.

// InspectionLimit is how many ARP frames in a second Cisco's and Dell's switches allow a port by default.
const InspectionLimit = 15

var gatewayAddr = onSegment(1)

// buildNetwork adds what the setup asks for around the balancers.
func (s *Site) buildNetwork() (err error) {
	limit := 0
	if s.Setup.Inspection {
		limit = InspectionLimit
	}
	for _, m := range s.balancers {
		counter, err := m.CountARP(limit)
		if err != nil {
			return err
		}
		s.arp = append(s.arp, counter)
	}
	if !s.Setup.Gateway {
		return nil
	}
	if s.gateway, err = s.addHost("gateway", 1, nil); err != nil {
		return err
	}
	onGateway, onBalancers := "true", "ip route add default via "+gatewayAddr.String()
	for i := range s.Setup.Neighbours {
		onGateway += fmt.Sprintf("; ip address add %v dev eth0", onSegment(150+i))
		onBalancers += fmt.Sprintf("; ip neighbour add %v lladdr %v dev eth0 nud stale", onSegment(150+i), s.gateway.MAC())
	}
	return errors.Join(s.shell(s.gateway, onGateway), each(s.balancers, func(m *site.Machine) error { return s.shell(m, onBalancers) }))
}

// mostARP returns the highest count of a balancer in any second since the last call.
func (s *Site) mostARP() int { return max(s.arp[0].Most(), s.arp[1].Most()) }

// Handover moves the VIP in each product's usual way: by a command, or by stopping keepalived.
func Handover() Fault { return handoverAfter("handover", fault.Nothing) }

// handoverAfter is a Handover that may go wrong. Only what clients get counts, and not what the command says.
func handoverAfter(name string, spoil fault.Fault) Fault {
	return Fault{Name: name, lasts: 8 * time.Second, inject: func(s *Site) (fault.Undo, error) {
		if _, err := s.inject(spoil, s.active); err != nil {
			return nil, err
		}
		if s.Tandem == "" {
			return nil, s.terminate(s.active)
		}
		return nil, s.start(s.active, s.Tandem, "handover")
	}}
}

// HandoverUnheard hands over while the switch drops the spare's ARP for the VIP.
func HandoverUnheard() Fault {
	return handoverAfter("handover-arp-dropped", func(t fault.Target) (fault.Undo, error) {
		return fault.DropFrames(fmt.Sprintf("ether saddr %v arp saddr ip %v", fault.Peers(t)[0].MAC(), VIP)).On(fault.Clients)(t)
	})
}

// HandoverToContainer hands over to a spare on which a container has published the site's port.
func HandoverToContainer() Fault {
	rule := fmt.Sprintf("fib daddr type local ip daddr %v tcp dport %d dnat to 172.17.0.2", VIP, sitePort)
	publish := fault.Rules("ip docker", "nat hook prerouting priority -100", rule)
	return handoverAfter("handover-port-published", publish.On(fault.Peers)).Costing(oneMove)
}

// HandoverWithoutRoute puts the clients into another subnet, to which only the active has a route, and hands over.
func HandoverWithoutRoute() Fault {
	route := fault.Shell("ip route add default via "+onSegment(clientNumber).String(), "")
	move := fault.Shell(fmt.Sprintf("ip address add 10.7.0.2 dev lo; ip route add %v dev eth0 src 10.7.0.2", VIP), "")
	return handoverAfter("handover-no-route", fault.All(route, move.On(fault.Clients))).Costing(oneMove)
}

// StartBesideCache switches both balancers off and the backup on again, while the fabric still answers for the active.
func StartBesideCache() Fault {
	return Fault{Name: "start-beside-cache", lasts: 8 * time.Second, inject: func(s *Site) (fault.Undo, error) {
		var fabric *arp.Client
		err := s.gateway.Do(func() error {
			ifi, err := net.InterfaceByName("eth0")
			if err == nil {
				fabric, err = arp.Dial(ifi)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		go answerFromCache(fabric, s.active.MAC())
		return fabric.Close, errors.Join(s.backup.PowerOff(), s.active.PowerOff(), s.backup.PowerOn(), s.startBalancer(s.backup))
	}}
}

// answerFromCache answers broadcasts for the VIP, until another host announces it (RFC 9161, 3.2 and 3.3).
func answerFromCache(fabric *arp.Client, cached net.HardwareAddr) {
	for {
		p, frame, err := fabric.Read()
		if err != nil || p.SenderIP == VIP && !bytes.Equal(p.SenderHardwareAddr, cached) {
			return
		}
		if p.Operation == arp.OperationRequest && p.TargetIP == VIP && bytes.Equal(frame.Destination, ethernet.Broadcast) {
			_ = fabric.Reply(p, cached, VIP) // a frame may be lost
		}
	}
}

// attachBack puts a host on the second network, if the site has one.
func (s *Site) attachBack(m *site.Machine, number int) error {
	if !s.Setup.TwoNetworks {
		return nil
	}
	return m.Attach("back", netip.PrefixFrom(s.Setup.inner(number), 24))
}
