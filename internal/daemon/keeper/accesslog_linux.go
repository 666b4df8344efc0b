package keeper

import (
	"context"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// The proxy writes the access log, but has no right to open files. So the keeper opens the file and sends each proxy
// the descriptor, and a new one when the file must be reopened.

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

// openAccessLog opens the file for more lines; nil for none.
func openAccessLog(path string) (*os.File, error) {
	switch path {
	case "":
		return nil, nil
	case "stdout":
		fd, err := unix.FcntlInt(os.Stdout.Fd(), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			return nil, fmt.Errorf("access log: standard output: %w", err)
		}
		return os.NewFile(uintptr(fd), path), nil
	}
	// A FIFO without a reader is an error, and not a wait.
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE|unix.O_NONBLOCK|unix.O_CLOEXEC, 0o640)
	if err != nil {
		return nil, fmt.Errorf("access log: %w", err)
	}
	return f, nil
}

// reopenLog reopens the access log, outside of the loop.
func (d *proxies) reopenLog() {
	path := d.start.LogFile
	if path == "" {
		return
	}
	d.goWithTimeout(func(context.Context) {
		f, err := openAccessLog(path)
		d.emit(logOpened{f, err})
	})
}

func (d *proxies) logOpened(ev logOpened) {
	if ev.err != nil {
		d.log.Error("the access log cannot be opened again; still writing to the old file", "err", ev.err)
		return
	}
	d.log.Info("the access log was reopened", "file", d.start.LogFile)
	d.setLog(ev.file)
}

// setLog tells all proxies to write to f from now on; nil stops the log.
func (d *proxies) setLog(f *os.File) {
	d.closeLog()
	d.accessLog = f
	for _, p := range d.all() {
		if p.conn != nil {
			d.sendLog(p)
		}
	}
}

func (d *proxies) sendLog(p *proxy) {
	switch {
	case p.adopted != nil && p.adopted.Build != ipc.Build(): // another build might not know the message
	case d.accessLog == nil:
		p.send(&ipc.AccessLog{})
	default:
		p.send(&ipc.AccessLog{}, d.accessLog)
	}
}

func (d *proxies) closeLog() {
	if d.accessLog != nil {
		d.accessLog.Close()
		d.accessLog = nil
	}
}
