package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
)

const (
	clientTimeout = commandTimeout + 5*time.Second // questions are answered at once, commands may take longer
	maxResponse   = 64 << 20
)

// ErrUnreachable says that no balancer answers on the socket.
var ErrUnreachable = errors.New("no balancer answers")

// unreachable is an ErrUnreachable with its reason as text.
type unreachable struct {
	text string
	err  error
}

func (u *unreachable) Error() string   { return u.text }
func (u *unreachable) Unwrap() []error { return []error{ErrUnreachable, u.err} }

// Client talks to one balancer.
type Client struct {
	socket string
	http   http.Client
}

// NewClient returns a client for the socket at path. It connects with the first call.
func NewClient(path string) *Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}
	return &Client{
		socket: path,
		http: http.Client{
			Timeout:   clientTimeout,
			Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true},
		},
	}
}

// Status returns everything that the balancer knows.
func (c *Client) Status(ctx context.Context) (status.Status, error) {
	var s status.Status
	return s, c.get(ctx, "/v1/status", &s)
}

// BriefStatus returns [status.Status.Brief]. An older balancer sends the whole status.
func (c *Client) BriefStatus(ctx context.Context) (status.Status, error) {
	var s status.Status
	return s, c.get(ctx, "/v1/status?brief=true", &s)
}

// Members returns the cluster's members as the balancer node sees them. An empty node means the balancer that answers.
func (c *Client) Members(ctx context.Context, node string) ([]status.Member, error) {
	var m []status.Member
	return m, c.get(ctx, "/v1/members?"+ofNode(node), &m)
}

// ReplaceProxy starts a new proxy process on the balancer node, and returns when it has replaced the serving one. The
// old process may keep its connections for long. An empty node means the balancer that answers, here and in the
// following methods.
func (c *Client) ReplaceProxy(ctx context.Context, node string) (Done, error) {
	var d Done
	return d, c.call(ctx, http.MethodPost, "/v1/proxy/replace?"+ofNode(node), &d)
}

func ofNode(node string) string { return url.Values{"node": {node}}.Encode() }

// HandOver moves the VIPs of a group (or of all) to the node to, or to the best node if to is empty. It returns when
// that node is active. The old node keeps its connections until they end.
func (c *Client) HandOver(ctx context.Context, group, to string) (Done, error) {
	var d Done
	return d, c.call(ctx, http.MethodPost, "/v1/handover?"+url.Values{"group": {group}, "to": {to}}.Encode(), &d)
}

// ForceHandOver is like HandOver, but moves the VIPs even to a node that would not serve all clients.
func (c *Client) ForceHandOver(ctx context.Context, group, to string) (Done, error) {
	var d Done
	return d, c.call(ctx, http.MethodPost, "/v1/handover?"+url.Values{"group": {group}, "to": {to}, "force": {"true"}}.Encode(), &d)
}

// ForceMaintenance takes a balancer out of service even if the next one would not serve all clients.
func (c *Client) ForceMaintenance(ctx context.Context, node string) (Done, error) {
	var d Done
	return d, c.call(ctx, http.MethodPost, "/v1/maint/on?force=true&"+ofNode(node), &d)
}

// Maintain takes a balancer out of service, or back. It returns when its VIPs have moved.
func (c *Client) Maintain(ctx context.Context, node string, on bool) (Done, error) {
	var d Done
	return d, c.call(ctx, http.MethodPost, "/v1/maint/"+map[bool]string{true: "on", false: "off"}[on]+"?"+ofNode(node), &d)
}

// send makes a call with a JSON body.
func (c *Client) send(ctx context.Context, path string, body, into any) error {
	b, err := json.Marshal(body)
	if err != nil {
		return err
	}
	return c.callWith(ctx, http.MethodPost, path, bytes.NewReader(b), into)
}

func (c *Client) get(ctx context.Context, path string, into any) error {
	return c.call(ctx, http.MethodGet, path, into)
}

func (c *Client) call(ctx context.Context, method, path string, into any) error {
	return c.callWith(ctx, method, path, nil, into)
}

