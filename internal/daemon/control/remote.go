package control

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/membership"
)

// A remote command is one that an operator enters on one balancer and another one runs. Any member with the gossip key
// could pretend to be a balancer, so remote commands are signed with a key that is derived from the balancer key. The signature
// covers both balancers, the command, the operator, a challenge of the receiver, and a number. If the same remote command comes
// again within two minutes, it is not done twice: the answer is that of the first one. The sender waits for the end by
// sending it again and again.

const (
	commandPrefix = "errand v1 " // followed by a remote command in JSON
	// commandTimeout limits a remote command. commandPoll is how long one question waits for the result.
	commandTimeout = 30 * time.Second
	commandPoll    = time.Second
	// maxRemoteCommands limits the remote commands of the last minutes. All of them have a valid signature.
	maxRemoteCommands = 64
	commandRetention  = 2*protocol.ChallengeTime + commandTimeout // no challenge is valid for longer
	maxWho            = 128                                       // bytes of the operator's name
)

type remoteCommand struct {
	Do  string `json:"do"`  // one of the words below
	Who string `json:"who"` // the operator, as the asking balancer knows it
	ID  []byte `json:"id"`  // 16 bytes, random

	protocol.Signature
}

// All remote commands, as an operator types them.
const (
	cmdReload            = "reload"
	cmdReloadDryRun      = "reload --dry-run"
	cmdReloadForce       = "reload --force"
	cmdReloadDryRunForce = "reload --dry-run --force"
	cmdReloadProxy       = "reload --proxy"
	cmdMaintOn           = "maint on"
	cmdMaintOnForce      = "maint on --force"
	cmdMaintOff          = "maint off"
)

// commandResult is the response. Exactly one field is set.
type commandResult struct {
	Challenge []byte      `json:"challenge,omitempty"` // sign this first
	Pending   bool        `json:"pending,omitempty"`   // the remote command has not ended: ask again
	Refused   *api.Error  `json:"refused,omitempty"`
	Done      *api.Reload `json:"done,omitempty"` // for a reload, with its Changes
}

// Envelope implements protocol.Signable.
func (e remoteCommand) Envelope(asker, target string) any {
	e.Proof = nil
	return struct {
		What          string
		Asker, Target string
		Command       remoteCommand `json:"Errand"` // this name and the text below are signed, so they stay
	}{"tandem errand", asker, target, e}
}

// commandServer runs the remote commands of other balancers. It is safe for concurrent use.
type commandServer struct {
	node       string
	keys       func() [][]byte // the keys that other balancers may sign with
	do         func(ctx context.Context, what, who string) (api.Reload, error)
	challenges protocol.Challenges
	ctx        context.Context // for running remote commands

	mu   sync.Mutex // protects what follows
	seen map[string]*runningCommand
}

type runningCommand struct {
	started time.Time
	done    chan struct{} // closed when answer is set
	result  commandResult
}

func newCommandServer(ctx context.Context, node string, keys func() [][]byte, do func(ctx context.Context, what, who string) (api.Reload, error)) *commandServer {
	e := &commandServer{node: node, keys: keys, do: do, ctx: ctx, seen: make(map[string]*runningCommand)}
	rand.Read(e.challenges.Secret[:]) // never fails, as its documentation says
	return e
}

func parseCommand(body []byte) (q remoteCommand, err error) {
	if err := json.Unmarshal(body, &q); err != nil {
		return q, fmt.Errorf("remote command: %w", err)
	}
	return q, nil
}

// challenge returns nothing if asker has signed the command. Otherwise it returns an error, or a response with a
// challenge to sign.
func (e *commandServer) challenge(asker string, body []byte, now time.Time) ([]byte, error) {
	q, err := parseCommand(body)
	if err != nil {
		return nil, err
	}
	keys := e.keys()
	switch {
	case len(keys) == 0:
		return nil, errors.New("this balancer has no balancer key, so it cannot authenticate commands from other balancers")
	case !e.challenges.Good(q.Challenge, asker, now) || !protocol.Proven(&q, keys, asker, e.node):
		return json.Marshal(commandResult{Challenge: e.challenges.For(asker, now)})
	}
	return nil, nil
}

