package agent_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/agent"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/membership"
)

// engine implements the part of Docker's documented API that is needed, for containers on the host's network.
type engine struct {
	t          *testing.T
	socket     string
	mu         sync.Mutex // protects what follows
	server     *http.Server
	containers map[string]map[string]any // the answer about each container, by ID
	broken     map[string]bool           // IDs of containers that it cannot describe; "": it cannot list them
	opened     []time.Time               // when it was asked for events
	listeners  []chan string
}

func newEngine(t *testing.T) *engine {
	e := &engine{t: t, socket: filepath.Join(t.TempDir(), "docker.sock"), containers: map[string]map[string]any{}, broken: map[string]bool{}}
	e.start()
	t.Cleanup(e.stop)
	return e
}

func (e *engine) start() {
	l, err := net.Listen("unix", e.socket)
	if err != nil {
		e.t.Fatal(err)
	}
	answer := func(w http.ResponseWriter, v any) { _ = json.NewEncoder(w).Encode(v) }
	mux := http.NewServeMux()
	mux.HandleFunc("GET /version", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, map[string]string{"Version": "20.10.24", "ApiVersion": "1.41", "MinAPIVersion": "1.12"})
	})
	mux.HandleFunc("GET /v1.41/info", func(w http.ResponseWriter, _ *http.Request) { answer(w, map[string]string{"Name": "dock1"}) })
	mux.HandleFunc("GET /v1.41/containers/json", func(w http.ResponseWriter, _ *http.Request) {
		e.mu.Lock()
		defer e.mu.Unlock()
		if e.broken[""] {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		all := []any{}
		for _, id := range slices.Sorted(maps.Keys(e.containers)) {
			c := e.containers[id]
			all = append(all, map[string]any{"Id": id, "Labels": c["Config"].(map[string]any)["Labels"], "Image": c["Config"].(map[string]any)["Image"]})
		}
		answer(w, all)
	})
	mux.HandleFunc("GET /v1.41/containers/{id}/json", func(w http.ResponseWriter, r *http.Request) {
		e.mu.Lock()
		defer e.mu.Unlock()
		c, ok := e.containers[r.PathValue("id")]
		switch {
		case !ok:
			w.WriteHeader(http.StatusNotFound)
		case e.broken[r.PathValue("id")]:
			w.WriteHeader(http.StatusInternalServerError)
		}
		answer(w, c)
	})
	mux.HandleFunc("GET /v1.41/events", func(w http.ResponseWriter, r *http.Request) {
		events := make(chan string, 100)
		e.mu.Lock()
		e.listeners = append(e.listeners, events)
		e.opened = append(e.opened, time.Now())
		e.mu.Unlock()
		w.(http.Flusher).Flush()
		for {
			select {
			case ev := <-events:
				fmt.Fprintln(w, ev)
				w.(http.Flusher).Flush()
			case <-r.Context().Done():
				return
			}
		}
	})
	e.server = &http.Server{Handler: mux}
	go e.server.Serve(l)
}

func (e *engine) stop() { e.server.Close() }

// set changes the answer about a container, and sends an event.
func (e *engine) set(id, action string, change func(state map[string]any)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c := e.containers[id]
	if change != nil {
		change(c["State"].(map[string]any))
	}
	if action == "die" {
		delete(e.containers, id)
	}
	for _, l := range e.listeners {
		l <- fmt.Sprintf(`{"Type": "container", "Action": %q, "Actor": {"ID": %q, "Attributes": {"signal": "15"}}}`, action, id)
	}
}

// run adds a running container.
func (e *engine) run(id string, port uint16, labels map[string]string) {
	e.mu.Lock()
	e.containers[id] = map[string]any{
		"Id": id, "Name": "/shop-" + id, "State": map[string]any{"Running": true}, "HostConfig": map[string]any{"NetworkMode": "host"},
		"Config":          map[string]any{"Labels": labels, "ExposedPorts": map[string]any{fmt.Sprintf("%d/tcp", port): struct{}{}}, "StopTimeout": 1},
		"NetworkSettings": map[string]any{},
	}
	e.mu.Unlock()
	e.set(id, "start", nil)
}

// listen runs a listening app until the test ends.
func listen(t *testing.T) uint16 {
	port := testenv.FreePort(t)
	l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
	}()
	return port
}

