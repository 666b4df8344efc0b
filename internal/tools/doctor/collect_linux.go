package doctor

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/hostnet"
	"github.com/tandem-lb/tandem/internal/sys/limits"
	"golang.org/x/sys/unix"
)

const capNetRaw = 13 // capabilities(7)

// Collect gathers the facts. It listens on the networks of the VIPs for the given time. That should be longer than the
// advert interval of a VRRP router (1 s by default).
func Collect(ctx context.Context, w Wanted, r *Running, listen time.Duration) Facts {
	f := Facts{Wanted: w, Running: r, ARP: map[netip.Addr][]string{}}
	f.Interfaces, f.Ruled = interfacesHere(&f), hostnet.RuleSources()
	f.Caps = capsHere()
	var err error
	if f.Listeners, err = listenersHere(); err != nil {
		f.Unknown = append(f.Unknown, "the TCP ports in use: "+err.Error())
	}
	f.Managers, f.SavedRulesets = managersHere(), savedRulesets("/etc")
	f.NFTables, f.Kernel, f.Synced = speaksNFTables(), kernelHere(), clockSynced()
	if f.NFTables {
		if f.Lacks, err = lackedFeatures(w); err != nil {
			f.Unknown = append(f.Unknown, "the features of nftables: "+err.Error())
		}
	}
	pid, proxy := os.Getpid(), os.Getpid()
	if r != nil {
		pid, proxy = r.pid("keeper"), r.pid("proxy")
	}
	f.NoRing, f.OpenFiles = noRing(), openFiles(proxy)
	f.CPUs, f.Throttled = cpuQuota(pid)
	var wg sync.WaitGroup
	wg.Go(func() { f.Peers = peersThere(ctx, w) })
	wg.Go(func() { f.Paths = pathsThere(ctx, w, f.Interfaces, f.Caps&(1<<capNetRaw) != 0) })
	wg.Go(func() { f.MySQL = mysqlServers(ctx, w.BareChecks) })
	f.listenOnWires(ctx, listen)
	wg.Wait()
	f.Neighbours = hostnet.ARPTable()
	return f
}

// noRing says what refuses io_uring. It asks for a ring without parameters. The error EFAULT then means that io_uring
// is allowed.
func noRing() string {
	_, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, 1, 0, 0)
	switch {
	case readInt("/proc/sys/kernel/io_uring_disabled") > 0: // with 1, only root may use io_uring, and the proxy is not root
		return "kernel.io_uring_disabled"
	case errno == unix.ENOSYS:
		return "this kernel"
	case errno != unix.EFAULT:
		return "a seccomp profile"
	}
	return ""
}

func readText(path string) string {
	b, _ := os.ReadFile(path) // an unreadable file counts as unknown
	return strings.TrimSpace(string(b))
}

func readInt(path string) int {
	n, _ := strconv.Atoi(readText(path))
	return n
}

func interfacesHere(f *Facts) (all []Interface) {
	ifs, err := net.Interfaces()
	if err != nil {
		f.Unknown = append(f.Unknown, "network interfaces: "+err.Error())
	}
	addrs, _ := hostnet.Addrs() // the interfaces then seem to have none
	way := defaultHop()
	for _, i := range ifs {
		if i.Flags&net.FlagLoopback != 0 {
			continue
		}
		conf := func(of, key string) int { return readInt(filepath.Join("/proc/sys/net/ipv4/conf", of, key)) }
		out := Interface{
			Name: i.Name, MAC: i.HardwareAddr.String(), Up: i.Flags&net.FlagUp != 0, MTU: i.MTU, Default: i.Index == way.Index, Addrs: addrs[i.Index],
			Carrier:  readText(filepath.Join("/sys/class/net", i.Name, "carrier")) != "0" && i.Flags&net.FlagRunning != 0,
			RPFilter: max(conf("all", "rp_filter"), conf(i.Name, "rp_filter")),
			ProxyARP: conf("all", "proxy_arp")+conf(i.Name, "proxy_arp") > 0,
		}
		all = append(all, out)
	}
	return all
}

// defaultHop returns where the default route of IPv4 leads; the zero value if there is none.
func defaultHop() hostnet.NextHop {
	if hops := hostnet.NextHops(hostnet.Distant4, 0); len(hops) > 0 {
		return hops[0]
	}
	return hostnet.NextHop{}
}

func managersHere() (all []string) {
	for name, path := range map[string]string{"NetworkManager": "/run/NetworkManager/devices", "systemd-networkd": "/run/systemd/netif/links"} {
		if entries, err := os.ReadDir(path); err == nil && len(entries) > 0 {
			all = append(all, name)
		}
	}
	slices.Sort(all)
	return all
}

func kernelHere() (v [2]int) {
	fmt.Sscanf(readText("/proc/sys/kernel/osrelease"), "%d.%d", &v[0], &v[1]) // after an error, the version is unknown
	return v
}

func clockSynced() *bool {
	var tx unix.Timex
	state, err := unix.Adjtimex(&tx)
	if err != nil {
		return nil
	}
	synced := state != unix.TIME_ERROR && tx.Status&unix.STA_UNSYNC == 0
	return &synced
}

// speaksNFTables reports whether the kernel answers a question about its rule set.
func speaksNFTables() bool {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 1})
	const getGeneration = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETGEN
	ask := binary.NativeEndian.AppendUint32(nil, 20)
	ask = binary.NativeEndian.AppendUint16(ask, getGeneration)
	ask = binary.NativeEndian.AppendUint16(ask, unix.NLM_F_REQUEST)
	ask = append(ask, make([]byte, 12)...) // sequence, port, and an empty nfgenmsg
	if err := unix.Sendto(fd, ask, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return false
	}
	b := make([]byte, 512)
	n, _, err := unix.Recvfrom(fd, b, 0)
	return err == nil && n >= 8 && binary.NativeEndian.Uint16(b[4:]) == unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_NEWGEN
}

// cpuQuota returns the smallest quota between a process's cgroup and the root (cgroup v2).
func cpuQuota(pid int) (cpus float64, throttled uint64) {
	_, dirs := limits.Cgroups(os.DirFS("/"), strconv.Itoa(pid), "cpu")
	for _, dir := range dirs {
		var quota, period float64
		if n, _ := fmt.Sscan(readText(filepath.Join("/", dir, "cpu.max")), &quota, &period); n < 2 || period <= 0 {
			continue
		}
		if c := quota / period; cpus == 0 || c < cpus {
			cpus = c
			for line := range strings.Lines(readText(filepath.Join("/", dir, "cpu.stat"))) {
				fmt.Sscanf(line, "nr_throttled %d", &throttled)
			}
		}
	}
	return cpus, throttled
}
