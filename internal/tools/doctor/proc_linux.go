package doctor

import (
	"fmt"
	"math"
	"net/netip"
	"os"
	"slices"

	"github.com/prometheus/procfs"
	"github.com/tandem-lb/tandem/internal/sys/sockdiag"
)

// These functions read /proc. What cannot be read counts as unknown, so most ignore errors.

func capsHere() uint64 {
	self, _ := procfs.NewProc(os.Getpid())
	status, _ := self.NewStatus()
	return status.CapEff
}

// openFiles returns how many files a process may open; 0: that is unknown, or it has no limit.
func openFiles(pid int) uint64 {
	p, _ := procfs.NewProc(pid)
	if limits, _ := p.Limits(); limits.OpenFiles != math.MaxUint64 {
		return limits.OpenFiles
	}
	return 0
}

// listenersHere returns all listening sockets, with their processes if those can be seen.
func listenersHere() (all []Listener, err error) {
	owners := map[string]string{} // by the target of a descriptor
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		targets, _ := p.FileDescriptorTargets()
		name, _ := p.Comm()
		for _, target := range targets {
			owners[target] = fmt.Sprintf("%s (process %d)", name, p.PID)
		}
	}
	add := func(network string, at netip.AddrPort, inode uint64) {
		all = append(all, Listener{network, netip.AddrPortFrom(at.Addr().Unmap(), at.Port()), owners[fmt.Sprintf("socket:[%d]", inode)], inode})
	}
	tcp, err := sockdiag.Listeners(false)
	for _, l := range tcp {
		add("tcp", l.Addr, uint64(l.Inode))
	}
	proc, _ := procfs.NewDefaultFS()
	udp, _ := proc.NetUDP() // unlike sockdiag, this has connected sockets too, which also occupy their ports
	udp6, _ := proc.NetUDP6()
	for _, s := range slices.Concat(udp, udp6) {
		ip, _ := netip.AddrFromSlice(s.LocalAddr)
		add("udp", netip.AddrPortFrom(ip, uint16(s.LocalPort)), s.Inode)
	}
	return all, err
}
