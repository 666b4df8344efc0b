package lbcore

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/textproto"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// maxSignIns bounds the requests of one filter that wait for its sign-in service.
const maxSignIns = 1024

// forwardAuth asks a sign-in service about requests: see route.ForwardAuth. It blocks, so it runs outside the loops.
type forwardAuth struct {
	*route.ForwardAuth
	pool    *Pool // nil: there is no such pool
	client  subrequester
	running atomic.Int32
}

// signInResult is the decision of the service.
type signInResult struct {
	request  *http1.Fields     // changes of the request, if it may pass
	response *http1.Fields     // cookies if it may pass, else the headers of the refusal
	refusal  *http1.LocalReply // nil: it may pass
}

// ask sends a GET with these headers to the service. If a backend does not respond, it tries one more.
func (a *forwardAuth) ask(host string, header textproto.MIMEHeader) (signInResult, error) {
	ctx, cancel := context.WithTimeout(context.Background(), a.Timeout)
	defer cancel()
	request := fmt.Appendf(nil, "GET %s HTTP/1.1\r\nHost: %s\r\n", a.Path, cmp.Or(host, "localhost"))
	for _, line := range headerLines(header, slices.Sorted(maps.Keys(header))...) {
		request = fmt.Appendf(request, "%s: %s\r\n", line[0], line[1])
	}
	request = append(request, "\r\n"...)
	var tried []*Backend
	for {
		lease, err := a.pool.Acquire(rand.Uint64(), tried...)
		if err != nil {
			return signInResult{}, err
		}
		result, err := a.askBackend(ctx, lease.b, request)
		lease.Done(err)
		if tried = append(tried, lease.b); err == nil || len(tried) == 2 || ctx.Err() != nil {
			return result, err
		}
	}
}

func (a *forwardAuth) askBackend(ctx context.Context, b *Backend, request []byte) (signInResult, error) {
	resp, err := a.client.do(ctx, a.pool.view.Load(), b, request)
	switch {
	case err != nil:
		return signInResult{}, err
	case resp.status >= 500:
		return signInResult{}, fmt.Errorf("status %d", resp.status)
	case resp.status >= 300:
		return signInRefusal(resp)
	}
	return a.granted(resp.header)
}

func (a *forwardAuth) granted(h textproto.MIMEHeader) (r signInResult, err error) {
	remove, _ := http1.NewEdit(http1.Edit{Remove: a.Headers}, true) // it was checked
	add, err := http1.NewEdit(http1.Edit{Add: headerLines(h, a.Headers...)}, true)
	if err != nil {
		return r, err
	}
	r.request = mergedFields(true, remove, add)
	r.response, err = http1.NewEdit(http1.Edit{Add: headerLines(h, "Set-Cookie")}, false)
	return r, err
}

func signInRefusal(resp *subresponse) (r signInResult, err error) {
	r.refusal = &http1.LocalReply{Status: resp.status, Body: resp.body, Type: cmp.Or(resp.header.Get("Content-Type"), "text/plain; charset=utf-8")}
	dropHopByHop(resp.header)
	resp.header.Del("Content-Type")
	resp.header.Del("Date")
	r.response, err = http1.NewEdit(http1.Edit{Set: headerLines(resp.header, slices.Sorted(maps.Keys(resp.header))...)}, false)
	return r, err
}

func headerLines(h textproto.MIMEHeader, names ...string) (lines [][2]string) {
	for _, name := range names {
		for _, value := range h.Values(name) {
			lines = append(lines, [2]string{name, value})
		}
	}
	return lines
}

// mergedFields returns new Fields with the changes of a, and then those of b.
func mergedFields(requests bool, a, b *http1.Fields) *http1.Fields {
	f := new(http1.Fields)
	f.Reset(requests)
	f.Merge(a)
	f.Merge(b)
	return f
}

// dropHopByHop removes the headers that belong to one connection, or frame a message.
func dropHopByHop(h textproto.MIMEHeader) {
	for _, line := range h.Values("Connection") {
		for name := range strings.SplitSeq(line, ",") {
			h.Del(strings.TrimSpace(name))
		}
	}
	for _, name := range []string{"Connection", "Keep-Alive", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade", "Http2-Settings", "Content-Length"} {
		h.Del(name)
	}
}

// isCredential reports whether clients prove who they are with this header. Other headers from a sign-in service
// only claim it.
func isCredential(name string) bool {
	return strings.EqualFold(name, "authorization") || strings.EqualFold(name, "cookie")
}

// withholds reports whether a header of the client is kept from the service: it is ours to set, or it would make
// the response depend on the client's cache or codings.
func (a *forwardAuth) withholds(name string) bool {
	plain := func(s string) string { return strings.ReplaceAll(strings.ToLower(s), "_", "-") }
	switch name = plain(name); name {
	case "host", "expect", "range", "accept-encoding", "proxy", "forwarded", "x-real-ip":
		return true
	}
	return strings.HasPrefix(name, "x-forwarded-") || strings.HasPrefix(name, "x-original-") || strings.HasPrefix(name, "if-") ||
		!isCredential(name) && slices.ContainsFunc(a.Headers, func(h string) bool { return plain(h) == name })
}
