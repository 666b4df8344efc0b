package doctor

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

const (
	peerTime   = time.Second // for one attempt to reach a peer's port
	maxTargets = 64          // how many peers are tried
)

// peersThere tries the ports of all peers at once.
func peersThere(ctx context.Context, w Wanted) []PeerPort {
	var wg sync.WaitGroup
	targets := w.Peers[:min(len(w.Peers), maxTargets)]
	all := make([]PeerPort, 0, 2*len(targets))
	for _, peer := range targets {
		for _, port := range []uint16{w.GossipPort, w.AdvertPort} {
			all = append(all, PeerPort{Peer: peer, Port: port})
		}
	}
	for i := range all {
		wg.Go(func() { all[i].State = tryPort(ctx, netip.AddrPortFrom(all[i].Peer, all[i].Port)) })
		if w.StatusPort != 0 && all[i].Port == w.GossipPort {
			wg.Go(func() { all[i].Offset, all[i].Page = statusPage(ctx, netip.AddrPortFrom(all[i].Peer, w.StatusPort)) })
		}
	}
	wg.Wait()
	return all
}

func tryPort(ctx context.Context, at netip.AddrPort) string {
	c, err := (&net.Dialer{Timeout: peerTime}).DialContext(ctx, "tcp", at.String())
	switch {
	case err == nil:
		c.Close()
		return PortOpen
	case errors.Is(err, unix.ECONNREFUSED):
		return PortRefused
	}
	return PortSilent
}

// statusPage compares this clock with the Date of a peer's status page. It also reports whether the page is a
// balancer's: its title says so, or its refusal names the configuration key for the refusal.
func statusPage(ctx context.Context, at netip.AddrPort) (offset *time.Duration, ours bool) {
	ctx, cancel := context.WithTimeout(ctx, peerTime)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+at.String()+"/", nil)
	if err != nil {
		return nil, false
	}
	began := time.Now()
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, false
	}
	middle := began.Add(time.Since(began) / 2)
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10)) // a part of the page is enough
	ours = bytes.Contains(text, []byte("<title>Tandem</title>")) || bytes.Contains(text, []byte("[control] status_"))
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		offset = new(date.Add(500 * time.Millisecond).Sub(middle)) // Date has whole seconds, so take the middle
	}
	return offset, ours
}

const (
	// echoTries is how often each size is tried, since a packet may be lost.
	echoTries    = 3
	echoInterval = 150 * time.Millisecond
)

// sizes are the packet sizes that are tried on a path, besides the interface's MTU. They are those of common tunnels,
// the minimum of IPv6, and one that gets through anywhere.
var sizes = []int{1500, 1492, 1450, 1400, 1280, 576}

// pathsThere tries the paths to all IPv4 peers at once.
func pathsThere(ctx context.Context, w Wanted, ifs []Interface, mayEcho bool) []PeerPath {
	var (
		wg  sync.WaitGroup
		all []PeerPath
	)
	for _, peer := range w.Peers[:min(len(w.Peers), maxTargets)] {
		if mtu := mtuTowards(ifs, peer); peer.Is4() && mtu > 0 {
			all = append(all, PeerPath{Peer: peer, Want: mtu})
		}
	}
	for i := range all {
		p := &all[i]
		if mayEcho {
			wg.Go(func() { p.MTU = pathMTU(ctx, p.Peer, p.Want) })
		}
		wg.Go(func() { p.UDP = tryUDP(ctx, netip.AddrPortFrom(p.Peer, w.AdvertPort)) })
	}
	wg.Wait()
	return all
}

// mtuTowards returns the MTU of the interface that leads to a peer.
func mtuTowards(ifs []Interface, peer netip.Addr) (mtu int) {
	for _, i := range ifs {
		if slices.ContainsFunc(i.Addrs, func(p netip.Prefix) bool { return !p.IsSingleIP() && p.Contains(peer) }) {
			return i.MTU
		}
		if i.Default {
			mtu = i.MTU
		}
	}
	return mtu
}

// pathMTU returns the size of the largest packet that comes back from a peer unfragmented; 0: none does.
func pathMTU(ctx context.Context, peer netip.Addr, want int) (mtu int) {
	c, err := icmp.ListenPacket("ip4:icmp", "0.0.0.0")
	if err != nil {
		return 0
	}
	defer c.Close()
	raw, err := c.IPv4PacketConn().PacketConn.(*net.IPConn).SyscallConn()
	if err != nil {
		return 0
	}
	var failed error
	err = raw.Control(func(fd uintptr) { // never fragment, even if the kernel knows a smaller path MTU
		failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE)
	})
	if cmp.Or(err, failed) != nil {
		return 0
	}
	return echoes(ctx, c, peer, want)
}

// echoes sends packets of all sizes and returns the largest size that is answered.
func echoes(ctx context.Context, c *icmp.PacketConn, peer netip.Addr, want int) (mtu int) {
	id := int(time.Now().UnixNano() & 0xffff)
	b := make([]byte, 1<<16)
	for range echoTries {
		for _, size := range append([]int{want}, sizes...) {
			if size > want || size <= mtu {
				continue
			}
			m := icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: id, Seq: size, Data: make([]byte, size-echoBytes)}}
			if out, err := m.Marshal(nil); err == nil {
				c.WriteTo(out, &net.IPAddr{IP: peer.AsSlice()}) // a packet that cannot be sent gets no answer, which is enough
			}
		}
		c.SetReadDeadline(time.Now().Add(echoInterval))
		for mtu < want && ctx.Err() == nil {
			n, from, err := c.ReadFrom(b)
			if err != nil {
				break
			}
			m, err := icmp.ParseMessage(unix.IPPROTO_ICMP, b[:n])
			if err != nil || m.Type != ipv4.ICMPTypeEchoReply || from.String() != peer.String() {
				continue
			}
			if e, ok := m.Body.(*icmp.Echo); ok && e.ID == id && e.Seq == n+20 {
				mtu = max(mtu, e.Seq)
			}
		}
	}
	return mtu
}

// tryUDP sends an empty datagram. If no program listens, the host reports that. A balancer does not answer an empty
// datagram, and a firewall may drop it, so silence says little.
func tryUDP(ctx context.Context, at netip.AddrPort) string {
	c, err := (&net.Dialer{}).DialContext(ctx, "udp", at.String())
	if err != nil {
		return PortSilent
	}
	defer c.Close()
	for range echoTries {
		if _, err = c.Write(nil); err == nil {
			c.SetReadDeadline(time.Now().Add(echoInterval))
			_, err = c.Read(make([]byte, 1))
		}
		if errors.Is(err, unix.ECONNREFUSED) {
			return PortRefused
		}
	}
	return PortSilent
}
