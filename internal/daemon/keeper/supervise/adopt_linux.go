package supervise

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/listen"
	"github.com/tandem-lb/tandem/internal/sys/limits"
	"golang.org/x/sys/unix"
)

// A keeper that was killed, or restarted alone, leaves a proxy that still serves. It waits for another keeper at the
// meeting socket (E11, cold start). The new keeper holds the lock, so there is only one. It gets all descriptors back
// and continues with that process: no listening socket is ever closed, and no connection is disturbed. It also
// adopts the retired proxies that still drain.

const (
	// orphanHelloTimeout is how long a living proxy may take to introduce itself. A slower one is frozen and would swallow
	// connections, so it is killed.
	orphanHelloTimeout = time.Second
	// maxLoops is how many event loops a proxy can have.
	maxLoops = 64
	// maxListeners is how many listening sockets a proxy can have. They are passed on in one message, together with the
	// memory for the loops' progress and the meeting socket. A configuration has at most 256 frontends, so at least
	// 16 loops are possible.
	maxListeners = ipc.MaxFiles - 2
)

// orphanProxy is a living proxy of an earlier keeper.
type orphanProxy struct {
	conn           *ipc.Conn
	hello          *ipc.Orphan
	process        *os.Process
	progress       *progress
	listeners      []*os.File // as hello.Start says
	adoptionSocket *os.File
}

// Orphans are the living proxies of an earlier keeper. The zero value has none, and lets no later keeper adopt a proxy.
type Orphans struct {
	path    string // of the meeting socket
	log     *slog.Logger
	serving *orphanProxy   // nil: there is none
	retired []*orphanProxy // they still drain
}

// FindOrphans looks for proxies to adopt. Usually there is none. One at the shared socket that cannot be adopted is ended,
// since it would swallow connections. The other sockets are not behind the lock, so their proxies are only asked.
func FindOrphans(shared string, log *slog.Logger) *Orphans {
	o := &Orphans{path: shared, log: log}
	f, first, err := o.find(shared)
	switch {
	case err != nil:
		o.log.Warn("an earlier keeper's proxy cannot be adopted", "pid", first, "err", err, "killed", KillProxy(first))
	case f != nil && f.hello.Retired: // it has retired while this keeper waited
		o.retired = append(o.retired, f)
	default:
		o.serving = f
	}
	own, err := ipc.OwnAdoptionSockets(shared)
	if err != nil {
		o.log.Warn("cannot check for retired proxies of an earlier keeper", "err", err)
	}
	for _, name := range slices.DeleteFunc(own, func(name string) bool { return name == ipc.OwnAdoptionSocket(shared, first) }) {
		switch f, pid, err := o.find(name); {
		case err != nil:
			o.log.Warn("an earlier keeper's proxy cannot be adopted", "pid", pid, "err", err)
		case f == nil:
		case o.serving == nil && !f.hello.Retired: // the file of the shared socket is gone
			f.adoptionSocket.Close()
			o.serving, f.adoptionSocket = f, nil
		default:
			f.closeUntaken()
			o.retired = append(o.retired, f)
		}
	}
	return o
}

// Any says whether a proxy was found.
func (o *Orphans) Any() bool { return o.serving != nil || len(o.retired) > 0 }

// Close closes what the new keeper has not taken over. The proxies then wait for another keeper.
func (o *Orphans) Close() error {
	for _, f := range o.retired {
		f.close()
	}
	if o.serving != nil {
		o.serving.close()
	}
	return nil
}

// find returns the proxy that waits at a meeting socket, or nil, and its process id.
func (o *Orphans) find(path string) (f *orphanProxy, pid int, err error) {
	conn, who, err := ipc.DialOrphan(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED) {
		return nil, 0, nil
	}
	if err != nil {
		return nil, 0, err
	}
	if f, err = readOrphanHello(conn, who, Identity(ProxyName)); err != nil {
		conn.Close()
		return nil, who.PID, err
	}
	o.log.Info("adopting the proxy of an earlier keeper", "pid", who.PID, "since", f.hello.Since, "connections", f.hello.Clients.Total, "retired", f.hello.Retired)
	return f, who.PID, nil
}

// readOrphanHello reads which process the proxy is, and which sockets and files it has.
func readOrphanHello(conn *ipc.Conn, who ipc.Credentials, expected children.Identity) (_ *orphanProxy, err error) {
	uid := uint32(os.Geteuid())
	if expected.Cred != nil {
		uid = expected.Cred.Uid
	}
	if who.UID != uid && who.UID != uint32(os.Geteuid()) {
		return nil, fmt.Errorf("it runs as user %d, not %d", who.UID, uid)
	}
	m, files, err := conn.First(orphanHelloTimeout)
	if err != nil {
		return nil, fmt.Errorf("it does not introduce itself: %w", err)
	}
	defer func() {
		if err != nil {
			listen.Close(files)
		}
	}()
	hello, ok := m.(*ipc.Orphan)
	if !ok {
		return nil, fmt.Errorf("it introduces itself with %T", m)
	}
	f := &orphanProxy{conn: conn, hello: hello}
	if f.process, err = os.FindProcess(who.PID); err != nil { // uses a pidfd, which always means the same process
		return nil, err
	}
	if hello.Retired && len(files) == 0 {
		return f, nil
	}
	loops := hello.Start.Loops
	if loops < 1 || loops > maxLoops || len(files) != 1+loops*len(hello.Start.Frontends)+1 {
		return nil, fmt.Errorf("it has %d loops, %d frontends and %d descriptors", loops, len(hello.Start.Frontends), len(files))
	}
	f.listeners, f.adoptionSocket = files[1:len(files)-1], files[len(files)-1]
	if f.progress, err = mapProgress(files[0], loops); err != nil {
		return nil, err
	}
	return f, nil
}

