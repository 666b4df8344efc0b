package supervise

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// The proxy writes the access log, but has no right to open files. So the keeper opens the file and sends each proxy
// the descriptor, and a new one when the file must be reopened.

// OpenAccessLog opens the file for more lines; nil for none.
func OpenAccessLog(path string) (*os.File, error) {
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

// SetLog tells all proxies to write to f from now on; nil stops the log.
func (d *Proxies) SetLog(f *os.File) {
	d.closeLog()
	d.accessLog = f
	for _, p := range d.all() {
		if p.Conn != nil {
			d.sendLog(p)
		}
	}
}

func (d *Proxies) sendLog(p *proxy) {
	switch {
	case p.otherBuild():
	case d.accessLog == nil:
		p.Send(&ipc.AccessLog{})
	default:
		p.Send(&ipc.AccessLog{}, d.accessLog)
	}
}

func (d *Proxies) closeLog() {
	if d.accessLog != nil {
		d.accessLog.Close()
		d.accessLog = nil
	}
}
