package supervise

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/sys/profile"
)

// Profile connects control with the process whose profile it wants, and waits for nothing. others are the keeper's
// children that the supervisor does not own.
func (s *Supervisor) Profile(m *ipc.ProfileOf, others ...*children.Process) {
	if err := s.startProfile(m, others); err != nil {
		s.Control.Refuse(m.ID, err.Error(), "")
	}
}

func (s *Supervisor) startProfile(m *ipc.ProfileOf, others []*children.Process) error {
	reader, writer, err := ipc.Pair()
	if err != nil {
		return err
	}
	defer reader.Close()
	if m.Process == "keeper" || m.Process == strconv.Itoa(os.Getpid()) {
		go profile.Send(writer, m.Request)
	} else {
		defer writer.Close()
		p, err := s.findProcess(m.Process, others)
		if err != nil {
			return err
		}
		if err := p.Conn.Send(&ipc.Profile{Request: m.Request}, writer); err != nil {
			return err
		}
	}
	s.Control.process.Send(&ipc.Outcome{ID: m.ID}, reader)
	return nil
}

// findProcess returns the running child with that id, or the first with that name. Of the proxies, that is the serving one.
func (s *Supervisor) findProcess(name string, others []*children.Process) (*children.Process, error) {
	all := []*children.Process{&s.Control.process}
	for _, p := range s.Proxies.all() {
		all = append(all, &p.Process)
	}
	for _, r := range s.runners.all {
		all = append(all, &r.Process)
	}
	running := []string{fmt.Sprint("keeper ", os.Getpid())}
	for _, p := range slices.Concat(all, others) {
		if p.Conn == nil {
			continue
		}
		id := fmt.Sprint(p.Child.PID.Load())
		if name == p.Child.Name || name == id {
			return p, nil
		}
		running = append(running, p.Child.Name+" "+id)
	}
	return nil, fmt.Errorf("this balancer runs no process %q; it runs %s", name, strings.Join(running, ", "))
}
