package check

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

const (
	maxHead    = 64 << 10 // bytes of a response's head, interim responses included
	maxInterim = 16       // interim responses
)

func (a *Asker) probeHTTP(ctx context.Context, c net.Conn, host string) error {
	resp, err := a.send(c, a.httpRequest(ctx, c, host))
	return a.judgeHTTP(ctx, resp, err)
}

func (a *Asker) httpRequest(ctx context.Context, c net.Conn, host string) *http.Request {
	req := a.request(ctx, c, host, a.q.Send)
	for _, h := range a.q.Headers {
		if http.CanonicalHeaderKey(h[0]) == "User-Agent" { // net/http sends only the first value, so the default must go
			req.Header.Del(h[0])
		}
		req.Header.Add(h[0], h[1])
	}
	return req
}

// judgeHTTP reads the rest of a response, and returns nil if it is good. err says why there is no response.
func (a *Asker) judgeHTTP(ctx context.Context, resp *http.Response, err error) error {
	what := func() string { return a.q.Method + " " + withoutQuery(a.q.Path) + a.portSuffix() }
	if err != nil {
		return fmt.Errorf("%s: no answer: %w", what(), a.hideInError(failureCause(ctx, err)))
	}
	defer resp.Body.Close()
	if !a.q.Status.has(resp.StatusCode) {
		return &Unwell{fmt.Sprintf("%s: status %s, want %v", what(), statusText(resp.StatusCode), a.q.Status), resp.StatusCode}
	}
	if !a.expects() {
		return nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, int64(a.q.ExpectBytes)))
	if err != nil {
		return fmt.Errorf("%s: cannot read the body: %w", what(), failureCause(ctx, err))
	}
	if lacks := a.mismatch(body); lacks != "" {
		return unhealthy("%s: the body %s", what(), lacks)
	}
	return nil
}

// statusText returns a status in digits, and in words if it has any.
func statusText(code int) string {
	return strings.TrimSpace(fmt.Sprint(code, " ", http.StatusText(code)))
}

// request builds the part of a request that HTTP and gRPC checks have in common.
func (a *Asker) request(ctx context.Context, c net.Conn, host, body string) *http.Request {
	u := *a.url
	u.Scheme, u.Host = "http", host
	if _, secured := c.(*tls.Conn); secured {
		u.Scheme = "https"
	}
	req := (&http.Request{
		Method: a.q.Method, URL: &u, Host: a.q.Host, Header: http.Header{"User-Agent": {"tandem-check"}},
		ProtoMajor: 1, ProtoMinor: 1, Close: true,
	}).WithContext(ctx)
	if body != "" {
		req.Body, req.ContentLength = io.NopCloser(strings.NewReader(body)), int64(len(body))
	}
	return req
}

// send sends the one request of a connection, and reads the head of its final response.
func (a *Asker) send(c net.Conn, req *http.Request) (*http.Response, error) {
	if a.q.HTTP2 {
		return sendHTTP2(c, req)
	}
	if err := req.Write(c); err != nil {
		return nil, err
	}
	return readHead(bufio.NewReader(a.limited(c)), req)
}

// limited bounds what is read of a response.
func (a *Asker) limited(r io.Reader) io.Reader {
	return io.LimitReader(r, int64(maxHead+2*a.q.ExpectBytes)) // doubled to leave room for the framing of chunks
}

// readHead reads the head of the final response.
func readHead(r *bufio.Reader, req *http.Request) (*http.Response, error) {
	for range maxInterim {
		resp, err := http.ReadResponse(r, req)
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return nil, errors.New("the connection closed before the response headers were complete, or they are too long")
		}
		if err != nil || resp.StatusCode >= 200 || resp.StatusCode == http.StatusSwitchingProtocols {
			return resp, err
		}
	}
	return nil, errors.New("too many interim responses")
}

// sendHTTP2 is send over HTTP/2, with TLS or without.
func sendHTTP2(c net.Conn, req *http.Request) (*http.Response, error) {
	dialled := false
	once := func(context.Context, string, string) (net.Conn, error) {
		if dialled {
			return nil, errors.New("the connection ended")
		}
		dialled = true
		return c, nil
	}
	t := &http.Transport{
		DialContext: once, DialTLSContext: once, DisableKeepAlives: true, DisableCompression: true,
		MaxResponseHeaderBytes: maxHead, Protocols: new(http.Protocols),
	}
	t.Protocols.SetHTTP2(true)
	t.Protocols.SetUnencryptedHTTP2(true)
	return t.RoundTrip(req)
}

