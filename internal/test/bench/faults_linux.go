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

// faultNeeds has the faults that only a stack with some role can have.
var faultNeeds = map[string]role{
	"control-kill": roleControl, "control-kill-alone": roleControl, "state-port": roleChannel, "nft-flush": roleRules,
	"power-loss-again": roleControl, "check-fails-first": roleControl, "no-rights-first": roleControl,
}

// faults returns what happens to the active for each of faultSpecs.
func (v faultTarget) faults() map[string]fault.Fault {
	// A host's network configuration may have left the VIP there.
	strayVIP := fault.Shell(fmt.Sprintf("ip address add %v/24 dev eth0", vip), "")
	// Only a question to the host itself corrects its ARP cache.
	ignoreGARP := fault.Rules("arp bench", "filter hook input priority 0", fmt.Sprintf("arp saddr ip %v arp daddr ip %[1]v drop", vip))
	// The backup gets its power back first.
	bothOff := fault.All(fault.PowerLoss, fault.PowerLoss.On(fault.Peers))
	return map[string]fault.Fault{
		"nothing":            fault.Nothing,
		"power-loss":         fault.PowerLoss,
		"power-loss-again":   fault.PowerLoss,
		"proxy-kill":         fault.ProxyKill,
		"proxy-freeze":       fault.ProxyFreeze,
		"loop-stuck":         hangLoop,
		"keeper-kill":        fault.KeeperKill,
		"keeper-stuck":       fault.KeeperFreeze,
		"control-kill":       fault.ControlKill,
		"proxy-kill-alone":   fault.ProxyKill,
		"keeper-kill-alone":  fault.KeeperKill,
		"control-kill-alone": fault.ControlKill,
		"node-freeze":        fault.Freeze(),
		"stop":               fault.Stop,
		"advert-path-cut":    fault.PeersLost,
		"adverts-filtered":   fault.AdvertsFiltered.On(fault.Peers),
		"cut-to-backup":      fault.MuteToPeers,
		"cut-to-active":      fault.MuteToPeers.On(fault.Peers),
		"partition":          fault.Split.On(fault.Peers),
		"deaf-backup":        fault.Deaf.On(fault.Peers),
		"deaf-active":        fault.Deaf,
		"mute-active":        fault.Mute,
		"isolate-active":     fault.Isolate,
		"link-blip":          fault.LinksDown,
		"link-down-up":       fault.LinksDown,
		"state-port":         fault.ChannelRejected.On(fault.Balancers),
		"port-closed":        fault.ClosePort(sitePort),
		"nft-flush":          fault.FlushRuleset,
		"restart-both":       fault.PowerLoss.On(fault.Balancers),
		"restart-alone":      fault.PowerLoss,
		"vip-on-backup":      fault.All(strayVIP.On(fault.Peers), fault.PowerLoss),
		"backup-no-address":  v.removeAddress,
		"client-ignores":     fault.All(ignoreGARP.On(fault.Clients).ForGood(), fault.PowerLoss),
		"check-fails-first":  fault.All(bothOff, v.addFailingTrack),
		"no-rights-first":    fault.All(bothOff, v.dropNetAdmin),
	}
}

func (v faultTarget) inject(name string) (fault.Undo, error) {
	t := fault.Target{
		Victim: v.active.host(), Balancers: []fault.Host{v.active.host(), v.backup.host()},
		Clients: []fault.Host{{Machine: &site.Machine{Host: v.Client}}},
	}
	for _, n := range v.apps {
		t.Backends = append(t.Backends, n.host())
	}
	return v.faults()[name](t)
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
