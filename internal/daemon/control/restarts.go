package control

import (
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/membership"
)

// restartGrace is how long an agent may take from its end until it announces its app again.
const restartGrace = 30 * time.Second

// restarts keeps apps in their pools while their agents restart. That matters with close_on_down, where an app's
// sessions end when it leaves the pool. An agent that ends cannot know whether it will be back, and a new one announces
// nothing until it has checked its app.
type restarts struct{ apps map[appPlace]lastAnnounced }

// appPlace identifies an app that may have no address: by its member, and its index among that member's apps.
type appPlace struct {
	member string
	index  int
}

type lastAnnounced struct {
	app        membership.App
	id         string
	started    time.Time // of the agent that announced it
	unattended bool
	missed     time.Time // since when it is not announced; zero: it is
}

// bridge returns the members as the pools should see them. An app that its agent announced to the end stays for
// [restartGrace], draining, as long as up says that it passes its checks. It does not change members.
func (r *restarts) bridge(members []membership.Member, pools []settings.Members, up func(id string) bool, now time.Time) []membership.Member {
	closing := map[string]bool{}
	for i := range pools {
		if pools[i].CloseOnDown {
			closing[pools[i].Name] = true
		}
	}
	if len(closing) == 0 {
		r.apps = nil
		return members
	}
	out, next := slices.Clone(members), map[appPlace]lastAnnounced{}
	for i, m := range members {
		for index, app := range m.Meta.Apps {
			place := appPlace{m.Name, index}
			last, announced := r.apps[place], app.Addr.IsValid()
			switch {
			case !closing[app.Pool]:
			case announced && m.State != membership.StateLeft:
				next[place] = lastAnnounced{app: app, id: m.AppID(index), started: m.Started, unattended: m.Meta.Unattended}
			case !announced && m.Started.Equal(last.started): // its agent has withdrawn it
			case last.app.Pool == app.Pool && up(last.id) && (last.missed.IsZero() || now.Sub(last.missed) <= restartGrace):
				if last.missed.IsZero() {
					last.missed = now
				}
				next[place] = last
				out[i] = last.addTo(out[i], index)
			}
		}
	}
	r.apps = next
	return out
}

// addTo returns m as if it still announced the app. Other apps of a member that is gone stay away.
func (l lastAnnounced) addTo(m membership.Member, index int) membership.Member {
	apps := make([]membership.App, len(m.Meta.Apps))
	if m.State.Present() {
		copy(apps, m.Meta.Apps)
	}
	apps[index] = l.app
	apps[index].Drain = l.app.Drain || !l.unattended
	m.State, m.Meta.Apps = membership.StateAlive, apps
	return m
}
