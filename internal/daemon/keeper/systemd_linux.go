package keeper

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mdlayher/sdnotify"
	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
)

// openSystemd connects to systemd, or to a similar program, if it started this balancer. The children must not find
// that socket.
func (k *Keeper) openSystemd() {
	n, err := sdnotify.New()
	switch {
	case errors.Is(err, os.ErrNotExist): // not started by systemd
	case err != nil:
		k.log.Warn("cannot send status to systemd", "err", err)
	default:
		k.closers = append(k.closers, n.Close)
		k.loop.notifier = systemdNotifier{systemd: n, watchdog: watchdogTime()}
	}
	for _, name := range []string{sdnotify.Socket, "WATCHDOG_USEC", "WATCHDOG_PID"} {
		os.Unsetenv(name)
	}
}

// watchdogTime returns how often systemd expects a sign of life from this process; 0: never.
func watchdogTime() time.Duration {
	if pid := os.Getenv("WATCHDOG_PID"); pid != "" && pid != strconv.Itoa(os.Getpid()) {
		return 0
	}
	usec, err := strconv.ParseInt(os.Getenv("WATCHDOG_USEC"), 10, 64)
	if err != nil || usec <= 0 {
		return 0
	}
	return time.Duration(usec) * time.Microsecond
}

// notifySystemd sends due notices at the end of a round of the loop. The socket never blocks for long: if it is full, a
// notice is lost, and the next ones repeat what matters.
func (l *loop) notifySystemd(now time.Time) {
	if l.notifier.systemd == nil {
		return
	}
	proxy := l.supervisor.Proxies.Status()
	owned, warm, ownerWait := true, proxy.Warm, time.Duration(0)
	for _, g := range l.groups {
		owned = owned && (g.vrrp.master != "" || hasOwner(g.machine.Status(), g.claimer.Summary().Held))
		warm = warm && g.forwarding.applied()
		ownerWait = max(ownerWait, electionTime(l.interval, g.bound))
	}
	lines := l.notifier.next(now, monotonic(), systemdFacts{
		started: proxy.CanServe() && !l.anyInState(election.Init), owned: owned, ownerWait: ownerWait,
		warm: warm, serving: proxy.Backends.LivePools >= proxy.Backends.Pools,
		alive:     l.serving.answering(now) == "",
		reloading: l.reloads.Reloading(), status: l.summary(),
		stopping: l.stopping && !l.applier.restarting, // the process goes on after a restart
	})
	if len(lines) == 0 {
		return
	}
	if err := l.notifier.systemd.Notify(lines...); err != nil {
		l.log.Debug("systemd was not told", "what", lines, "err", err)
	}
}

// hasOwner says whether a host is known to have a group's VIPs. held says whether this one has them.
func hasOwner(st election.Status, held bool) bool {
	if st.State == election.Active {
		return held
	}
	return st.Active != "" || st.State == election.Fault && st.Reason.Why == election.WhyForeignOwner
}

// electionTime returns how long READY waits for an owner. A lone balancer looks for its peers, listens for about five
// advert intervals, and then claims, which may take claimTime.
func electionTime(interval, claimTime time.Duration) time.Duration {
	return min(election.DefaultSettleTimeout+6*interval+claimTime, maxElectionTime)
}

// monotonic returns CLOCK_MONOTONIC in microseconds.
func monotonic() int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		return 0
	}
	return ts.Nano() / 1000
}

// summary returns this balancer's state in one line.
func (l *loop) summary() string {
	var words []string
	for _, g := range l.groups {
		st := g.machine.Status()
		word := st.State.String()
		if len(l.groups) > 1 {
			word = g.name + " " + word
		}
		if st.State != election.Active && st.Active != "" {
			word += " (active is " + st.Active + ")"
		}
		words = append(words, word)
	}
	if proxy := l.supervisor.Proxies.Status(); proxy.Needed {
		words = append(words, fmt.Sprintf("%d of %d backends up", proxy.Backends.Up, proxy.Backends.Total))
	}
	if l.notServing != "" {
		words = append(words, l.notServing)
	}
	return strings.Join(words, ", ")
}

