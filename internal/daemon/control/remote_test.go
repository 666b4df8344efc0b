package control

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/membership"
)

// commandPeer is a balancer that others send commands to. Each question reaches it several times, which can happen over TCP.
type commandPeer struct {
	*commandServer
	t        *testing.T
	asker    string
	did      []string
	takes    time.Duration
	recorded [][]byte
}

func newCommandPeer(t *testing.T, keys ...[]byte) *commandPeer {
	d := &commandPeer{t: t, asker: "lb1"}
	d.commandServer = newCommandServer(t.Context(), "lb2", func() [][]byte { return keys }, func(ctx context.Context, what, who string) (api.Reload, error) {
		d.did = append(d.did, what+" by "+who)
		select {
		case <-time.After(d.takes):
		case <-ctx.Done():
			return api.Reload{}, ctx.Err()
		}
		if what == cmdMaintOn {
			return api.Reload{}, &api.Error{Message: "nobody could serve", Remedy: "look why"}
		}
		return api.Reload{Message: "done", Changes: []status.Change{{Key: "pool.web"}}}, nil
	})
	return d
}

// dispatch passes a command to the server as the control process does.
func (e *commandServer) dispatch(asker string, body []byte) ([]byte, error) {
	ready := make(chan struct{})
	close(ready)
	d := dispatcher{handlers: []handler{{caller: commandSigner, serve: e.handle}}, ready: ready, challenge: e.challenge}
	return d.dispatch(membership.Member{Name: asker}, body)
}

func (d *commandPeer) Ask(ctx context.Context, name string, question []byte) ([]byte, error) {
	if name != d.node || ctx.Err() != nil {
		return nil, errors.Join(errors.New("not reached"), ctx.Err())
	}
	q, ok := strings.CutPrefix(string(question), commandPrefix)
	if !ok {
		return nil, errors.New("something else was asked")
	}
	d.recorded = append(d.recorded, []byte(q))
	if _, err := d.dispatch(d.asker, []byte(q)); err != nil {
		return nil, err
	}
	return d.dispatch(d.asker, []byte(q))
}

func keyPair(t *testing.T) (public []byte, by identity) {
	t.Helper()
	pub, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	return pub, identity{"lb1", private}
}

func TestACommandForAnotherBalancerIsDoneOnceHoweverOftenItIsSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		other, _ := keyPair(t)
		public, by := keyPair(t)
		d := newCommandPeer(t, other, public)
		d.takes = 5 * time.Second // longer than one question waits
		r, err := runRemotely(t.Context(), d, by, "lb2", cmdReload, "uid 0 (process 7)")
		if err != nil || r.Message != "done" || len(r.Changes) != 1 {
			t.Fatalf("%+v, %v", r, err)
		}
		if fmt.Sprint(d.did) != "[reload by uid 0 (process 7) on lb1]" {
			t.Errorf("done: %q, want it once, and by whom", d.did)
		}
		last := d.recorded[len(d.recorded)-1]
		var a commandResult
		b, err := d.dispatch("lb1", last)
		if err != nil || json.Unmarshal(b, &a) != nil || a.Done == nil || len(d.did) != 1 {
			t.Errorf("put again: %s, %v, %d times done", b, err, len(d.did))
		}
		// When the remote command is forgotten, its signature is no longer valid.
		time.Sleep(commandRetention + time.Second)
		b, err = d.dispatch("lb1", last)
		a = commandResult{}
		if err != nil || json.Unmarshal(b, &a) != nil || len(a.Challenge) == 0 || len(d.did) != 1 {
			t.Errorf("put again much later: %s, %v, %d times done", b, err, len(d.did))
		}
		if _, err := runRemotely(t.Context(), d, by, "lb2", cmdMaintOn, "me"); err == nil || err.Error() != "nobody could serve; look why" {
			t.Errorf("refused: %v", err)
		}
	})
}

func TestACommandNeedsTheBalancerKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		public, by := keyPair(t)
		_, stranger := keyPair(t)
		d := newCommandPeer(t, public)
		for name, by := range map[string]identity{"no key": {node: "lb1"}, "another key": stranger, "another name": {"lb3", by.key}} {
			if _, err := runRemotely(t.Context(), d, by, "lb2", cmdReload, "me"); err == nil || len(d.did) > 0 {
				t.Errorf("%s: %v, done %q", name, err, d.did)
			}
		}
		keyless := newCommandPeer(t)
		if _, err := runRemotely(t.Context(), keyless, by, "lb2", cmdReload, "me"); err == nil || !strings.Contains(err.Error(), "no balancer key") || len(keyless.did) > 0 {
			t.Errorf("a balancer without a key: %v, done %q", err, keyless.did)
		}
		good := remoteCommand{Do: cmdReload, Who: "me", ID: make([]byte, 16)}
		protocol.Sign(&good, d.challenges.For("lb1", time.Now()), by.key, "lb1", "lb2")
		for name, change := range map[string]func(e *remoteCommand, asker, node *string){
			"what is to be done": func(e *remoteCommand, _, _ *string) { e.Do = cmdMaintOn },
			"who wants it":       func(e *remoteCommand, _, _ *string) { e.Who = "root" },
			"its number":         func(e *remoteCommand, _, _ *string) { e.ID = []byte("another number..") },
			"the challenge":      func(e *remoteCommand, _, _ *string) { e.Challenge = protocol.Challenges{}.For("lb1", time.Now()) },
			"the asker":          func(_ *remoteCommand, asker, _ *string) { *asker = "lb3" },
			"the target":         func(_ *remoteCommand, _, node *string) { *node = "lb3" },
		} {
			e, asker := good, "lb1"
			d.node = "lb2"
			change(&e, &asker, &d.node)
			b, _ := json.Marshal(e)
			a, err := d.dispatch(asker, b)
			if err != nil || !strings.Contains(string(a), "challenge") || len(d.did) > 0 {
				t.Errorf("%s altered: %s, %v, done %q", name, a, err, d.did)
			}
		}
	})
}

func TestCommandsOfOthersAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		public, by := keyPair(t)
		d := newCommandPeer(t, public)
		for i := range maxRemoteCommands {
			if _, err := runRemotely(t.Context(), d, by, "lb2", cmdReload, "me"); err != nil {
				t.Fatal(i, err)
			}
		}
		if _, err := runRemotely(t.Context(), d, by, "lb2", cmdReload, "me"); err == nil || !strings.Contains(err.Error(), "run this one on lb2 itself") {
			t.Errorf("one too many: %v", err)
		}
		time.Sleep(commandRetention + time.Second)
		if _, err := runRemotely(t.Context(), d, by, "lb2", cmdReload, "me"); err != nil {
			t.Errorf("later: %v", err)
		}
		d.takes = time.Hour
		if _, err := runRemotely(t.Context(), d, by, "lb2", cmdReload, "me"); err == nil || !strings.Contains(err.Error(), "deadline") {
			t.Errorf("one without an end: %v", err)
		}
	})
}

func FuzzRemoteCommand(f *testing.F) {
	f.Add([]byte(`{"do":"reload","who":"me","id":"AAAAAAAAAAAAAAAAAAAAAA==","challenge":"AA==","proof":"AA=="}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, question []byte) {
		e := newCommandServer(t.Context(), "lb2", func() [][]byte {
			return [][]byte{ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)).Public().(ed25519.PublicKey)}
		}, func(context.Context, string, string) (api.Reload, error) {
			t.Fatal("done without a proof")
			return api.Reload{}, nil
		})
		if b, err := e.dispatch("lb1", question); err == nil && !strings.Contains(string(b), "challenge") {
			t.Fatalf("answered %s", b)
		}
	})
}

// Balancers of the last release sign and check these bytes.
func TestTheSignedBytesOfACommandStayTheSame(t *testing.T) {
	const want = `{"What":"tandem errand","Asker":"lb1","Target":"lb2","Errand":{"do":"reload","who":"me","id":"Aw==","challenge":"AQ=="}}`
	q := remoteCommand{Do: cmdReload, Who: "me", ID: []byte{3}, Challenge: []byte{1}, Proof: []byte{2}}
	if got, _ := json.Marshal(q.Envelope("lb1", "lb2")); string(got) != want {
		t.Errorf("the signature covers %s", got)
	}
}
