package keeper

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

func (k *Keeper) adoptionSocketPath() string { return k.cfg.Control.Socket + ".proxy" }

// findProxies looks for proxies to adopt. Usually there is none. One at the shared socket that cannot be adopted is ended,
// since it would swallow connections. The other sockets are not behind the lock, so their proxies are only asked.
func (k *Keeper) findProxies() {
	shared := k.adoptionSocketPath()
	f, first, err := k.findProxy(shared)
	switch {
	case err != nil:
		k.log.Warn("an earlier keeper's proxy cannot be adopted", "pid", first, "err", err, "killed", killProxy(first))
	case f != nil && f.hello.Retired: // it has retired while this keeper waited
		k.retired = append(k.retired, f)
	default:
		k.orphan = f
	}
	own, err := ipc.OwnAdoptionSockets(shared)
	if err != nil {
		k.log.Warn("cannot check for retired proxies of an earlier keeper", "err", err)
	}
	for _, name := range slices.DeleteFunc(own, func(name string) bool { return name == ipc.OwnAdoptionSocket(shared, first) }) {
		switch f, pid, err := k.findProxy(name); {
		case err != nil:
			k.log.Warn("an earlier keeper's proxy cannot be adopted", "pid", pid, "err", err)
		case f == nil:
		case k.orphan == nil && !f.hello.Retired: // the file of the shared socket is gone
			f.adoptionSocket.Close()
			k.orphan, f.adoptionSocket = f, nil
		default:
			f.closeUntaken()
			k.retired = append(k.retired, f)
		}
	}
}

