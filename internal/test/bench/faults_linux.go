package main

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

// A faultTarget is a site at the moment of a fault.
type faultTarget struct {
	*testbed
	active, backup *node
}

// ownFaults returns the variants that need more than a fault.Target.
func (v faultTarget) ownFaults() map[string]fault.Fault {
	// The backup gets its power back first.
	bothOff := fault.All(fault.PowerLoss, fault.PowerLoss.On(fault.Peers))
	return map[string]fault.Fault{
		"loop-stuck":        hangLoop,
		"backup-no-address": v.removeAddress,
		"check-fails-first": fault.All(bothOff, v.addFailingTrack),
		"no-rights-first":   fault.All(bothOff, v.dropNetAdmin),
	}
}

func (v faultTarget) inject(name string) (fault.Undo, error) {
	t := fault.Target{
		Victim: v.active.host(), Balancers: []fault.Host{v.active.host(), v.backup.host()},
		Clients: []fault.Host{{Machine: &site.Machine{Host: v.Client}}}, Port: sitePort,
	}
	for _, n := range v.apps {
		t.Backends = append(t.Backends, n.host())
	}
	if f := faultSpecOf(name).Fault; f != nil {
		return f(t)
	}
	return v.ownFaults()[name](t)
}

// removeAddress removes the backup's own address, as a restart of the network does.
func (v faultTarget) removeAddress(t fault.Target) (fault.Undo, error) {
	own := v.backup.addr.String() + " dev eth0"
	return fault.Shell("ip address delete "+own, "ip address add "+own).On(fault.Peers)(t)
}

// failingTrackConfig is a balancer's configuration in which the balancer's own check fails from the start.
const failingTrackConfig = `
[cluster]
join = ["%s", "%s"]
[[vip]]
address = "%s"
[[frontend]]
listen = ":%d"
pool = "web"
[pool.web]
[track.never]
command = ["/bin/false"]
weight = 255
fall = 1
`

// addFailingTrack lets the backup's own check fail after its next start.
func (v faultTarget) addFailingTrack(fault.Target) (fault.Undo, error) {
	file := filepath.Join(os.Getenv(workVar), "unwell.toml")
	text := fmt.Sprintf(failingTrackConfig, balancers[0].addr.Addr(), balancers[1].addr.Addr(), vip, sitePort)
	v.backup.services[0].args = []string{"lb", "--config", file}
	return nil, os.WriteFile(file, []byte(text), 0o600)
}

// dropNetAdmin forbids the backup to set addresses after its next start.
func (v faultTarget) dropNetAdmin(fault.Target) (fault.Undo, error) {
	s := v.backup.services[0]
	s.args = append([]string{"--bounding-set=-net_admin", "--inh-caps=-net_admin", s.path}, s.args...)
	s.path = "/usr/bin/setpriv"
	return nil, nil
}

// hangLoop stops the busiest of the proxy's threads that wait for sockets. In a Go program that work moves from thread to
// thread, so the stopped one may just have become a spare one. Then hangLoop tries again.
func hangLoop(t fault.Target) (fault.Undo, error) {
	before, err := proxyThreads(t.Victim)
	if err != nil {
		return nil, err
	}
	time.Sleep(threadSampleTime)
	for end := time.Now().Add(threadSearchTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		now, err := proxyThreads(t.Victim)
		if err != nil {
			return nil, err
		}
		loop, found := busiest(before, now)
		if !found {
			continue
		}
		stopper, err := stopThreads([]int{loop.tid})
		if err != nil {
			return nil, err
		}
		if stoppedInPoll(loop.tid) {
			return func() error { stopper.release(); return nil }, nil
		}
		stopper.release()
	}
	return nil, fmt.Errorf("no thread of %s's proxy was stopped while it waited for sockets", t.Victim.Name())
}

const (
	threadSampleTime    = 300 * time.Millisecond // enough for some hundred requests
	threadSearchTimeout = 10 * time.Second
)

func proxyThreads(h fault.Host) (all []thread, err error) {
	list, err := h.Find(site.Proxy)
	if err != nil {
		return nil, err
	}
	for _, p := range list { // HAProxy's master is one of these, but idle
		some, err := threads(p.PID)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}