// verbatim reports whether a response is data that must arrive as it is. Whoever prints it must make it printable.
func verbatim(into any) bool {
	switch into.(type) {
	case *LogPage, *json.RawMessage, *[]settings.Routes:
		return true
	}
	return false
}

func (c *Client) callWith(ctx context.Context, method, path string, send io.Reader, into any) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://tandem"+path, send)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "application/json")
	resp, err := c.http.Do(req)
	if err != nil {
		return c.explain(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	if err != nil {
		return fmt.Errorf("read the balancer's answer: %w", err)
	}
	if raw, ok := into.(*[]byte); ok && resp.StatusCode == http.StatusOK {
		*raw = body
		return nil
	}
	if resp.StatusCode != http.StatusOK || !verbatim(into) {
		body = Printable(body, `\n`) // texts come from backends, agents and other balancers, and go to a terminal
	}
	if resp.StatusCode != http.StatusOK {
		e := new(Error)
		if json.Unmarshal(body, e) != nil || e.Message == "" {
			e.Message = fmt.Sprintf("%s answered %s to %s %s", c.socket, resp.Status, method, path)
		}
		return e
	}
	if err := json.Unmarshal(body, into); err != nil {
		return fmt.Errorf("the answer of %s to %s %s is not what this version of tandem expects: %w", c.socket, method, path, err)
	}
	return nil
}

// explain turns an error into one that names the socket and the next step.
func (c *Client) explain(err error) error {
	if u := (*url.Error)(nil); errors.As(err, &u) { // drop the URL, since the user did not type it
		err = u.Err
	}
	why, remedy := err.Error(), "look at the balancer's log"
	switch {
	case errors.Is(err, fs.ErrNotExist):
		why, remedy = "there is no such socket", howToStart(c.socket, "/")
	case errors.Is(err, syscall.ECONNREFUSED):
		why, remedy = "nothing listens there", howToStart(c.socket, "/")
	case errors.Is(err, fs.ErrPermission):
		why, remedy = "permission denied", "use sudo, or join the group that owns the socket"
	}
	return &unreachable{fmt.Sprintf("%v on %s: %s; %s", ErrUnreachable, c.socket, why, remedy), err}
}

// leavePoll is the interval for checking whether the agent has left.
const leavePoll = 200 * time.Millisecond

// refuseLeave is a balancer's answer to "tandem leave". For a balancer, leaving would only mean leaving the cluster. It
// would keep its VIP and its connections, which is worse than an orderly stop.
var refuseLeave = &Error{
	Message: "this is a balancer: it leaves the cluster when it stops, and only then",
	Remedy: "stop it ('systemctl stop tandem', or SIGTERM: the VIPs are handed over and connections drain first), " +
		"or keep it as a spare with 'tandem maint on'; to have an agent leave, name its socket with --socket",
}

// agentState is the part of an agent's status that Leave needs.
type agentState struct {
	Name  string `json:"name"`
	Stage string `json:"stage"` // serving, draining, stopping or leaving
}

// Leave tells the agent on the socket to drain its apps, stop them, leave the cluster and end, as SIGTERM does. It
// returns when the agent no longer answers, with the agent's last state. If ctx ends first, the agent still leaves. A
// balancer refuses.
func (c *Client) Leave(ctx context.Context) (Done, error) {
	var seen agentState
	if err := c.call(ctx, http.MethodPost, "/v1/leave", &seen); err != nil {
		return Done{}, err
	}
	tick := time.NewTicker(leavePoll)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
		var now agentState
		err := c.get(ctx, "/v1/status", &now)
		switch {
		case ctx.Err() != nil:
			return Done{}, fmt.Errorf("stopped waiting for %s, which goes on leaving; it was %s: %w", seen.Name, seen.Stage, ctx.Err())
		case err == nil:
			seen = now
		case !errors.Is(err, ErrUnreachable):
		case seen.Stage == "leaving":
			return Done{Message: seen.Name + " has left"}, nil
		default:
			return Done{Message: fmt.Sprintf("%s has ended; it was %s when it was seen last", seen.Name, seen.Stage)}, nil
		}
	}
}
