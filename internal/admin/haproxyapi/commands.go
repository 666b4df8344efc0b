// Package haproxyapi serves tools made for HAProxy: monitoring that reads the statistics page or its CSV, and scripts
// that use the runtime socket (hatop, exporters, Ansible's haproxy module).
//
// HAProxy's backend is a pool here, and HAProxy's server is a backend of a pool. A server's name comes from the
// configuration (name=web1), otherwise it is the backend's address or its agent's name.
//
// [Stat], [Info] and [API.Do] are pure. They turn Tandem's status into HAProxy's lines, and HAProxy's commands into those
// that operators can give as well. Values that HAProxy counts and Tandem does not are empty fields, never zeros.
package haproxyapi

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
)

// API answers HAProxy's commands from a balancer's status, and turns them into Tandem's.
type API struct {
	Status     func() status.Status
	SetBackend func(ctx context.Context, o api.BackendCommand) (api.Done, error)
	SetMaxConn func(ctx context.Context, frontend string, most int) error
	Users      func() []settings.User // users of the page; none: it needs no password
	Admins     func() []settings.User // those who may change servers on the page; may be nil

	own ownStates
}

// refusal is HAProxy's text for a refused command. Scripts search for these words.
type refusal string

func (r refusal) Error() string { return string(r) }

// Do runs one line, which may contain several commands separated by ";".
func (a *API) Do(ctx context.Context, line string) string { return a.do(ctx, new(session), line) }

// session is the state of a connection to the socket.
type session struct {
	prompt bool          // the client stays connected, and gets a prompt after each answer
	quit   bool          // the client has asked for the end
	idle   time.Duration // from "set timeout cli"; 0: not set
}

func (a *API) do(ctx context.Context, s *session, line string) string {
	ctx = api.WithCaller(ctx, api.RuntimeSocket)
	var out strings.Builder
	for command := range strings.SplitSeq(line, ";") {
		words := strings.Fields(command)
		var answer string
		var err error
		switch {
		case len(words) == 0 && (!s.prompt || strings.Contains(line, ";")):
			continue
		case len(words) == 0:
		case words[0] == "quit":
			s.quit = true
			return out.String()
		case words[0] == "prompt":
			s.prompt = !s.prompt
		case len(words) == 4 && slices.Equal(words[:3], []string{"set", "timeout", "cli"}):
			err = s.setTimeout(words[3])
		default:
			answer, err = a.command(ctx, words)
		}
		var refused *api.Error
		switch {
		case errors.As(err, &refused):
			answer = refused.Message + "\n"
		case err != nil:
			answer = err.Error() + "\n"
		}
		if out.WriteString(answer + "\n"); s.prompt {
			out.WriteString("> ")
		}
	}
	return out.String()
}

// setTimeout expects a number with a unit. Without one it means seconds.
func (s *session) setTimeout(value string) error {
	number := strings.TrimRight(value, "msdh")
	unit := map[string]time.Duration{"ms": time.Millisecond, "": time.Second, "s": time.Second, "m": time.Minute, "h": time.Hour, "d": 24 * time.Hour}[value[len(number):]]
	n, err := strconv.ParseUint(number, 10, 31)
	if err != nil || n == 0 || unit == 0 {
		return refusal("Invalid timeout value.")
	}
	s.idle = min(time.Duration(min(n, uint64(interactive/time.Millisecond)))*unit, interactive)
	return nil
}

const help = `These of HAProxy's commands are known here:
  show stat [<proxy> <type> <server>]     : counters of frontends, pools and servers, as CSV
  show info                               : this process
  show servers state [<backend>]          : state of the servers
  show backend                            : names of the pools
  show version                            : Tandem's version
  get weight <backend>/<server>           : a server's weight
  set weight <backend>/<server> <n>       : the same as set server ... weight
  set server <backend>/<server> state <s> : ready, drain or maint
  set server <backend>/<server> weight <n>: 0 to 256, or a share of its own as 50%
  set server <backend>/<server> addr <ip> [port <port>]: where it is to be found
  set maxconn server <backend>/<server> <n>: requests that it may have under way
  set maxconn frontend <frontend> <n>     : connections that it may have on this balancer, until a reload changes something
  shutdown sessions server <backend>/<server>: close its connections on this balancer
  enable server <backend>/<server>        : the same as state ready
  disable server <backend>/<server>       : the same as state maint
  enable|disable health <backend>/<server>: changes nothing: the configuration decides about checks
  set timeout cli <delay>                 : how long this connection may be idle, at most a minute
  prompt, quit                            : stay connected for more commands, or end
All else is set in the configuration: change it there, and run 'tandem reload'.
`

