package agent

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/agent/docker"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/discovery/traefik"
	"github.com/tandem-lb/tandem/internal/sys/backoff"
)

const (
	maxContainers = 200 // balancers accept at most 256 members at one address

	firstRetry = 100 * time.Millisecond // before another attempt to reach the engine
	lastRetry  = time.Second            // short, since apps that fail meanwhile stay out

	inspectRetry = 5 * time.Second // before another question about a container that the engine could not describe

	// If a container still runs after its stop time and the slack, it was not being stopped. Events do not contain the -t
	// of "docker stop", so a container without a stop time of its own gets more than Docker's default of 10 s.
	usualStopTime = time.Minute
	stopSlack     = 5 * time.Second
)

// containers announces the containers of a Docker engine whose labels ask for it. Each container is a separate member
// of the cluster, with an agent that runs in this process. So its app joins, drains and leaves like any other. Fields
// belong to the goroutine of run, unless a comment says otherwise.
type containers struct {
	cfg         Config // of the parent agent
	self        netip.Addr
	seed        string // gossip address of the parent agent
	keys        func() [][]byte
	log         *slog.Logger
	agents      map[string]*containerAgent // by the container's ID
	uninspected map[string]bool            // IDs of containers that the engine could not describe
	static      *traefik.Static            // of all containers of Traefik that have counted on this host
	seen        *staticStore
	survived    chan string   // containers that still run although they were told to stop
	stopping    chan struct{} // closed by stop
	stopOnce    sync.Once
	forced      chan struct{} // closed by force
	forceOnce   sync.Once
	gone        chan struct{} // closed when all container agents have left
	running     sync.WaitGroup

	mu     sync.Mutex // protects status
	status DockerStatus
}

// containerAgent is the agent of one container.
type containerAgent struct {
	name    string // of the member
	key     string // the settings that it was created from
	updates chan containerState
	signals chan os.Signal
	done    chan struct{}
	now     containerState
	undo    *time.Timer // ends drain again
}

// update replaces news that the tenant has not received yet. Only one goroutine may call it.
func (t *containerAgent) update(s containerState) {
	select {
	case <-t.updates:
	default:
	}
	t.now = s
	t.updates <- s
}

func newContainers(a *agent, seen *staticStore) *containers {
	self := a.cluster.Self()
	return &containers{
		cfg: a.cfg, self: self.Addr, seed: netip.AddrPortFrom(self.Addr, self.Port).String(), keys: a.cluster.Keys, log: a.cfg.Log, seen: seen,
		agents: map[string]*containerAgent{}, uninspected: map[string]bool{}, survived: make(chan string), stopping: make(chan struct{}), forced: make(chan struct{}), gone: make(chan struct{}),
	}
}

// stop tells all container agents to drain and leave. gone is closed when they have.
func (c *containers) stop() { c.stopOnce.Do(func() { close(c.stopping) }) }

// force ends all container agents at once.
func (c *containers) force() {
	c.stop()
	c.forceOnce.Do(func() { close(c.forced) })
	<-c.gone
}

// run follows the engine until stop.
func (c *containers) run(ctx context.Context) {
	defer close(c.gone)
	following, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-c.stopping:
			cancel()
		case <-following.Done():
		}
	}()
	retry, silent := backoff.Backoff{Min: firstRetry, Max: lastRetry}, false
	for following.Err() == nil {
		followed, err := c.follow(following)
		if following.Err() != nil {
			break
		}
		for _, t := range c.agents {
			if s := t.now; !s.away {
				s.away = true
				t.update(s)
			}
		}
		if followed {
			retry.Reset()
			silent = false
		}
		if !silent {
			c.log.Warn("no connection to the Docker engine; containers stay announced while their checks pass", "socket", c.cfg.Docker.Socket, "err", err)
			silent = true
		}
		c.updateStatus(func(s *DockerStatus) { s.Connected, s.Error = false, err.Error() })
		select {
		case <-time.After(retry.Next()):
		case <-following.Done():
		}
	}
	for _, t := range c.agents {
		if c.cfg.InContainer && !t.now.drain {
			t.update(containerState{unattended: true})
		} else {
			t.signals <- syscall.SIGTERM
		}
	}
	for _, t := range c.agents {
		select {
		case <-t.done:
		case <-c.forced:
			t.signals <- syscall.SIGTERM
			<-t.done
		}
	}
	c.running.Wait() // also waits for agents whose containers have just ended
}

