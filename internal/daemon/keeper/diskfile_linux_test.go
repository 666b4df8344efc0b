package keeper

import (
	"context"
	"os"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestTheFileOfAReloadIsNotReadAgainUntilItChanges(t *testing.T) {
	const text = "[[frontend]]\nlisten = \":80\"\npool = \"web\"\n[pool.web]\n"
	c, _ := newFixture(t)
	events, reads := make(chan event, 8), 0
	c.l.emit = func(ev event) { events <- ev }
	c.l.goBackground = func(f func(context.Context)) { f(t.Context()) }
	r, source := c.l.reloads, &readRequestFor(t, text).Source
	r.source, r.read = source, func(_ context.Context, q *readRequest) (*plan, error) {
		reads++
		cfg, err := q.load()
		if err != nil {
			return nil, badConfig(err.Error())
		}
		return q.For.plan(cfg)
	}
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(source.File, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	check := func() *status.File { // nil: the last result still holds
		c.l.beginFileCheck()
		for {
			if ev, ok := (<-events).(fileChecked); ok {
				return ev.result
			}
		}
	}
	var err error
	if r.plan, err = r.read(t.Context(), &readRequest{Source: *source}); err != nil {
		t.Fatal(err)
	}
	c.l.diskFile.startedWith(source, r.plan)

	write(text + "retries = 1\n")
	r.request(9, false)
	r.plan = (<-events).(configLoaded).plan
	c.l.diskFile.reloaded(r.plan)
	reads = 0
	if f := check(); f != nil || c.l.diskFile.result.State != status.FileGood || reads > 0 {
		t.Errorf("after the reload: %+v, and %d reads", f, reads)
	}
	write(text + "retires = 10\n")
	if f := check(); f == nil || f.State != status.FileBroken {
		t.Errorf("after a mistake was written: %+v", f)
	}
}