func (a *API) command(ctx context.Context, w []string) (string, error) {
	is := func(words ...string) bool { return len(w) >= len(words) && slices.Equal(w[:len(words)], words) }
	switch {
	case is("show", "stat"):
		return a.stat(w[2:])
	case is("show", "info") && len(w) == 2:
		return Info(a.Status()), nil
	case is("show", "servers", "state"):
		pool := strings.Join(w[3:], " ")
		s := a.own.view(a.Status)
		if pool != "" && !slices.ContainsFunc(s.Pools, func(p status.Pool) bool { return p.Name == pool }) {
			return "", refusal("Can't find backend.")
		}
		return ServersState(s, pool), nil
	case is("show", "backend") && len(w) == 2:
		out := "# name\n"
		for _, p := range a.Status().Pools {
			out += p.Name + "\n"
		}
		return out, nil
	case is("show", "version"):
		return a.Status().Version + "\n", nil
	case is("get", "weight") && len(w) == 3:
		b, _, err := a.server(w[2])
		return fmt.Sprintf("%d (initial %d)\n", weightOf(b), ownWeight(b)), err
	case is("set", "weight") && len(w) == 4:
		return a.weight(ctx, w[2], w[3])
	case is("set", "server") && len(w) == 5 && w[3] == "weight":
		return a.weight(ctx, w[2], w[4])
	case is("set", "server") && len(w) == 5 && w[3] == "state":
		state, known := map[string]string{"ready": "ready", "drain": api.StickyDrain, "maint": "maint"}[w[4]]
		if !known {
			return "", refusal("'set server <srv> state' expects 'ready', 'drain' and 'maint'.")
		}
		return a.state(ctx, w[2], state)
	case is("set", "server") && len(w) > 3 && w[3] == "addr":
		return a.move(ctx, w[2], w[4:])
	case is("set", "maxconn", "server") && len(w) > 3:
		return a.maxConn(ctx, w[3], strings.Join(w[4:], " "))
	case is("set", "maxconn", "frontend"):
		return "", a.frontendMaxConn(ctx, w[3:])
	case is("shutdown", "sessions", "server") && len(w) == 4:
		if !strings.Contains(w[3], "/") {
			return "", refusal("Require 'backend/server'.")
		}
		return a.setBackend(ctx, w[3], api.BackendCommand{Close: true})
	case is("enable", "server") && len(w) == 3:
		return a.state(ctx, w[2], "ready")
	case is("disable", "server") && len(w) == 3:
		return a.state(ctx, w[2], "maint")
	case len(w) == 3 && (is("enable") || is("disable")) && (w[1] == "health" || w[1] == "agent"):
		return "", a.switchChecks(w[2], w[1], is("enable"))
	}
	return "Unknown command. " + help, nil
}

// switchChecks answers the commands that turn checks on or off. They change nothing, so they succeed only if they ask for
// what holds already. Playbooks send them on one line with "disable server" or "enable server", which runs all the same.
func (a *API) switchChecks(name, kind string, on bool) error {
	b, _, err := a.server(name)
	switch checked := serverStatus(b) != statusUnchecked; {
	case err != nil:
		return err
	case kind == "agent" && on:
		return refusal("Agent was not configured on this server, cannot enable.")
	case kind == "health" && on && !checked:
		return refusal("Health checks are not configured on this server, cannot enable.")
	case kind == "health" && !on && checked:
		return refusal("Health checks stay on. 'disable server' keeps the server out, whatever they find.")
	}
	return nil
}