// served returns the containers that the balancer knows, as "NAME POOL PORT [drain]".
func (f *fixture) served() string {
	var all []string
	for _, m := range f.balancer.Members() {
		if m.Name == "s1" || m.Self || !m.State.Present() || len(m.Meta.Apps) == 0 {
			continue
		}
		line := fmt.Sprintf("%s %s %d", m.Name, m.Meta.Apps[0].Pool, m.Meta.Apps[0].Addr.Port())
		if m.Meta.Apps[0].Drain {
			line += " drain"
		}
		all = append(all, line)
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

func (f *fixture) awaitServed(format string, args ...any) {
	f.t.Helper()
	want := fmt.Sprintf(format, args...)
	f.await(want, func() bool { return f.served() == want })
}

func startDocker(t *testing.T, e *engine) *fixture {
	return start(t, "", func(f *fixture, cfg *agent.Config) {
		cfg.Apps, cfg.Docker.Socket, cfg.Socket = nil, e.socket, filepath.Join(f.dir, "agent.sock")
	})
}

func TestContainersAreAnnouncedAsTheEngineSaysWhatHappens(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	one, two := listen(t), listen(t)
	web := map[string]string{"tandem.pool": "web"}
	e.run("one", one, web)
	e.run("mute", two, map[string]string{"other": "label"})
	f := startDocker(t, e)
	f.awaitServed("s1-shop-one web %d", one)

	e.run("two", two, map[string]string{"tandem.pool": "admin", "tandem.name": "boss"})
	f.awaitServed("boss admin %d, s1-shop-one web %d", two, one)
	e.set("two", "pause", func(s map[string]any) { s["Paused"] = true })
	f.awaitServed("boss admin 0, s1-shop-one web %d", one)
	e.set("two", "unpause", func(s map[string]any) { s["Paused"] = false })
	f.awaitServed("boss admin %d, s1-shop-one web %d", two, one)
	e.set("two", "health_status: unhealthy", func(s map[string]any) { s["Health"] = map[string]any{"Status": "unhealthy"} })
	f.awaitServed("boss admin 0, s1-shop-one web %d", one)
	e.set("two", "health_status: healthy", func(s map[string]any) { s["Health"] = map[string]any{"Status": "healthy"} })
	f.awaitServed("boss admin %d, s1-shop-one web %d", two, one)

	e.run("three", two, map[string]string{"tandem.pool": "admin", "tandem.name": "boss"})
	f.await("two of one name are refused", func() bool { return strings.Contains(f.out.String(), "another container is called boss already") })
	e.set("three", "die", nil)

	e.set("two", "kill", nil) // with SIGTERM, which is how docker stop begins
	f.awaitServed("boss admin %d drain, s1-shop-one web %d", two, one)
	e.set("two", "die", nil)
	f.awaitServed("s1-shop-one web %d", one)

	e.run("wrong", two, map[string]string{"tandem.pool": "web", "tandem.wieght": "7"})
	f.await("a wrong label is named", func() bool { return strings.Contains(f.out.String(), `did you mean \"tandem.weight\"`) })
	_, status := f.unix(filepath.Join(f.dir, "agent.sock"), "GET", "/v1/status", "")
	var s agent.Status
	if err := json.Unmarshal([]byte(status), &s); err != nil || s.Docker == nil || !s.Docker.Connected || len(s.Docker.Containers) != 2 ||
		s.Docker.Containers[0].Backend != "s1-shop-one" || !strings.Contains(s.Docker.Containers[1].Why, "tandem.wieght") {
		t.Errorf("the agent's status is %s, %v", status, err)
	}

	f.requests.Store(1)
	f.signals <- syscall.SIGTERM
	f.awaitServed("s1-shop-one web %d drain", one)
	f.requests.Store(0)
	f.exit(0)
	f.await("all have left", func() bool {
		return !slices.ContainsFunc(f.balancer.Members(), func(m membership.Member) bool { return !m.Self && m.State != membership.StateLeft })
	})
}

func TestContainersServeOnWhileTheEngineIsAway(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	one, two := listen(t), listen(t)
	e.run("one", one, map[string]string{"tandem.pool": "web"})
	e.run("two", two, map[string]string{"tandem.pool": "web"})
	f := startDocker(t, e)
	f.awaitServed("s1-shop-one web %d, s1-shop-two web %d", one, two)
	e.stop()
	f.await("it is told", func() bool { return strings.Contains(f.out.String(), "no connection to the Docker engine") })
	if got := f.served(); !strings.Contains(got, "one") || !strings.Contains(got, "two") {
		t.Errorf("without the engine there is %s", got)
	}
	e.mu.Lock()
	delete(e.containers, "two") // without an event
	e.mu.Unlock()
	e.start()
	f.awaitServed("s1-shop-one web %d", one)
}

func TestAFailedAppStaysOutUntilTheEngineIsBack(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	port := testenv.FreePort(t)
	var asked atomic.Int64
	app := func() *httptest.Server {
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			t.Fatal(err)
		}
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { asked.Add(1) }))
		s.Listener.Close()
		s.Listener = l
		s.Start()
		t.Cleanup(s.Close)
		return s
	}
	own := app()
	e.run("one", port, map[string]string{"tandem.pool": "web", "tandem.check": "/", "tandem.check.interval": "100ms"})
	f := startDocker(t, e)
	f.awaitServed("s1-shop-one web %d", port)
	e.stop()
	f.await("it is told", func() bool { return strings.Contains(f.out.String(), "no connection to the Docker engine") })
	own.Close()
	f.awaitServed("s1-shop-one web 0")
	asked.Store(0)
	app() // of another container, which has the port now
	f.await("many checks succeed", func() bool { return asked.Load() >= 10 })
	if got, want := f.served(), "s1-shop-one web 0"; got != want {
		t.Errorf("without the engine there is %s, want %s", got, want)
	}
	e.start()
	f.awaitServed("s1-shop-one web %d", port)
}