// handle runs a command whose signature the dispatcher has checked.
func (e *commandServer) handle(from membership.Member, body []byte) ([]byte, error) {
	q, err := parseCommand(body)
	if err != nil {
		return nil, err
	}
	if len(q.ID) != 16 || len(q.Who) > maxWho {
		return nil, errors.New("remote command: malformed")
	}
	u, err := e.begin(from.Name, q, time.Now())
	if err != nil {
		return nil, err
	}
	select {
	case <-u.done:
		return json.Marshal(u.result)
	case <-time.After(commandPoll):
		return json.Marshal(commandResult{Pending: true})
	}
}

// begin starts a remote command with a valid signature, or returns the one that is already running.
func (e *commandServer) begin(asker string, q remoteCommand, now time.Time) (*runningCommand, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	maps.DeleteFunc(e.seen, func(_ string, u *runningCommand) bool { return now.Sub(u.started) > commandRetention })
	key := asker + " " + string(q.ID)
	if u := e.seen[key]; u != nil {
		return u, nil
	}
	if len(e.seen) >= maxRemoteCommands {
		return nil, fmt.Errorf("%d commands came from other balancers within the last minutes; run this one on %s itself", maxRemoteCommands, e.node)
	}
	u := &runningCommand{started: now, done: make(chan struct{})}
	e.seen[key] = u
	go func() {
		defer close(u.done)
		ctx, cancel := context.WithTimeout(e.ctx, commandTimeout)
		defer cancel()
		r, err := e.do(ctx, q.Do, q.Who+" on "+asker)
		if err != nil {
			u.result.Refused = asError(err)
			return
		}
		u.result.Done = &r
	}()
	return u, nil
}

func asError(err error) *api.Error {
	e := new(api.Error)
	if !errors.As(err, &e) {
		e = &api.Error{Message: err.Error()}
	}
	return e
}

// Errors for another balancer that refuses a command.
var (
	errNoKey = &api.Error{
		Message: "a command for another balancer must be signed, and this one has no balancer key",
		Remedy:  "give all balancers a key (tandem keygen), or run the command on the other one",
	}
	errOtherKey = &api.Error{
		Message: "it does not accept this node as a balancer: it has another balancer key, or has just been restarted",
		Remedy:  "compare the keys with 'tandem doctor', look at its timeline, or run the command there",
	}
)

// runRemotely sends a remote command to another balancer, and waits until it has ended.
func runRemotely(ctx context.Context, members querier, by identity, node, what, who string) (api.Reload, error) {
	if by.key == nil {
		return api.Reload{}, errNoKey
	}
	q := remoteCommand{Do: what, Who: who[:min(len(who), maxWho)], ID: make([]byte, 16)}
	rand.Read(q.ID)
	for {
		var a commandResult
		err := by.askSigned(&q, node, errOtherKey, func() (_ []byte, err error) {
			a, err = sendCommand(ctx, members, node, q)
			return a.Challenge, err
		})
		switch {
		case errors.Is(err, errOtherKey):
			return api.Reload{}, err
		case errors.Is(err, membership.ErrUnknownMember):
			return api.Reload{}, &api.Error{Message: node + " is not a live member", Remedy: "'tandem members' shows what gossip knows of it"}
		case err != nil:
			return api.Reload{}, &api.Error{Message: err.Error(), Remedy: fmt.Sprintf("'tandem timeline --node %s --kind order' shows the result; or run the command on %s itself", node, node)}
		case a.Refused != nil:
			return api.Reload{}, a.Refused
		case a.Done != nil:
			return *a.Done, nil
		case !a.Pending:
			return api.Reload{}, &api.Error{Message: node + " sent a response that this version does not understand", Remedy: "is it of another version? 'tandem status --node " + node + "' shows that"}
		}
	}
}

func sendCommand(ctx context.Context, members querier, node string, q remoteCommand) (a commandResult, err error) {
	question, err := json.Marshal(q)
	if err != nil {
		return a, fmt.Errorf("remote command: %w", err)
	}
	b, err := members.Ask(ctx, node, append([]byte(commandPrefix), question...))
	if err == nil {
		err = json.Unmarshal(b, &a)
	}
	return a, err
}