func (c *containers) updateStatus(change func(*DockerStatus)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.status)
}

// snapshot returns the status for other goroutines.
func (c *containers) snapshot() *DockerStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.status
	s.Containers = slices.Clone(s.Containers)
	return &s
}

// follow reads the engine's events until the engine or ctx ends. It checks all containers after it has started to
// listen, so that it misses none. followed reports whether it got that far.
func (c *containers) follow(ctx context.Context) (followed bool, err error) {
	engine, err := docker.Open(ctx, c.cfg.Docker.Socket)
	if err != nil {
		return false, err
	}
	defer engine.Close()
	ctx, cancel := context.WithCancel(ctx)
	began, events, ended := make(chan struct{}), make(chan docker.Event), make(chan error, 1)
	var listening sync.WaitGroup
	listening.Go(func() {
		ended <- engine.Events(ctx, func() { close(began) }, func(ev docker.Event) {
			select {
			case events <- ev:
			case <-ctx.Done():
			}
		})
	})
	defer listening.Wait()
	defer cancel()
	select {
	case <-began:
	case err := <-ended:
		return false, err
	}
	c.updateStatus(func(s *DockerStatus) {
		s.Engine, s.Connected, s.Error, s.Connects = engine.Version, true, "", s.Connects+1
	})
	if err := c.reconcileAll(ctx, engine); err != nil {
		return false, err
	}
	c.log.Info("following the Docker engine", "version", engine.Version, "host", engine.Name)
	again := time.NewTimer(inspectRetry)
	defer again.Stop()
	for err == nil {
		select {
		case <-again.C:
			for id := range c.uninspected {
				if err = c.reconcile(ctx, engine, id); err != nil {
					break
				}
			}
			again.Reset(inspectRetry)
		case ev := <-events:
			c.updateStatus(func(s *DockerStatus) { s.Events++ })
			err = c.handleEvent(ctx, engine, ev)
		case id := <-c.survived:
			if t := c.agents[id]; t != nil {
				s := t.now
				s.drain = false
				t.update(s)
			}
		case err = <-ended:
		}
	}
	return true, err
}

// reconcileAll adds the running containers, and removes those that have ended.
func (c *containers) reconcileAll(ctx context.Context, engine *docker.Engine) error {
	if _, err := c.readStatic(ctx, engine); err != nil {
		return err
	}
	running, err := engine.Running(ctx, docker.OwnLabels, docker.TraefikLabels)
	if err != nil {
		return err
	}
	for id := range c.agents {
		if !slices.Contains(running, id) {
			c.end(id)
		}
	}
	for _, id := range running {
		if err := c.reconcile(ctx, engine, id); err != nil {
			return err
		}
	}
	return nil
}

// readStatic brings Traefik's own settings up to date, and reports whether they have changed.
func (c *containers) readStatic(ctx context.Context, engine *docker.Engine) (changed bool, err error) {
	if c.cfg.Docker.IgnoreTraefik {
		return false, nil
	}
	present, err := engine.Static(ctx)
	if err != nil {
		return false, err
	}
	before := c.static
	if c.static, err = c.seen.update(present); err != nil {
		c.log.Error("the settings of Traefik could not be stored, so only the balancers remember them", "err", err)
	}
	return !reflect.DeepEqual(before, c.static), nil
}

// handleEvent handles an event.
func (c *containers) handleEvent(ctx context.Context, engine *docker.Engine, ev docker.Event) error {
	switch ev.Action {
	case "die":
		c.end(ev.ID)
		return nil
	case "start": // it may be a Traefik, whose configuration is about all containers
		switch changed, err := c.readStatic(ctx, engine); {
		case err != nil:
			return err // the next connection asks again
		case changed:
			return c.reconcileAll(ctx, engine)
		}
	case "kill":
		if c.agents[ev.ID] == nil {
			return nil
		}
		of, known, err := c.inspect(ctx, engine, ev.ID)
		if known && of.Running && isStopSignal(ev.Signal, of.StopSignal) {
			c.drain(ev.ID, of)
		}
		return err
	}
	return c.reconcile(ctx, engine, ev.ID)
}

