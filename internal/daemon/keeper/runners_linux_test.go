package keeper

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/hook"
)

// The configuration must not import package hook, so it has its own list of events.
func TestTheConfigurationKnowsEveryEvent(t *testing.T) {
	known, all := slices.Sorted(slices.Values(config.HookEvents)), slices.Sorted(slices.Values(hook.Names))
	if diff := cmp.Diff(all, known); diff != "" {
		t.Errorf("events (-hook +config):\n%s", diff)
	}
	if diff := cmp.Diff(hook.SerfNames, config.SerfEvents); diff != "" {
		t.Errorf("Serf's events (-hook +config):\n%s", diff)
	}
}

func TestAUserThatThereIsNotIsAnErrorButForTheDefault(t *testing.T) {
	if _, err := identityOf("nobody-of-this-name"); err == nil || !strings.Contains(err.Error(), "useradd --system nobody-of-this-name") {
		t.Errorf("error %v, want one with the remedy", err)
	}
	if who, err := identityOf(config.DefaultUser); err != nil || who.Cred == nil && who.Note == "" {
		t.Errorf("%+v, %v", who, err)
	}
}

const oneHook = "[[hook]]\nname = \"h\"\nevents = [\"fault\"]\ncommand = [\"/bin/true\"]\n"

// hooked returns a company with a runner of tandem-hook that reloads from one configuration to another, as far as the
// runners are concerned.
func hooked(t *testing.T, from, to string) (c *fixture, heard chan ipc.Message) {
	t.Helper()
	c, _ = newFixture(t)
	old, err := loadReference(t, from)
	if err != nil {
		t.Fatal(err)
	}
	if c.l.runners.all, err = newRunners(runnerStarts(old, 0), old, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	for _, d := range c.l.runners.all {
		conn, reported := joined(t)
		c.l.childStarted(children.Started{Child: d.child, Conn: conn})
		heard = reported
	}
	c.reloading(from, to)
	c.receives(c.l.proxies.current, &ipc.Prepared{ID: 1})
	return c, heard
}

// commits commits the reload for the runners.
func (c *fixture) commits() {
	r := c.l.reloads.current
	c.l.runners.commit(r.id)
	r.waits = map[string]bool{proxyName: true, controlName: true}
}

func TestAReloadHasTheRunnerOfAUserPrepareAndCommit(t *testing.T) {
	c, heard := hooked(t, reloadBase+oneHook, reloadBase+strings.Replace(oneHook, "/bin/true", "/bin/false", 1))
	d := c.l.runners.all[0]
	if m := next[*ipc.Prepare](t, heard); m.Runner.Programs != 1 || m.Runner.Hooks[0].Argv[0] != "/bin/false" {
		t.Errorf("prepares %+v", m.Runner)
	}
	if d.start.Hooks[0].Argv[0] != "/bin/true" {
		t.Error("a runner that is started again before the commit would run what is not in effect")
	}
	c.l.childMessage(children.Message{Child: d.child, Message: &ipc.Prepared{ID: 1}})
	if m := next[*ipc.Prepare](t, c.control); m.Control.Programs != 1 {
		t.Errorf("control prepares %+v", m.Control)
	}
	c.commits()
	next[*ipc.Commit](t, heard)
	if len(c.l.runners.all) != 1 || d.start.Hooks[0].Argv[0] != "/bin/false" || d.start.Programs != 1 {
		t.Errorf("in effect is %+v", d.start)
	}
}

func TestAUserThatHadNoneGetsARunnerBeforeControlIsAsked(t *testing.T) {
	c, _ := hooked(t, reloadBase, reloadBase+oneHook)
	if len(c.started) != 1 || len(c.l.runners.all) != 0 {
		t.Fatalf("started %d runners, %d in effect; want one that is not", len(c.started), len(c.l.runners.all))
	}
	child := c.started[0]
	conn, heard := joined(t)
	c.l.childStarted(children.Started{Child: child, Conn: conn})
	if m := next[*ipc.RunnerStart](t, heard); m.Programs != 1 || len(m.Hooks) != 1 {
		t.Errorf("it is started with %+v", m)
	}
	m := next[*ipc.Link](t, c.control)
	for m.Runner == "" { // until the message for the runner, not the proxy
		m = next[*ipc.Link](t, c.control)
	}
	if m.Runner != "tandem-hook" {
		t.Errorf("control is joined to the runner of %q", m.Runner)
	}
	c.l.childMessage(children.Message{Child: child, Message: &ipc.Ready{}})
	next[*ipc.Prepare](t, c.control)
	c.commits()
	if len(c.l.runners.all) != 1 || c.l.runners.all[0].child != child {
		t.Errorf("in effect are %d", len(c.l.runners.all))
	}
	c.l.childEnded(children.Ended{Child: child, Err: nil})
	if !<-child.Restart {
		t.Error("it is not started again")
	}
}

func TestARunnerForAReloadThatFailsIsLetGo(t *testing.T) {
	c, _ := hooked(t, reloadBase, reloadBase+oneHook)
	child := c.started[0]
	c.l.reloads.prepared(controlName, &ipc.Prepared{ID: 1, Error: "template for /x: no"})
	if o := c.outcome(); !strings.Contains(o.Error, "/x: no") {
		t.Errorf("told %+v", o)
	}
	conn, heard := joined(t) // this process starts too late
	c.l.childStarted(children.Started{Child: child, Conn: conn})
	for range heard {
	}
	c.l.childEnded(children.Ended{Child: child, Err: nil})
	if <-child.Restart {
		t.Error("it is started again")
	}
}

func TestARunnerThatDiesBeforeTheCommitEndsTheReloadAndIsStartedAgain(t *testing.T) {
	c, _ := hooked(t, reloadBase+oneHook, reloadBase+oneHook+strings.Replace(oneHook, `"h"`, `"i"`, 1))
	d := c.l.runners.all[0]
	c.l.childEnded(children.Ended{Child: d.child, Err: nil})
	if o := c.outcome(); !strings.Contains(o.Error, "the runner of tandem-hook ended") {
		t.Errorf("told %+v", o)
	}
	if !<-d.child.Restart {
		t.Error("it is not started again")
	}
}

func TestARunnerWithoutWorkIsToldSoAndNotStartedAgain(t *testing.T) {
	c, heard := hooked(t, reloadBase+oneHook, reloadBase)
	d := c.l.runners.all[0]
	if m := next[*ipc.Prepare](t, heard); m.Runner == nil || len(m.Runner.Hooks) != 0 {
		t.Errorf("prepares %+v", m.Runner)
	}
	c.l.childMessage(children.Message{Child: d.child, Message: &ipc.Prepared{ID: 1}})
	c.commits()
	if len(c.l.runners.all) != 0 {
		t.Error("it is still wanted")
	}
	c.l.childEnded(children.Ended{Child: d.child, Err: nil})
	if <-d.child.Restart {
		t.Error("it is started again")
	}
}

// A runner that is restarting when a reload begins must not block the reload.
func TestARunnerThatComesBackDuringAReloadIsPreparedToo(t *testing.T) {
	c, _ := newFixture(t)
	old, err := loadReference(t, reloadBase+oneHook)
	if err != nil {
		t.Fatal(err)
	}
	if c.l.runners.all, err = newRunners(runnerStarts(old, 0), old, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	c.reloading(reloadBase+oneHook, reloadBase+strings.Replace(oneHook, "/bin/true", "/bin/false", 1))
	c.receives(c.l.proxies.current, &ipc.Prepared{ID: 1})
	next[*ipc.Prepare](t, c.control)
	conn, heard := joined(t)
	c.l.childStarted(children.Started{Child: c.l.runners.all[0].child, Conn: conn})
	if m := next[*ipc.RunnerStart](t, heard); m.Hooks[0].Argv[0] != "/bin/true" {
		t.Errorf("it is started with %+v", m)
	}
	if m := next[*ipc.Prepare](t, heard); m.Runner.Hooks[0].Argv[0] != "/bin/false" {
		t.Errorf("prepares %+v", m.Runner)
	}
	c.commits()
	next[*ipc.Commit](t, heard)
}
