// Package site is a network of machines that is watched from outside. The demo, the benchmarks and the end-to-end
// tests use it.
//
// Two observers work all the time. One records which machine owns the VIP: its kernel has the VIP, and it answers for
// the VIP on the wire. The other one is a client that sends requests to the VIP. Both use one clock, that of
// Site.Log.
package site

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/owners"
	"golang.org/x/sync/errgroup"
)

// Config of a [Site].
type Config struct {
	Lab      lab.Config
	Client   HostSpec
	Machines []HostSpec
	VIP      netip.Addr    // the address whose owners are recorded; IPv4
	Prober   netip.Addr    // sender of the questions for the VIP; an address of the segment that no host has
	Load     client.Config // what the client sends; without a Target, nothing
}

// HostSpec is a machine's name and its addresses.
type HostSpec struct {
	Name  string
	Addrs []netip.Prefix
}

// Site is the whole network. Its machines are on, and nothing runs on them yet.
type Site struct {
	Lab      *lab.Lab
	Client   *lab.Host
	Machines []*Machine
	Log      *client.Log     // of the client's requests
	Owners   *owners.Watch   // which machine owned the VIP at what time
	Watching context.Context // ends with the first observer that fails, and with Stop

	began  time.Time // zero on the clock of Log
	load   *client.Load
	unload context.CancelFunc // ends load
	stop   context.CancelFunc
	tasks  *errgroup.Group
}

// New builds the network. Call Close at the end.
func New(ctx context.Context, cfg Config) (*Site, error) {
	l, err := lab.New(cfg.Lab)
	if err != nil {
		return nil, err
	}
	s := &Site{Lab: l, began: time.Now()}
	s.Log = client.NewLog(s.began)
	ctx, s.stop = context.WithCancel(ctx)
	s.tasks, s.Watching = errgroup.WithContext(ctx)
	if err := s.populate(cfg); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Site) populate(cfg Config) (err error) {
	if s.Client, err = s.Lab.Host(cfg.Client.Name, cfg.Client.Addrs...); err != nil {
		return err
	}
	var hosts []owners.Host
	for _, p := range cfg.Machines {
		h, err := s.Lab.Host(p.Name, p.Addrs...)
		if err != nil {
			return err
		}
		s.Machines = append(s.Machines, &Machine{Host: h, site: s})
		hosts = append(hosts, h)
	}
	s.Owners, err = owners.New(owners.Config{VIP: cfg.VIP, Sender: cfg.Prober, Eye: s.Client, Hosts: hosts, Now: s.Log.Now})
	if err != nil || !cfg.Load.Target.IsValid() {
		return err
	}
	cfg.Load.Enter = s.Client.Do
	s.load, err = client.New(cfg.Load, s.Log)
	return err
}

// Observe starts the observers. They ask the kernels of these machines for their addresses. They do not see the VIP
// on other machines.
func (s *Site) Observe(machines ...*Machine) {
	s.Go(s.Owners.Run)
	if s.load != nil {
		s.send()
	}
	for _, m := range machines {
		m.follow()
	}
}

func (s *Site) send() {
	ctx, stop := context.WithCancel(s.Watching)
	s.unload = stop
	s.tasks.Go(func() error { return s.load.Run(ctx) })
}

// Resend makes the client send something else from now on. The new requests are in a new Log.
func (s *Site) Resend(cfg client.Config) (err error) {
	s.unload()
	s.Log, cfg.Enter = client.NewLog(s.began), s.Client.Do
	if s.load, err = client.New(cfg, s.Log); err == nil {
		s.send()
	}
	return err
}

// Go runs f beside the observers. If f fails, the observers end.
func (s *Site) Go(f func(context.Context) error) {
	s.tasks.Go(func() error { return f(s.Watching) })
}

// Stop ends the observers and leaves the network.
func (s *Site) Stop() { s.stop() }

