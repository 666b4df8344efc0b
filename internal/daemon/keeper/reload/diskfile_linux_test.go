package reload

import (
	"context"
	"os"
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

func TestTheFileOfAReloadIsNotReadAgainUntilItChanges(t *testing.T) {
	const text = "[[frontend]]\nlisten = \":80\"\npool = \"web\"\n[pool.web]\n"
	source, reads := &readRequestFor(t, text).Source, 0
	cfg, err := source.load(accepted.Saved)
	if err != nil {
		t.Fatal(err)
	}
	c := newFixture(t, cfg)
	r := c.r
	r.SetSource(source)
	r.read = func(_ context.Context, q *readRequest) (*Loaded, error) {
		reads++
		cfg, err := q.load()
		if err != nil {
			return nil, badConfig(err.Error())
		}
		return q.For.convert(cfg)
	}
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(source.File, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	check := func() *status.File {
		r.CheckFile(1)
		c.handleEvents()
		return r.File()
	}

	write(text + "retries = 1\n")
	r.Request(ipc.Reload{ID: 9})
	r.inEffect = (<-c.events).result.(configLoaded).loaded
	r.diskFile.reloaded(r.inEffect)
	reads = 0
	if f := check(); f.State != status.FileGood || reads > 0 {
		t.Errorf("after the reload: %+v, and %d reads", f, reads)
	}
	write(text + "retires = 10\n")
	if f := check(); f.State != status.FileBroken {
		t.Errorf("after a mistake was written: %+v", f)
	}
}