// Notices to systemd (sd_notify(3)). After READY=1 it starts the units that are ordered after this one. The keeper
// sends that when clients are served. What it waits for may never come, so the waits are bounded.
//
// A start waits twice, and succeeds even if a wait runs out. First it waits until each VIP has an owner: 5 s plus six
// advert intervals, plus hook_timeout if a program moves the VIP, and at most 45 s. Then it waits up to 15 s for the
// proxy, the kernel's tables, a first attempt to join, the lookups and the first checks. Agents get at most 3 s of that
// time to give every pool a backend.
//
// WATCHDOG=1 comes only from the keeper's loop, never from a timer: a timer would hide a loop that hangs.

const (
	// statusInterval is how often STATUS may change, except with READY.
	statusInterval = time.Second
	// joinTime is how long READY waits for a pool without a backend that is up. Running agents join a restarted
	// balancer within that time.
	joinTime = 3 * time.Second
	// maxElectionTime and supervise.WarmLimit together stay well below the 90 s that systemd gives a start.
	maxElectionTime = 45 * time.Second
)

// systemdFacts are the input for the notices.
type systemdFacts struct {
	started   bool // the proxy accepts connections, and every group has a state
	owned     bool // the VIPs of every group have an owner
	warm      bool // see supervise.ProxyStatus; and the kernel's tables follow the proxy
	serving   bool // every pool has a backend that is up
	alive     bool // everything that the loop watches has recently given a sign of life
	reloading bool
	stopping  bool
	status    string
	ownerWait time.Duration // see electionTime
}

// systemdNotifier decides what to tell systemd, and when. Only one goroutine may use it.
type systemdNotifier struct {
	systemd  *sdnotify.Notifier // nil: not started by systemd
	watchdog time.Duration      // between two signs of life; 0: systemd does not expect any

	ready, reloading, stopping   bool
	status                       string
	statusAt, pingAt             time.Time
	startedAt, electedAt, warmAt time.Time // when each wait of readyDue first ended; zero: it has not
}

// readyDue says whether the first READY is due: clients are served, or a longer wait would not help. The
// owner comes first, since agents may join at a VIP.
func (n *systemdNotifier) readyDue(now time.Time, f systemdFacts) bool {
	if !f.started {
		return false
	}
	if n.startedAt.IsZero() {
		n.startedAt = now
	}
	if !f.owned && now.Sub(n.startedAt) < f.ownerWait {
		return false
	}
	if n.electedAt.IsZero() {
		n.electedAt = now
	}
	if f.warm && n.warmAt.IsZero() {
		n.warmAt = now
	}
	return f.warm && (f.serving || now.Sub(n.warmAt) >= joinTime) || now.Sub(n.electedAt) >= supervise.WarmLimit
}

// next returns what to tell systemd now, as one message. Usually there is nothing. usec is the monotonic clock in
// microseconds, which a notice about a reload must contain.
func (n *systemdNotifier) next(now time.Time, usec int64, f systemdFacts) (lines []string) {
	switch {
	case f.stopping && !n.stopping:
		n.stopping = true
		lines = append(lines, "STOPPING=1")
	case f.stopping:
	case !n.ready && n.readyDue(now, f):
		n.ready = true
		lines = append(lines, "READY=1")
	case n.ready && f.reloading && !n.reloading:
		n.reloading = true
		lines = append(lines, "RELOADING=1", fmt.Sprintf("MONOTONIC_USEC=%d", usec))
	case n.reloading && !f.reloading:
		n.reloading = false
		lines = append(lines, "READY=1")
	}
	if f.status != n.status && (now.Sub(n.statusAt) >= statusInterval || slices.Contains(lines, "READY=1")) {
		n.status, n.statusAt = f.status, now
		lines = append(lines, "STATUS="+strings.ReplaceAll(f.status, "\n", " "))
	}
	if n.watchdog > 0 && f.alive && now.Sub(n.pingAt) >= n.watchdog/4 {
		n.pingAt = now
		lines = append(lines, "WATCHDOG=1")
	}
	return lines
}
