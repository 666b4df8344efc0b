package control

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// proxyView is what control has sent to one proxy, and that proxy's last report.
type proxyView struct {
	sent     *ipc.Pools // nil: nothing sent yet
	reported *ipc.ProxyState
}

// inFlight counts the running requests of all proxies to the apps of a member. While no proxy runs, it reports that new
// requests may come: a new proxy could get the list of apps at any moment.
func inFlight(name string, proxies []proxyView) protocol.InFlight {
	answer := protocol.InFlight{Accepting: len(proxies) == 0}
	for _, p := range proxies {
		if p.sent == nil {
			answer.Accepting = true
			continue
		}
		for _, pool := range p.sent.Pools {
			for _, b := range pool.Backends {
				if membership.AppMember(b.ID) == name && (!b.Drain || b.KeepSticky) {
					answer.Accepting = true
				}
			}
		}
		for _, pool := range p.reported.Pools {
			for _, b := range pool.Backends {
				if membership.AppMember(b.ID) != name {
					continue
				}
				answer.Requests += int(b.Current)
				if b.State == status.BackendUp {
					answer.Accepting = true
				}
			}
		}
	}
	return answer
}

// logRequest makes the question to an agent from an operator's query.
func logRequest(q api.LogQuery) protocol.Question {
	return protocol.Question{Log: &protocol.LogQuestion{Run: q.Run, After: q.After, Last: q.Last, Process: q.Process}}
}

// logPage converts an agent's answer for the API.
func logPage(node string, l protocol.Log) api.LogPage {
	page := api.LogPage{Node: node, Run: l.Run, Lines: []api.LogLine{}, Next: l.Next, Lost: l.Lost, More: l.More}
	for _, line := range l.Lines {
		page.Lines = append(page.Lines, api.LogLine(line))
	}
	return page
}

// querier sends a question to a member. membership.Cluster implements it.
type querier interface {
	Ask(ctx context.Context, name string, question []byte) ([]byte, error)
}

// identity is this balancer's name and signing key for questions about logs and for commands to other members.
type identity struct {
	node string
	key  ed25519.PrivateKey // nil: it cannot sign
}

// askSigned asks target the question q. send does that once, and returns the challenge in the answer, if it has one. askSigned
// then signs q and sends it again. It returns refused if it cannot sign, or if target does not accept the signature.
func (by identity) askSigned(q protocol.Signable, target string, refused error, send func() (challenge []byte, err error)) error {
	for {
		challenge, err := send()
		switch {
		case err != nil || len(challenge) == 0:
			return err
		case by.key == nil || protocol.HasProof(q):
			return refused
		}
		protocol.Sign(q, challenge, by.key, by.node, target)
	}
}

// Errors for an agent that refuses to show its log.
var (
	errNoLogKey = &api.Error{
		Message: "the agent shows its log only to authenticated balancers, and this one has no balancer key",
		Remedy:  "give all balancers a key (tandem keygen), or set read_by_anyone for the agent",
	}
	errUnknownBalancer = &api.Error{
		Message: "the agent does not accept this node as a balancer: its gossip key file has the public line of another balancer key",
		Remedy:  "put what 'tandem keygen --public balancer.key' prints into it, and restart the agent",
	}
)

// fetchLog asks an agent for lines of its log. If the agent wants a proof, it first answers with a text to sign.
func fetchLog(ctx context.Context, members querier, by identity, q api.LogQuery) (api.LogPage, error) {
	question, refused := logRequest(q), errUnknownBalancer
	if by.key == nil {
		refused = errNoLogKey
	}
	var l protocol.Log
	err := by.askSigned(question.Log, q.Node, refused, func() (_ []byte, err error) {
		l, err = queryLog(ctx, members, q.Node, question)
		return l.Challenge, err
	})
	return logPage(q.Node, l), err
}

// queryLog sends one question about a log.
func queryLog(ctx context.Context, members querier, node string, q protocol.Question) (l protocol.Log, err error) {
	question, err := protocol.Encode(q)
	if err != nil {
		return l, err
	}
	b, err := members.Ask(ctx, node, question)
	if errors.Is(err, membership.ErrUnknownMember) {
		return l, &api.Error{Message: fmt.Sprintf("there is no member called %s", node), Remedy: "'tandem members' names them"}
	}
	if err == nil {
		err = protocol.ParseAnswer(b, &l)
	}
	return l, err
}
