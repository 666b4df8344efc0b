package kit

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

// A Fault is something that happens to a site. This file is the table of them.
type Fault struct {
	Name string
	// Cost is what Tandem may lose beyond what keepalived and HAProxy lose.
	Cost Losses

	lasts  time.Duration
	cabled []string // the hosts that need a lab.Cable
	inject func(*Site) (undo, error)
}

// undo ends a fault. It is nil for one that stays, or ends by itself.
type undo func() error

// Costing returns the fault with a Cost.
func (f Fault) Costing(cost Losses) Fault {
	f.Cost = cost
	return f
}

var (
	backendNames  = []string{"web1", "web2", "web3"}
	balancerNames = []string{"lb1", "lb2"}
)

// victim returns the backend of the first user, which for a database is the writer.
func (s *Site) victim() *site.Machine {
	s.clients.mu.Lock()
	defer s.clients.mu.Unlock()
	i := slices.IndexFunc(s.backends, func(m *site.Machine) bool { return m.Name() == s.clients.users[0].backend })
	return s.backends[max(i, 0)]
}

// Nothing leaves the site alone with its load.
func Nothing(d time.Duration) Fault {
	return Fault{Name: "for-" + d.String(), lasts: d, inject: func(*Site) (undo, error) { return nil, nil }}
}

// impair sets the cables of some hosts.
func (s *Site) impair(q lab.Quality, hosts ...*site.Machine) undo {
	for i, m := range hosts {
		q.Seed = s.Seed + uint64(i)
		m.Cable().Set(q)
	}
	return func() error {
		s.impair(lab.Quality{}, hosts...)
		return nil
	}
}

// Loss loses a share of the frames to and from all backends.
func Loss(percent float64) Fault {
	return Fault{
		Name: fmt.Sprintf("loss-%g%%", percent), lasts: 15 * time.Second, cabled: backendNames,
		inject: func(s *Site) (undo, error) { return s.impair(lab.Quality{Loss: percent / 100}, s.backends...), nil },
	}
}

// LostSYNs loses the next n packets that open a connection to a backend.
func LostSYNs(n int32) Fault {
	return Fault{
		Name: fmt.Sprintf("lost-syns-%d", n), lasts: 4 * time.Second, cabled: backendNames,
		inject: func(s *Site) (undo, error) {
			var seen atomic.Int32
			drop := func(frame []byte) bool { return isSYN(frame) && seen.Add(1) <= n }
			return s.impair(lab.Quality{Drop: drop}, s.backends...), nil
		},
	}
}

// isSYN recognises the first packet of a TCP connection, in IPv4 without options.
func isSYN(frame []byte) bool {
	const ip, tcp, syn = 14, 34, 2
	return len(frame) >= tcp+20 && frame[ip] == 0x45 && frame[ip+9] == syscall.IPPROTO_TCP && frame[tcp+13] == syn
}

// Far puts one backend at a distance, behind a link of 10 Mbit/s.
func Far(roundTrip time.Duration) Fault {
	return Fault{
		Name: "far-" + roundTrip.String(), lasts: 15 * time.Second, cabled: backendNames,
		inject: func(s *Site) (undo, error) {
			s.impair(lab.Quality{Delay: roundTrip / 2, Rate: 10e6}, s.victim())
			return nil, nil
		},
	}
}

// Frames says what becomes of the frames for a machine that stands still.
type Frames string

// A hypervisor queues them during a snapshot, and a live migration loses them.
const (
	Queued Frames = "queued"
	Lost   Frames = "lost"
)

// stall lets no frame pass to or from some hosts.
func (s *Site) stall(frames Frames, hosts ...*site.Machine) undo {
	if frames == Lost {
		return s.impair(lab.Quality{Loss: 1}, hosts...)
	}
	for _, m := range hosts {
		m.Cable().Hold()
	}
	return func() error {
		for _, m := range hosts {
			m.Cable().Release()
		}
		return nil
	}
}

// pause lets a machine stand still. Its clock goes on, like that of a guest whose clock jumps when it wakes.
func (s *Site) pause(m *site.Machine, frames Frames) (undo, error) {
	err := site.Freeze(m.Processes)
	resume := s.stall(frames, m)
	return func() error { return errors.Join(resume(), site.Thaw(m.Processes)) }, err
}

// BackendPause lets the machine of one backend stand still.
func BackendPause(d time.Duration, frames Frames) Fault {
	return Fault{
		Name: fmt.Sprintf("backend-pause-%v-%s", d, frames), lasts: d, cabled: backendNames,
		inject: func(s *Site) (undo, error) { return s.pause(s.victim(), frames) },
	}
}

