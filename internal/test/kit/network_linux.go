package kit

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/mdlayher/arp"
	"github.com/mdlayher/ethernet"

	"github.com/tandem-lb/tandem/internal/lab/site"
)

// This file continues the table of faults with those of switches and fabrics.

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

// dropAt drops some frames before a host sees them, as if the switch had.
func (s *Site) dropAt(m *site.Machine, match string) error {
	return s.shell(m, "nft 'add table netdev switch { chain in { type filter hook ingress device eth0 priority -500; "+match+" drop; }; }'")
}

// BackupPowerLoss switches the backup off.
func BackupPowerLoss() Fault {
	return Fault{Name: "backup-power-loss", lasts: 3 * time.Second, inject: func(s *Site) (undo, error) { return nil, s.backup.PowerOff() }}
}

// Handover moves the VIP in each product's usual way: by a command, or by stopping keepalived.
func Handover() Fault { return handoverAfter("handover", func(*Site) error { return nil }) }

// handoverAfter is a Handover that may go wrong. Only what clients get counts, and not what the command says.
func handoverAfter(name string, spoil func(*Site) error) Fault {
	return Fault{Name: name, lasts: 8 * time.Second, inject: func(s *Site) (undo, error) {
		if err := spoil(s); err != nil {
			return nil, err
		}
		if s.Tandem == "" {
			return nil, s.holders[s.active].Signal(syscall.SIGTERM)
		}
		return nil, s.start(s.active, s.Tandem, "handover")
	}}
}

// HandoverUnheard hands over while the switch drops the spare's ARP for the VIP.
func HandoverUnheard() Fault {
	return handoverAfter("handover-arp-dropped", func(s *Site) error {
		return s.dropAt(s.client, fmt.Sprintf("ether saddr %v arp saddr ip %v", s.backup.MAC(), VIP))
	})
}

// HandoverToContainer hands over to a spare on which a container has published the site's port.
func HandoverToContainer() Fault {
	const rule = "fib daddr type local ip daddr %v tcp dport %d dnat to 172.17.0.2"
	return handoverAfter("handover-port-published", func(s *Site) error {
		return s.shell(s.backup, fmt.Sprintf("nft 'add table ip docker { chain in { type nat hook prerouting priority -100; "+rule+"; }; }'", VIP, sitePort))
	}).Costing(Losses{VIPMoves: 1})
}

// HandoverWithoutRoute puts the clients into another subnet, to which only the active has a route, and hands over.
func HandoverWithoutRoute() Fault {
	return handoverAfter("handover-no-route", func(s *Site) error {
		return errors.Join(s.shell(s.active, "ip route add default via "+onSegment(clientNumber).String()),
			s.shell(s.client, fmt.Sprintf("ip address add 10.7.0.2 dev lo; ip route add %v dev eth0 src 10.7.0.2", VIP)))
	}).Costing(Losses{VIPMoves: 1})
}

// ActiveUplinkLoss leaves the active on the VIP's network with only a switch that answers for the gateway.
func ActiveUplinkLoss() Fault {
	return uplinkLoss("active", func(s *Site) *site.Machine { return s.active })
}

// BackupUplinkLoss does the same to the other balancer.
func BackupUplinkLoss() Fault {
	return uplinkLoss("backup", func(s *Site) *site.Machine { return s.backup }).Costing(Losses{VIPMoves: 1})
}

func uplinkLoss(role string, victim func(*Site) *site.Machine) Fault {
	return Fault{Name: role + "-uplink-loss", lasts: 10 * time.Second, inject: func(s *Site) (undo, error) {
		cut := func(m *site.Machine) error {
			if m == victim(s) {
				return s.dropAt(m, fmt.Sprint("ether saddr != ", s.gateway.MAC()))
			}
			return s.dropAt(m, fmt.Sprint("ether saddr ", victim(s).MAC()))
		}
		heal := func(m *site.Machine) error { return s.shell(m, "nft delete table netdev switch") }
		// The victim is cut first, and healed last.
		others := slices.DeleteFunc(s.hosts(), func(m *site.Machine) bool { return m == victim(s) })
		return func() error { return errors.Join(each(others, heal), heal(victim(s))) }, errors.Join(cut(victim(s)), each(others, cut))
	}}
}

// StartBesideCache switches both balancers off and the backup on again, while the fabric still answers for the active.
func StartBesideCache() Fault {
	return Fault{Name: "start-beside-cache", lasts: 8 * time.Second, inject: func(s *Site) (undo, error) {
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