func TestAContainerThatCannotBeDescribedStopsNoOther(t *testing.T) {
	testenv.ForCI(t)
	t.Parallel()
	e := newEngine(t)
	port := listen(t)
	web := map[string]string{"tandem.pool": "web"}
	for _, id := range []string{"a", "b", "c"} { // in the order of the engine's list
		e.broken[id] = id != "c"
		e.run(id, port, web)
	}
	seen, _, err := agent.InspectDocker(t.Context(), config.Docker{Socket: e.socket}, netip.MustParseAddr("127.0.0.1"))
	if err != nil || len(seen.Containers) != 3 || !strings.Contains(seen.Containers[0].Why, "500") || seen.Containers[2].Why != "" {
		t.Errorf("the doctor sees %+v, %v", seen.Containers, err)
	}
	f := startDocker(t, e)
	f.awaitServed("s1-shop-c web %d", port)
	e.set("c", "pause", func(s map[string]any) { s["Paused"] = true })
	f.awaitServed("s1-shop-c web 0")
	e.mu.Lock()
	e.broken["b"] = false // without an event
	e.mu.Unlock()
	f.awaitServed("s1-shop-b web %d, s1-shop-c web 0", port)
}

func TestAnEngineThatFailsAtOnceIsAskedLessAndLess(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	e.broken[""] = true
	f := startDocker(t, e)
	attempts := func() []time.Time {
		e.mu.Lock()
		defer e.mu.Unlock()
		return e.opened
	}
	f.await("five attempts", func() bool { return len(attempts()) >= 5 })
	all := attempts()
	if took := all[4].Sub(all[0]); took < time.Second { // the pauses alone take 1.5 s
		t.Errorf("five attempts in %v", took)
	}
}

func TestAContainerThatIgnoresItsStopSignalServesOn(t *testing.T) {
	testenv.ForCI(t)
	t.Parallel()
	e := newEngine(t)
	port := listen(t)
	e.run("one", port, map[string]string{"tandem.pool": "web"})
	f := startDocker(t, e)
	f.awaitServed("s1-shop-one web %d", port)
	e.set("one", "kill", nil)
	f.awaitServed("s1-shop-one web %d drain", port)
	f.awaitServed("s1-shop-one web %d", port)
}

func TestASecondSignalEndsTheAgentsOfContainersAtOnce(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	port := listen(t)
	e.run("one", port, map[string]string{"tandem.pool": "web"})
	f := startDocker(t, e)
	f.awaitServed("s1-shop-one web %d", port)
	f.awaitKnown("s1-shop-one")
	f.requests.Store(1)
	f.signals <- syscall.SIGTERM
	f.awaitServed("s1-shop-one web %d drain", port)
	f.signals <- syscall.SIGTERM
	f.exit(128 + int(syscall.SIGTERM))
}

