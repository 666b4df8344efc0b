package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/mdlayher/packet"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// probes for each VIP, since one may be lost.
const probes = 3

// probeGap keeps the probes, with a balancer's own frames, below the 15 a second at which ARP inspection shuts a port.
const probeGap = 250 * time.Millisecond

// maxPackets limits the lists of VRRP routers and of a VIP's owners.
const maxPackets = 16

// listenOnWires asks by ARP which hosts have the VIPs, and listens for VRRP adverts, on each interface that could hold
// a VIP.
func (f *Facts) listenOnWires(ctx context.Context, listen time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, listen)
	defer cancel()
	var (
		wg sync.WaitGroup
		mu sync.Mutex // held while a packet is handled
	)
	wires := map[string][]netip.Addr{}
	for _, vip := range f.Wanted.VIPs {
		for _, i := range f.home(vip) {
			if wires[i.Name] == nil { // also ask for this host's own addresses
				for _, p := range i.Addrs {
					wires[i.Name] = append(wires[i.Name], p.Addr())
				}
			}
			wires[i.Name] = append(wires[i.Name], vip)
		}
	}
	failed := func(what string, err error) {
		mu.Lock()
		defer mu.Unlock()
		f.Unknown = append(f.Unknown, fmt.Sprintf("%s: %v", what, err))
	}
	own := map[string]bool{"": true} // another interface of this host may answer for the first one
	if all, err := net.Interfaces(); err == nil {
		for _, i := range all {
			own[i.HardwareAddr.String()] = true
		}
	}
	for name, vips := range wires {
		ifi, err := net.InterfaceByName(name)
		if err != nil {
			failed(name, err)
			continue
		}
		wg.Go(func() {
			err := capture(ctx, ifi, unix.ETH_P_ARP, nil, func(c *packet.Conn) { probe(ctx, c, ifi, vips) }, func(b []byte) {
				mac, addr, ok := parseARP(b)
				if !ok || !slices.Contains(vips, addr) || own[mac.String()] {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				if macs := f.ARP[addr]; !slices.Contains(macs, mac.String()) && len(macs) < maxPackets {
					f.ARP[addr] = append(macs, mac.String())
				}
			})
			if err != nil {
				failed("who answers for the VIP on "+name, err)
			}
		})
		wg.Go(func() {
			err := capture(ctx, ifi, unix.ETH_P_IP, onlyVRRP, func(c *packet.Conn) { receiveAllMulticast(c, ifi) }, func(b []byte) {
				v, ok := parseVRRP(b)
				if v.Interface = name; !ok {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				same := slices.ContainsFunc(f.VRRP, func(o VRRP) bool { return o.From == v.From && o.VRID == v.VRID && o.Interface == name })
				if !same && len(f.VRRP) < maxPackets {
					f.VRRP = append(f.VRRP, v)
				}
			})
			if err != nil {
				failed("VRRP on "+name, err)
			}
		})
	}
	wg.Wait()
	slices.SortFunc(f.VRRP, func(a, b VRRP) int { return a.From.Compare(b.From) })
	slices.Sort(f.Unknown)
}

// onlyVRRP is a packet filter for IPv4 packets of that protocol: load byte 9; accept if it is 112.
var onlyVRRP = []bpf.RawInstruction{{Op: 0x30, K: 9}, {Op: 0x15, Jf: 1, K: protoVRRP}, {Op: 0x06, K: 0xffff}, {Op: 0x06, K: 0}}

// receiveAllMulticast makes the interface pass on VRRP's frames, whatever their group. No program on this host has joined it.
func receiveAllMulticast(c *packet.Conn, ifi *net.Interface) {
	if raw, err := c.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) { // if this fails, unicast adverts are still heard
			unix.SetsockoptPacketMreq(int(fd), unix.SOL_PACKET, unix.PACKET_ADD_MEMBERSHIP, &unix.PacketMreq{Ifindex: int32(ifi.Index), Type: unix.PACKET_MR_ALLMULTI})
		})
	}
}

// capture calls back for each packet of one protocol on the interface until ctx ends. begin runs at the same time.
func capture(ctx context.Context, ifi *net.Interface, proto int, filter []bpf.RawInstruction, begin func(*packet.Conn), take func([]byte)) error {
	if len(ifi.HardwareAddr) > 8 { // package packet panics at such an address of a sender
		return errors.New("it is no Ethernet interface")
	}
	c, err := packet.Listen(ifi, packet.Datagram, proto, &packet.Config{Filter: filter})
	if err != nil {
		return reasonOf(err)
	}
	defer c.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { begin(c) })
	defer context.AfterFunc(ctx, func() { c.SetReadDeadline(time.Now()) })()
	for b := make([]byte, 2048); ; {
		n, _, err := c.ReadFrom(b)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return reasonOf(err)
		}
		take(b[:n])
	}
}

// reasonOf returns the kernel's error without the names of the calls that have led to it.
func reasonOf(err error) error {
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return errno
	}
	return err
}

// probe asks for each IPv4 VIP several times before ctx ends.
func probe(ctx context.Context, c *packet.Conn, ifi *net.Interface, vips []netip.Addr) {
	if len(ifi.HardwareAddr) != 6 {
		return
	}
	to := &packet.Addr{HardwareAddr: net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}}
	vips = slices.DeleteFunc(slices.Clone(vips), netip.Addr.Is6)
	gap := probeGap
	if end, ok := ctx.Deadline(); ok {
		gap = min(gap, time.Until(end)/time.Duration(len(vips)+1)) // each is asked for at least once
	}
	for _, vip := range slices.Repeat(vips, probes) {
		c.WriteTo(arpProbe(ifi.HardwareAddr, vip), to) // after an error, the next one may get through
		if !chans.Sleep(ctx, gap) {
			return
		}
	}
}
