// Package docker asks a Docker engine about its containers: which ones run, what their labels say, and what happens to
// them.
//
// It sends four kinds of documented GET requests to the engine's unix socket. It never starts or changes a container.
// Docker's own Go client could do the same, but would add seventeen modules and 1 MB to a program that has access to
// the socket, which is as good as root on that host.
package docker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Limits for what is read from an engine.
const (
	requestTimeout = 10 * time.Second
	maxAnswer      = 16 << 20 // bytes
)

// The preferred API version, unless the engine supports only older or newer ones. Engine 25 and all later ones so far
// support it.
const wantedVersion = "1.44"

// Engine is a Docker engine, or a compatible one such as Podman's service.
type Engine struct {
	Name    string // of its host
	ID      string // tells it from the engines of other hosts
	Version string
	http    *http.Client
	api     string // version, as in /v1.41
}

// Open connects to the engine on the unix socket and asks for its version. For known problems, the error says what to
// do.
func Open(ctx context.Context, socket string) (*Engine, error) {
	e := &Engine{http: &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
		MaxIdleConns: 1, IdleConnTimeout: requestTimeout,
	}}}
	var version struct{ Version, APIVersion, MinAPIVersion string }
	if err := e.get(ctx, "/version", &version); err != nil {
		return nil, err
	}
	e.Version, e.api = version.Version, "/v"+apiVersion(version.MinAPIVersion, version.APIVersion)
	var info struct{ Name, ID string }
	err := e.get(ctx, e.api+"/info", &info)
	e.Name, e.ID = info.Name, cmp.Or(info.ID, info.Name)
	return e, err
}

// Ping returns an error if the engine does not answer.
func (e *Engine) Ping(ctx context.Context) error { return e.get(ctx, "/version", new(struct{})) }

// Close closes the idle connection.
func (e *Engine) Close() { e.http.CloseIdleConnections() }

// apiVersion returns the preferred version, or the nearest one that the engine supports.
func apiVersion(oldest, newest string) string {
	switch {
	case newest != "" && older(newest, wantedVersion):
		return newest
	case older(wantedVersion, oldest):
		return oldest
	}
	return wantedVersion
}

func older(a, b string) bool {
	number := func(v string) (n int) { // 1.41 becomes 1041
		major, minor, _ := strings.Cut(v, ".")
		x, _ := strconv.Atoi(major)
		y, _ := strconv.Atoi(minor)
		return 1000*x + y
	}
	return number(a) < number(b)
}

// errGone says that the engine has no such container.
var errGone = errors.New("docker: no such container")

// get sends one request and decodes the answer.
func (e *Engine) get(ctx context.Context, path string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	body, err := e.request(ctx, path)
	if err != nil {
		return err
	}
	defer body.Close()
	data, err := io.ReadAll(io.LimitReader(body, maxAnswer+1))
	if err == nil && len(data) > maxAnswer {
		err = fmt.Errorf("more than %d bytes", maxAnswer)
	}
	if err == nil {
		err = json.Unmarshal(data, into)
	}
	if err != nil {
		return fmt.Errorf("docker: the answer to %s cannot be read: %w", path, err)
	}
	return nil
}

// request returns the body of a successful answer.
func (e *Engine) request(ctx context.Context, path string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://docker"+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := e.http.Do(req)
	if err != nil {
		return nil, fmt.Errorf("docker: the engine does not answer: %w", errors.Unwrap(err)) // leave out the URL, which is not a real one
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return nil, errGone
	}
	var said struct{ Message string }
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
	if json.Unmarshal(text, &said) != nil {
		said.Message = string(text)
	}
	return nil, fmt.Errorf("docker: the engine answers %d: %s", resp.StatusCode, strings.TrimSpace(said.Message))
}

// Running returns the IDs of running and paused containers that have a label with one of the prefixes.
func (e *Engine) Running(ctx context.Context, prefixes ...string) ([]string, error) {
	var all []struct {
		ID     string `json:"Id"`
		Labels map[string]string
	}
	if err := e.get(ctx, e.api+"/containers/json", &all); err != nil {
		return nil, err
	}
	var ids []string
	for _, c := range all {
		if Labelled(c.Labels, prefixes...) {
			ids = append(ids, c.ID)
		}
	}
	return ids, nil
}

