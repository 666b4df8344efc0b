package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

// A fault says how a harm is done and undone.
type fault struct {
	needs  role                      // only stacks that have this can have the fault
	inject func(v faultTarget) error // does it
	undo   func(v faultTarget) error // nil: the supervisor of the daemons undoes it, or there is nothing to undo
}

// A faultTarget is a site at the moment of a fault.
type faultTarget struct {
	*testbed
	active, backup *node
	held           *held // threads that a fault keeps from running
}

// held says which threads a fault has stopped, so that it can be undone.
type held struct {
	stopper *threadStopper
}

var faults = map[string]fault{
	"nothing": {inject: func(faultTarget) error { return nil }},

	"power-loss":   {inject: faultTarget.powerLoss, undo: faultTarget.powerBack},
	"proxy-kill":   {inject: kill(roleProxy)},
	"proxy-freeze": {inject: faultTarget.freezeProxy, undo: faultTarget.thawProxy},
	"loop-stuck":   {inject: faultTarget.hangLoop, undo: faultTarget.releaseThreads},
	"keeper-kill":  {inject: kill(roleKeeper), undo: faultTarget.startDaemons},
	"keeper-stuck": {inject: faultTarget.freezeKeeper, undo: faultTarget.thawNode},
	"control-kill": {needs: roleControl, inject: kill(roleControl)},
	"node-freeze":  {inject: faultTarget.freezeNode, undo: faultTarget.thawNode},

	"proxy-kill-alone":   {inject: kill(roleProxy)},
	"keeper-kill-alone":  {inject: kill(roleKeeper), undo: faultTarget.startDaemons},
	"control-kill-alone": {needs: roleControl, inject: kill(roleControl)},

	"stop": {inject: faultTarget.stopDaemons, undo: faultTarget.startDaemons},

	"advert-path-cut":  {inject: faultTarget.cut, undo: faultTarget.heal},
	"adverts-filtered": {inject: faultTarget.filterAdverts, undo: faultTarget.unfilter},
	"cut-to-backup":    {inject: faultTarget.cutToBackup, undo: faultTarget.heal},
	"cut-to-active":    {inject: faultTarget.cutToActive, undo: faultTarget.heal},
	"partition":        {inject: faultTarget.partition, undo: faultTarget.unpartition},
	"deaf-backup":      {inject: faultTarget.dropInboundBackup, undo: faultTarget.restoreInboundBackup},
	"deaf-active":      {inject: faultTarget.dropInboundActive, undo: faultTarget.restoreInboundActive},
	"mute-active":      {inject: faultTarget.dropOutbound, undo: faultTarget.restoreOutbound},
	"isolate-active":   {inject: faultTarget.isolate, undo: faultTarget.unisolate},
	"link-blip":        {inject: faultTarget.unplug, undo: faultTarget.plug},
	"link-down-up":     {inject: faultTarget.unplug, undo: faultTarget.plug},

	"state-port":   {needs: roleChannel, inject: faultTarget.rejectChannel, undo: faultTarget.unfilter},
	"port-closed":  {inject: faultTarget.closePort, undo: faultTarget.unfilter},
	"nft-flush":    {needs: roleRules, inject: func(v faultTarget) error { return v.active.nft("flush ruleset") }},
	"restart-both": {inject: faultTarget.powerLossBoth, undo: faultTarget.powerBackBoth},

	"power-loss-again":  {needs: roleControl, inject: faultTarget.powerLoss, undo: faultTarget.powerBack},
	"restart-alone":     {inject: faultTarget.powerLoss, undo: faultTarget.powerBack},
	"vip-on-backup":     {inject: faultTarget.powerLossBesideVIP, undo: faultTarget.powerBack},
	"backup-no-address": {inject: faultTarget.removeAddress, undo: faultTarget.restoreAddress},
	"client-ignores":    {inject: faultTarget.powerLossIgnoringGARP, undo: faultTarget.powerBack},
	"check-fails-first": {needs: roleControl, inject: faultTarget.powerLossBoth, undo: faultTarget.restoreWithFailingTrack},
	"no-rights-first":   {needs: roleControl, inject: faultTarget.powerLossBoth, undo: faultTarget.restoreWithoutNetAdmin},
}

