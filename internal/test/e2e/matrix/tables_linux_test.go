package matrix

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// These tests take away a table's keeper, or flush the ruleset, while connections are busy. If a table is missing for only
// some milliseconds, the host resets them.

// keepBusy holds a busy connection for each client.
func (c *cell) keepBusy() *heldConnections {
	c.T.Helper()
	ctx := c.T.Context()
	b := &heldConnections{t: c.T}
	c.T.Cleanup(b.close)
	for i, source := range c.sources {
		c.Until("a client is served", func() (bool, string) { err := (&cellClients{c: c}).page(ctx, i); return err == nil, fmt.Sprint(err) })
		conn, err := rig.Connect(ctx, c.Client, source, netip.AddrPortFrom(c.vip, 80))
		c.Must(err)
		b.addSilent(conn)
		resp, err := rig.NewHTTPConn(conn, "site").Open("/echo", "Connection: upgrade", "Upgrade: websocket")
		if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
			c.T.Fatalf("no echo: %v, %v", resp, err)
		}
		b.keepBusy(i)
	}
	b.wantAlive("the start")
	return b
}

// echoUpgraded sends back what it gets. Unlike a series of requests, such a connection is not closed by a proxy that drains.
func echoUpgraded(w http.ResponseWriter) {
	if conn, from, err := w.(http.Hijacker).Hijack(); err == nil {
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
		io.Copy(conn, from.Reader)
	}
}

// flushRuleset flushes a host's ruleset, and waits until it has tables of the same kinds again.
func (c *cell) flushRuleset(lb string) {
	c.T.Helper()
	before := strings.ReplaceAll(c.Tables(lb), "tandem_fwd_probe_", "") // a self-test's table does not come back
	c.Nft(lb, "flush ruleset")
	c.Until("the tables are back", func() (bool, string) {
		now := c.Tables(lb)
		return !slices.ContainsFunc([]string{"tandem_default", "tandem_fwd_", "tandem_l4_", "tandem_nat_", "tandem_fence_"}, func(kind string) bool {
			return strings.Contains(before, kind) && !strings.Contains(now, kind)
		}), now
	})
}

// ownsTables reports whether this kernel can protect a table from a flush.
func (c *cell) ownsTables() bool { return c.kernelTakes("add table inet test { flags owner; }") }

func (c *cell) kernelTakes(rules string) bool {
	return c.Hosts["router"].Do(func() error {
		return exec.Command(rig.RequireProgram(c.T, "nft", "nftables"), "--check", rules).Run()
	}) == nil
}

// startSteady starts a site, and returns its active balancer.
func (c *cell) startSteady() string {
	c.startBalancers()
	c.untilSteady()
	if c.vrrp {
		c.untilPartnerOwns()
		c.mustRun("lb1", "handover")
	}
	return c.untilHealthy()
}

// killKeeper kills the active's keeper, and waits until the other balancers no longer count on it.
func (c *cell) killKeeper(lb string) {
	c.T.Helper()
	c.Signal(lb, syscall.SIGKILL)
	c.Until("another balancer is active", func() (bool, string) {
		g := c.group(c.besides(lb)[0])
		return g.Active != "" && g.Active != lb, g.Active
	})
}

func modeNamed(name string) mode {
	return modes[slices.IndexFunc(modes, func(m mode) bool { return m.name == name })]
}

// The kill comes last, so it also tries the tables that were restored.
func TestBusyConnectionsOutliveAFlushedRulesetAndThenTheirKeeper(t *testing.T) {
	rig.Tagged(t, rig.Rights, rig.Kernel)
	t.Parallel()
	for _, m := range modes {
		t.Run(m.name, func(t *testing.T) {
			if m == modeNamed("proxy") || m == modeNamed("nat") {
				rig.Tagged(t, rig.Short)
			}
			c := newCell(t, m, allSurroundings[0])
			lb := c.startSteady()
			busy, epoch := c.keepBusy(), c.group(lb).Epoch
			for _, each := range slices.Concat(c.balancers, c.balancers) {
				c.flushRuleset(each)
			}
			if c.ownsTables() {
				busy.wantAlive("a flush")
				if g := c.group(lb); g.Epoch != epoch {
					t.Fatalf("a flush has moved the VIP: %+v", g)
				}
			} else { // docs/reference/known-limits.md promises only that it serves again
				busy.close()
				lb = c.untilHealthy()
				busy = c.keepBusy()
			}
			if c.frontend == "nat" {
				c.UntilCopiedFrom(lb, c.besides(lb)...)
			}
			c.killKeeper(lb)
			if c.frontend != "" && !c.safety { // the fence ends them, and a service on the balancers is promised nothing
				busy.wantAlive("the keeper's death")
			}
			c.keepBusy()
		})
	}
}

