package listen

import (
	"encoding/binary"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// socket is a TCP socket that listens, or a UDP socket that is not connected.
type socket struct {
	status.Port
	dualStack bool
	inode     uint32
	cgroup    uint64
}

// Of linux/inet_diag.h; golang.org/x/sys lacks them.
const (
	diagRequestLen, diagMessageLen = 56, 72
	diagV6Only, diagCgroup         = 11, 21
)

// listeningSockets lists those of this host. Unlike /proc/net/tcp, that takes no time for each connection.
func listeningSockets(withUDP bool) (all []socket, _ error) {
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	states := map[byte]uint32{unix.IPPROTO_TCP: 1 << unix.BPF_TCP_LISTEN}
	if withUDP {
		states[unix.IPPROTO_UDP] = 1 << unix.BPF_TCP_CLOSE
	}
	for protocol, state := range states {
		for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
			request := make([]byte, diagRequestLen)
			request[0], request[1] = family, protocol
			binary.NativeEndian.PutUint32(request[4:], state)
			messages, err := conn.Execute(netlink.Message{Header: netlink.Header{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: netlink.Request | netlink.Dump}, Data: request})
			if err != nil {
				return nil, fmt.Errorf("list sockets: %w", err)
			}
			for _, m := range messages {
				if len(m.Data) >= diagMessageLen {
					all = append(all, decodeSocket(m.Data, protocol == unix.IPPROTO_UDP))
				}
			}
		}
	}
	return all, nil
}

// decodeSocket reads a struct inet_diag_msg and its attributes.
func decodeSocket(b []byte, udp bool) socket {
	addr := netip.AddrFrom16([16]byte(b[8:])).Unmap()
	if b[0] == unix.AF_INET {
		addr = netip.AddrFrom4([4]byte(b[8:]))
	}
	k := socket{
		Port:  status.Port{Addr: netip.AddrPortFrom(addr, binary.BigEndian.Uint16(b[4:])), UDP: udp},
		inode: binary.NativeEndian.Uint32(b[68:]),
	}
	for ad, err := netlink.NewAttributeDecoder(b[diagMessageLen:]); err == nil && ad.Next(); {
		switch ad.Type() {
		case diagV6Only:
			k.dualStack = ad.Uint8() == 0
		case diagCgroup:
			k.cgroup = ad.Uint64()
		}
	}
	return k
}

// owner is the program that has a socket.
type owner struct {
	self          bool // this process has it, or had it and passed it on
	program, unit string
}

// ownersOf returns the owners of sockets by inode. It searches only for those that are not known. The keeper has no right to
// look into other processes, so without a unit of systemd it can only guess.
func ownersOf(sockets []socket, known map[uint32]owner) map[uint32]owner {
	own, units, guess := sync.OnceValue(ownSockets), sync.OnceValue(services), sync.OnceValue(guessProgram)
	all := make(map[uint32]owner, len(sockets))
	for _, k := range sockets {
		o, found := known[k.inode]
		switch {
		case found:
		case own()[k.inode]:
			o.self = true
		case units()[k.cgroup] != "":
			o.program, o.unit = units()[k.cgroup], units()[k.cgroup]
		default:
			o.program = guess()
		}
		all[k.inode] = o
	}
	return all
}

func ownSockets() map[uint32]bool {
	all := make(map[uint32]bool)
	links, _ := filepath.Glob("/proc/self/fd/*") // fails only for a bad pattern
	for _, link := range links {
		var inode uint32
		to, _ := os.Readlink(link) // it may have been closed
		if _, err := fmt.Sscanf(to, "socket:[%d]", &inode); err == nil {
			all[inode] = true
		}
	}
	return all
}

// sharers are the servers that are known to share their ports.
var sharers = []string{"haproxy", "nginx", "envoy", "caddy", "traefik", "dnsdist", "unbound", "named"}

// guessProgram names those of them that run on this host.
func guessProgram() string {
	var running []string
	files, _ := filepath.Glob("/proc/[0-9]*/comm")
	for _, file := range files {
		text, _ := os.ReadFile(file) // the process may have ended
		if name := strings.TrimSpace(string(text)); slices.Contains(sharers, name) && !slices.Contains(running, name) && inOwnNetwork(filepath.Dir(file)) {
			running = append(running, name)
		}
	}
	if len(running) == 0 {
		return "which 'tandem doctor' names there"
	}
	return "probably " + strings.Join(running, " or ")
}

// inOwnNetwork reports whether the process of a directory in /proc is in this one's network namespace.
func inOwnNetwork(dir string) bool {
	own, err1 := os.Stat("/proc/self/net/dev")
	its, err2 := os.Stat(dir + "/net/dev")
	return err1 == nil && err2 == nil && os.SameFile(own, its)
}

// services returns the names of systemd's services, except that of this process, by the ID of their control group.
func services() map[uint64]string {
	all := make(map[uint64]string)
	own, _ := os.ReadFile("/proc/self/cgroup")
	_ = filepath.WalkDir("/sys/fs/cgroup/system.slice", func(path string, d fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".service") {
			return nil // without systemd there are none
		}
		if info, err := d.Info(); err == nil && !strings.Contains(string(own), "/"+d.Name()+"\n") {
			all[info.Sys().(*syscall.Stat_t).Ino] = d.Name()
		}
		return fs.SkipDir
	})
	return all
}