func (v faultTarget) powerLoss() error { return v.active.powerOff() }
func (v faultTarget) powerBack() error { return v.active.powerOn() }

// powerLossBesideVIP puts the VIP on the backup before the active loses its power. A host's network
// configuration may have left it there.
func (v faultTarget) powerLossBesideVIP() error {
	return errors.Join(runAdminTool(v.backup.Host, ipPath, "address", "add", vip.String()+"/24", "dev", "eth0"), v.active.powerOff())
}

// powerLossIgnoringGARP makes the client ignore announcements. Only a question to the client itself corrects its ARP
// cache.
func (v faultTarget) powerLossIgnoringGARP() error {
	const deaf = "add table arp bench { chain in { type filter hook input priority 0; arp saddr ip %s arp daddr ip %s drop; }; }"
	return errors.Join(runAdminTool(v.Client, nftPath, fmt.Sprintf(deaf, vip, vip)), v.active.powerOff())
}

// removeAddress removes the backup's own address, as a restart of the network does.
func (v faultTarget) removeAddress() error {
	return runAdminTool(v.backup.Host, ipPath, "address", "delete", v.backup.addr.String(), "dev", "eth0")
}

func (v faultTarget) restoreAddress() error {
	return runAdminTool(v.backup.Host, ipPath, "address", "add", v.backup.addr.String(), "dev", "eth0")
}

func (v faultTarget) powerLossBoth() error {
	return errors.Join(v.active.powerOff(), v.backup.powerOff())
}

func (v faultTarget) powerBackBoth() error {
	return errors.Join(v.active.powerOn(), v.backup.powerOn())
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

// restoreWithFailingTrack gives the power back, first to the backup, whose own check now fails.
func (v faultTarget) restoreWithFailingTrack() error {
	file := filepath.Join(os.Getenv(workVar), "unwell.toml")
	text := fmt.Sprintf(failingTrackConfig, balancers[0].addr.Addr(), balancers[1].addr.Addr(), vip, sitePort)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		return err
	}
	v.backup.services[0].args = []string{"lb", "--config", file}
	return errors.Join(v.backup.powerOn(), v.active.powerOn())
}

// restoreWithoutNetAdmin gives the power back, first to the backup, which may not set addresses now.
func (v faultTarget) restoreWithoutNetAdmin() error {
	s := v.backup.services[0]
	s.args = append([]string{"--bounding-set=-net_admin", "--inh-caps=-net_admin", s.path}, s.args...)
	s.path = setprivPath
	return errors.Join(v.backup.powerOn(), v.active.powerOn())
}

// kill kills all of the active's processes of a role, as the kernel does when memory is short.
func kill(r role) func(faultTarget) error {
	return func(v faultTarget) error {
		list, err := v.active.of(r)
		if err != nil {
			return err
		}
		return site.SignalAll(list, syscall.SIGKILL)
	}
}

func (v faultTarget) stopDaemons() error  { return v.active.stop() }
func (v faultTarget) startDaemons() error { return v.active.start() }

// A keeper may have replaced a frozen proxy. Then there is nothing to thaw, and SIGCONT has no effect on
// running processes.
func (v faultTarget) freezeProxy() error { return site.Freeze(v.proxies) }
func (v faultTarget) thawProxy() error   { return site.Thaw(v.active.Processes) }
func (v faultTarget) freezeNode() error  { return site.Freeze(v.active.Processes) }
func (v faultTarget) thawNode() error    { return site.Thaw(v.active.Processes) }

// hangLoop stops the busiest of the proxy's threads that wait for sockets. In a Go program that work moves from thread to
// thread, so the stopped one may just have become a spare one. Then hangLoop tries again.
func (v faultTarget) hangLoop() error {
	before, err := v.proxyThreads()
	if err != nil {
		return err
	}
	time.Sleep(threadSampleTime)
	for end := time.Now().Add(threadSearchTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		now, err := v.proxyThreads()
		if err != nil {
			return err
		}
		loop, found := busiest(before, now)
		if !found {
			continue
		}
		if v.held.stopper, err = stopThreads([]int{loop.tid}); err != nil || stoppedInPoll(loop.tid) {
			return err
		}
		v.held.stopper.release()
		v.held.stopper = nil
	}
	return fmt.Errorf("no thread of %s's proxy was stopped while it waited for sockets", v.active.name)
}

