package keeper

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/election"
)

// loopLimit is how old the loop's stamp and the claimer's last sign of life may be. Rule E3 (serving) asks for half the
// active-down interval. At an advert interval of 5 ms that would be 10 ms, but a busy machine can delay a goroutine for
// longer: 250 ms were seen with a load of 12 on 2 cores. A loop that hangs is rare, so this higher limit does little
// harm.
const loopLimit = time.Second

// servingState answers one question at any moment, from any thread: may this node still repeat the last adverts of its
// loop (E3, serving)? The sender asks before each advert. The proxy need not be checked here: the loop does that, and
// releases the VIP BEFORE it says so.
type servingState struct {
	start    time.Time     // stamps are monotonic durations since then
	limit    time.Duration // for the loop's stamp
	stamp    atomic.Int64  // when the loop last finished a round
	leaseEnd atomic.Int64  // when the first lease ends; 0: no VIP is held
	// beats has a function for each group. It returns the last sign of life of the goroutine that answers for the VIPs,
	// and asks for the next one. The result is zero before the first sign. beats is set before its first use, and its
	// functions may be called from any thread.
	beats []func() time.Time
	asked atomic.Int64 // when they were last asked
	quiet atomic.Bool  // one of them was stuck at that time
}

// beatInterval is how often the last sign of life is judged. If it is older than beatAfter, another one is asked for,
// which wakes a goroutine.
const (
	beatInterval = loopLimit / 5
	beatAfter    = loopLimit / 2
)

func newServingState(interval time.Duration) *servingState {
	return &servingState{start: time.Now(), limit: max(2*interval, loopLimit)}
}

// came records that the loop is alive.
func (s *servingState) came(now time.Time) { s.stamp.Store(int64(now.Sub(s.start))) }

// setLease sets until when the kernel holds the VIPs without another renewal; zero: it holds none.
func (s *servingState) setLease(end time.Time) {
	if end.IsZero() {
		s.leaseEnd.Store(0)
		return
	}
	s.leaseEnd.Store(int64(end.Sub(s.start)))
}

// check returns why this node does not serve at now, or "".
func (s *servingState) check(now time.Time) string {
	at := now.Sub(s.start)
	if age := at - time.Duration(s.stamp.Load()); age > s.limit {
		return fmt.Sprintf("the keeper's loop has not come round for %v", age.Round(time.Millisecond))
	}
	if end := time.Duration(s.leaseEnd.Load()); end != 0 && at > end {
		return "the kernel did not renew the VIP's lease"
	}
	return s.answering(now)
}

// answering returns why ARP and NDP requests for the VIPs are not answered at now, or "". It asks for a sign of life
// every beatInterval, and judges it the next time.
func (s *servingState) answering(now time.Time) string {
	at := int64(now.Sub(s.start))
	if last := s.asked.Load(); (last == 0 || at-last >= int64(beatInterval) || s.quiet.Load()) && s.asked.CompareAndSwap(last, at) {
		quiet := false
		for _, beat := range s.beats {
			if at := beat(); !at.IsZero() && now.Sub(at) > s.limit {
				quiet = true
			}
		}
		s.quiet.Store(quiet)
	}
	if s.quiet.Load() {
		return "what answers for the VIP on the wire stands still"
	}
	return ""
}

// serving is check for the sender.
func (s *servingState) serving(now time.Time) bool { return s.check(now) == "" }

// A node that could not hold a group's VIPs must not count as fit. If the VIPs' interface was deleted and created
// again, the node's sockets must be bound to the new one.

// blocked says why this node could not take the group's VIPs now; "" if it could, or has them.
func (g *group) blocked() string {
	if st := g.claimer.Status(); st.Blocked != nil && !st.Held {
		return "it cannot hold the VIPs: " + st.Blocked.Error()
	}
	return ""
}

// tellServing tells a group's machine when this node starts or stops serving (E3).
func (l *loop) tellServing(g *group) {
	why := l.notServing
	if why == "" {
		why = g.blocked()
	}
	if why == g.toldNotServing {
		return
	}
	g.toldNotServing = why
	l.changed = true
	l.step(g, election.Serving{OK: why == "", Reason: why, Alive: l.proxies.able()})
}

