package keeper

import (
	"context"
	"os"

	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
)

// logReopenRequested is an event: the access log must be reopened.
type logReopenRequested struct{}

// logOpened is an event: the file was opened, or could not be.
type logOpened struct {
	file *os.File
	err  error
}

// ReopenLogs reopens the access log whenever a value comes from asked. It is called before Run.
func (k *Keeper) ReopenLogs(asked <-chan os.Signal) { k.logSignals = asked }

// listenForLogs passes signals on to the loop.
func (k *Keeper) listenForLogs(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-k.logSignals:
			k.loop.emit(logReopenRequested{})
		}
	}
}

// reopenLog reopens the access log, outside of the loop.
func (l *loop) reopenLog() {
	path := l.supervisor.Proxies.Settings().LogFile
	if path == "" {
		return
	}
	l.goWithTimeout(func(context.Context) {
		f, err := supervise.OpenAccessLog(path)
		l.emit(logOpened{f, err})
	})
}

func (l *loop) logOpened(ev logOpened) {
	if ev.err != nil {
		l.log.Error("the access log cannot be opened again; still writing to the old file", "err", ev.err)
		return
	}
	l.log.Info("the access log was reopened", "file", l.supervisor.Proxies.Settings().LogFile)
	l.supervisor.Proxies.SetLog(ev.file)
}
