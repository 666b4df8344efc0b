package runner

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/hook"
	"github.com/tandem-lb/tandem/internal/hook/template"
)

// Process is one runner.
type Process struct {
	log    *slog.Logger
	level  *slog.LevelVar
	keeper *ipc.Conn

	stop context.CancelFunc // ends the process

	allowed allowlist
	running atomic.Int64 // running programs of hooks
	checks  atomic.Int64 // running check commands
	tasks   atomic.Int64 // connections to control, hooks and templates
	retired atomic.Bool  // the process ends when tasks is 0
	work    sync.WaitGroup
}

// Run runs a runner. Commands come through f, one end of a socketpair whose other end the keeper has. Run returns nil
// when it was told to stop or the keeper is gone. All programs have ended by then.
func Run(f *os.File, level *slog.LevelVar, log *slog.Logger) error {
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGUSR1)
	conn, err := ipc.New(f)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	p := &Process{log: log, level: level, keeper: conn, stop: stop}
	defer p.work.Wait()
	defer stop()
	var refused error
	conn.Run(ctx, func(m ipc.Message, files []*os.File) {
		if err := p.handleKeeper(ctx, m, files); err != nil {
			refused = err
			stop()
		}
	})
	return refused
}

// handleKeeper handles each message of the keeper, in order.
func (p *Process) handleKeeper(ctx context.Context, m ipc.Message, files []*os.File) error {
	switch m := m.(type) {
	case *ipc.RunnerStart:
		p.allowed.begin(m)
		p.level.Set(slog.Level(m.LogLevel))
		return p.keeper.Send(&ipc.Ready{})
	case *ipc.Prepare:
		p.allowed.prepare(m.Runner)
		return p.keeper.Send(&ipc.Prepared{ID: m.ID})
	case *ipc.Abort:
		p.allowed.prepare(nil)
	case *ipc.Commit:
		p.reloaded(p.allowed.commit())
	case *ipc.Link:
		if len(files) == 1 {
			conn, err := ipc.New(files[0])
			if err != nil {
				return fmt.Errorf("link to control: %w", err)
			}
			p.task(func() { p.serve(ctx, conn) })
			return nil
		}
	case *ipc.Stop:
		p.work.Go(func() { p.linger(ctx, m.Grace/2); p.stop() })
	}
	for _, f := range files {
		f.Close()
	}
	return nil
}

// reloaded handles the configuration now in effect. If there is nothing to run, the process ends once control has
// disconnected and all running programs have ended.
func (p *Process) reloaded(now *ipc.RunnerStart) {
	p.level.Set(slog.Level(now.LogLevel))
	p.retired.Store(now.Empty())
	p.endIfDone()
}

// task runs f in a goroutine of its own.
func (p *Process) task(f func()) {
	p.tasks.Add(1)
	p.work.Go(func() {
		f()
		p.tasks.Add(-1)
		p.endIfDone()
	})
}

func (p *Process) endIfDone() {
	if p.retired.Load() && p.tasks.Load() == 0 {
		p.stop()
	}
}

// linger gives running programs a moment to end, so that programs started by an orderly stop of this balancer can
// finish. It also waits for control to disconnect, whose last commands may still be on their way.
func (p *Process) linger(ctx context.Context, most time.Duration) {
	const poll = 10 * time.Millisecond
	for end := time.Now().Add(most); p.tasks.Load() > 0 && time.Now().Before(end); {
		select {
		case <-ctx.Done():
			return
		case <-time.After(poll):
		}
	}
}

// serve handles the commands of one control process until it disconnects.
func (p *Process) serve(ctx context.Context, conn *ipc.Conn) {
	connCtx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	conn.Run(connCtx, func(m ipc.Message, files []*os.File) {
		for _, f := range files {
			f.Close()
		}
		switch m := m.(type) {
		case *ipc.RunHook:
			p.begin(ctx, conn, m)
		case *ipc.RunCheck:
			p.beginCheck(ctx, conn, m)
		case *ipc.Render:
			p.task(func() { p.render(ctx, conn, m) })
		}
	})
}