// gRPC defines this protocol in grpc/doc/PROTOCOL-HTTP2.md and grpc/health/v1/health.proto.
const (
	healthPath = "/grpc.health.v1.Health/Check"
	framePart  = 5    // bytes before a message: a flag for compression, and the length
	maxMessage = 4096 // bounds a server's message, in bytes; a normal gRPC health response has 2
)

// servingStates are the names of the states in a HealthCheckResponse, by number.
var servingStates = []string{"UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"}

const serving = 1

// grpcCodes are the names of gRPC's statuses.
var grpcCodes = []string{
	"OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS", "PERMISSION_DENIED",
	"RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS",
	"UNAUTHENTICATED",
}

func (a *Asker) probeGRPC(ctx context.Context, c net.Conn, host string) error {
	what := "gRPC health" + a.portSuffix()
	if a.q.Service != "" {
		what = fmt.Sprintf("gRPC health of %s%s", quote([]byte(a.q.Service)), a.portSuffix())
	}
	req := a.request(ctx, c, host, string(healthRequest(a.q.Service)))
	req.Header.Set("Content-Type", "application/grpc")
	req.Header.Set("Te", "trailers")
	resp, err := a.send(c, req)
	if err != nil {
		return fmt.Errorf("%s: no answer: %w", what, failureCause(ctx, err))
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return unhealthy("%s: HTTP status %s, want 200", what, statusText(resp.StatusCode))
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, framePart+maxMessage+1)) // trailers arrive only at the body's end
	if err != nil {
		return fmt.Errorf("%s: cannot read the response: %w", what, failureCause(ctx, err))
	}
	if words := grpcStatus(resp); words != "" {
		return unhealthy("%s: %s", what, words)
	}
	state, err := parseHealthResponse(body)
	switch {
	case err != nil:
		return unhealthy("%s: %v", what, err)
	case state != serving:
		return unhealthy("%s: %s, want SERVING", what, nameOf(servingStates, state))
	}
	return nil
}

// grpcStatus returns the status that a call ended with, or "" for OK.
func grpcStatus(resp *http.Response) string {
	from := resp.Trailer
	if from.Get("Grpc-Status") == "" {
		from = resp.Header // a response without a message has no trailers
	}
	code, err := strconv.ParseUint(from.Get("Grpc-Status"), 10, 31)
	if err != nil {
		return "the response has no grpc-status: the server does not speak gRPC"
	}
	if code == 0 {
		return ""
	}
	words := fmt.Sprintf("status %d %s", code, nameOf(grpcCodes, code))
	if m := from.Get("Grpc-Message"); m != "" {
		if plain, err := url.PathUnescape(m); err == nil {
			m = plain
		}
		words += ": " + quote([]byte(m))
	}
	return words
}

func nameOf(names []string, n uint64) string {
	if n < uint64(len(names)) {
		return names[n]
	}
	return fmt.Sprintf("unknown (%d)", n)
}

// healthRequest is a HealthCheckRequest in its frame.
func healthRequest(service string) []byte {
	var m []byte
	if service != "" {
		m = protowire.AppendString(protowire.AppendTag(m, 1, protowire.BytesType), service)
	}
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(m))), m...)
}

// parseHealthResponse reads the state from a HealthCheckResponse in its frame. It skips fields that it does not know.
// If a field is there twice, the last one counts, as always in protobuf.
func parseHealthResponse(b []byte) (state uint64, err error) {
	if len(b) < framePart {
		return 0, errors.New("the response contains no message")
	}
	n := binary.BigEndian.Uint32(b[1:])
	switch m := b[framePart:]; {
	case b[0] != 0:
		return 0, errors.New("the response is compressed, which was not requested")
	case n > maxMessage:
		return 0, fmt.Errorf("the response has %d bytes, more than %d", n, maxMessage)
	case uint32(len(m)) != n:
		return 0, fmt.Errorf("the response announces %d bytes, but has %d", n, len(m))
	default:
		b = m
	}
	for len(b) > 0 {
		num, typ, n := protowire.ConsumeTag(b)
		if n < 0 {
			return 0, errMalformed
		}
		b = b[n:]
		if num == 1 && typ == protowire.VarintType {
			state, n = protowire.ConsumeVarint(b)
		} else {
			n = protowire.ConsumeFieldValue(num, typ, b)
		}
		if n < 0 {
			return 0, errMalformed
		}
		b = b[n:]
	}
	return state, nil
}

var errMalformed = errors.New("the response is not a HealthCheckResponse")
