package control

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/admin/timeline"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/chans"
	"github.com/tandem-lb/tandem/membership"
)

// The tandem command runs a rehearsal, and sends its commands here: to this balancer, to others as remote commands, and to
// agents. Each fault ends by itself on the host where it was caused. So nothing has to be undone here if the command
// dies.

// cmdFault is the first word of a remote command. An [api.Fault] in JSON follows.
const cmdFault = "harm "

func (p *Process) injectFault(ctx context.Context, h api.Fault) (api.Done, error) {
	if there, err := p.isRemote(h.Node); there || err != nil {
		text, _ := json.Marshal(h) // cannot fail: there are only texts and a number
		return p.forwardDone(ctx, h.Node, cmdFault+string(text), err)
	}
	cmd := ipc.Fault{What: h.What, For: h.For}
	if h.What == api.FaultBackend {
		b, err := p.redundantBackend(h.Backend)
		if err != nil {
			return api.Done{}, err
		}
		cmd.Backend = b.Addr
	}
	return p.audited(ctx, "rehearse "+strings.TrimSpace(h.What+" "+h.Backend), "", func() (api.Done, error) {
		o, err := p.commands.run(ctx, func(id uint64) ipc.Message { cmd.ID = id; return &cmd })
		if err != nil {
			return api.Done{}, err
		}
		return api.Done{Message: o.Message}, nil
	})
}

// runRemoteFault causes the fault that another balancer has ordered for a rehearsal.
func (p *Process) runRemoteFault(ctx context.Context, what string) (api.Done, error) {
	var h api.Fault
	if err := json.Unmarshal([]byte(strings.TrimPrefix(what, cmdFault)), &h); err != nil {
		return api.Done{}, fmt.Errorf("harm: %w", err)
	}
	h.Node = ""
	return p.injectFault(ctx, h)
}

// redundantBackend finds a backend, and refuses it if its pool needs it.
func (p *Process) redundantBackend(name string) (ipc.Backend, error) {
	_, pool, b, err := p.pools.find(name)
	if err != nil {
		return b, err
	}
	proxies, _ := p.observed.proxyViews()
	for _, v := range proxies {
		for _, known := range v.reported.Pools {
			for _, o := range known.Backends {
				if known.Name == pool && o.ID != b.ID && o.State == status.BackendUp && o.Weight > 0 {
					return b, nil
				}
			}
		}
	}
	return b, &api.Error{Message: fmt.Sprintf("pool %s has no other backend that is up", pool), Remedy: "start a second one first"}
}

// restartApp makes a backend's agent stop and restart it.
func (p *Process) restartApp(ctx context.Context, name string) (r api.AppRestart, err error) {
	b, err := p.redundantBackend(name)
	if err != nil {
		return r, err
	}
	if addr, ok := strings.CutPrefix(b.ID, staticPrefix); ok {
		return r, &api.Error{Message: fmt.Sprintf("no agent runs %s, so it cannot be stopped gracefully", addr)}
	}
	_, err = p.audited(ctx, "restart "+name, "", func() (api.Done, error) {
		if r, err = requestRestart(ctx, p.cluster, identity{p.initial.Node, p.config.Load().ProofKey}, membership.AppMember(b.ID), b.Addr); err != nil {
			return api.Done{}, err
		}
		did := fmt.Sprintf("%s ended %v after SIGTERM", r.Process, r.Took.Round(time.Millisecond))
		if r.Killed {
			did = fmt.Sprintf("%s did not obey SIGTERM and was killed after %v", r.Process, r.Took.Round(time.Millisecond))
		}
		return api.Done{Message: did}, nil
	})
	return r, err
}

// requestRestart sends the command to an agent, and waits until the app has ended.
func requestRestart(ctx context.Context, members querier, by identity, node string, app netip.AddrPort) (r api.AppRestart, err error) {
	if by.key == nil {
		return r, errNoKey
	}
	q := protocol.RestartQuestion{ID: make([]byte, 16), App: app}
	rand.Read(q.ID)
	for {
		var a protocol.Restart
		err := by.askSigned(&q, node, errUnknownBalancer, func() ([]byte, error) {
			a = protocol.Restart{}
			err := queryAgent(ctx, members, node, protocol.Question{Restart: &q}, &a)
			return a.Challenge, err
		})
		switch {
		case err != nil:
			return r, err
		case !a.Pending:
			return api.AppRestart{Process: a.Process, Took: a.Took, Killed: a.Killed}, nil
		case !chans.Sleep(ctx, 100*time.Millisecond):
			return r, ctx.Err()
		}
	}
}

// probe asks an agent to visit the site, or for the results of a visit.
func (p *Process) probe(ctx context.Context, v api.Probe) (out api.ProbeResult, err error) {
	by := identity{p.initial.Node, p.config.Load().ProofKey}
	if by.key == nil {
		return out, errNoKey
	}
	q := protocol.VisitQuestion{ID: v.ID, URL: v.URL, At: v.At, After: v.After}
	var a protocol.Visit
	err = by.askSigned(&q, v.Agent, errUnknownBalancer, func() ([]byte, error) {
		a = protocol.Visit{}
		err := queryAgent(ctx, p.cluster, v.Agent, protocol.Question{Visit: &q}, &a)
		return a.Challenge, err
	})
	if err != nil {
		return out, err
	}
	out = api.ProbeResult{Requests: make([]api.ProbeRequest, 0, len(a.Requests)), Next: a.Next, Now: a.Now, Settled: a.Settled}
	for _, r := range a.Requests {
		out.Requests = append(out.Requests, api.ProbeRequest(r))
	}
	return out, nil
}

// queryAgent sends one question to an agent.
func queryAgent(ctx context.Context, members querier, node string, q protocol.Question, answer any) error {
	question, err := protocol.Encode(q)
	if err != nil {
		return err
	}
	b, err := members.Ask(ctx, node, question)
	if errors.Is(err, membership.ErrUnknownMember) {
		return &api.Error{Message: node + " is not a live member", Remedy: "'tandem members' shows what gossip knows of it"}
	}
	if err == nil {
		err = protocol.ParseAnswer(b, answer)
	}
	if err != nil {
		return &api.Error{Message: fmt.Sprintf("the agent %s did not run the command: %v", node, err)}
	}
	return nil
}

// subjectRehearsal is the subject of a whole rehearsal in the timeline. Its entry outlives the process, so the metrics
// read it from there.
const subjectRehearsal = "rehearsal"

const (
	rehearsalPassed = "as documented"
	rehearsalFailed = "to mend"
)

func (p *Process) rehearsed(ctx context.Context, r status.Rehearsal) (api.Done, error) {
	e := status.Entry{Kind: timeline.KindCommand, Subject: subjectRehearsal, To: rehearsalPassed, Detail: r.Text, Who: api.Caller(ctx)}
	if !r.OK {
		e.To = rehearsalFailed
	}
	p.timeline.Record(e)
	p.lastRehearsal.Store(&status.Rehearsal{At: time.Now(), OK: r.OK, Text: r.Text})
	return api.Done{Message: "noted"}, nil
}

// findRehearsal finds the last rehearsal in the timeline of earlier processes.
func (p *Process) findRehearsal() {
	for _, e := range p.timeline.Query(timeline.Filter{Kinds: []string{timeline.KindCommand}}) {
		if e.Subject == subjectRehearsal && e.Node == p.initial.Node {
			p.lastRehearsal.Store(&status.Rehearsal{At: e.Time, OK: e.To == rehearsalPassed, Text: e.Detail})
		}
	}
}
