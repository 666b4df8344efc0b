package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"syscall"
	"time"

	"golang.org/x/net/netutil"

	"github.com/tandem-lb/tandem/internal/sys/profile"
)

// Limits of the socket.
const (
	maxSocketConns = 16
	maxSocketBody  = 4 << 10 // bytes
	socketTimeout  = 5 * time.Second
)

// Status is the agent's status on its socket.
type Status struct {
	Name      string          `json:"name"`
	Stage     string          `json:"stage"` // serving, draining, stopping or leaving
	Apps      []AppStatus     `json:"apps"`
	Processes []ProcessStatus `json:"processes"`
	Syslog    any             `json:"syslog,omitempty"` // counters of the sender to the collector
	Docker    *DockerStatus   `json:"docker,omitempty"`
}

// AppStatus is the status of one app.
type AppStatus struct {
	Backend string `json:"backend"` // its name on the balancers
	Pool    string `json:"pool"`
	Port    uint16 `json:"port"`
	Well    bool   `json:"well"` // its check succeeds, and it is announced
	Weight  int    `json:"weight"`
	Drain   bool   `json:"drain"`
	Refused string `json:"refused,omitempty"` // why its pool does not take it
}

// ProcessStatus is the status of one process.
type ProcessStatus struct {
	Name     string `json:"name"`
	Phase    string `json:"phase"` // waiting, running, pausing or over
	PID      int    `json:"pid,omitempty"`
	Ready    bool   `json:"ready"`
	Restarts int    `json:"restarts"`       // in a row
	Code     int    `json:"code,omitempty"` // of the last run that has ended
}

// DockerStatus is the status of the engine that the agent follows.
type DockerStatus struct {
	Engine     string            `json:"engine"` // its version; empty: it has not answered yet
	Connected  bool              `json:"connected"`
	Error      string            `json:"error,omitempty"` // why it does not answer
	Connects   uint64            `json:"connects"`
	Events     uint64            `json:"events"`
	Containers []ContainerStatus `json:"containers"`
}

// ContainerStatus is the status of one container with labels.
type ContainerStatus struct {
	Container string `json:"container"`
	Backend   string `json:"backend,omitempty"` // its name on the balancers
	Pool      string `json:"pool,omitempty"`
	Addr      string `json:"addr,omitempty"`
	Why       string `json:"why,omitempty"` // why it is not announced

	Apps    []ContainerApp `json:"apps,omitempty"`    // Pool and Addr are those of the first
	Ignored []string       `json:"ignored,omitempty"` // Traefik's labels without effect, each with the reason
	id      string
}

// ContainerApp is an announced port of a container.
type ContainerApp struct {
	Service string `json:"service,omitempty"` // in Traefik's labels
	Pool    string `json:"pool"`
	Addr    string `json:"addr"`
}

// socketCommand is the body of a POST request to the socket.
type socketCommand struct {
	Port   uint16 `json:"port"`   // of the app; 0: all apps
	Weight *int   `json:"weight"` // for /v1/weight
}

// socketError is the body of every answer whose status is not 200.
type socketError struct {
	Message string `json:"error"`
	Remedy  string `json:"remedy,omitempty"`
}

// listenSocket creates the socket with mode 0660. It replaces a socket file on which no process listens any more.
func listenSocket(path string) (net.Listener, error) {
	l, err := net.Listen("unix", path)
	if errors.Is(err, syscall.EADDRINUSE) {
		if conn, dialErr := net.DialTimeout("unix", path, socketTimeout); dialErr == nil {
			conn.Close()
			return nil, fmt.Errorf("agent: another agent listens on %s; give this one another --socket", path)
		} else if errors.Is(dialErr, syscall.ECONNREFUSED) && os.Remove(path) == nil {
			l, err = net.Listen("unix", path)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("agent: socket: %w", err)
	}
	if err := os.Chmod(path, 0o660); err != nil {
		l.Close()
		return nil, fmt.Errorf("agent: socket: %w", err)
	}
	return netutil.LimitListener(rootMarker{l}, maxSocketConns), nil
}

// control contains the functions behind the socket.
type control interface {
	status(ctx context.Context) (Status, error)
	handleCommand(ctx context.Context, o socketCommand, drain *bool) error
	leave(ctx context.Context) error
}

// serveControl serves l until ctx ends, and closes it.
func serveControl(ctx context.Context, l net.Listener, c control) {
	srv := &http.Server{
		Handler: socketRoutes(c), ReadHeaderTimeout: socketTimeout, ReadTimeout: socketTimeout, WriteTimeout: 2 * socketTimeout,
		IdleTimeout: 2 * socketTimeout, MaxHeaderBytes: 16 << 10, ConnContext: withRoot,
	}
	closed := make(chan struct{})
	stop := context.AfterFunc(ctx, func() { defer close(closed); srv.Close() })
	_ = srv.Serve(l) // the error only says that serving has ended
	if !stop() {
		<-closed
	}
}

func socketRoutes(c control) http.Handler {
	mux := http.NewServeMux()
	answer := func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), socketTimeout)
		defer cancel()
		s, err := c.status(ctx)
		if err != nil {
			writeJSON(w, http.StatusServiceUnavailable, socketError{Message: err.Error()})
			return
		}
		writeJSON(w, http.StatusOK, s)
	}
	take := func(drain *bool) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			var o socketCommand
			body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxSocketBody))
			if err == nil && len(body) > 0 {
				err = json.Unmarshal(body, &o)
			}
			if err == nil && drain == nil && o.Weight == nil {
				err = errors.New("no weight is given")
			}
			ctx, cancel := context.WithTimeout(r.Context(), socketTimeout)
			defer cancel()
			if err == nil {
				err = c.handleCommand(ctx, o, drain)
			}
			if err != nil {
				writeJSON(w, http.StatusBadRequest, socketError{err.Error(), `the body is {"port": 3000}, or nothing for all apps, and for /v1/weight {"weight": 1 to 256}`})
				return
			}
			answer(w, r)
		}
	}
	yes, no := true, false
	mux.HandleFunc("GET /v1/status", answer)
	mux.Handle(profile.Route, profile.Source(takeProfile))
	mux.HandleFunc("POST /v1/weight", take(nil))
	mux.HandleFunc("POST /v1/drain", take(&yes))
	mux.HandleFunc("POST /v1/ready", take(&no))
	mux.HandleFunc("POST /v1/leave", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), socketTimeout)
		defer cancel()
		if err := c.leave(ctx); err != nil {
			writeJSON(w, http.StatusServiceUnavailable, socketError{Message: err.Error()})
			return
		}
		answer(w, r)
	})
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		writeJSON(w, http.StatusNotFound, socketError{fmt.Sprintf("no %s %s here", r.Method, r.URL.Path), "there is GET /v1/status and /v1/profile, and POST /v1/weight, /v1/drain, /v1/ready and /v1/leave"})
	})
	return mux
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // an error means that the client went away
}
