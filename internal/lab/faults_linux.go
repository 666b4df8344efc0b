package lab

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// carrierLimit is how long a port may take until it forwards; a few milliseconds are usual.
const carrierLimit = 10 * time.Second

// PortDown takes the switch's ports to this host down: no frame passes, and the host's interfaces lose their carrier.
// It lasts over a power loss.
func (h *Host) PortDown() error { return h.setPorts(true) }

// PortUp undoes PortDown.
func (h *Host) PortUp() error { return h.setPorts(false) }

func (h *Host) setPorts(down bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.down = down
	if h.running.Load() == nil {
		return nil // PowerOn looks at h.down
	}
	var errs []error
	if down {
		errs = append(errs, h.lab.sw.do(func() error { return silence(h.ports) })) // all ports at the same instant
	}
	for _, n := range h.nics {
		var err error
		if down {
			err = h.lab.sw.withNetlink(func(nl *netlink.Handle) error {
				return nl.LinkSetDown(&netlink.Veth{Name: n.port})
			})
		} else {
			err = h.connect(n)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("lab: port %s: %w", n.port, err))
		}
	}
	return errors.Join(errs...)
}

// connect brings a port up and waits until frames pass. The kernel notices a carrier a little later, in its own work queue.
// What is sent before that is lost, and a lost ARP request costs a whole second.
func (h *Host) connect(n nic) error {
	err := h.lab.sw.withNetlink(func(nl *netlink.Handle) error {
		return nl.LinkSetUp(&netlink.Veth{Name: n.port})
	})
	if err != nil {
		return err
	}
	for end := time.Now().Add(carrierLimit); time.Now().Before(end); time.Sleep(500 * time.Microsecond) {
		var port, host bool
		err := errors.Join(
			h.lab.sw.withNetlink(func(nl *netlink.Handle) (err error) { port, err = usable(nl, n.port); return err }),
			h.last.withNetlink(func(nl *netlink.Handle) (err error) { host, err = usable(nl, n.name); return err }))
		if err != nil || port && host {
			return err
		}
	}
	return fmt.Errorf("no carrier within %v (was %s taken down in the host?)", carrierLimit, n.name)
}

// usable reports whether a link has a carrier and its addresses may be used (IPv6 ones are tentative at first, even without
// DAD).
func usable(nl *netlink.Handle, name string) (bool, error) {
	link, err := nl.LinkByName(name)
	if err != nil || link.Attrs().OperState != netlink.OperUp {
		return false, err
	}
	addrs, err := nl.AddrList(link, netlink.FAMILY_V6)
	if errors.Is(err, netlink.ErrDumpInterrupted) {
		return false, nil // something changed meanwhile: look again
	}
	for _, a := range addrs {
		if a.Flags&unix.IFA_F_TENTATIVE != 0 {
			return false, err
		}
	}
	return true, err
}

// PowerOff cuts the host off and kills everything in it, as a power loss does: nothing more leaves it, not even a FIN. It
// returns when the last process is gone. Sockets that this process made in the host with Do, Dial or Listen stay open, but send
// nothing.
func (h *Host) PowerOff() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, err := h.machine(); err != nil {
		return err
	}
	err := h.lab.sw.do(func() error { return silence(h.ports) })
	if err != nil {
		err = fmt.Errorf("lab: %s: silence ports: %w", h.name, err)
	}
	return errors.Join(err, h.halt())
}

// PowerOn starts a new host with the same name, addresses and MAC. Nothing runs in it until Start.
func (h *Host) PowerOn() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lab.isClosed() {
		return ErrClosed
	}
	if h.running.Load() != nil {
		return fmt.Errorf("%w: %s", ErrOn, h.name)
	}
	return h.boot()
}

// silence makes bridge ports neither forward nor accept frames from now on, as "ip link set … type bridge_slave state 0" does.
// That takes microseconds. Taking a link down waits for every processor (RCU), which may take 20 ms.
func silence(ports []int) error {
	for _, port := range ports {
		r := nl.NewNetlinkRequest(unix.RTM_SETLINK, unix.NLM_F_ACK)
		link := nl.NewIfInfomsg(unix.AF_BRIDGE)
		link.Index = int32(port)
		r.AddData(link)
		bridgePort := nl.NewRtAttr(unix.IFLA_PROTINFO|unix.NLA_F_NESTED, nil)
		bridgePort.AddRtAttr(nl.IFLA_BRPORT_STATE, nl.Uint8Attr(0)) // BR_STATE_DISABLED
		r.AddData(bridgePort)
		if _, err := r.Execute(unix.NETLINK_ROUTE, 0); err != nil && !errors.Is(err, unix.ENETDOWN) {
			return err
		}
	}
	return nil
}

// Deafen drops every frame to h from all hosts that the lab has now, at the same instant. What h sends still arrives. Undeafen,
// or Undrop of each of these hosts, undoes it.
func (h *Host) Deafen() error { return h.lab.setDrops(true, h.drops(true, false)...) }

// Undeafen undoes Deafen, at the same instant for all.
func (h *Host) Undeafen() error { return h.lab.setDrops(false, h.drops(true, false)...) }

// Silence drops every frame from h to all hosts that the lab has now, at the same instant. h still hears what they send.
func (h *Host) Silence() error { return h.lab.setDrops(true, h.drops(false, true)...) }

// Unsilence undoes Silence, at the same instant for all.
func (h *Host) Unsilence() error { return h.lab.setDrops(false, h.drops(false, true)...) }