// Labelled reports whether any label begins with one of the prefixes. Case does not matter.
func Labelled(labels map[string]string, prefixes ...string) bool {
	for label := range labels {
		if slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(strings.ToLower(label), p) }) {
			return true
		}
	}
	return false
}

// Container describes one container.
type Container struct {
	ID, Name    string
	Labels      map[string]string
	Running     bool // also while it is paused
	Paused      bool
	Health      string        // from its own health check: "starting", "healthy", "unhealthy", or "" if it has none
	StopSignal  string        // "SIGTERM", "15", or "" for the default
	StopTimeout time.Duration // time from that signal to SIGKILL; 0: the engine's default
	HostNetwork bool          // it uses the host's network
	Exposed     []uint16      // TCP ports, sorted
	Published   []Published   // TCP ports
	Networks    []Network     // sorted by name
	Aliases     []string      // its other names on them

	Image      string
	Args       []string // of its program
	Mounts     []string // paths in the container
	TraefikEnv []string // its variables that begin with TRAEFIK_
	// Bindings has the host's addresses for each published TCP port. Unlike Published, it is known while the container is stopped.
	Bindings map[string][]netip.Addr
}

// Published is a port of the host that leads to a port of a container.
type Published struct {
	Host netip.AddrPort // an unspecified address means all addresses of the host
	Port uint16
}

// Network is a network that a container is connected to.
type Network struct {
	Name    string
	Subnet  netip.Prefix // with the container's own address in it
	Gateway netip.Addr   // the host's address in it
}

// Container asks about one container. Running is false if the container no longer exists.
func (e *Engine) Container(ctx context.Context, id string) (Container, error) {
	var answer json.RawMessage
	err := e.get(ctx, e.api+"/containers/"+url.PathEscape(id)+"/json", &answer)
	if errors.Is(err, errGone) {
		return Container{ID: id}, nil
	}
	if err != nil {
		return Container{}, err
	}
	return parseContainer(answer)
}

// inspected is the part of an engine's answer about a container that is needed.
type inspected struct {
	ID     string `json:"Id"`
	Name   string
	Args   []string
	Mounts []struct{ Destination string }
	State  struct {
		Running, Paused bool
		Health          *struct{ Status string }
	}
	Config struct {
		Image        string
		Cmd, Env     []string
		Labels       map[string]string
		ExposedPorts map[string]struct{}
		StopSignal   string
		StopTimeout  *int // seconds
	}
	HostConfig struct {
		NetworkMode  string
		PortBindings map[string][]struct{ HostIP string }
	}
	NetworkSettings struct {
		Ports    map[string][]struct{ HostIP, HostPort string }
		Networks map[string]*struct {
			IPAddress            string
			IPPrefixLen          int
			Gateway, IPv6Gateway string
			Aliases              []string
			GlobalIPv6Address    string
			GlobalIPv6PrefixLen  int
		}
	}
}

func (in *inspected) bindings() map[string][]netip.Addr {
	if len(in.HostConfig.PortBindings) == 0 || in.HostConfig.NetworkMode == "host" {
		return nil
	}
	all := map[string][]netip.Addr{}
	for name, places := range in.HostConfig.PortBindings {
		port, isTCP := strings.CutSuffix(name, "/tcp")
		for _, p := range places {
			if ip, err := netip.ParseAddr(cmp.Or(p.HostIP, "0.0.0.0")); err == nil && isTCP {
				all[port] = append(all[port], ip)
			}
		}
	}
	return all
}

