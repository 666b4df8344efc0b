package supervise

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/test/ipctest"
)

func hookOf(command string) settings.Hook {
	return settings.Hook{Name: "h", User: config.DefaultUser, Argv: []string{command}}
}

// prepare takes reload 1, to a configuration with these hooks, as far as the runners.
func (c *fixture) prepare(hooks ...settings.Hook) *Change {
	c.t.Helper()
	change := c.s.NewChange(1, &config.Config{Hooks: hooks}, proxyConfig(c.t), ipctest.Encode(c.t, &ipc.ControlStart{Programs: 1}))
	if err := change.Open(); err != nil {
		c.t.Fatal(err)
	}
	change.PrepareOthers()
	return change
}

func TestAReloadHasTheRunnerOfAUserPrepareAndCommit(t *testing.T) {
	c, _ := newFixture(t, hookOf("/bin/true"))
	d := c.s.runners.all[0]
	heard := c.start(d.Child)
	change := c.prepare(hookOf("/bin/false"))
	if m := ipctest.Next[*ipc.Prepare](t, heard); m.Runner.Programs != 1 || m.Runner.Hooks[0].Argv[0] != "/bin/false" {
		t.Errorf("prepares %+v", m.Runner)
	}
	if d.start.Hooks[0].Argv[0] != "/bin/true" {
		t.Error("a runner that is started again before the commit would run what is not in effect")
	}
	c.s.RunnerMessage(children.Message{Child: d.Child, Message: &ipc.Prepared{ID: 1}})
	if m := ipctest.Next[*ipc.Prepare](t, c.control); m.Control.Programs != 1 {
		t.Errorf("control prepares %+v", m.Control)
	}
	change.Apply()
	ipctest.Next[*ipc.Commit](t, heard)
	if len(c.s.runners.all) != 1 || d.start.Hooks[0].Argv[0] != "/bin/false" || d.start.Programs != 1 {
		t.Errorf("in effect is %+v", d.start)
	}
}

func TestAUserThatHadNoneGetsARunnerBeforeControlIsAsked(t *testing.T) {
	c, _ := newFixture(t)
	change := c.prepare(hookOf("/bin/true"))
	if len(c.started) != 1 || len(c.s.runners.all) != 0 {
		t.Fatalf("started %d runners, %d in effect; want one that is not", len(c.started), len(c.s.runners.all))
	}
	child := c.started[0]
	if m := ipctest.Next[*ipc.RunnerStart](t, c.start(child)); m.Programs != 1 || len(m.Hooks) != 1 {
		t.Errorf("it is started with %+v", m)
	}
	m := ipctest.Next[*ipc.Link](t, c.control)
	for m.Runner == "" { // until the message for the runner, not the proxy
		m = ipctest.Next[*ipc.Link](t, c.control)
	}
	if m.Runner != "tandem-hook" {
		t.Errorf("control is joined to the runner of %q", m.Runner)
	}
	c.s.RunnerMessage(children.Message{Child: child, Message: &ipc.Ready{}})
	ipctest.Next[*ipc.Prepare](t, c.control)
	change.Apply()
	if len(c.s.runners.all) != 1 || c.s.runners.all[0].Child != child {
		t.Errorf("in effect are %d", len(c.s.runners.all))
	}
	if !c.dies(child) {
		t.Error("it is not started again")
	}
}

func TestARunnerForAReloadThatFailsIsLetGo(t *testing.T) {
	c, _ := newFixture(t)
	c.prepare(hookOf("/bin/true"))
	child := c.started[0]
	c.s.Abort(1)
	for range c.start(child) { // this process starts too late, so its connection ends
	}
	if c.dies(child) {
		t.Error("it is started again")
	}
}

func TestARunnerThatDiesBeforeTheCommitIsALossAndIsStartedAgain(t *testing.T) {
	c, _ := newFixture(t, hookOf("/bin/true"))
	child := c.s.runners.all[0].Child
	c.start(child)
	c.prepare(hookOf("/bin/false"))
	if loss := c.s.Ended(children.Ended{Child: child}); loss != (Loss{RunnerName, "tandem-hook"}) {
		t.Errorf("the loss is %+v", loss)
	}
	if !<-child.Restart {
		t.Error("it is not started again")
	}
}

func TestARunnerWithoutWorkIsToldSoAndNotStartedAgain(t *testing.T) {
	c, _ := newFixture(t, hookOf("/bin/true"))
	child := c.s.runners.all[0].Child
	heard := c.start(child)
	change := c.prepare()
	if m := ipctest.Next[*ipc.Prepare](t, heard); m.Runner == nil || len(m.Runner.Hooks) != 0 {
		t.Errorf("prepares %+v", m.Runner)
	}
	c.s.RunnerMessage(children.Message{Child: child, Message: &ipc.Prepared{ID: 1}})
	change.Apply()
	if len(c.s.runners.all) != 0 {
		t.Error("it is still wanted")
	}
	if c.dies(child) {
		t.Error("it is started again")
	}
}

// A runner that is restarting when a reload begins must not block the reload.
func TestARunnerThatComesBackDuringAReloadIsPreparedToo(t *testing.T) {
	c, _ := newFixture(t, hookOf("/bin/true"))
	change := c.prepare(hookOf("/bin/false"))
	ipctest.Next[*ipc.Prepare](t, c.control)
	heard := c.start(c.s.runners.all[0].Child)
	if m := ipctest.Next[*ipc.RunnerStart](t, heard); m.Hooks[0].Argv[0] != "/bin/true" {
		t.Errorf("it is started with %+v", m)
	}
	if m := ipctest.Next[*ipc.Prepare](t, heard); m.Runner.Hooks[0].Argv[0] != "/bin/false" {
		t.Errorf("prepares %+v", m.Runner)
	}
	change.Apply()
	ipctest.Next[*ipc.Commit](t, heard)
}