// Isolate does both at the same instant: no frame passes, but the carrier stays.
func (h *Host) Isolate() error { return h.lab.setDrops(true, h.drops(true, true)...) }

// Unisolate undoes Isolate, Deafen and Silence, at the same instant for all.
func (h *Host) Unisolate() error { return h.lab.setDrops(false, h.drops(true, true)...) }

// drops returns the directions between h and all other hosts: to h, from h, or both.
func (h *Host) drops(to, from bool) (list []drop) {
	h.lab.mu.Lock()
	defer h.lab.mu.Unlock()
	for _, other := range h.lab.order {
		if other == h {
			continue
		}
		if to {
			list = append(list, drop{other.anyPort(), h.anyPort()})
		}
		if from {
			list = append(list, drop{h.anyPort(), other.anyPort()})
		}
	}
	return list
}

// maxDrops bounds the rules, so that all of them fit one netlink message batch.
const maxDrops = 512

// A drop is a direction in which no frame passes: from switch ports whose names begin with from, to ports whose names begin
// with to. A host's name with a dot means all ports of the host, on any segment. A whole name means one port, and "" means all
// ports.
type drop struct{ from, to string }

// anyPort returns the prefix of the names of all ports of h.
func (h *Host) anyPort() string { return h.name + "." }

// Drop makes the switches drop every frame from h to other, also broadcasts, and no other frame. It lasts over power losses. It
// needs a kernel with nftables' bridge family (CONFIG_NF_TABLES_BRIDGE).
func (h *Host) Drop(other *Host) error {
	return h.lab.setDrops(true, drop{h.anyPort(), other.anyPort()})
}

// Undrop undoes Drop.
func (h *Host) Undrop(other *Host) error {
	return h.lab.setDrops(false, drop{h.anyPort(), other.anyPort()})
}

// CutLink drops all frames between two hosts, both ways at the same instant. Frames to and from other hosts still pass.
func (h *Host) CutLink(other *Host) error {
	return h.lab.setDrops(true, drop{h.anyPort(), other.anyPort()}, drop{other.anyPort(), h.anyPort()})
}

// HealLink undoes CutLink, and Drop in either direction.
func (h *Host) HealLink(other *Host) error {
	return h.lab.setDrops(false, drop{h.anyPort(), other.anyPort()}, drop{other.anyPort(), h.anyPort()})
}

// CutOff drops all frames between h and all other hosts on one segment, at the same instant. The carrier stays, and h's other
// segments still work.
func (h *Host) CutOff(segment string) error { return h.setCutOff(segment, true, true) }

// SilenceOn drops all frames from h on one segment. h still hears what the others send there.
func (h *Host) SilenceOn(segment string) error { return h.setCutOff(segment, true, false) }

// Reattach undoes CutOff and SilenceOn.
func (h *Host) Reattach(segment string) error { return h.setCutOff(segment, false, true) }

func (h *Host) setCutOff(segment string, on, to bool) error {
	h.mu.Lock()
	var which []drop
	for _, n := range h.nics {
		if n.segment != segment {
			continue
		}
		which = append(which, drop{from: n.port})
		if to {
			which = append(which, drop{to: n.port})
		}
	}
	h.mu.Unlock()
	if len(which) == 0 {
		return fmt.Errorf("lab: %s is not on segment %q", h.name, segment)
	}
	return h.lab.setDrops(on, which...)
}

// setDrops changes the set of drops and the kernel's rules, or neither.
func (l *Lab) setDrops(on bool, which ...drop) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return ErrClosed
	}
	next := map[drop]bool{}
	for d := range l.drops {
		next[d] = true
	}
	for _, d := range which {
		if next[d] = on; !on {
			delete(next, d)
		}
	}
	if len(next) > maxDrops {
		return fmt.Errorf("lab: at most %d drops are allowed", maxDrops)
	}
	if err := l.sw.do(func() error { return commitDrops(next) }); err != nil {
		return fmt.Errorf("lab: drop frames (this needs a kernel with CONFIG_NF_TABLES_BRIDGE): %w", err)
	}
	l.drops = next
	return nil
}

const dropTable, dropChain = "lab", "forward"

// commitDrops replaces the table by
//
//	table bridge lab {
//		chain forward {
//			type filter hook forward priority 0
//			iifname "FROM*" oifname "TO*" drop     (one per drop)
//		}
//	}
func commitDrops(drops map[drop]bool) error {
	var b nft.Batch
	b.Table(nft.Bridge, dropTable, 0) // so that there is something to delete
	b.Delete(nft.Bridge, dropTable)
	b.Table(nft.Bridge, dropTable, 0)
	b.Chain(nft.Bridge, dropTable, nft.Chain{Name: dropChain, Hook: nft.HookBridgeForward})
	for _, d := range sortedDrops(drops) {
		var parts []nft.Part
		if d.from != "" {
			parts = append(parts, nft.FromInterface(d.from))
		}
		if d.to != "" {
			parts = append(parts, nft.ToInterface(d.to))
		}
		b.Rule(nft.Bridge, dropTable, dropChain, append(parts, nft.Drop)...)
	}
	c, err := nft.Open()
	if err != nil {
		return err
	}
	defer c.Close()
	return c.Commit(&b)
}

func sortedDrops(drops map[drop]bool) []drop {
	return slices.SortedFunc(maps.Keys(drops), func(a, b drop) int {
		return cmp.Or(cmp.Compare(a.from, b.from), cmp.Compare(a.to, b.to))
	})
}
