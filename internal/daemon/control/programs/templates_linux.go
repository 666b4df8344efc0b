package programs

import (
	"bytes"
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/hook/template"
)

// templateState is one file that is rendered.
type templateState struct {
	settings.Template
	fresh bool      // new, or changed by the reload
	at    *ipc.Conn // the runner that renders the file; nil: none does now
	when  template.Schedule
	state status.Template
	saved time.Time // when the source was saved, as last seen after a failure
}

// retryIfEdited ends the pause after a failure when the source has been saved again. A reload would not end it if
// the user has only undone a bad edit: the source then equals the one that was loaded, so the reload sees no change.
func (t *templateState) retryIfEdited(now time.Time) {
	if t.state.LastErr == "" {
		t.saved = time.Time{}
	} else if info, err := os.Stat(t.Source); err == nil && !info.ModTime().Equal(t.saved) {
		if !t.saved.IsZero() { // the first pause is short anyway
			t.when.Changed(now)
		}
		t.saved = info.ModTime()
	}
}

// templates returns the files to render. One with the same target as before keeps its state.
func templates(start []settings.Template, before []*templateState) []*templateState {
	var out []*templateState
	for _, s := range start {
		t := &templateState{fresh: true, state: status.Template{Target: s.Target}}
		if i := slices.IndexFunc(before, func(b *templateState) bool { return b.Target == s.Target }); i >= 0 {
			t = before[i]
			t.fresh = !reflect.DeepEqual(t.Template, s)
		}
		t.Template, t.when.Quiescence = s, s.Quiescence
		out = append(out, t)
	}
	return out
}

// renderDue renders the due templates, and returns when to look again at the latest.
func (p *Manager) renderDue(now time.Time) (again time.Duration) {
	if len(p.templates) == 0 && len(p.minimums) == 0 {
		return time.Hour // there is nothing to check at intervals
	}
	if again = checkInterval; len(p.templates) == 0 {
		return again
	}
	if data, known := p.dataNow(); known {
		if b, err := json.Marshal(data); err == nil && !bytes.Equal(b, p.data) {
			p.data = b
			for _, t := range p.templates {
				t.when.Changed(now)
			}
		}
	}
	for _, t := range p.templates {
		runner := p.runners[t.User]
		if runner == nil {
			continue
		}
		t.retryIfEdited(now)
		if t.when.Due(now) {
			t.at = runner
			if err := runner.Send(&ipc.Render{Programs: p.start.Programs, Target: t.Target, Data: p.data}); err != nil {
				p.rendered(now, t, false, err.Error())
			}
		} else if next := t.when.Deadline(); !next.IsZero() {
			again = min(again, max(next.Sub(now), time.Millisecond))
		}
	}
	return again
}

// rendered handles the result of a template.
func (p *Manager) rendered(now time.Time, t *templateState, changed bool, failed string) {
	t.at = nil
	t.when.Ended(now, failed == "")
	t.state.Last, t.state.LastErr = now, failed
	if changed {
		t.state.Changed++
	}
	if failed != "" {
		t.state.Failed++
		p.log.Warn("template failed", "target", t.Target, "changed", changed, "err", failed)
	} else if changed {
		p.log.Info("template rendered", "target", t.Target)
	}
}

func (p *Manager) template(target string) *templateState {
	for _, t := range p.templates {
		if t.Target == target {
			return t
		}
	}
	return nil
}

// lostTemplates gives up the templates of a runner that is gone.
func (p *Manager) lostTemplates(runner *ipc.Conn) {
	for _, t := range p.templates {
		if t.at == runner {
			p.rendered(time.Now(), t, false, "the process that rendered it has ended")
		}
	}
}