// Close ends everything that runs and removes the network.
func (s *Site) Close() error {
	s.stop()
	err := s.Lab.Close()
	if failed := s.tasks.Wait(); failed != nil && !errors.Is(failed, context.Canceled) {
		return errors.Join(failed, err)
	}
	return err
}

// Owner returns the one machine that owns the VIP, or "" if there is not exactly one: see [owners.History.Owner].
func (s *Site) Owner() string { return s.Owners.Owner(s.Watching, s.Log.Now()) }

// Machine is a host that can be switched off. One goroutine at a time may switch it.
type Machine struct {
	*lab.Host
	Log Tail // for what its daemons write

	site   *Site
	ignore context.CancelFunc // ends the reading of its addresses; nil: they are not read
}

func (m *Machine) follow() {
	ctx, ignore := context.WithCancel(m.site.Watching)
	m.ignore = ignore
	m.site.Go(func(context.Context) error { return m.site.Owners.Follow(ctx, m.Host) })
}

// PowerOff switches the machine off: everything on it is gone at once.
func (m *Machine) PowerOff() error {
	if m.ignore != nil {
		m.ignore()
	}
	return m.Host.PowerOff()
}

// PowerOn switches the machine on again. Nothing runs on it.
func (m *Machine) PowerOn() error {
	if err := m.Host.PowerOn(); err != nil {
		return fmt.Errorf("%s: %w", m.Name(), err)
	}
	if m.ignore != nil {
		m.follow()
	}
	return nil
}

// Process is a process on a machine.
type Process struct {
	PID  int // as the lab sees it; on the machine itself it has another number
	Args []string
}

// Processes returns all processes of a machine but its init. The latest come first, so children before their parents.
func (m *Machine) Processes() ([]Process, error) {
	// The lab's own /proc shows every process of every machine. The network namespace tells to which machine a
	// process belongs.
	var home string
	err := m.Do(func() (err error) {
		home, err = os.Readlink("/proc/thread-self/ns/net")
		return err
	})
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	var out []Process
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		if net, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid)); err != nil || net != home {
			continue // of another machine, or gone
		}
		if args := Args(pid); len(args) > 0 && !isInit(pid) {
			out = append(out, Process{pid, args})
		}
	}
	slices.SortFunc(out, func(a, b Process) int { return b.PID - a.PID })
	return out, nil
}

// Args returns a process's command line, or nil if it has ended.
func Args(pid int) []string {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil || len(text) == 0 {
		return nil
	}
	return strings.Split(strings.TrimSuffix(string(text), "\x00"), "\x00")
}

// isInit reports whether a process is the first one of its pid namespace.
func isInit(pid int) bool {
	f := strings.Fields(Status(fmt.Sprintf("/proc/%d", pid), "NSpid:"))
	return len(f) > 0 && f[len(f)-1] == "1"
}

// Status returns the value of a line of the file status in dir, the folder of a process or thread in /proc; "" if
// that has ended.
func Status(dir, key string) string {
	text, err := os.ReadFile(dir + "/status")
	if err != nil {
		return ""
	}
	for line := range strings.Lines(string(text)) {
		if value, found := strings.CutPrefix(line, key); found {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// tailMax bounds what a Tail keeps, in bytes.
const tailMax = 256 << 10

// Tail keeps the end of what was written to it. Any goroutine may use it.
type Tail struct {
	mu  sync.Mutex // protects buf
	buf []byte
}

// Write takes all of b.
func (t *Tail) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf = append(t.buf, b...)
	if over := len(t.buf) - tailMax; over > 0 {
		t.buf = append(t.buf[:0], t.buf[over:]...)
	}
	return len(b), nil
}

func (t *Tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.buf)
}

// Last returns the last n lines, including one that is not complete yet.
func (t *Tail) Last(n int) []string {
	text := strings.TrimSuffix(t.String(), "\n")
	if text == "" {
		return nil
	}
	lines := strings.Split(text, "\n")
	return lines[max(0, len(lines)-n):]
}