// stat filters like "show stat PROXY TYPE SERVER". PROXY is a number or a name, TYPE a sum of 1, 2 and 4, SERVER a
// number; -1 means all.
func (a *API) stat(w []string) (string, error) {
	rows := Rows(a.own.view(a.Status))
	if len(w) == 0 {
		return Stat(rows), nil
	}
	if len(w) != 3 {
		return "", errors.New("only 'show stat' as CSV is known here, with nothing behind it, or with <proxy> <type> <server>")
	}
	types, err := strconv.Atoi(w[1])
	if err != nil {
		return "", fmt.Errorf("%q is not a sum of 1 (frontends), 2 (backends) and 4 (servers)", w[1])
	}
	return Stat(slices.DeleteFunc(rows, func(r Row) bool {
		kind, _ := strconv.Atoi(r["type"])
		return w[0] != "-1" && w[0] != r["iid"] && w[0] != r["pxname"] || types&(1<<kind) == 0 && types != -1 || w[2] != "-1" && w[2] != r["sid"]
	})), nil
}

// server finds BACKEND/SERVER, each by its name or as #NUMBER, and returns the ID that orders use for it.
func (a *API) server(name string) (b status.Backend, id string, err error) {
	pool, server, _ := strings.Cut(name, "/")
	s := a.Status()
	for i, p := range s.Pools {
		if pool != p.Name && pool != fmt.Sprint("#", poolID(&s, i)) {
			continue
		}
		for j, name := range serverNames(&p) {
			if b := p.Backends[j]; server == name || server == b.Endpoint() || server == fmt.Sprint("#", j+1) {
				return b, p.Name + "/" + b.ID, nil
			}
		}
		return b, "", refusal("No such server.")
	}
	return b, "", refusal("No such backend.")
}

func (a *API) state(ctx context.Context, name, state string) (string, error) {
	return a.setBackend(ctx, name, api.BackendCommand{State: state})
}

// setBackend runs one command for the named server.
func (a *API) setBackend(ctx context.Context, name string, o api.BackendCommand) (string, error) {
	_, id, err := a.server(name)
	if o.Backend = id; err == nil {
		_, err = a.SetBackend(ctx, o)
	}
	if err == nil && o.State != "" {
		a.own.set(id, status.BackendState(o.State))
	}
	return "", err
}

func (a *API) maxConn(ctx context.Context, name, value string) (string, error) {
	if value == "" {
		return "", refusal("Require <maxconn>.")
	}
	n, err := strconv.Atoi(value)
	if err != nil || n < 0 {
		return "", refusal("maxconn string empty or preceded by garbage")
	}
	if n == 0 || n > maxMaxConn { // no limit; to Tandem, 0 would mean the configured one
		n = maxMaxConn
	}
	return a.setBackend(ctx, name, api.BackendCommand{MaxConn: &n})
}

// frontendMaxConn expects a frontend's name and a number.
func (a *API) frontendMaxConn(ctx context.Context, w []string) error {
	if len(w) == 0 {
		return refusal("A frontend name is expected.")
	}
	if !slices.ContainsFunc(a.Status().Frontends, func(f status.Frontend) bool { return f.Name == w[0] }) {
		return refusal("No such frontend.")
	}
	if len(w) == 1 {
		return refusal("Integer value expected.")
	}
	n, err := strconv.Atoi(w[1])
	switch {
	case err != nil || n < 0 || n > maxMaxConn:
		return refusal("Value out of range.")
	case n == 0:
		return refusal("0 would let nobody in: 'tandem maint on' has another balancer serve.")
	}
	return a.SetMaxConn(ctx, w[0], n)
}

// maxMaxConn is the greatest maxconn that the configuration accepts.
const maxMaxConn = 1_000_000

// move expects an address, optionally followed by the word "port" and a port.
func (a *API) move(ctx context.Context, name string, w []string) (string, error) {
	b, _, err := a.server(name)
	if err != nil {
		return "", err
	}
	if len(w) != 1 && (len(w) != 3 || w[1] != "port") {
		return "", refusal("set server <b>/<s> addr requires an address and optionally a port.")
	}
	const by = " by 'stats socket command'"
	addr, err := netip.ParseAddr(w[0])
	if err != nil {
		return "", refusal(fmt.Sprintf("Invalid addr '%s'%s", w[0], by))
	}
	port := uint64(b.Addr.Port())
	if len(w) == 3 {
		if port, err = strconv.ParseUint(w[2], 10, 16); err != nil || port == 0 {
			return "", refusal(fmt.Sprintf("problem converting port '%s' to an int%s", w[2], by))
		}
	}
	reply := "no need to change the addr"
	if addr != b.Addr.Addr() {
		reply = fmt.Sprintf("IP changed from '%s' to '%s'", b.Addr.Addr(), addr)
	}
	if uint16(port) != b.Addr.Port() {
		reply += fmt.Sprintf(", port changed from '%d' to '%d'", b.Addr.Port(), port)
	}
	if to := netip.AddrPortFrom(addr, uint16(port)); to != b.Addr {
		_, err = a.setBackend(ctx, name, api.BackendCommand{Addr: &to})
	}
	return reply + by + "\n", err
}