// isStopSignal reports whether the signal number of an event is the container's stop signal.
func isStopSignal(number, name string) bool {
	n, err := strconv.Atoi(number)
	if err != nil {
		return false
	}
	if own, err := strconv.Atoi(name); err == nil {
		return n == own
	}
	stop := unix.SIGTERM
	if name != "" {
		stop = unix.SignalNum("SIG" + strings.TrimPrefix(strings.ToUpper(name), "SIG"))
	}
	return n == int(stop)
}

// drain makes balancers send nothing new to a container that was told to stop. If the container still runs when the
// engine would have killed it, the signal had another reason, and the container serves again.
func (c *containers) drain(id string, of docker.Container) {
	t := c.agents[id]
	s := t.now
	s.drain = true
	t.update(s)
	if t.undo != nil {
		t.undo.Stop()
	}
	t.undo = time.AfterFunc(cmp.Or(of.StopTimeout, usualStopTime)+stopSlack, func() {
		select {
		case c.survived <- id:
		case <-c.stopping:
		case <-t.done:
		}
	})
}

// end makes the agent of a container leave, since its app has ended.
func (c *containers) end(id string) {
	c.list(ContainerStatus{id: id})
	t := c.agents[id]
	if t == nil {
		return
	}
	if t.undo != nil {
		t.undo.Stop()
	}
	t.update(containerState{ended: true})
	delete(c.agents, id)
}

// list stores the status of a container. Without a name it removes the status.
func (c *containers) list(one ContainerStatus) (update bool) {
	c.updateStatus(func(s *DockerStatus) {
		i := slices.IndexFunc(s.Containers, func(o ContainerStatus) bool { return o.id == one.id })
		if i >= 0 {
			update = !reflect.DeepEqual(s.Containers[i], one)
			s.Containers = slices.Delete(slices.Clone(s.Containers), i, i+1)
		}
		if one.Container != "" {
			update = update || i < 0
			s.Containers = append(s.Containers, one)
			slices.SortFunc(s.Containers, func(a, b ContainerStatus) int { return cmp.Compare(a.Container, b.Container) })
		}
	})
	return update
}

// inspect asks the engine about a container. If the engine cannot describe it but still answers other questions, only
// this container is left as it is, until look succeeds.
func (c *containers) inspect(ctx context.Context, engine *docker.Engine, id string) (of docker.Container, known bool, err error) {
	of, err = engine.Container(ctx, id)
	if err == nil {
		delete(c.uninspected, id)
		return of, true, nil
	}
	if silent := engine.Ping(ctx); silent != nil {
		return of, false, silent
	}
	if !c.uninspected[id] {
		c.log.Warn("a container could not be inspected; its state stays unchanged", "id", id, "err", err)
		c.uninspected[id] = true
	}
	return of, false, nil
}