func parseContainer(data []byte) (Container, error) {
	var in inspected
	if err := json.Unmarshal(data, &in); err != nil {
		return Container{}, fmt.Errorf("docker: the answer about a container cannot be read: %w", err)
	}
	c := Container{
		ID: in.ID, Name: strings.TrimPrefix(in.Name, "/"), Labels: in.Config.Labels, Running: in.State.Running, Paused: in.State.Paused,
		StopSignal: in.Config.StopSignal, HostNetwork: in.HostConfig.NetworkMode == "host",
	}
	c.Image, c.Args, c.Bindings = in.Config.Image, in.Args, in.bindings()
	if len(c.Args) < len(in.Config.Cmd) { // without an entrypoint, the first word of the command is not among them
		c.Args = in.Config.Cmd
	}
	c.TraefikEnv = slices.DeleteFunc(in.Config.Env, func(v string) bool { return !strings.HasPrefix(v, "TRAEFIK_") })
	for _, m := range in.Mounts {
		c.Mounts = append(c.Mounts, m.Destination)
	}
	if h := in.State.Health; h != nil && h.Status != "none" {
		c.Health = h.Status
	}
	if t := in.Config.StopTimeout; t != nil && *t > 0 {
		c.StopTimeout = time.Duration(min(*t, 24*3600)) * time.Second
	}
	for port := range in.Config.ExposedPorts {
		c.Exposed = appendTCP(c.Exposed, port)
	}
	for port, places := range in.NetworkSettings.Ports {
		inside := appendTCP(nil, port)
		if len(inside) == 0 {
			continue
		}
		c.Exposed = append(c.Exposed, inside...)
		for _, p := range places {
			ip, err := netip.ParseAddr(cmp.Or(p.HostIP, "0.0.0.0"))
			outside, err2 := strconv.ParseUint(p.HostPort, 10, 16)
			if err == nil && err2 == nil && outside > 0 {
				c.Published = append(c.Published, Published{netip.AddrPortFrom(ip, uint16(outside)), inside[0]})
			}
		}
	}
	slices.Sort(c.Exposed)
	c.Exposed = slices.Compact(c.Exposed)
	slices.SortFunc(c.Published, func(a, b Published) int { return cmp.Or(cmp.Compare(a.Port, b.Port), a.Host.Compare(b.Host)) })
	for name, n := range in.NetworkSettings.Networks {
		if n == nil {
			continue
		}
		c.Aliases = append(c.Aliases, n.Aliases...)
		for _, at := range []struct {
			ip, gateway string
			bits        int
		}{{n.IPAddress, n.Gateway, n.IPPrefixLen}, {n.GlobalIPv6Address, n.IPv6Gateway, n.GlobalIPv6PrefixLen}} {
			if ip, err := netip.ParseAddr(at.ip); err == nil && netip.PrefixFrom(ip, at.bits).IsValid() {
				gateway, _ := netip.ParseAddr(at.gateway) // an internal network has none
				c.Networks = append(c.Networks, Network{name, netip.PrefixFrom(ip, at.bits), gateway})
			}
		}
	}
	slices.SortFunc(c.Networks, func(a, b Network) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), a.Subnet.Addr().Compare(b.Subnet.Addr()))
	})
	return c, nil
}

// appendTCP appends the number of a port such as "3000/tcp".
func appendTCP(all []uint16, port string) []uint16 {
	number, protocol, _ := strings.Cut(port, "/")
	if n, err := strconv.ParseUint(number, 10, 16); err == nil && n > 0 && (protocol == "tcp" || protocol == "") {
		return append(all, uint16(n))
	}
	return all
}

// Event is a change of a container.
type Event struct {
	ID     string
	Action string // "start", "die", "kill" and so on
	Signal string // of a kill, as a number
}

// watched are the events that can change whether or where an app can be reached.
var watched = []string{"start", "die", "kill", "pause", "unpause", "health_status", "rename", "connect", "disconnect"}

// Events reads events until ctx or the engine ends. It calls begin when it can no longer miss an event, and then each
// with every event. It never returns nil.
func (e *Engine) Events(ctx context.Context, begin func(), each func(Event)) error {
	filters, _ := json.Marshal(map[string][]string{"type": {"container", "network"}, "event": watched})
	body, err := e.request(ctx, e.api+"/events?filters="+url.QueryEscape(string(filters)))
	if err != nil {
		return err
	}
	defer body.Close()
	begin()
	stream := json.NewDecoder(body)
	for {
		var raw json.RawMessage
		if err := stream.Decode(&raw); err != nil {
			return fmt.Errorf("docker: the event stream ended: %w", err)
		}
		if ev, ok := parseEvent(raw); ok {
			each(ev)
		}
	}
}

// parseEvent parses one event. ok is false if it is not about a container.
func parseEvent(raw []byte) (ev Event, ok bool) {
	var in struct {
		Type, Action string
		Actor        struct {
			ID         string
			Attributes map[string]string
		}
	}
	if json.Unmarshal(bytes.TrimSpace(raw), &in) != nil {
		return ev, false
	}
	ev = Event{ID: in.Actor.ID, Signal: in.Actor.Attributes["signal"]}
	ev.Action, _, _ = strings.Cut(in.Action, ":")
	if in.Type == "network" {
		ev.ID = in.Actor.Attributes["container"]
	}
	return ev, ev.ID != ""
}
