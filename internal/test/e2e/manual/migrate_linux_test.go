package manual

import (
	"fmt"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// Commands on the host with Tandem.
const (
	keeperPID  = "$(cat /run/systemctl-tandem.pid)"
	killKeeper = "kill -KILL " + keeperPID + "; rm /run/systemctl-tandem.pid"
	// Without a stack no new child of the keeper can start.
	breakProxy = "prlimit --pid " + keeperPID + " --stack=0:; kill -KILL $(tandem status | awk '/^proxy +[0-9]/ {print $2}')"
	mendProxy  = "prlimit --pid " + keeperPID + " --stack=8388608:"
)

// halfwayFault happens while lb1 runs keepalived and HAProxy, and lb2 runs Tandem.
type halfwayFault struct {
	name           string
	owner, host    string // of the VIP before the fault; of the fault
	inject, repair string
	repaired       string // the owner after the repair
}

var (
	haproxyEnds    = halfwayFault{"HAProxy ends", "lb1", "lb1", "systemctl stop haproxy", "systemctl start haproxy", "lb1"}
	keepalivedEnds = halfwayFault{"keepalived ends", "lb1", "lb1", "systemctl stop keepalived", "systemctl start keepalived", "lb1"}
	keeperDies     = halfwayFault{"the keeper is killed", "lb2", "lb2", killKeeper, "systemctl start tandem", "lb1"}
	keeperFreezes  = halfwayFault{"the keeper is frozen", "lb2", "lb2", "kill -STOP " + keeperPID, "kill -CONT " + keeperPID, "lb2"} // it still has the priority of the handover
	proxyFails     = halfwayFault{"the proxy cannot start", "lb2", "lb2", breakProxy, mendProxy, "lb1"}
)

// onBackup returns the fault for the time in which the other host has the VIP.
func (f halfwayFault) onBackup() halfwayFault {
	f.name, f.owner, f.repaired = f.name+" on the backup", rig.Other(f.owner), rig.Other(f.owner)
	return f
}

func TestEitherHalfMayFailDuringTheMigration(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, script string
		faults       []halfwayFault
	}{
		{"a script without a weight", "", []halfwayFault{haproxyEnds, keeperDies.onBackup(), keeperFreezes, proxyFails}},
		{"a script with a weight", "weight 2", []halfwayFault{haproxyEnds, keepalivedEnds, haproxyEnds.onBackup(), keeperDies}},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newMigration(t)
			m.run("lb1", "sed -i 's/^\tinterval 1$/&\\n"+c.script+"/' /etc/keepalived/keepalived.conf; systemctl start haproxy keepalived")
			m.follow(stepPrepare, 0, 2)
			m.untilOnly("lb1")
			m.run("lb2", "systemctl start tandem")
			for _, f := range c.faults {
				m.moveTo(f.owner)
				m.outage(f.name, func() { m.run(f.host, f.inject); m.untilOnly(rig.Other(f.host)) })
				m.outage(f.name+", and is repaired", func() {
					m.run(f.host, f.repair)
					if f.repaired == "lb2" {
						m.untilOnly("lb2")
					} else {
						m.untilPartnered()
					}
				})
			}
			m.moveTo("lb2")
			m.outage("maintenance", func() { m.run("lb2", "tandem maint on"); m.untilOnly("lb1") })
		})
	}
}

// untilOnly waits until a host is the only owner of the VIP, and clients are served.
func (m *migration) untilOnly(host string) {
	m.T.Helper()
	m.Until(host+" alone owns the VIP, and serves", func() (bool, string) {
		if owner := m.Net.Owner(); owner != host {
			return false, fmt.Sprintf("the owner is %q", owner)
		}
		_, err := m.Get()
		return err == nil, fmt.Sprint(err)
	})
}

// untilPartnered waits until keepalived on lb1 has the VIP, and lb2 knows that and could take over.
func (m *migration) untilPartnered() {
	m.T.Helper()
	m.Until("lb2 is keepalived's backup", func() (bool, string) {
		st, err := m.Status("lb2")
		return err == nil && len(st.Groups) == 1 && len(st.Groups[0].VRRP) == 1 && st.Groups[0].VRRP[0].Partner.Master && st.Groups[0].Fitness == 255 && st.Groups[0].State == "backup", fmt.Sprint(st.Groups, err)
	})
	m.untilOnly("lb1")
}

// moveTo hands the VIP over, unless that host has it.
func (m *migration) moveTo(host string) {
	m.T.Helper()
	if m.Net.Owner() == "lb1" {
		m.untilPartnered()
	}
	if m.Net.Owner() != host {
		m.outage("a handover to "+host, func() { m.run("lb2", "tandem handover"); m.untilOnly(host) })
	}
}

// outage runs f under load, and logs for how long clients were not served.
func (m *migration) outage(what string, f func()) {
	m.T.Helper()
	tally, gap := m.LoadWithGap(100*time.Millisecond, f)
	m.T.Logf("%s: an outage of %v, in which %d requests failed", what, gap.Round(time.Millisecond), tally.Failed)
}