// reconcile asks the engine about a container, and starts, changes or ends its agent.
func (c *containers) reconcile(ctx context.Context, engine *docker.Engine, id string) error {
	of, known, err := c.inspect(ctx, engine, id)
	if !known {
		return err
	}
	if !of.Running {
		c.end(id)
		return nil
	}
	plan := planContainer(of, c.cfg.Docker, c.self, engine.ID, c.static)
	cfg := c.agentOf(of, &plan)
	if plan.member() && c.agents[id] == nil && len(c.agents) >= maxContainers {
		plan = containerPlan{problem: fmt.Errorf("the limit of %d announced containers is reached", maxContainers)}
	}
	for other, t := range c.agents {
		if plan.member() && other != id && t.name == cfg.Name {
			plan = containerPlan{problem: fmt.Errorf("another container is called %s already; leave tandem.name out where there are several", cfg.Name)}
		}
	}
	one := plan.status(of, cfg.Name)
	if !plan.member() {
		if plan.problem == nil && len(plan.ignored) == 0 {
			return nil
		}
		if c.agents[id] != nil {
			c.end(id)
		}
		if c.list(one) {
			c.logPlan(of, &plan)
		}
		return nil
	}
	key := fmt.Sprint(cfg.Name, one.Apps, traefik.Sum(plan.document))
	t := c.agents[id]
	if t != nil && t.key != key {
		c.end(id)
		t = nil
	}
	s := containerState{drain: t != nil && t.now.drain}
	switch {
	case of.Paused:
		s.held = "it is paused"
	case of.Health != "" && of.Health != "healthy":
		s.held = "its own health check says " + of.Health
	}
	one.Why = cmp.Or(one.Why, s.held)
	c.list(one)
	switch {
	case t == nil:
		c.logPlan(of, &plan)
		c.agents[id] = c.begin(cfg, plan.document, key, of.Name, s)
	case s != t.now:
		t.update(s)
	}
	return nil
}

// logPlan names what is not followed of a container's labels.
func (c *containers) logPlan(of docker.Container, plan *containerPlan) {
	if plan.problem != nil {
		c.log.Warn("a container is not announced", "container", of.Name, "err", plan.problem)
	}
	for _, text := range plan.ignored {
		c.log.Warn(text, "container", of.Name)
	}
}

// agentOf returns the configuration for a container's agent.
func (c *containers) agentOf(of docker.Container, plan *containerPlan) config.Agent {
	cfg := config.Agent{
		Name: cmp.Or(plan.name, memberName(c.cfg.Name, of)), Tags: map[string]string{}, DrainTime: c.cfg.DrainTime, Log: c.cfg.Agent.Log,
		Join: append([]string{c.seed}, c.cfg.Join...), Gossip: netip.AddrPortFrom(c.cfg.Gossip.Addr(), 0), Advertise: c.self, Balancers: c.cfg.Balancers,
		Apps: plan.apps,
	}
	maps.Copy(cfg.Tags, c.cfg.Tags)
	maps.Copy(cfg.Tags, plan.tags)
	return cfg
}

// begin starts the agent of a container.
func (c *containers) begin(cfg config.Agent, labels []byte, key, name string, now containerState) *containerAgent {
	t := &containerAgent{name: cfg.Name, key: key, updates: make(chan containerState, 1), signals: make(chan os.Signal, 2), done: make(chan struct{})}
	t.update(now)
	cfg.Keys = c.keys()
	own := Config{Agent: cfg, Version: c.cfg.Version, Log: c.log.With("container", name), Stdout: c.cfg.Stdout, Stderr: c.cfg.Stderr, updates: t.updates}
	if labels != nil {
		own.labels, own.labelsSum = labels, traefik.Sum(labels)
	}
	c.running.Go(func() {
		defer close(t.done)
		if _, err := Run(context.Background(), own, t.signals); err != nil {
			own.Log.Error("the container is not announced", "err", err)
		}
	})
	return t
}

// handleContainerState handles the engine's news about the container that this agent is for. Only loop may call it.
func (a *agent) handleContainerState(s containerState) {
	if s.unattended {
		a.unattended = true
		return
	}
	if s.ended {
		a.hold("it has ended")
		if a.stage == serving || a.stage == draining {
			a.cfg.Log.Info("the container has ended")
			a.stopProcesses()
		}
		return
	}
	back := a.away && !s.away
	a.away = s.away
	if s.held != a.held || back && !a.announced() {
		a.hold(s.held)
	}
	a.change(a.apps, nil, &s.drain)
}

// hold keeps all apps from being announced, for the reason why. With an empty reason, the next check counts again.
func (a *agent) hold(why string) {
	if why != "" && why != a.held {
		a.cfg.Log.Info("the container is not announced", "why", why)
	}
	a.held = why
	for _, app := range a.apps {
		app.reason = reason{changeAt: time.Now().Add(startGrace)}
		app.health.begin()
		app.checker.begin()
	}
	a.announce()
}