// AppFreeze stops the processes of one backend, while its kernel goes on.
func AppFreeze(d time.Duration) Fault {
	return Fault{Name: "app-freeze-" + d.String(), lasts: d, inject: func(s *Site) (undo, error) {
		processes := s.victim().Processes
		return func() error { return site.Thaw(processes) }, site.Freeze(processes)
	}}
}

// Reports sends n long requests at once.
func Reports(n int, d time.Duration) Fault {
	return Fault{Name: fmt.Sprintf("reports-%dx%v", n, d), lasts: d, inject: func(s *Site) (undo, error) {
		c := s.clients
		for _, u := range c.users[:n] {
			c.running.Go(func() { c.send(u, "GET", d) })
		}
		return nil, nil
	}}
}

// Unwell lets /healthz fail on all backends, while they go on serving.
func Unwell(d time.Duration) Fault {
	return Fault{Name: "unwell-" + d.String(), lasts: d, inject: func(s *Site) (undo, error) {
		return s.createFile(unwellFile, s.backends)
	}}
}

// Broken lets n backends respond with 500, while they pass their checks.
func Broken(n int) Fault {
	return Fault{Name: fmt.Sprint("broken-", n), lasts: 14 * time.Second, inject: func(s *Site) (undo, error) {
		return s.createFile(brokenFile, s.backends[:n])
	}}
}

func (s *Site) createFile(name string, hosts []*site.Machine) (undo, error) {
	create := func(m *site.Machine) error { return os.WriteFile(s.path(m, name), nil, 0o644) }
	remove := func(m *site.Machine) error { return os.Remove(s.path(m, name)) }
	return func() error { return each(hosts, remove) }, each(hosts, create)
}

// AppKill kills the processes of one backend.
func AppKill() Fault {
	return Fault{Name: "app-kill", lasts: 6 * time.Second, inject: func(s *Site) (undo, error) {
		all, err := s.victim().Processes()
		slices.Reverse(all) // parents first, or they would start new children
		return nil, errors.Join(err, site.SignalAll(all, syscall.SIGKILL))
	}}
}

// BackendPowerLoss switches one backend off.
func BackendPowerLoss() Fault {
	return Fault{Name: "backend-power-loss", lasts: 14 * time.Second, inject: func(s *Site) (undo, error) {
		return nil, s.victim().PowerOff()
	}}
}

// ActiveCutOff lets nothing pass between the active balancer and the backends.
func ActiveCutOff() Fault {
	return Fault{
		Name: "active-cut-off", lasts: 20 * time.Second, Cost: Losses{VIPMoves: 1},
		inject: func(s *Site) (undo, error) {
			return nil, each(s.backends, func(m *site.Machine) error { return s.active.CutLink(m.Host) })
		},
	}
}

// ActivePause lets the machine of the active balancer stand still. Tandem moves the VIP for the sake of new clients.
func ActivePause(d time.Duration, frames Frames) Fault {
	return Fault{
		Name: fmt.Sprintf("active-pause-%v-%s", d, frames), lasts: d, cabled: balancerNames, Cost: Losses{VIPMoves: 1},
		inject: func(s *Site) (undo, error) { return s.pause(s.active, frames) },
	}
}

// BackupPause does the same to the other balancer.
func BackupPause(d time.Duration, frames Frames) Fault {
	return Fault{
		Name: fmt.Sprintf("backup-pause-%v-%s", d, frames), lasts: d, cabled: balancerNames,
		inject: func(s *Site) (undo, error) { return s.pause(s.backup, frames) },
	}
}

// SwitchStall lets the switch forward nothing.
func SwitchStall(d time.Duration, frames Frames) Fault {
	return Fault{
		Name: fmt.Sprintf("switch-stall-%v-%s", d, frames), lasts: d, cabled: slices.Concat(balancerNames, backendNames),
		inject: func(s *Site) (undo, error) { return s.stall(frames, slices.Concat(s.balancers, s.backends)...), nil },
	}
}

// ActivePowerLoss switches the active balancer off.
func ActivePowerLoss() Fault {
	return Fault{Name: "power-loss", lasts: 6 * time.Second, inject: func(s *Site) (undo, error) { return nil, s.active.PowerOff() }}
}

// ActiveFirewall gives only the active balancer a rule of nftables for its input.
func ActiveFirewall(name, rule string) Fault {
	return Fault{Name: "active-" + name, lasts: 35 * time.Second, inject: func(s *Site) (undo, error) {
		return nil, s.shell(s.active, "nft 'add table inet wall { chain in { type filter hook input priority 0; "+rule+"; }; }'")
	}}
}
