package control

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/control/labels"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

var errOtherLabelKey = errors.New("the agent's gossip key file has the public line of a balancer key that this balancer does not have")

// fetchLabels asks an agent for the labels of its container.
func fetchLabels(ctx context.Context, members querier, by identity, agent string) (document []byte, err error) {
	var q protocol.LabelsQuestion
	err = by.askSigned(&q, agent, errOtherLabelKey, func() ([]byte, error) {
		question, err := protocol.Encode(protocol.Question{Labels: &q})
		if err != nil {
			return nil, err
		}
		data, err := members.Ask(ctx, agent, question)
		var answer protocol.Labels
		err = cmp.Or(err, protocol.ParseAnswer(data, &answer))
		document = answer.Document
		return answer.Challenge, err
	})
	return document, err
}

// addLabelled adds the pools of services to the lists. An app in one of them needs no pool of the configuration, so
// the returned refusals lack that complaint.
func addLabelled(lists *ipc.Pools, refused []refusal, cfg settings.Labels, pools []settings.Pool, serving []membership.Member, up func(string) bool, now time.Time) []refusal {
	static := make([]settings.Members, len(pools))
	made := make(map[string]bool, len(pools))
	for i, p := range pools {
		static[i], made[p.Name] = settings.Members{Name: p.Name, SpeakFor: cfg.SpeakFor, Affinity: p.Affinity()}, true
	}
	own, ownRefused := poolLists(static, nil, serving, up, now)
	lists.Pools = append(lists.Pools, own.Pools...)
	why := map[string]refusal{} // by app; without a reason: a pool has taken it
	for _, m := range serving {
		for i, app := range m.Meta.Apps {
			if id := m.AppID(i); made[app.Pool] {
				why[id] = refusal{}
			} else if _, there := why[id]; !there && app.Pool != "" {
				why[id] = refusal{Kind: noRouter, Reason: "no router that is in effect leads to it; 'tandem status --verbose' says why"}
			}
		}
	}
	for _, r := range ownRefused {
		if r.Kind == foreignAddress {
			r.Reason = "it announces an address that is not its own and in none of the networks of labels.speak_for"
		}
		if made[r.Pool] {
			why[r.App] = r
		}
	}
	var all []refusal
	for _, r := range refused {
		if instead, labelled := why[r.App]; labelled && r.Kind == unknownPool {
			r.Reason, r.Kind = instead.Reason, instead.Kind
		}
		if r.Reason != "" {
			all = append(all, r)
		}
	}
	return all
}

// withoutUnwanted leaves out the apps that no router asks for, such as that of a container that only defines middlewares.
func withoutUnwanted(outside []status.Outside, refused []refusal, set *labels.Set) []status.Outside {
	unrouted := make(map[appKey]bool)
	for _, r := range refused {
		unrouted[appKey{r.Pool, r.App}] = r.Kind == noRouter
	}
	return slices.DeleteFunc(outside, func(o status.Outside) bool {
		return unrouted[appKey{o.Pool, o.App}] && !set.HasClosedRouter(o.Member)
	})
}

// awaitsLabelled reports whether a proxy has routes from an earlier control process that this one cannot make yet,
// because it has not heard of all their containers.
func awaitsLabelled(proxies []proxyView, seen snapshot, complete bool) bool {
	for _, v := range proxies {
		for _, pool := range v.reported.Pools {
			unknown := func(b status.Backend) bool {
				return !slices.ContainsFunc(seen.members, func(m membership.Member) bool { return m.Name == membership.AppMember(b.ID) })
			}
			if strings.HasSuffix(pool.Name, settings.LabelSuffix) && (!seen.seedsTried || !complete || slices.ContainsFunc(pool.Backends, unknown)) {
				return true
			}
		}
	}
	return false
}

// labelNames returns the sorted names whose certificates are ordered for labels.
func labelNames(l *settings.Labelled) (names []string) {
	for _, f := range l.Frontends {
		names = append(names, f.Names...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
