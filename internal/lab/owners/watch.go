package owners

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"time"
)

// Host is what a Watch needs to know about a host; *lab.Host is one.
type Host interface {
	Name() string
	MAC() net.HardwareAddr
	// Do runs fn on a thread inside the host's network namespace.
	Do(fn func() error) error
}

// Config of a [Watch]. All but Interval and Interface are required.
type Config struct {
	VIP       netip.Addr           // the address in question (IPv4)
	Sender    netip.Addr           // sender of the requests: an address on the segment that no host has
	Eye       Host                 // the host from whose interface the requests leave
	Interface string               // its name there; default eth0
	Hosts     []Host               // all hosts whose kernel can be asked
	Interval  time.Duration        // between two requests; default 5 ms, 1 ms at least
	Now       func() time.Duration // the clock that stamps the book; monotonic
}

// Watch fills a [History] from the wire and from the kernels.
type Watch struct {
	*History
	cfg   Config
	names map[[6]byte]string
}

// New checks cfg and returns a watch that has not begun yet.
func New(cfg Config) (*Watch, error) {
	if cfg.Interface == "" {
		cfg.Interface = "eth0"
	}
	if cfg.Interval == 0 {
		cfg.Interval = 5 * time.Millisecond
	}
	if !cfg.VIP.Is4() || !cfg.Sender.Is4() || cfg.VIP == cfg.Sender {
		return nil, errors.New("owners: VIP and Sender must be two IPv4 addresses")
	}
	if cfg.Eye == nil || cfg.Now == nil || cfg.Interval < time.Millisecond {
		return nil, errors.New("owners: no Eye, no Now, or an interval under 1 ms")
	}
	w := &Watch{cfg: cfg, names: map[[6]byte]string{}}
	var hosts []string
	for _, h := range cfg.Hosts {
		if len(h.MAC()) != 6 {
			return nil, errors.New("owners: " + h.Name() + " has no Ethernet address")
		}
		w.names[[6]byte(h.MAC())] = h.Name()
		hosts = append(hosts, h.Name())
	}
	w.History = NewHistory(hosts...)
	return w, nil
}

// name returns the name of the host with that MAC, or the MAC itself.
func (w *Watch) name(mac [6]byte) string {
	if n, ok := w.names[mac]; ok {
		return n
	}
	return net.HardwareAddr(mac[:]).String()
}

// frameSize is an Ethernet header and an ARP packet for IPv4 (RFC 826).
const frameSize = 14 + 28

// macs is how many MACs the requests use in turn. 64 × 5 ms = 320 ms is the longest
// delay at which an answer can still be matched to its request.
const macs = 64

// senderMAC returns the locally administered address of the n-th request. "TNDM" in
// the middle makes it easy to recognise in a capture.
func senderMAC(n int) net.HardwareAddr {
	return net.HardwareAddr{0x02, 'T', 'N', 'D', 'M', byte(n % macs)}
}

// request builds the n-th broadcast request for vip.
func request(n int, sender, vip netip.Addr) []byte {
	mac := senderMAC(n)
	b := make([]byte, 0, frameSize)
	b = append(b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff)
	b = append(b, mac...)
	b = append(b, 0x08, 0x06)                          // EtherType ARP
	b = append(b, 0, 1, 0x08, 0x00, 6, 4, 0, 1)        // Ethernet, IPv4, request
	b = append(append(b, mac...), sender.AsSlice()...) // the asker
	return append(append(b, 0, 0, 0, 0, 0, 0), vip.AsSlice()...)
}

// reply reads a frame as an answer to one of our requests for vip. n is the number
// of the request's MAC, and mac is the MAC that the answer gives.
func reply(b []byte, vip netip.Addr) (n int, mac [6]byte, ok bool) {
	if len(b) < frameSize || binary.BigEndian.Uint16(b[12:]) != 0x0806 {
		return 0, mac, false
	}
	a := b[14:]
	head := [8]byte{0, 1, 0x08, 0x00, 6, 4, 0, 2}
	if [8]byte(a[:8]) != head || netip.AddrFrom4([4]byte(a[14:18])) != vip {
		return 0, mac, false
	}
	to := [6]byte(a[18:24])
	if n = int(to[5]); n >= macs || to != [6]byte(senderMAC(n)) {
		return 0, mac, false
	}
	return n, [6]byte(a[8:14]), true
}