// adopt takes the orphans over, and makes sure that a later keeper can do the same.
func (d *Proxies) adopt(o *Orphans) {
	adopted := func(f *orphanProxy) *proxy {
		p := &proxy{Process: d.newProcess(), progress: f.progress, adopted: f.hello}
		p.Child.Adopted = &children.AdoptedProcess{Conn: f.conn, Process: f.process, Since: f.hello.Since}
		return p
	}
	if f := o.serving; f != nil {
		if d.replacement.wanted = f.whyReplace(d.encodedConfig, slog.Level(d.start.LogLevel)); d.replacement.wanted != "" {
			d.host.Log.Info("the adopted proxy serves until a new one is ready", "reason", d.replacement.wanted)
		}
		d.current, d.adoptionSocket = adopted(f), f.adoptionSocket
	}
	if d.adoptionSocket == nil && d.adoptionPath != "" {
		var err error
		if d.adoptionSocket, err = ipc.NewAdoptionSocket(d.adoptionPath); err != nil {
			d.host.Log.Warn("if this keeper dies, no other one can adopt its proxy", "err", err)
		}
	}
	for _, f := range o.retired {
		p := adopted(f)
		p.runs = true
		d.old = append(d.old, p)
	}
}

func (f *orphanProxy) close() {
	f.conn.Close()
	f.adoptionSocket.Close()
}

// take returns the listening sockets of a frontend, or nil if the proxy has none for that address.
func (f *orphanProxy) take(listen string) []*os.File {
	for i, fe := range f.hello.Start.Frontends {
		if n := f.hello.Start.Loops; fe.Listen == listen {
			files := slices.Clone(f.listeners[i*n : (i+1)*n])
			clear(f.listeners[i*n : (i+1)*n]) // the caller owns these now
			return files
		}
	}
	return nil
}

// closeUntaken closes the listening sockets that were not taken. The proxy has its own descriptors of them.
func (f *orphanProxy) closeUntaken() {
	for _, file := range f.listeners {
		if file != nil {
			file.Close()
		}
	}
}

// whyReplace says why the found proxy cannot be kept for good, or returns "" if it can.
func (f *orphanProxy) whyReplace(orders *ipc.Encoded, level slog.Level) string {
	was := f.hello.Start
	was.LogLevel, was.Issued = int(level), settings.Issued{}
	had, err := ipc.Encode(&was)
	switch {
	case f.hello.Build == "" || f.hello.Build != ipc.Build():
		return "it is of another build"
	case err != nil || !bytes.Equal(had.Body, orders.Body):
		return "it has another configuration"
	}
	return ""
}

// KillProxy kills a process, but only if it is a proxy of this program.
func KillProxy(pid int) bool {
	p, err := os.FindProcess(pid)
	if err != nil {
		return false
	}
	defer p.Release()
	// Read this only after the process handle is open: the number could belong to another process by then.
	line, err := os.ReadFile(filepath.Join("/proc", fmt.Sprint(pid), "cmdline"))
	if args := strings.Split(string(line), "\x00"); err != nil || len(args) < 2 || args[0] != "tandem" || args[1] != ProxyName {
		return false
	}
	return p.Kill() == nil
}

// loopsFor returns the number of loops for a proxy: as wanted, but no more than it can have. Each loop needs a socket
// for each frontend.
func loopsFor(wanted, frontends int) int {
	return max(1, min(wanted, maxLoops, maxListeners/max(1, frontends)))
}

// CheckListenerCount says why a proxy with that many loops cannot have that many frontends; nil if it can.
func CheckListenerCount(loops, frontends int) error {
	if loops*frontends <= maxListeners {
		return nil
	}
	return fmt.Errorf("%d frontends with a socket for each of the proxy's %d loops are more than the %d sockets that it can have", frontends, loops, maxListeners)
}

// Loops returns the number of the proxy's loops: as configured, or one for each processor that it should use. An
// adopted proxy keeps its number, since each loop has a socket whose queue must not be lost.
func (o *Orphans) Loops(configured, frontends int) int {
	processors := limits.Processors()
	loops := loopsFor(cmp.Or(configured, processors), frontends)
	switch {
	case o.serving != nil && o.serving.hello.Start.Loops != loops:
		o.log.Warn("the number of the proxy's loops changes when the balancer is restarted", "loops", o.serving.hello.Start.Loops, "configured", loops)
		return o.serving.hello.Start.Loops
	case o.serving == nil && loops < configured:
		o.log.Warn("the proxy has fewer loops than configured, so that it can have a socket for each loop and frontend", "loops", loops, "configured", configured)
	case configured == 0 && processors < runtime.NumCPU():
		o.log.Info("the proxy has fewer loops than there are processors, because memory or tasks are limited", "loops", loops)
	}
	return loops
}

// RemoveSocket removes the meeting socket. After an orderly end there is no proxy to find.
func (o *Orphans) RemoveSocket() {
	if err := os.Remove(o.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		o.log.Warn("the socket for later keepers could not be removed", "err", err)
	}
}

// otherBuild says whether p runs another build than the keeper. That happens if the binary is replaced and only the keeper
// starts again. The adopted proxy then serves until its replacement is ready. It might not know the messages for certificates,
// the access log, the first request, released VIPs and the peers' pools, and so gets none of them.
func (p *proxy) otherBuild() bool { return p.adopted != nil && p.adopted.Build != ipc.Build() }
