package agent

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/membership"
	"github.com/tandem-lb/tandem/membership/membershiptest"
)

// signedQuestion returns a request of one kind from lb1 to web1. With a key it is signed.
func signedQuestion(t *testing.T, kind protocol.Kind, challenge []byte, key ed25519.PrivateKey) []byte {
	var q protocol.Question
	switch kind {
	case protocol.KindLog:
		q.Log = &protocol.LogQuestion{}
	case protocol.KindLabels:
		q.Labels = &protocol.LabelsQuestion{}
	case protocol.KindRestart:
		q.Restart = &protocol.RestartQuestion{}
	case protocol.KindVisit:
		q.Visit = &protocol.VisitQuestion{}
	default:
		q.InFlight, key = &protocol.InFlightQuestion{}, nil
	}
	if key != nil {
		protocol.Sign(q.Signable(), challenge, key, "lb1", "web1")
	}
	b, err := protocol.Encode(q)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestEachRequestAdmitsOnlyItsCallers(t *testing.T) {
	public, key, _ := ed25519.GenerateKey(nil)
	_, otherKey, _ := ed25519.GenerateKey(nil)
	callers := []struct {
		name   string
		role   membership.Role
		key    ed25519.PrivateKey
		replay bool // it signs a challenge of another run
	}{
		{"app", membership.RoleAgent, key, false},
		{"lb", membership.RoleBalancer, key, false},
		{"no-key", membership.RoleBalancer, nil, false},
		{"other-key", membership.RoleBalancer, otherKey, false},
		{"replay", membership.RoleBalancer, key, true},
	}
	const balancers = "lb no-key other-key replay"
	agents := [...]struct{ encrypted, knowsKey, readByAnyone bool }{{true, true, false}, {true, true, true}, {true, false, false}, {false, true, false}}
	want := map[protocol.Kind][len(agents)]string{
		protocol.KindLog:      {"lb", balancers, "", ""},
		protocol.KindLabels:   {"lb", "lb", balancers, "lb"},
		protocol.KindRestart:  {"lb", "lb", "", ""},
		protocol.KindVisit:    {"lb", "lb", "", ""},
		protocol.KindInFlight: {}, // stands for a handler that names no caller
	}
	served := errors.New("served")
	serve := func(*agent, protocol.Question) ([]byte, error) { return nil, served }
	table := map[protocol.Kind]handler{protocol.KindInFlight: {serve: serve}}
	for kind, h := range handlers {
		table[kind] = handler{h.caller, serve}
	}
	if len(table) != len(want) {
		t.Fatalf("the table has %d rows, and this test %d", len(table), len(want))
	}
	for i, setup := range agents {
		a, cfg := newAgent(Config{}), membership.Config{Name: "web1", Meta: membership.Meta{Role: membership.RoleAgent}}
		a.cfg.Name = cfg.Name
		cfg.Transport, cfg.Log = membershiptest.New(1).Listen("10.0.0.1"), slog.New(slog.DiscardHandler)
		if a.cfg.Agent.Log.ReadByAnyone = setup.readByAnyone; setup.knowsKey {
			a.cfg.Balancers = []ed25519.PublicKey{public}
		}
		if setup.encrypted {
			cfg.Keys = [][]byte{bytes.Repeat([]byte{1}, 32)}
		}
		var err error
		if a.cluster, err = membership.Open(cfg); err != nil {
			t.Fatal(err)
		}
		close(a.opened)
		for kind := range table {
			var admitted []string
			for _, c := range callers {
				from := membership.Member{Name: "lb1", Meta: membership.Meta{Role: c.role}}
				b, err := a.dispatch(table, from, signedQuestion(t, kind, nil, nil))
				if err == nil {
					var demand struct{ Challenge []byte }
					if err := protocol.ParseAnswer(b, &demand); err != nil || len(demand.Challenge) == 0 {
						t.Fatalf("%s: %s has no challenge: %v", kind, b, err)
					}
					if c.replay {
						demand.Challenge = protocol.Challenges{}.For("lb1", time.Now())
					}
					_, err = a.dispatch(table, from, signedQuestion(t, kind, demand.Challenge, c.key))
				}
				if err == served {
					admitted = append(admitted, c.name)
				}
			}
			if got := strings.Join(admitted, " "); got != want[kind][i] {
				t.Errorf("%+v: %s admits %q, want %q", setup, kind, got, want[kind][i])
			}
		}
		a.cluster.Close()
	}
}
