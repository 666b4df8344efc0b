package apply

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/connlimit"
	"github.com/tandem-lb/tandem/internal/sys/keytls"
)

// idle returns an applier without a keeper, whose orders to it fail.
func idle(t *testing.T) *process {
	mine, its, err := ipc.Pair()
	if err != nil {
		t.Fatal(err)
	}
	its.Close()
	conn, err := ipc.New(mine)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	p := &process{
		log: slog.New(slog.DiscardHandler), keeper: conn, ctx: t.Context(), orders: map[uint64]chan *ipc.Outcome{},
		store: store{filepath.Join(t.TempDir(), "tandem.toml")}, overrides: config.Overrides{Name: "lb1"},
	}
	p.start.Store(&ipc.ApplierStart{Node: "lb1"})
	bundle, _ := json.Marshal(version("secret"))
	if err := p.use(bundle); err != nil {
		t.Fatal(err)
	}
	p.node = rollout.NewNode("lb1", p, rollout.Ledger{})
	return p
}

// tapped records what is sent on a connection.
type tapped struct {
	net.Conn
	mu   *sync.Mutex
	wire *bytes.Buffer
}

func (c tapped) Write(b []byte) (int, error) {
	c.mu.Lock()
	c.wire.Write(b)
	c.mu.Unlock()
	return c.Conn.Write(b)
}

func TestFilesTravelEncryptedAndOnlyToHoldersOfTheKey(t *testing.T) {
	p := idle(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	tap := tapped{mu: new(sync.Mutex), wire: new(bytes.Buffer)}
	go func() {
		limiter := connlimit.New(connlimit.Config{Conns: maxInbound})
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			io.ReadFull(conn, make([]byte, len(ipc.ApplyPreface))) // as the keeper does
			io.WriteString(conn, ipc.ApplyOn)
			go p.servePeer(limiter.Admit(tapped{conn, tap.mu, tap.wire}))
		}
	}()
	e := p.effect.Load()
	call := func(trust *tls.Config, op rollout.Op) (rollout.Response, error) {
		return callPeer(t.Context(), netip.MustParseAddrPort(l.Addr().String()), trust, rollout.Request{Op: op, Sum: e.sum})
	}
	if a, err := call(e.trust, rollout.OpFetch); err != nil || !bytes.Equal(a.Bundle, e.bundle) {
		t.Fatalf("a holder of the key gets %s, %v", a.Bundle, err)
	}
	if a, err := call(e.trust, opHello); err != nil || a.Error == "" {
		t.Errorf("a peer that asks for the keys gets %+v, %v", a, err)
	}
	for who, own := range map[string][]byte{
		"another key":                config.ApplyKey([]byte("another")),
		"the key that control holds": config.ProofKey(e.cluster.BalancerKeys[0]),
	} {
		trust, err := keytls.Config(own, e.keys().Known)
		if err != nil {
			t.Fatal(err)
		}
		if a, err := call(trust, rollout.OpFetch); err == nil {
			t.Errorf("%s gets %+v", who, a)
		}
	}
	tap.mu.Lock()
	defer tap.mu.Unlock()
	if tap.wire.Len() == 0 || bytes.Contains(tap.wire.Bytes(), e.bundle[:20]) {
		t.Errorf("on the wire: %q", tap.wire)
	}
}

// No request makes the applier panic, or write anything but its own directory and the files in effect.
func FuzzRequests(f *testing.F) {
	b := version("other")
	bundle, _ := json.Marshal(b)
	line := rollout.Line{Versions: []rollout.Version{{ID: "a", Sum: b.Sum()}}, Known: []string{"a"}}
	for _, q := range []rollout.Request{
		{Op: rollout.OpBegin, Bundle: bundle, Line: line, Sum: version("secret").Sum()},
		{Op: rollout.OpFetch, Sum: "../../tandem.toml"},
		{Op: rollout.OpCheck, Sum: "00", Bundle: bundle},
		{Op: rollout.OpCommit},
		{Op: rollout.OpActivate},
	} {
		var wire bytes.Buffer
		writeMessage(&wire, q)
		f.Add(wire.Bytes())
	}
	f.Add([]byte{255, 255, 255, 255})
	f.Fuzz(func(t *testing.T, wire []byte) {
		var q rollout.Request
		if readMessage(bytes.NewReader(wire), new(rollout.Response)); readMessage(bytes.NewReader(wire), &q) != nil {
			return
		}
		if q.Health = false; q.Op == rollout.OpCheck && q.Sum == "" { // both would ask other processes
			q.Sum = "00"
		}
		p := idle(t)
		p.node.Handle(q)
		if all, _ := os.ReadDir(filepath.Dir(p.path)); len(all) != 3 || (place{t: t, path: p.path}).loaded() != p.InEffect() {
			t.Errorf("it has written %v", all)
		}
	})
}
