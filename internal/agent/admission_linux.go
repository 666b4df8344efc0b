package agent

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/tandem-lb/tandem/internal/agent/protocol"
)

// Only a balancer knows whether a pool takes an app, so the agent asks one: soon after each announcement, and then more and
// more rarely, since the balancers' configuration may change.
const (
	minAdmissionPause = 2 * time.Second
	maxAdmissionPause = 5 * time.Minute
	admissionAnswer   = 5 * time.Second
)

// watchAdmission finds out which apps the balancers refuse, until ctx ends.
func (a *agent) watchAdmission(ctx context.Context) {
	pause := minAdmissionPause
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.reannounced:
			pause = minAdmissionPause
		case <-time.After(pause):
			balancers := balancersOf(a.cluster.Members())
			if len(balancers) == 0 {
				continue
			}
			pause = min(2*pause, maxAdmissionPause)
			if answer, err := a.askAdmission(ctx, balancers[rand.N(len(balancers))]); err == nil {
				_ = a.do(ctx, func() { a.noteAdmission(answer) }) // it fails only when the agent ends
			}
		}
	}
}

func (a *agent) askAdmission(ctx context.Context, balancer string) (answer protocol.Admission, err error) {
	ctx, cancel := context.WithTimeout(ctx, admissionAnswer)
	defer cancel()
	question, err := protocol.Encode(protocol.Question{Admission: &protocol.AdmissionQuestion{}})
	if err != nil {
		return answer, err
	}
	data, err := a.cluster.Ask(ctx, balancer, question)
	err = cmp.Or(err, protocol.ParseAnswer(data, &answer))
	return answer, err
}

// noteAdmission logs what has changed. Only loop may call it.
func (a *agent) noteAdmission(answer protocol.Admission) {
	for _, app := range a.apps {
		why := answer.Refused[a.appID(app)]
		switch {
		case why == app.refused:
		case why != "":
			a.cfg.Log.Error("the balancers refuse the app", "pool", app.Pool, "addr", app.announcedAt(), "why", why)
		case app.health.healthy:
			a.cfg.Log.Info("the balancers no longer refuse the app", "pool", app.Pool, "addr", app.announcedAt())
		}
		app.refused = why
	}
}
