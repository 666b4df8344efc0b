package api

import (
	"context"
	"errors"
	"io/fs"
	"net/url"
	"strconv"
	"syscall"

	"github.com/tandem-lb/tandem/internal/sys/profile"
)

// Profile returns a profile for 'go tool pprof' of the process with that name or id. Without one, it is of a balancer's
// serving proxy, or of the agent that has the socket. Only root gets one.
func (c *Client) Profile(ctx context.Context, process string, r profile.Request) (data []byte, err error) {
	patient := *c
	patient.http.Timeout += r.Timeout()
	query := url.Values{"kind": {string(r.Kind)}, "process": {process}, "seconds": {strconv.Itoa(r.Seconds)}}
	err = patient.get(ctx, "/v1/profile?"+query.Encode(), &data)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
		const remedy = "name its socket with --socket; an agent has one only if it was started with --socket or agent.socket"
		return nil, &unreachable{"no balancer or agent listens on " + c.socket + "; " + remedy, err}
	}
	return data, err
}