func TestBusyConnectionsThatDrainOutliveTheActivesKeeper(t *testing.T) {
	rig.Tagged(t, rig.Short, rig.Kernel)
	c := newCell(t, modeNamed("proxy"), allSurroundings[0])
	lb := c.startSteady()
	busy := c.keepBusy()
	c.mustRun(lb, "handover")
	busy.wantAlive("the handover")
	if c.ownsTables() {
		c.flushRuleset(rig.Other(lb))
		busy.wantAlive("a flush")
	}
	c.killKeeper(rig.Other(lb))
	busy.wantAlive("the keeper's death")
}

// As after 'systemctl kill -s KILL'. No process is left that could hold a table.
func TestBusyConnectionsAtLayer4OutliveAllProcesses(t *testing.T) {
	rig.Tagged(t, rig.Kernel)
	t.Parallel()
	for _, name := range []string{"forward", "nat"} {
		t.Run(name, func(t *testing.T) {
			c := newCell(t, modeNamed(name), allSurroundings[0])
			lb := c.startSteady()
			busy := c.keepBusy()
			if name == "nat" {
				c.UntilCopiedFrom(lb, rig.Other(lb))
			}
			children := c.ChildrenOf(c.Procs[lb].Pid())
			c.Signal(lb, syscall.SIGSTOP)
			for _, pid := range children {
				c.Must(syscall.Kill(pid, syscall.SIGKILL))
			}
			c.killKeeper(lb)
			busy.wantAlive("the death of all processes")
			c.startBalancer(lb)
			c.untilHealthy()
			busy.wantAlive("the restart")
			c.stopWithoutTables(lb)
		})
	}
}

// nft is the witness of what this kernel can do.
func TestDoctorSaysWhatThisKernelLacks(t *testing.T) {
	rig.Tagged(t, rig.Short, rig.Kernel)
	c := newCell(t, modeNamed("nat"), allSurroundings[0])
	c.startBalancers()
	out, _ := c.Tandem(c.untilHealthy(), "doctor", "--json", "--config", c.file)
	for id, want := range map[string]bool{
		"kernel-twin-tables":  strings.Contains(c.RunNft("lb1", "list", "tables"), "-owned"),
		"old-kernel":          !c.ownsTables(),
		"kernel-no-rehearsal": !c.kernelTakes("add table netdev test { chain out { type filter hook egress device lo priority 0; }; }"),
		"kernel-no-nat":       false,
		"interface":           true,
	} {
		if strings.Contains(out, `"`+id+`"`) != want {
			t.Errorf("want the finding %s: %v; doctor says %s", id, want, out)
		}
	}
}

// A keeper is killed, and one of another version finds its proxy and its tables: on the way back, and in an upgrade.
func TestThisKeeperAndTheReleasedOneTakeOverEachOthersTables(t *testing.T) {
	t.Parallel()
	for i, name := range []string{"forward", "nat", "safety"} {
		t.Run(name, func(t *testing.T) {
			if i == 0 {
				rig.Tagged(t, rig.Short)
			}
			c := newCell(t, modeNamed(name), allSurroundings[0])
			released := c.NeedReleased()
			lb := c.startSteady()
			for _, next := range []string{released, "", released} {
				c.killKeeper(lb)
				c.Ended(lb)
				c.Exes = map[string]string{lb: next}
				c.startBalancer(lb)
				c.mustRun(c.untilHealthy(), "handover", "--to", lb)
				c.untilHealthy()
				c.keepBusy().close()
			}
			c.stopWithoutTables(lb)
		})
	}
}

func (c *cell) stopWithoutTables(lb string) {
	c.T.Helper()
	c.Signal(lb, syscall.SIGTERM)
	c.Must(c.Ended(lb))
	if left := c.RunNft(lb, "list", "tables"); strings.Contains(left, "tandem") {
		c.T.Errorf("a clean stop has left %s", left)
	}
}