// greeting returns the group on whose interface balancers look for each other: the first one with an IPv4 VIP. Without
// such a group, peers must be in the configuration or known from gossip.
func (l *loop) greeting() *group {
	for _, g := range l.groups {
		if g.place.now().Addr.Addr().Is4() {
			return g
		}
	}
	return nil
}

// progress watches the proxy's loops. Each loop increments a word of shared memory five times a second, even when idle.
// So the keeper can distinguish a hanging loop, or a frozen proxy, from an idle one without asking.
type progress struct {
	file   *os.File // the memory itself, passed to each new proxy
	memory []byte
	words  []uint64 // the mapped memory

	last    []uint64 // each loop's word when it last changed
	movedAt []time.Time
}

func newProgress(loops int) (*progress, error) {
	fd, err := unix.MemfdCreate("tandem-progress", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("shared memory for the proxy's progress: %w", err)
	}
	f := os.NewFile(uintptr(fd), "progress")
	if err := f.Truncate(int64(8 * loops)); err != nil {
		f.Close()
		return nil, fmt.Errorf("shared memory for the proxy's progress: %w", err)
	}
	return mapProgress(f, loops)
}

// mapProgress returns a progress for the memory of an existing proxy. It takes f over.
func mapProgress(f *os.File, loops int) (*progress, error) {
	mem, err := unix.Mmap(int(f.Fd()), 0, 8*loops, unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("shared memory for the proxy's progress: %w", err)
	}
	return &progress{
		file:    f,
		memory:  mem,
		words:   unsafe.Slice((*uint64)(unsafe.Pointer(&mem[0])), loops),
		last:    make([]uint64, loops),
		movedAt: make([]time.Time, loops),
	}, nil
}

func (p *progress) close() error {
	p.words = nil
	return errors.Join(unix.Munmap(p.memory), p.file.Close())
}

// restart starts watching a proxy that has just become ready.
func (p *progress) restart(now time.Time) {
	for i := range p.words {
		p.last[i] = atomic.LoadUint64(&p.words[i])
		p.movedAt[i] = now
	}
}

// stuckProxy says when a proxy that hangs must be replaced (E3, serving). By then the VIP has had time to move, and
// clients that are still connected to this proxy are better off without it.
type stuckProxy struct {
	since time.Time // when the proxy began to hang; zero: it does not
	looks int
}

// stuckLooks is how many times in a row the proxy must be seen hanging. After a pause of the whole node, the proxy
// needs some time to continue, as the keeper did.
const stuckLooks = 10

// hopeless records whether the proxy hangs now. It returns true once: when the proxy has not moved for another timeout
// since this was first seen.
func (s *stuckProxy) hopeless(now time.Time, stuck bool, timeout time.Duration) bool {
	switch {
	case !stuck:
		*s = stuckProxy{}
		return false
	case s.since.IsZero():
		s.since = now
	}
	s.looks++
	if s.looks < stuckLooks || now.Sub(s.since) < timeout {
		return false
	}
	*s = stuckProxy{}
	return true
}

// restless determines how long a loop may stand still before this node counts as not serving (E3, serving). The limit
// grows for a while after loops stood still and then continued. Otherwise two balancers that are both short of
// processor time would pass the VIP back and forth every second or two, and neither would be better. (Under a CPU
// quota, on a machine with a load of 100, that caused 32 claims in ten minutes.)
type restless struct {
	doublings int
	until     time.Time // when the number of doublings goes down by one
	still     bool      // a loop stands still now
}

const (
	maxDoublings = 3
	calmAfter    = 10 * time.Minute
)

// limit returns timeout, or a longer time if the proxy has stood still repeatedly.
func (r *restless) limit(now time.Time, timeout time.Duration) time.Duration {
	for r.doublings > 0 && !now.Before(r.until) {
		r.doublings--
		r.until = r.until.Add(calmAfter)
	}
	return timeout << r.doublings
}

// saw records whether a loop stands still. If it moves again, it was slow and not broken.
func (r *restless) saw(now time.Time, still bool) {
	if r.still && !still {
		r.doublings = min(r.doublings+1, maxDoublings)
		r.until = now.Add(calmAfter)
	}
	r.still = still
}