// weight expects a weight, or a percentage of the server's own weight.
func (a *API) weight(ctx context.Context, name, value string) (string, error) {
	b, _, err := a.server(name)
	if err != nil {
		return "", err
	}
	number, percent := strings.CutSuffix(value, "%")
	n, err := strconv.Atoi(number)
	if percent && n > 0 {
		n = min(ownWeight(b)*min(n, 25600)/100, 256)
	}
	switch {
	case err != nil || n < 0 || n > 256:
		return "", refusal("Absolute weight can only be between 0 and 256 inclusive.")
	case n == 0:
		return a.setBackend(ctx, name, api.BackendCommand{ZeroWeight: true})
	}
	return a.setBackend(ctx, name, api.BackendCommand{Weight: &n})
}

// ownWeight returns the weight that the server has without overrides.
func ownWeight(b status.Backend) int {
	switch {
	case b.ZeroWeight:
		return 0
	case b.Override != nil:
		return b.Override.OwnWeight
	}
	return b.Weight
}

// weightOf returns the server's present weight, which for HAProxy may be 0.
func weightOf(b status.Backend) int {
	if b.HasZeroWeight() {
		return 0
	}
	return b.Weight
}

// Bounds of the runtime socket.
const (
	maxLine     = 16 << 10 // bytes; HAProxy's own limit
	maxClients  = 32       // further ones wait to be accepted
	idleTimeout = 10 * time.Second
	interactive = time.Minute           // after "prompt"
	nextLine    = 20 * time.Millisecond // without "prompt", a further line must begin this soon
	acceptPause = 100 * time.Millisecond
)

// ServeSocket answers commands on l until ctx ends. A client may send several lines at once, or one after
// the other after "prompt".
func (a *API) ServeSocket(ctx context.Context, l net.Listener) error {
	stop := context.AfterFunc(ctx, func() { l.Close() })
	defer stop()
	places := make(chan struct{}, maxClients)
	for {
		select {
		case places <- struct{}{}:
		case <-ctx.Done():
			return nil
		}
		c, err := l.Accept()
		for err != nil && ctx.Err() == nil && !errors.Is(err, net.ErrClosed) { // too many descriptors are open
			select {
			case <-time.After(acceptPause):
				c, err = l.Accept()
			case <-ctx.Done():
			}
		}
		if ctx.Err() != nil {
			if err == nil {
				c.Close()
			}
			return nil
		}
		if err != nil {
			return err
		}
		go func() {
			defer func() { <-places }()
			defer c.Close()
			a.serveConn(ctx, c)
		}()
	}
}

func (a *API) serveConn(ctx context.Context, c net.Conn) {
	r := bufio.NewReaderSize(c, maxLine)
	var s session
	for {
		wait := idleTimeout
		if s.prompt {
			wait = interactive
		}
		_ = c.SetDeadline(time.Now().Add(cmp.Or(s.idle, wait))) // cannot fail: the connection is open
		line, err := r.ReadSlice('\n')
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			_, _ = io.WriteString(c, "The line is too long.\n\n")
			return
		case err != nil && (len(line) == 0 || !errors.Is(err, io.EOF)): // half a command must not run
			return
		}
		if _, werr := io.WriteString(c, a.do(ctx, &s, string(line))); err != nil || werr != nil || s.quit {
			return
		}
		if !s.prompt {
			_ = c.SetReadDeadline(time.Now().Add(nextLine))
			if _, err := r.Peek(1); err != nil {
				return
			}
		}
	}
}
