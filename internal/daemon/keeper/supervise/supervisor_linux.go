package supervise

import (
	"log/slog"
	"os"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
)

const (
	// ProxyGrace is how long the proxy may finish requests after the VIP has gone.
	ProxyGrace = 5 * time.Second
	// controlGrace limits the time for leaving the cluster.
	controlGrace = 3 * time.Second
)

// Host is what the supervision needs from the keeper.
type Host struct {
	Log       *slog.Logger
	KeepAlive func(c *children.Child, grace time.Duration)              // runs a child, whose events then reach the loop
	Listen    func(f *settings.Frontend, loops int) ([]*os.File, error) // opens a frontend's sockets; it is also called outside the loop
}

// Supervisor owns the proxies, control and the runners.
type Supervisor struct {
	Proxies *Proxies
	Control *Control

	host    Host
	runners *runners
}

// New adds control and the runners to the proxies. Control is started with the message start and these files. New starts
// nothing.
func New(proxies *Proxies, cfg *config.Config, start *ipc.Encoded, files []*os.File) (*Supervisor, error) {
	if err := checkTrackUsers(cfg); err != nil {
		return nil, err
	}
	host := proxies.host
	all, err := newRunners(runnerStarts(cfg, 0), cfg, host.Log)
	if err != nil {
		return nil, err
	}
	control := &Control{process: children.Process{Child: children.New(ControlName, Identity(ControlName), host.Log)}, start: start, files: files}
	proxies.control = control
	return &Supervisor{Proxies: proxies, Control: control, host: host, runners: &runners{host: host, control: control, all: all}}, nil
}

// Start starts all processes that are needed, and takes the adopted ones into care.
func (s *Supervisor) Start() {
	s.host.KeepAlive(s.Control.process.Child, controlGrace)
	for _, r := range s.runners.all {
		s.host.KeepAlive(r.Child, runnerGrace)
	}
	d := s.Proxies
	if !d.start.Empty() || d.current.adopted != nil {
		d.begin()
	}
	for _, p := range d.old {
		s.host.KeepAlive(p.Child, ProxyGrace)
	}
}

// Started sends a new process its configuration, and returns whether it is still wanted. If so, the caller sends it what
// else it must know first, and then calls [Supervisor.Link].
func (s *Supervisor) Started(ev children.Started, now time.Time) (wanted bool) {
	switch ev.Child.Name {
	case ProxyName:
		return s.Proxies.started(ev, now)
	case ControlName:
		s.Control.started(ev.Conn)
		return true
	}
	return s.runners.started(ev)
}

// Link connects a new proxy or runner with control, or a new control process with all of them.
func (s *Supervisor) Link(c *children.Child) {
	all := c.Name == ControlName
	for _, p := range s.Proxies.all() {
		if all || p.Child == c {
			s.Control.link(&p.Process, "")
		}
	}
	if all {
		for _, r := range s.runners.all {
			s.Control.link(&r.Process, r.user)
		}
	} else if r := s.runners.of(c); r != nil {
		s.Control.link(&r.Process, r.user)
	}
}

// RunnerMessage handles a message of a runner.
func (s *Supervisor) RunnerMessage(ev children.Message) { s.runners.message(ev) }

// Loss is a process whose end concerns a reload: the serving proxy, control, or a runner that was asked to prepare.
type Loss struct {
	Name string // of the child; "": the end concerns no reload
	User string // of a runner
}

// Ended handles the end of a process, and has it restarted if it is still needed.
func (s *Supervisor) Ended(ev children.Ended) Loss {
	switch ev.Child.Name {
	case ProxyName:
		if !s.Proxies.ended(ev) {
			return Loss{}
		}
	case ControlName:
		s.Control.process.Conn = nil
	default:
		return s.runners.ended(ev)
	}
	ev.Child.SetRestart(true)
	return Loss{Name: ev.Child.Name}
}

// Restart ends the serving proxy or control, which is then started again.
func (s *Supervisor) Restart(name string) {
	if name == ProxyName {
		s.Proxies.current.Disconnect()
	} else {
		s.Control.process.Disconnect()
	}
}

// OwnUsers says whether the proxy and control run as other users than the keeper.
func (s *Supervisor) OwnUsers() bool {
	return s.Control.process.Child.Identity.Cred != nil && s.Proxies.current.Child.Identity.Cred != nil
}

// Processes returns the processes for the status.
func (s *Supervisor) Processes() []status.Process {
	all := append([]status.Process{s.Control.process.Child.State()}, s.Proxies.states()...)
	for _, r := range s.runners.all {
		all = append(all, r.Child.State())
	}
	return all
}
