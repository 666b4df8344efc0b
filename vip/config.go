package vip

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"
)

// MaxAddrs is how many addresses a group may have.
const MaxAddrs = 16

// Bounds and default of Config.Lease.
const (
	DefaultLease = 2 * time.Second
	MutedLease   = 60 * time.Second // the default if a Muter keeps the kernel from answering
	MinLease     = 1 * time.Second
	MaxLease     = 1 * time.Hour
	MaxDrain     = 25 * time.Hour // the longest time that Claimer.Drain accepts
)

// Config says what a Claimer holds, and how.
type Config struct {
	// Addrs are the addresses of the group, which move together: 1 to MaxAddrs different unicast addresses,
	// IPv4 and IPv6 mixed if need be.
	Addrs []netip.Addr

	// Forms gives some of the addresses a prefix length or a label. The others are added as /32 or /128 without a
	// label, which is right for addresses that clients connect to.
	Forms map[netip.Addr]Form

	// Muter keeps the kernel silent about the addresses, so that only the Claimer answers for them. Without a
	// Muter, or if it cannot do this, the kernel answers for every address on the interface, and a dead owner
	// loses them only when their short lease ends. Run activates the Muter first; the caller closes it.
	Muter Muter

	// Mover, if it is set, moves the addresses in place of ARP and NDP: nothing is announced, answered,
	// probed or defended. The addresses are still on the interface while they are held.
	Mover Mover

	// Gate is called immediately before each frame that speaks for the addresses (answers, announcements and
	// defences), and before the Mover claims. If it returns false, nothing is sent. triggered is when the
	// kernel received the frame that is answered, and zero for frames that no other frame caused. A nil Gate
	// is always open. Gate must not block, nor call the Claimer. [Gate] provides one.
	Gate func(triggered time.Time) bool

	// Lease is how long the kernel keeps an address that is not renewed, in whole seconds from MinLease to MaxLease.
	// Zero means DefaultLease, or MutedLease if the Muter keeps the kernel silent, since the lease then only cleans up
	// after a crash. With a silent kernel the lease is renewed six times within its length. Otherwise it is renewed
	// four times within its length, or every 500 ms if that is more often. Linux removes an address up to 0.3 s after
	// its lease has ended.
	Lease time.Duration

	// LeaseLimit, unless it is zero, is an upper limit for MutedLease and for the lease of a Drain. It suits a process
	// whose connections die with it, so that the addresses are of no use after a crash. It is cut to whole seconds, and
	// is at least MinLease. A process that was only paused puts the addresses back, if it wakes before the lease would
	// have ended without this limit.
	LeaseLimit time.Duration

	// Adopt makes Run take over the addresses that an earlier process left on the interface, if the whole group is
	// there. They then count as claimed, and are renewed. But the Claimer neither announces them nor answers for them
	// until Claim or Resume is called. Without Adopt, Run removes them.
	Adopt bool

	// SkipTaken lets this node hold the rest of the group when another host has taken some of the addresses. Run probes
	// all addresses once, and so does Probe. An address for which a host other than a peer answers is left to that
	// host: it is not added, announced or answered for. Run probes such addresses again every second, and takes them
	// when they are free. If other hosts have all addresses, none is skipped. Claim then probes again, and fails if
	// those hosts still answer. Claim omits this check if SetPeers has named no peers, or if a peer was seen to hold
	// the group.
	SkipTaken bool

	// Budget, if it is set, limits announcements and requests. All groups of an interface should share one Budget.
	Budget *Budget
}

// limit applies LeaseLimit to a lease.
func (c Config) limit(lease time.Duration) time.Duration {
	if c.LeaseLimit == 0 {
		return lease
	}
	return min(lease, max(MinLease, c.LeaseLimit.Truncate(time.Second)))
}

// Form is the subnet and the label that an address has on the interface.
type Form struct {
	// Bits is the prefix length of the address. 0 means /32 or /128. With a shorter prefix the kernel adds a
	// route to that subnet, and may choose the address as the source of this node's own connections, if the
	// node has no other one in the subnet.
	Bits int
	// Label is a name for an IPv4 address, such as "eth0:web", which ifconfig and other programs show. It has
	// at most MaxLabel bytes, without spaces.
	Label string
}

// MaxLabel is the longest label that the kernel does not cut.
const MaxLabel = 15

// problem returns what is wrong with the form for an address, or nil.
func (f Form) problem(a netip.Addr) error {
	switch {
	case f.Bits < 0 || f.Bits > a.BitLen():
		return fmt.Errorf("%s: a prefix length of %d: 1 to %d are possible", a, f.Bits, a.BitLen())
	case f.Label != "" && !a.Is4():
		return fmt.Errorf("%s: only IPv4 addresses have a label", a)
	case len(f.Label) > MaxLabel || strings.ContainsFunc(f.Label, func(r rune) bool { return r <= ' ' || r > '~' }):
		return fmt.Errorf("%s: label %q: at most %d letters, digits and punctuation marks are allowed", a, f.Label, MaxLabel)
	}
	return nil
}

// Mover routes the addresses to a node in networks that ignore ARP, such as a cloud's, whose API assigns
// floating addresses. There is one call at a time. Each must end when its context does, and have its own time
// limit.
type Mover interface {
	// Claim moves the addresses here, from any node. Calling it twice is no error. After an error the
	// addresses may still be here; the next Claim, on whatever node, moves them again.
	Claim(ctx context.Context) error
	// Release removes the addresses from this node. If another node has claimed them meanwhile, it must leave
	// them there. Calling it twice is no error.
	Release(ctx context.Context) error
}

