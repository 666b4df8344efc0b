package apply

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/keytls"
)

// A connection carries one request and its response. Each is JSON, with its length in 4 bytes before it.
const (
	// maxMessage has room for the largest bundle in base64, and for two lines of versions.
	maxMessage = config.MaxBundle/3*4 + 8<<20

	dialLimit = time.Second
	// shortCall limits a request without files, and longCall one that sends, fetches or checks some.
	shortCall = 6 * time.Second
	longCall  = time.Minute
	// commitCall leaves time to update thousands of files. The next balancer must be told before its lease ends.
	commitCall = rollout.Lease * 3 / 4

	// socketSuffix makes the path of the applier's socket from that of the control socket.
	socketSuffix = ".apply"
	// opHello is answered with a hello, and only on that socket.
	opHello rollout.Op = "hello"
)

// hello is what a command needs to reach all balancers.
type hello struct {
	Node  string           `json:"node"`
	File  string           `json:"file"`
	Peers []netip.AddrPort `json:"peers"`
	Keys  keys             `json:"keys"`
	Error string           `json:"error,omitempty"`
}

// keys are derived from the balancer keys.
type keys struct {
	Own   []byte   `json:"own"`
	Known [][]byte `json:"known"`
}

func (k keys) tls() (*tls.Config, error) { return keytls.Config(k.Own, k.Known) }

// Why a balancer that answers does not take part.
var (
	errOff = errors.New("its configuration does not allow it; set apply = true in [cluster] there, " +
		"and run 'tandem reload'")
	errStranger = errors.New("another program answers at its port")
)

func writeMessage(w io.Writer, m any) error {
	body, err := json.Marshal(m)
	if err != nil {
		return err
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	return err
}

func readMessage(r io.Reader, into any) error {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > maxMessage {
		return fmt.Errorf("a message of %d bytes: want at most %d", n, maxMessage)
	}
	body, err := io.ReadAll(io.LimitReader(r, int64(n)))
	if err != nil {
		return err
	}
	return json.Unmarshal(body, into)
}

func exchange(conn net.Conn, q rollout.Request, into any) error {
	limit := shortCall
	switch {
	case q.Op == rollout.OpCommit:
		limit = commitCall
	case q.Bundle != nil, q.Op == rollout.OpFetch:
		limit = longCall
	}
	conn.SetDeadline(time.Now().Add(limit))
	if err := writeMessage(conn, q); err != nil {
		return err
	}
	return readMessage(conn, into)
}

func callSocket(path string, q rollout.Request, into any) error {
	conn, err := net.DialTimeout("unix", path, dialLimit)
	if err != nil {
		return err
	}
	defer conn.Close()
	return exchange(conn, q, into)
}

func callPeer(ctx context.Context, at netip.AddrPort, trust *tls.Config, q rollout.Request) (a rollout.Response, err error) {
	raw, err := (&net.Dialer{Timeout: dialLimit}).DialContext(ctx, "tcp", at.String())
	if err != nil {
		return a, err
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	raw.SetDeadline(time.Now().Add(shortCall))
	var answer [len(ipc.ApplyOn)]byte
	if _, err = io.WriteString(raw, ipc.ApplyPreface); err == nil {
		_, err = io.ReadFull(raw, answer[:])
	}
	switch {
	case err != nil:
		return a, err
	case string(answer[:]) == ipc.ApplyOff:
		return a, errOff
	case string(answer[:]) != ipc.ApplyOn:
		return a, errStranger
	}
	conn := tls.Client(raw, trust)
	if err := conn.Handshake(); err != nil {
		return a, err
	}
	err = exchange(conn, q, &a)
	return a, err
}

// callPeers sends a request to several addresses at once, and returns the results in their order.
func callPeers(ctx context.Context, peers []netip.AddrPort, trust *tls.Config, q rollout.Request) ([]rollout.Response, []error) {
	answers, errs := make([]rollout.Response, len(peers)), make([]error, len(peers))
	var all sync.WaitGroup
	for i, at := range peers {
		all.Go(func() { answers[i], errs[i] = callPeer(ctx, at, trust, q) })
	}
	all.Wait()
	return answers, errs
}