func TestAnAgentInAContainerEndsWithoutTakingTheOthersAlong(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	port := listen(t)
	e.run("one", port, map[string]string{"tandem.pool": "web"})
	f := start(t, "", func(_ *fixture, cfg *agent.Config) {
		cfg.Apps, cfg.Docker.Socket, cfg.InContainer = nil, e.socket, true
	})
	f.awaitServed("s1-shop-one web %d", port)
	f.signals <- syscall.SIGTERM
	f.exit(0)
	f.await("the container's member fails with its app, and does not leave", func() bool {
		return slices.ContainsFunc(f.balancer.Members(), func(m membership.Member) bool {
			return m.Name == "s1-shop-one" && m.State == membership.StateFailed && len(m.Meta.Apps) == 1 && m.Meta.Unattended && !m.Meta.Apps[0].Drain
		})
	})
}

func TestTheCommandOfTraefiksContainerIsRead(t *testing.T) {
	e := newEngine(t)
	e.run("private", 80, map[string]string{"traefik.http.routers.private.rule": "Host(`private.example.com`)"})
	routes := func() int {
		_, preview, err := agent.InspectDocker(t.Context(), config.Docker{Socket: e.socket}, netip.MustParseAddr("127.0.0.1"))
		if err != nil {
			t.Fatal(err)
		}
		return len(preview.Served)
	}
	if n := routes(); n != 1 {
		t.Fatalf("%d routes without Traefik", n)
	}
	e.run("proxy", 443, nil)
	e.set("proxy", "stop", func(state map[string]any) {
		state["Running"] = false
		e.containers["proxy"]["Args"] = []string{"--providers.docker.exposedbydefault=false"}
		e.containers["proxy"]["Config"].(map[string]any)["Image"] = "traefik:v3.1"
	})
	if n := routes(); n != 0 {
		t.Errorf("%d routes beside a stopped Traefik that hid the container", n)
	}
}

func TestAnotherContainerOfTraefikChangesWhatIsAnnounced(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	e.run("app", listen(t), map[string]string{"traefik.http.routers.app.rule": "Host(`app.example.com`)"})
	f := startDocker(t, e)
	sums := map[string]bool{"": true}
	awaitOtherLabels := func() {
		f.await("the app has other labels", func() bool {
			for _, m := range f.balancer.Members() {
				if m.Name == "s1-shop-app" && m.State.Present() && !sums[m.Meta.Labels] {
					sums[m.Meta.Labels] = true
					return true
				}
			}
			return false
		})
	}
	awaitOtherLabels()
	for _, id := range []string{"a", "b"} {
		e.run(id, 443, nil)
		e.set(id, "start", func(map[string]any) {
			e.containers[id]["Args"] = []string{"--entrypoints.websecure.http.middlewares=" + id}
			e.containers[id]["Config"].(map[string]any)["Image"] = "traefik"
		})
		awaitOtherLabels()
		e.set(id, "die", nil)
	}
}

func TestATraefikThatStartsWhileTheEngineFailsIsReadLater(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	e.run("app", listen(t), map[string]string{"traefik.http.routers.app.rule": "Host(`app.example.com`)"})
	f := startDocker(t, e)
	labels := func() string {
		for _, m := range f.balancer.Members() {
			if m.Name == "s1-shop-app" && m.State.Present() {
				return m.Meta.Labels
			}
		}
		return ""
	}
	var before string
	f.await("the app has labels", func() bool { before = labels(); return before != "" })
	e.run("proxy", 443, nil)
	e.set("proxy", "start", func(map[string]any) {
		e.broken[""] = true
		e.containers["proxy"]["Args"] = []string{"--entrypoints.websecure.http.middlewares=gate"}
		e.containers["proxy"]["Config"].(map[string]any)["Image"] = "traefik"
	})
	f.await("the agent reports the engine", func() bool { return strings.Contains(f.out.String(), "no connection to the Docker engine") })
	e.mu.Lock()
	e.broken[""] = false
	e.mu.Unlock()
	f.await("the app has other labels", func() bool { return !slices.Contains([]string{"", before}, labels()) })
}