// withDefaults returns the checked configuration, or an error that lists every mistake.
func (c Config) withDefaults() (Config, error) {
	var errs []error
	if len(c.Addrs) < 1 || len(c.Addrs) > MaxAddrs {
		errs = append(errs, fmt.Errorf("a group has 1 to %d addresses, not %d", MaxAddrs, len(c.Addrs)))
	}
	seen := make(map[netip.Addr]bool)
	addrs := make([]netip.Addr, 0, len(c.Addrs))
	for _, a := range c.Addrs {
		a = a.Unmap()
		switch {
		case !a.IsValid():
			errs = append(errs, errors.New("an address of the group is empty"))
		case a.Zone() != "" || a.IsUnspecified() || a.IsMulticast() || a.IsLoopback() || a == broadcast4:
			errs = append(errs, fmt.Errorf("%s cannot be a VIP: it must be a plain unicast address", a))
		case seen[a]:
			errs = append(errs, fmt.Errorf("%s is in the group twice", a))
		}
		seen[a] = true
		addrs = append(addrs, a)
	}
	c.Addrs = addrs
	forms := make(map[netip.Addr]Form, len(c.Forms))
	for a, f := range c.Forms {
		a = a.Unmap()
		if !seen[a] {
			errs = append(errs, fmt.Errorf("a form for %s, which is not in the group", a))
			continue
		}
		errs = append(errs, f.problem(a))
		forms[a] = f
	}
	c.Forms = forms
	if c.Gate == nil {
		c.Gate = func(time.Time) bool { return true }
	}
	if c.Lease != 0 && (c.Lease < MinLease || c.Lease > MaxLease || c.Lease%time.Second != 0) {
		errs = append(errs, fmt.Errorf("lease %v: want whole seconds from %v to %v", c.Lease, MinLease, MaxLease))
	}
	if err := errors.Join(errs...); err != nil {
		return Config{}, fmt.Errorf("vip: %w", err)
	}
	return c, nil
}

var broadcast4 = netip.AddrFrom4([4]byte{255, 255, 255, 255})

// Specification constants.
const (
	// probeNum is PROBE_NUM, RFC 5227, 1.1.
	probeNum = 3
	// defendInterval is DEFEND_INTERVAL, RFC 5227, 1.1: an address is defended at most once in this time
	// (2.4). Otherwise two owners that both insist would flood the segment.
	defendInterval = 10 * time.Second
)

// Implementation constants.
const (
	// probeInterval is shorter than the 1 s of RFC 5227 (PROBE_MIN), which is meant for many hosts that boot
	// at once after a power cut. Here a service waits for the answer, and in a LAN that takes less than a
	// millisecond.
	probeInterval = 100 * time.Millisecond

	// sendTimeout limits how long a frame waits for room in the socket's send buffer.
	sendTimeout = 100 * time.Millisecond

	// renewals is the minimum number of renewals within the length of one lease. So three renewals may fail before the
	// address is lost.
	renewals = 4

	// mutedRenewals is how often a lease is renewed within its length if the kernel is mute: every 10 s for MutedLease.
	mutedRenewals = 6

	// gateRetry is how long to wait before retrying an announcement that Config.Gate has refused. To announce sooner,
	// the code that opens the gate can call Announce.
	gateRetry = 500 * time.Millisecond

	// If the gate blocks the answer to a request, an announcement is sent in its place after reannounceDelay.
	// reannounceInterval is the shortest time between two such announcements.
	reannounceDelay    = 50 * time.Millisecond
	reannounceInterval = time.Second

	// claimsQueue is how many frames in which other hosts claim our addresses can wait for runner.handleClaim. Further
	// frames are dropped, and counted in Status.Missed.
	claimsQueue = 64

	// reconcileInterval is the longest time between two readings of the interface, which also renew the lease.
	// Polling is needed because the kernel reports a flapping carrier up to 0.6 s late (measured).
	reconcileInterval = 500 * time.Millisecond

	// checkInterval is how often this node checks that the kernel would accept the addresses. After the kernel has
	// refused, the check is repeated at each reading of the interface instead.
	checkInterval = 10 * time.Second

	// After a claim, this node sends a request with a VIP as the sender to each host that it knows (see introduce.go).
	// It sends them in batches, as far as the Budget allows. A second later it asks again the hosts that have not
	// answered. It gives up after introduceFor, since by then the hosts' neighbour caches have corrected themselves.
	introduceFor    = time.Minute
	introduceBatch  = 32
	introducePause  = 10 * time.Millisecond
	introduceAgain  = time.Second
	introduceRounds = 2

	// readErrorPause is the wait after a read from the wire failed.
	readErrorPause = 10 * time.Millisecond

	// netlinkTimeout only guards against a lost answer. The kernel answers during the system call that sends the
	// request, and no deadline interrupts that call, even while it waits for the kernel's rtnl lock. So a short timeout
	// would expire only while this process is paused, and would then fail a request that has succeeded.
	netlinkTimeout = time.Minute

	// restoreInterval is the shortest time between two restorations of a deleted address. It limits the cost
	// if another program keeps deleting it.
	restoreInterval = 10 * time.Millisecond

	// watchQueue is how many link events wait between the socket and the Claimer. More wait in the socket's
	// buffer.
	watchQueue = 64
)
