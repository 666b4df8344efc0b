package keeper

import (
	"fmt"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/arrival"
)

// A command that moves the VIPs is done when clients have arrived. This file lets it wait for that verdict.

// verdictWait bounds the wait, since the former active may die meanwhile.
const verdictWait = 12 * time.Second

// move is what a command does to one group.
type move struct {
	g     *group
	id    uint64
	from  string
	epoch uint64 // before the move

	result election.HandedOver
	by     time.Time // when it is reported without a verdict; zero: the VIPs have not moved yet
}

// newCommandID returns the ID for a handover that no operator has ordered.
func newCommandID() uint64 { return newBoot() }

// beginMove passes a command's handover to the election.
func (l *loop) beginMove(g *group, h election.Handover) {
	l.moves = append(l.moves, &move{g: g, id: h.ID, from: g.machine.Active(), epoch: g.machine.Status().Epoch})
	l.step(g, h)
}

// handedOver takes in the election's answer.
func (l *loop) handedOver(g *group, a election.HandedOver) {
	for _, m := range l.moves {
		if m.g == g && m.id == a.ID {
			m.result, m.by = a, time.Now()
			if a.Err == "" && !a.Lossy {
				m.by = m.by.Add(verdictWait)
			}
		}
	}
}

// reconcileMoves reports the moves that are done.
func (l *loop) reconcileMoves(now time.Time) {
	l.moves = slices.DeleteFunc(l.moves, func(m *move) bool {
		v := m.g.verdictOf(m.from, m.epoch)
		if open := v.Outcome == arrival.Pending || v.Outcome == arrival.Undoing; m.by.IsZero() || open && now.Before(m.by) {
			return false
		}
		if o := l.commands[m.id]; o != nil && m.result.Err == "" {
			if remark, failure := m.describe(v); failure != "" {
				m.result.Err = failure
				o.clientsFailed, o.remedy = true, "'tandem status' says what to look at"
			} else if remark != "" {
				o.remark += "; " + o.prefix(m.g) + remark
			}
		}
		l.finishHandover(m.g, m.result, l.comparedWith)
		return true
	})
}

// describe returns what to add to the report of a success, or else why the move has failed.
func (m *move) describe(v arrival.Verdict) (remark, failure string) {
	switch to := m.result.To; v.Outcome {
	case arrival.NoClients:
		return "no new client has come yet", ""
	case arrival.Doubtful:
		return "no attempt to connect to one of its ports has succeeded, but these may be forged or meant to be dropped", ""
	case arrival.NotFollowed:
		return "", fmt.Sprintf("%s is active, but the network has not followed: clients still come to %s, which goes on serving them", to, m.from)
	case arrival.Undone:
		return "", fmt.Sprintf("the handover was undone, and %s is active again: %s", m.from, v.Why)
	case arrival.Undoing, arrival.Failed:
		return "", fmt.Sprintf("%s, and %s did not get the VIPs back", v.Why, m.from)
	}
	return "", ""
}

// restartForApplier ends this keeper, so that it starts again. A stop cannot be undone, so on request the VIPs move first.
func (l *loop) restartForApplier(m *ipc.Restart) {
	o := &command{purpose: forRestart, amongOthers: len(l.groups) > 1}
	o.end = func(_, failed string) *ipc.Outcome {
		if o.clientsFailed {
			l.applier.Send(&ipc.Outcome{ID: m.ID, Error: failed})
			return nil
		}
		l.applier.Send(&ipc.Outcome{ID: m.ID})
		if !l.stopping { // if the move was refused, the stop tries again
			l.log.Info("restarting, since a reload cannot bring the applied configuration into effect")
			l.applier.restarting = true
			l.applier.stop()
		}
		return nil
	}
	moving := slices.DeleteFunc(slices.Clone(l.groups), func(g *group) bool {
		return !m.IfClientsFollow || g.machine.State() != election.Active || !g.canWatchClients()
	})
	if len(moving) == 0 {
		o.end("", "")
		return
	}
	id := newCommandID()
	o.pendingGroups, l.commands[id] = len(moving), o
	for _, g := range moving {
		l.beginMove(g, election.Handover{ID: id, Force: true}) // the successor differs by the new version
	}
}
