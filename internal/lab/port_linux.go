package lab

import (
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
)

// Unplug takes the switch's port to h on one segment down, so that this interface loses its carrier. h's other segments
// still work.
func (h *Host) Unplug(segment string) error {
	return h.withPort(segment, func(n nic) error {
		return h.lab.sw.withNetlink(func(nl *netlink.Handle) error {
			return nl.LinkSetDown(&netlink.Veth{Name: n.port})
		})
	})
}

// Replug undoes Unplug.
func (h *Host) Replug(segment string) error { return h.withPort(segment, h.connect) }

func (h *Host) withPort(segment string, f func(nic) error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := slices.IndexFunc(h.nics, func(n nic) bool { return n.segment == segment })
	if i < 0 {
		return fmt.Errorf("lab: %s is not on segment %q", h.name, segment)
	}
	return f(h.nics[i])
}
