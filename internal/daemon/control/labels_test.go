package control

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/control/labels"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/discovery/traefik"
	"github.com/tandem-lb/tandem/membership"
)

// labelAgent answers with a document, to a balancer that proves itself.
type labelAgent struct {
	document []byte
	key      ed25519.PublicKey
}

func (a labelAgent) Ask(_ context.Context, name string, question []byte) ([]byte, error) {
	q, err := protocol.ParseQuestion(question)
	if err != nil || !protocol.Proven(q.Labels, []ed25519.PublicKey{a.key}, "lb1", name) {
		return protocol.Encode(protocol.Labels{Challenge: []byte("sign")})
	}
	return protocol.Encode(protocol.Labels{Document: a.document})
}

func TestLabelsGiveAnAgentNoMoreThanTheConfigurationAllows(t *testing.T) {
	public, private, _ := ed25519.GenerateKey(nil)
	_, wrong, _ := ed25519.GenerateKey(nil)
	document, _ := traefik.Document{
		Name: "shop", Apps: []traefik.App{{Service: "shop", Port: 80}},
		Labels: map[string]string{"traefik.http.routers.r.rule": "Host(`a.example`) && Path(`/`)"},
	}.Encode()
	sum, networks := traefik.Sum(document), []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16")}
	for _, tc := range []struct {
		sum, app string
		key      ed25519.PrivateKey
		cfg      settings.Labels
		want     string
	}{
		{sum, "10.0.0.1:80", private, settings.Labels{}, "1 backends []"},
		{sum, "10.1.0.1:80", private, settings.Labels{SpeakFor: networks}, "1 backends []"},
		{sum, "10.1.0.1:80", private, settings.Labels{}, "0 backends [{m r it announces an address that is not its own and in none of the networks of labels.speak_for"},
		{sum, "10.0.0.1:80", private, settings.Labels{Allow: networks}, "labels.allow"},
		{sum, "10.0.0.1:80", wrong, settings.Labels{}, "a balancer key that this balancer does not have"},
		{"other", "10.0.0.1:80", private, settings.Labels{}, "other labels than it announces"},
	} {
		tc.cfg.ExposedByDefault = true
		start := &ipc.ControlStart{Labels: tc.cfg, Routes: []settings.Routes{{Frontend: "f", Labels: &settings.FrontendLabels{Hosts: []string{"*.example"}}}}}
		members := []membership.Member{{
			Name: "m", Addr: netip.MustParseAddr("10.0.0.1"), State: membership.StateAlive,
			Meta: membership.Meta{Role: membership.RoleAgent, Labels: tc.sum, Apps: []membership.App{{Pool: "r", Addr: netip.MustParseAddrPort(tc.app)}}},
		}}
		l := labels.New(slog.New(slog.DiscardHandler), failedGrace)
		if l.Update(start, members, time.Now()); !l.Complete() {
			ctx, done := context.WithCancel(t.Context())
			l.Run(ctx, func(ctx context.Context, agent string) ([]byte, error) {
				return fetchLabels(ctx, labelAgent{document, public}, identity{"lb1", tc.key}, agent)
			}, done)
		}
		labelled, serving := l.Update(start, members, time.Now())
		lists, refused := poolLists(nil, nil, members, nil, time.Now())
		refused = addLabelled(lists, refused, tc.cfg, labelled.Pools, serving, nil, time.Now())
		got := fmt.Sprint(l.Status())
		if len(lists.Pools) > 0 {
			got = fmt.Sprint(len(lists.Pools[0].Backends), " backends ", refused)
		}
		if !strings.Contains(got, tc.want) || !l.Complete() {
			t.Errorf("%s, want %s", got, tc.want)
		}
	}
}