// findProxy returns the proxy that waits at a meeting socket, or nil, and its process id.
func (k *Keeper) findProxy(path string) (f *orphanProxy, pid int, err error) {
	conn, who, err := ipc.DialOrphan(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED) {
		return nil, 0, nil
	}
	if err != nil {
		return nil, 0, err
	}
	if f, err = readOrphanHello(conn, who, children.IdentityFor(proxyName, proxyUID)); err != nil {
		conn.Close()
		return nil, who.PID, err
	}
	k.closers = append(k.closers, func() error { f.close(); return nil })
	k.log.Info("adopting the proxy of an earlier keeper", "pid", who.PID, "since", f.hello.Since, "connections", f.hello.Clients.Total, "retired", f.hello.Retired)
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

// adopt returns the proxy for the loop. like is a child that would start a proxy.
func (f *orphanProxy) adopt(like *children.Child) *proxy {
	c := children.New(like.Name, like.Identity, like.Log)
	c.Adopted = &children.AdoptedProcess{Conn: f.conn, Process: f.process, Since: f.hello.Since}
	return &proxy{process: process{child: c}, progress: f.progress, adopted: f.hello}
}

// close closes what the new keeper has not taken over. The proxy then waits for another keeper.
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

// killProxy kills a process, but only if it is a proxy of this program.
func killProxy(pid int) bool {
	p, err := os.FindProcess(pid)
	if err != nil {
		return false
	}
	defer p.Release()
	// Read this only after the process handle is open: the number could belong to another process by then.
	line, err := os.ReadFile(filepath.Join("/proc", fmt.Sprint(pid), "cmdline"))
	if args := strings.Split(string(line), "\x00"); err != nil || len(args) < 2 || args[0] != "tandem" || args[1] != proxyName {
		return false
	}
	return p.Kill() == nil
}

// loopsFor returns the number of loops for a proxy: as wanted, but no more than it can have. Each loop needs a socket
// for each frontend.
func loopsFor(wanted, frontends int) int {
	return max(1, min(wanted, maxLoops, maxListeners/max(1, frontends)))
}

// checkListenerCount says why a proxy with that many loops cannot have that many frontends; nil if it can.
func checkListenerCount(loops, frontends int) error {
	if loops*frontends <= maxListeners {
		return nil
	}
	return fmt.Errorf("%d frontends with a socket for each of the proxy's %d loops are more than the %d sockets that it can have", frontends, loops, maxListeners)
}

// loopCount returns the number of the proxy's loops: as configured, or one for each CPU. An adopted proxy keeps its
// number, since each loop has a socket whose queue must not be lost.
func (k *Keeper) loopCount() int {
	loops := loopsFor(cmp.Or(k.cfg.Proxy.Loops, runtime.NumCPU()), len(k.cfg.Frontends))
	if k.orphan == nil || k.orphan.hello.Start.Loops == loops {
		return loops
	}
	k.log.Warn("the number of the proxy's loops changes when the balancer is restarted", "loops", k.orphan.hello.Start.Loops, "configured", loops)
	return k.orphan.hello.Start.Loops
}

// buildProxy makes the first proxy, or takes the adopted one.
func (k *Keeper) buildProxy(level slog.Level) error {
	f, loops := k.orphan, k.loopCount()
	d := &proxies{
		node: &k.loop.node, adoptionPath: k.adoptionSocketPath(),
		start: proxyStart(k.cfg, loops, int(level)), encodedConfig: k.plan.Proxy, timeout: k.cfg.Proxy.Timeout, drainTime: k.cfg.Proxy.DrainTime,
		lastReason: proxyStarting, kill: func(p *proxy) { p.disconnect() }, cpuShortage: cpuShortage{threads: threadSchedStats, log: k.log},
	}
	k.loop.proxies = d
	stored, err := k.buildCertifier(stateDir(k.cfg.Control.StateDir))
	if err != nil {
		return err
	}
	d.start.Issued = stored.Issued
	if d.accessLog, err = openAccessLog(d.start.LogFile); err != nil {
		return err
	}
	k.closers = append(k.closers, d.close)
	c := newChild(proxyName, proxyUID, k.log) // done here since looking up its user is too slow for the loop
	d.newProxy = func() (*proxy, error) {
		prog, err := newProgress(loops)
		if err != nil {
			return nil, err
		}
		again := children.New(c.Name, c.Identity, c.Log)
		return &proxy{process: process{child: again}, progress: prog}, nil
	}
	if f == nil {
		if d.current, err = d.newProxy(); err != nil {
			return err
		}
	} else {
		if d.replacement.wanted = f.whyReplace(d.encodedConfig, level); d.replacement.wanted != "" {
			k.log.Info("the adopted proxy serves until a new one is ready", "reason", d.replacement.wanted)
		}
		d.current, d.adoptionSocket = f.adopt(c), f.adoptionSocket
	}
	if d.adoptionSocket == nil {
		if d.adoptionSocket, err = ipc.NewAdoptionSocket(d.adoptionPath); err != nil {
			k.log.Warn("if this keeper dies, no other one can adopt its proxy", "err", err)
		} else {
			k.closers = append(k.closers, d.adoptionSocket.Close)
		}
	}
	for _, f := range k.retired {
		p := f.adopt(c)
		p.runs = true
		d.old = append(d.old, p)
	}
	return k.listenFrontends(d, loops)
}

// listenFrontends opens the listening sockets, except those that an adopted proxy already has.
func (k *Keeper) listenFrontends(d *proxies, loops int) error {
	if wanted := k.cfg.Proxy.Loops; loops < wanted && k.orphan == nil {
		k.log.Warn("the proxy has fewer loops than configured, so that it can have a socket for each loop and frontend", "loops", loops, "configured", wanted)
	}
	for _, f := range d.start.Frontends {
		var files []*os.File
		if k.orphan != nil {
			files = k.orphan.take(f.Listen)
		}
		if files == nil {
			var err error
			if files, err = listen.Frontend(&f, loops); err != nil {
				return fmt.Errorf("frontend %s: %w", f.Name, err)
			}
		}
		d.listeners = append(d.listeners, files...)
	}
	if k.orphan != nil {
		k.orphan.closeUntaken()
	}
	return nil
}

// removeAdoptionSocket removes the meeting socket. After an orderly end there is no proxy to find.
func (k *Keeper) removeAdoptionSocket() {
	if err := os.Remove(k.adoptionSocketPath()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.log.Warn("the socket for later keepers could not be removed", "err", err)
	}
}