// stuck returns the loop that has stood still for longer than timeout, and for how long.
func (p *progress) stuck(now time.Time, timeout time.Duration) (loop int, since time.Duration, is bool) {
	for i := range p.words {
		if w := atomic.LoadUint64(&p.words[i]); w != p.last[i] {
			p.last[i], p.movedAt[i] = w, now
			continue
		}
		if still := now.Sub(p.movedAt[i]); still > timeout {
			return i, still, true
		}
	}
	return 0, 0, false
}

// A proxy that stands still may be broken, or may wait for a processor. The kernel counts how long threads have waited,
// which shows the difference. A broken proxy is replaced. Replacing one that only waits would not help, and would lose
// its connections.

const (
	// shortageParts divides the timeout of a loop. When a loop has stood still for two parts, the threads' waiting
	// times are read, and again after each part, until shortageFor after the last suspicion.
	shortageParts = 4
	shortageFor   = 10 * time.Second
	// shortageShare is the share of time that threads must wait for a processor, so that the host counts as short of
	// processor time.
	shortageShare = 0.5
	// shortageSaid is the shortest time between two log messages about this.
	shortageSaid = 10 * time.Minute
	// shortagePatience is how many timeouts a loop may stand still on such a host.
	shortagePatience = 8
)

// shortage finds out whether this host gives the proxy too little processor time.
type shortage struct {
	threads func(pid int) (map[string]turns, error)
	log     *slog.Logger

	doubt  time.Time        // when a loop was last slow
	pid    int              // the proxy whose waiting times are in before; 0: none were read recently
	at     time.Time        // time of the last look
	before map[string]turns // the waiting times at that time
	is     bool
	seen   time.Time // when the host was last short of processor time; zero: never
	said   time.Time
}

// look returns whether the process was recently short of processor time. slow means that one of its loops stands still.
// Then its threads are read at the interval every.
func (s *shortage) look(now time.Time, pid int, slow bool, every time.Duration) bool {
	if slow {
		s.doubt = now
	}
	if now.Sub(s.doubt) >= shortageFor {
		s.pid, s.is = 0, false
		return false
	}
	span := now.Sub(s.at)
	if pid == s.pid && span < every {
		return s.is
	}
	threads, err := s.threads(pid)
	known := err == nil && pid == s.pid
	share := float64(waitedSince(s.before, threads, span)) / float64(span)
	s.pid, s.at, s.before, s.is = pid, now, threads, known && share >= shortageShare
	if !s.is {
		return false
	}
	s.seen = now
	if now.Sub(s.said) >= shortageSaid {
		s.said = now
		s.log.Warn("this host is short of processor time: the proxy's threads wait for a processor", "share", fmt.Sprintf("%.0f%%", 100*share))
	}
	return true
}

// turns is how long a thread has run and how long it has waited for a processor since its start.
type turns struct {
	ran, waited time.Duration // the kernel adds a wait when it has ended
	wants       bool          // it runs, or waits for a processor
}

// waitedSince returns how long all threads of a process together have waited for a processor between two looks.
func waitedSince(before, now map[string]turns, span time.Duration) (sum time.Duration) {
	for id, is := range now {
		was, known := before[id]
		switch {
		case !known:
		case is.wants && was.ran == is.ran && was.waited == is.waited: // it is still waiting
			sum += span
		default:
			sum += is.waited - was.waited
		}
	}
	return sum
}

// threadTurns reads the turns of a process's threads.
func threadTurns(pid int) (map[string]turns, error) {
	dirs, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid))
	if err != nil {
		return nil, err
	}
	all := make(map[string]turns, len(dirs))
	for _, dir := range dirs {
		sched, err := os.ReadFile(dir + "/schedstat")
		if err != nil {
			continue // the thread has just ended
		}
		var t turns
		if _, err := fmt.Sscan(string(sched), (*int64)(&t.ran), (*int64)(&t.waited)); err != nil { // in ns
			return nil, fmt.Errorf("%s/schedstat: %q: %w", dir, sched, err)
		}
		stat, _ := os.ReadFile(dir + "/stat")
		_, state, _ := bytes.Cut(stat[max(0, bytes.LastIndexByte(stat, ')')):], []byte(" ")) // after the name
		t.wants = bytes.HasPrefix(state, []byte("R"))
		all[dir] = t
	}
	return all, nil
}