const (
	threadSampleTime    = 300 * time.Millisecond // enough for some hundred requests
	threadSearchTimeout = 10 * time.Second
)

func (v faultTarget) proxyThreads() (all []thread, err error) {
	list, err := v.proxies()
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

func (v faultTarget) releaseThreads() error {
	v.held.stopper.release()
	return nil
}

func (v faultTarget) keepers() ([]site.Process, error) { return v.active.of(roleKeeper) }
func (v faultTarget) freezeKeeper() error              { return site.Freeze(v.keepers) }

func (v faultTarget) proxies() ([]site.Process, error) { return v.active.of(roleProxy) }

func (v faultTarget) cut() error  { return v.active.CutLink(v.backup.Host) }
func (v faultTarget) heal() error { return v.active.HealLink(v.backup.Host) }

func (v faultTarget) cutToBackup() error { return v.active.Drop(v.backup.Host) }
func (v faultTarget) cutToActive() error { return v.backup.Drop(v.active.Host) }

// partition leaves two of the apps to the active, and the third to the backup.
func (v faultTarget) partition() error { return v.across((*lab.Host).CutLink) }

func (v faultTarget) unpartition() error { return v.across((*lab.Host).HealLink) }

func (v faultTarget) across(do func(a, b *lab.Host) error) error {
	last := len(v.apps) - 1
	var errs []error
	for _, left := range append([]*node{v.active}, v.apps[:last]...) {
		for _, right := range []*node{v.backup, v.apps[last]} {
			errs = append(errs, do(left.Host, right.Host))
		}
	}
	return errors.Join(errs...)
}

// filterTable is a firewall's own table.
const filterTable = "bench"

// filterAdverts drops Tandem's adverts and answers, which are UDP, and VRRP, protocol 112.
func (v faultTarget) filterAdverts() error {
	return v.backup.nft(firewall("udp dport 7947 drop", "ip protocol 112 drop"))
}

// rejectChannel answers like a firewall that does not know this port. The rules cover both ends and both
// directions. So they also affect existing connections, whichever side opened them.
func (v faultTarget) rejectChannel() error {
	rules := firewall("tcp dport 7947 reject with tcp reset", "tcp sport 7947 reject with tcp reset")
	return errors.Join(v.active.nft(rules), v.backup.nft(rules))
}

func (v faultTarget) closePort() error {
	return v.active.nft(firewall(fmt.Sprintf("tcp dport %d tcp flags syn drop", sitePort)))
}

func (v faultTarget) unfilter() error {
	const remove = "add table inet " + filterTable + "; delete table inet " + filterTable
	return errors.Join(v.active.nft(remove), v.backup.nft(remove))
}

// firewall returns a table with these rules for incoming packets.
func firewall(rules ...string) string {
	return "add table inet " + filterTable + " { chain in { type filter hook input priority 0; " + strings.Join(rules, "; ") + "; }; }"
}

func (v faultTarget) unplug() error { return v.active.PortDown() }
func (v faultTarget) plug() error   { return v.active.PortUp() }

func (v faultTarget) dropInboundActive() error    { return v.active.Deafen() }
func (v faultTarget) restoreInboundActive() error { return v.active.Undeafen() }
func (v faultTarget) dropInboundBackup() error    { return v.backup.Deafen() }
func (v faultTarget) restoreInboundBackup() error { return v.backup.Undeafen() }
func (v faultTarget) dropOutbound() error         { return v.active.Silence() }
func (v faultTarget) restoreOutbound() error      { return v.active.Unsilence() }
func (v faultTarget) isolate() error              { return v.active.Isolate() }
func (v faultTarget) unisolate() error            { return v.active.Unisolate() }