// begin runs a hook's program in a goroutine of its own.
func (p *Process) begin(ctx context.Context, conn *ipc.Conn, cmd *ipc.RunHook) {
	program, err := p.program(cmd)
	if p.running.Add(1) > hook.MaxRunning && err == nil {
		err = fmt.Errorf("%d programs are running, which is the limit", hook.MaxRunning)
	}
	if err != nil {
		p.running.Add(-1)
		p.report(conn, cmd, hook.Result{Err: err.Error(), At: time.Now()})
		return
	}
	p.task(func() {
		defer p.running.Add(-1)
		p.report(conn, cmd, hook.Run(ctx, program))
	})
}

// program returns the program for a command: a hook of the keeper's, with Tandem's own variables.
func (p *Process) program(cmd *ipc.RunHook) (hook.Program, error) {
	for _, v := range cmd.Env {
		if !strings.HasPrefix(v, "TANDEM_") && !strings.HasPrefix(v, "SERF_") {
			return hook.Program{}, fmt.Errorf("control wants to set the variable %.20q, which hooks may not get", v)
		}
	}
	h, err := p.allowed.hook(cmd.Programs, cmd.Hook)
	if err != nil {
		return hook.Program{}, err
	}
	return hook.Program{Argv: h.Argv, Env: append([]string{hook.Path}, cmd.Env...), Stdin: cmd.Stdin, Timeout: h.Timeout}, nil
}

func (p *Process) report(conn *ipc.Conn, cmd *ipc.RunHook, r hook.Result) {
	err := conn.Send(&ipc.HookEnded{
		ID: cmd.ID, Error: r.Err, TimedOut: r.TimedOut, Output: strings.ToValidUTF8(r.Output, "?"), Took: r.Took, At: r.At,
	})
	if err != nil {
		p.log.Warn("a hook has ended, and control is not connected", "hook", cmd.Hook, "took", r.Took, "err", r.Error())
	}
}

// trialLimit bounds a trial. A reload waits for it, and the keeper gives up a little later.
const trialLimit = 10 * time.Second

// render renders a template, or tries it out, and reports the result.
func (p *Process) render(ctx context.Context, conn *ipc.Conn, cmd *ipc.Render) {
	began := time.Now()
	var changed bool
	job, at, err := p.allowed.job(cmd.Programs, cmd.Target)
	switch {
	case err != nil:
	case cmd.Trial:
		err = try(ctx, job, cmd.Data)
	default:
		changed, err = apply(ctx, job, at, cmd.Data)
	}
	answer := &ipc.Rendered{Programs: cmd.Programs, Trial: cmd.Trial, Target: cmd.Target, Changed: changed, Took: time.Since(began)}
	if err != nil {
		answer.Error = err.Error()
	}
	if err := conn.Send(answer); err != nil {
		p.log.Warn("a template was rendered, and control is not connected", "target", cmd.Target, "changed", changed, "err", answer.Error)
	}
}

func apply(ctx context.Context, job template.Job, at *sync.Mutex, data json.RawMessage) (changed bool, err error) {
	d, err := dataOf(data)
	if err != nil {
		return false, err
	}
	at.Lock()
	defer at.Unlock()
	return job.Apply(ctx, d)
}

// try finds errors in a template, as far as the present data can show them.
func try(ctx context.Context, job template.Job, data json.RawMessage) error {
	if len(data) == 0 {
		return template.Parse(job.Source)
	}
	d, err := dataOf(data)
	if err != nil {
		return err
	}
	bound, cancel := context.WithTimeout(ctx, trialLimit)
	defer cancel()
	err = job.Try(bound, d)
	if errors.Is(bound.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("its check has not ended within %v", trialLimit)
	}
	return err
}

func dataOf(b json.RawMessage) (d template.Data, err error) {
	if err = json.Unmarshal(b, &d); err != nil {
		err = fmt.Errorf("data of the template: %w", err)
	}
	return d, err
}
