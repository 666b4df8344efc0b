package supervise

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// Drain makes all proxies end their connections after the next response, from the given time on: those to the given VIPs,
// or all. This includes proxies that start meanwhile. It does nothing if that drain is under way already.
func (d *Proxies) Drain(now time.Time, after time.Duration, vips ...netip.Addr) {
	if !d.drainAt.IsZero() && slices.Equal(vips, d.drainVIPs) {
		return
	}
	d.drainAt, d.drainVIPs = now.Add(after), vips
	for _, p := range d.all() {
		d.sendDrain(p, now)
	}
}

// Resume ends a drain, if there is one.
func (d *Proxies) Resume() {
	if d.drainAt.IsZero() {
		return
	}
	d.drainAt = time.Time{}
	for _, p := range d.all() {
		p.Send(&ipc.Resume{})
	}
}

// CloseHTTP3 makes all proxies close their HTTP/3 connections to these VIPs.
func (d *Proxies) CloseHTTP3(vips []netip.Addr) { d.sendRelease(&ipc.Release{CloseHTTP3: vips}) }

// ProbeClients makes all proxies find out soon which of their connections to these VIPs are dead.
func (d *Proxies) ProbeClients(vips []netip.Addr) { d.sendRelease(&ipc.Release{Probe: vips}) }

// PingClients makes all proxies find out soon which clients of these VIPs have left, but keep those that do not answer.
func (d *Proxies) PingClients(vips []netip.Addr) { d.sendRelease(&ipc.Release{Ping: vips}) }

func (d *Proxies) sendRelease(m *ipc.Release) {
	for _, p := range d.all() {
		if !p.otherBuild() {
			p.Send(m)
		}
	}
}

// leftInterval is how often the log says how many connections are left during a drain.
const leftInterval = 10 * time.Second

func (d *Proxies) sendDrain(p *proxy, now time.Time) {
	p.Send(&ipc.Drain{After: max(0, d.drainAt.Sub(now)), VIPs: d.drainVIPs})
}

// count records how many connections a proxy has.
func (d *Proxies) count(p *proxy, n ipc.Clients, now time.Time) {
	if n.Answered != p.clients.Answered {
		d.answeredAt = [3]time.Time{d.answeredAt[1], d.answeredAt[2], now}
		p.clients.Answered = n.Answered
	}
	changed := n != p.clients
	p.clients = n
	if changed && n.Draining && (n.Total == 0 || now.Sub(d.loggedLeftAt) >= leftInterval) {
		d.loggedLeftAt = now
		d.host.Log.Info("draining", "proxy", p.Child.PID.Load(), "connections_left", n.Total, "in_flight", n.InFlight, "tunnels", n.Tunnels)
	}
}

// ServedAt returns when a proxy has last reported new requests, and the two times before, the oldest first. It reports once a second.
func (d *Proxies) ServedAt() [3]time.Time { return d.answeredAt }
