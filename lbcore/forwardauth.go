package lbcore

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/textproto"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// maxSignIns bounds the requests of one filter that wait for its sign-in service.
const maxSignIns = 1024

// forwardAuth asks a sign-in service about requests: see route.ForwardAuth.
type forwardAuth struct {
	*route.ForwardAuth
	pool    *Pool // nil: there is no such pool
	running atomic.Int32

	userHeader string // the header in which the service names the user; "" if there is none
}

// subresponse is the response of a sign-in service.
type subresponse struct {
	status int
	header textproto.MIMEHeader
	body   []byte // nil if it is too long
}

// signInResult is the decision of the service.
type signInResult struct {
	request  *http1.Fields     // the changes to the request's headers, if the request may pass
	response *http1.Fields     // the service's cookies if the request may pass, or else the headers of the refusal
	refusal  *http1.LocalReply // nil: the request may pass

	user   string
	fields []signInField // the header lines that the service adds to the request
}

// signInField is a header line from a sign-in service.
type signInField struct {
	name, value []byte
	// item marks an extra field that holds one item of a comma-separated value, so that conditions can match the items
	// one by one. It is not a header line of its own.
	item bool
}

func signInFields(lines [][2]string) (all []signInField) {
	for _, l := range lines {
		name, value := []byte(l[0]), []byte(l[1])
		all = append(all, signInField{name: name, value: value})
		if strings.Contains(l[1], ",") && route.IsSignInList(l[0]) {
			for item := range bytes.SplitSeq(value, []byte(",")) {
				all = append(all, signInField{name, bytes.Trim(item, " \t"), true})
			}
		}
	}
	return all
}

// sets reports whether name is one of the headers that this service sets, in any spelling that an app treats as equal.
func (a *forwardAuth) sets(name []byte) bool { return route.IdentityHeaders(a.Headers).Contains(name) }

// maxSignInSilence is the longest wait for a backend of the sign-in service before a second backend is asked as well.
const maxSignInSilence = time.Second

// signInHedgeAfter returns how long one backend of a sign-in service may take. A backend that hangs would otherwise use
// up the whole timeout.
func signInHedgeAfter(timeout time.Duration) time.Duration { return min(timeout/2, maxSignInSilence) }

var errNoDecision = errors.New("no backend of the sign-in service has decided")

// requestHead builds the GET request to the sign-in service, with the given headers.
func (a *forwardAuth) requestHead(host string, header textproto.MIMEHeader) []byte {
	head := fmt.Appendf(nil, "GET %s HTTP/1.1\r\nHost: %s\r\n", a.Path, host)
	for _, line := range headerLines(header, slices.Sorted(maps.Keys(header))...) {
		head = fmt.Appendf(head, "%s: %s\r\n", line[0], line[1])
	}
	return append(head, "\r\n"...)
}

// decision returns what the service's response means. resp is nil if there was none.
func (a *forwardAuth) decision(resp *subresponse) (signInResult, error) {
	switch {
	case resp == nil:
		return signInResult{}, errNoDecision
	case resp.status >= 300:
		return signInRefusal(resp)
	default:
		return a.granted(resp.header)
	}
}

func (a *forwardAuth) granted(h textproto.MIMEHeader) (r signInResult, err error) {
	remove, _ := http1.NewEdit(http1.Edit{Remove: a.Headers}, true) // newFilterTable has already accepted these names
	lines := headerLines(h, a.Headers...)
	add, err := http1.NewEdit(http1.Edit{Add: lines}, true)
	if err != nil {
		return r, err
	}
	r.request = mergedFields(true, remove, add)
	r.user, r.fields = h.Get(a.userHeader), signInFields(lines)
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

// isCredential reports whether clients prove who they are with this header. The other headers that a sign-in service
// sets only state an identity, without proof.
func isCredential(name string) bool {
	return strings.EqualFold(name, "authorization") || strings.EqualFold(name, "cookie")
}

// withholds reports whether a client's header is left out of the request to the sign-in service. That is so if only the
// proxy or the service may set the header, or if it would make the response depend on the client's cache or content
// codings.
func (a *forwardAuth) withholds(name string) bool {
	switch name = http1.FoldName(name); name {
	case "host", "expect", "range", "accept-encoding", "proxy", "forwarded", "x-real-ip":
		return true
	}
	return strings.HasPrefix(name, "x-forwarded-") || strings.HasPrefix(name, "x-original-") || strings.HasPrefix(name, "if-") ||
		!isCredential(name) && a.sets([]byte(name))
}
