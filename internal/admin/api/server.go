package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/profile"
)

// commandTimeout limits a command. Clients wait a little longer.
const commandTimeout = 30 * time.Second

// Server answers the API. Its functions must be safe for concurrent use.
type Server struct {
	Status func() status.Status
	// Cluster returns what is known of all balancers. It may wait a moment for their answers.
	Cluster func(context.Context) status.Cluster
	// Top returns who causes the load on the balancer node, or with "" on all. It may wait a moment for their answers.
	Top func(ctx context.Context, node string) status.Top
	// MembersOf asks another balancer for its view of the members.
	MembersOf func(ctx context.Context, node string) ([]status.Member, error)
	// ReplaceProxy starts a new proxy process on the balancer node, and returns when it has replaced the serving one.
	// An empty node means this balancer, here and in the following functions. An *Error goes to the operator unchanged.
	ReplaceProxy func(ctx context.Context, node string) (Done, error)
	// RetryCertificates has failed orders of certificates repeated now.
	RetryCertificates func(context.Context) (Done, error)
	// ReplaceCertificates has the certificates of these names, or else all, ordered now with new keys.
	ReplaceCertificates func(ctx context.Context, names []string) (Done, error)
	// Reload loads the configuration again. With dryRun it only reports what would change.
	Reload func(ctx context.Context, node string, o ReloadOptions) (Reload, error)
	// HandOver moves the VIPs of a group ("" for all groups) to the node to ("" for the best), and returns when that
	// node is active. With force they move even if that node would not serve all clients.
	HandOver func(ctx context.Context, group, to string, force bool) (Done, error)
	// Maintain takes a balancer out of service, or back, and returns when its VIPs have moved.
	Maintain func(ctx context.Context, node string, on, force bool) (Done, error)
	// Keys runs a command about the gossip keys. The answer names members that did not follow it.
	Keys func(context.Context, KeyCommand) (Keys, error)
	// SetBackend sets a backend's state or weight by hand.
	SetBackend func(context.Context, BackendCommand) (Done, error)
	// Block blocks clients, or lifts their blocks. Blocks lists those in force.
	Block  func(context.Context, BlockCommand) (Done, error)
	Blocks func() []Block
	// InjectFault, RestartApp, Visit and Rehearsed are for rehearsals; see the methods of Client.
	InjectFault func(context.Context, Fault) (Done, error)
	RestartApp  func(ctx context.Context, backend string) (AppRestart, error)
	Probe       func(context.Context, Probe) (ProbeResult, error)
	Rehearsed   func(context.Context, status.Rehearsal) (Done, error)
	// Join tries seeds, and returns when it has found a member.
	Join func(ctx context.Context, seeds []string) (Done, error)
	// Event sends a user-defined event to every member.
	Event func(context.Context, Event) (Done, error)
	// Timeline returns what happened. Why returns the story of a VIP's or group's last change, or of a backend that
	// gets no requests. Both may wait a moment for other balancers.
	Timeline func(context.Context, TimelineQuery) (status.Timeline, error)
	Why      func(ctx context.Context, of, node string) (status.Story, error)
	// Logs returns a page of an agent's log.
	Logs func(context.Context, LogQuery) (LogPage, error)
	// Routes returns the rules that are in effect.
	Routes func() []settings.Routes
	// TemplateData returns the data that templates get now.
	TemplateData func(context.Context) (any, error)
	// Watch calls send with a [WatchBegin] first, and then with each selected event, a [WatchMissed], or from time to
	// time nil. It goes on until ctx ends or send fails. An *Error before the first call of send goes to the client.
	Watch func(ctx context.Context, q WatchQuery, send func(any) error) error
	// Profile returns a profile of a process. It is called only for root.
	Profile profile.Source
	// Who names the peer of a connection, for [Caller]; nil: Caller returns nothing.
	Who func(net.Conn) string
}

// Serve answers on l until ctx ends. Then it closes l, gives running requests up to a second, and returns nil.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	srv := &http.Server{
		Handler:           s.routes(ctx),
		ReadHeaderTimeout: 5 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    64 << 10,
		ConnContext:       s.connContext,
	}
	stopped := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(stopped)
		bound, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		srv.Shutdown(bound)
	})
	err := srv.Serve(l)
	if !stop() {
		<-stopped
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("admin API: %w", err)
}

func (s *Server) routes(serving context.Context) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/events", s.watch(serving))
	mux.HandleFunc("GET /v1/template-data", func(w http.ResponseWriter, r *http.Request) {
		replyTo(w, r, s.TemplateData)
	})
	mux.HandleFunc("GET /v1/status", func(w http.ResponseWriter, r *http.Request) {
		st := s.Status()
		if r.URL.Query().Get("brief") == "true" {
			st = st.Brief()
		}
		replyLarge(w, r, st)
	})
	mux.HandleFunc("GET /v1/members", func(w http.ResponseWriter, r *http.Request) {
		node := r.URL.Query().Get("node")
		if node == "" {
			reply(w, http.StatusOK, s.Status().Members)
			return
		}
		replyTo(w, r, func(ctx context.Context) ([]status.Member, error) { return s.MembersOf(ctx, node) })
	})
	mux.HandleFunc("POST /v1/proxy/replace", func(w http.ResponseWriter, r *http.Request) {
		replyTo(w, r, func(ctx context.Context) (Done, error) { return s.ReplaceProxy(ctx, r.URL.Query().Get("node")) })
	})
	mux.HandleFunc("POST /v1/certificates/retry", func(w http.ResponseWriter, r *http.Request) { replyTo(w, r, s.RetryCertificates) })
	mux.HandleFunc("POST /v1/certificates/replace", func(w http.ResponseWriter, r *http.Request) {
		replyTo(w, r, func(ctx context.Context) (Done, error) { return s.ReplaceCertificates(ctx, r.URL.Query()["name"]) })
	})
	mux.HandleFunc("POST /v1/handover", func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		replyTo(w, r, func(ctx context.Context) (Done, error) {
			return s.HandOver(ctx, q.Get("group"), q.Get("to"), forced(r))
		})
	})
	for _, on := range []bool{true, false} {
		mux.HandleFunc("POST /v1/maint/"+map[bool]string{true: "on", false: "off"}[on], func(w http.ResponseWriter, r *http.Request) {
			replyTo(w, r, func(ctx context.Context) (Done, error) {
				return s.Maintain(ctx, r.URL.Query().Get("node"), on, forced(r))
			})
		})
	}
	mux.HandleFunc("POST /v1/keys", handleCommand(s.Keys))
	mux.HandleFunc("POST /v1/backend", handleCommand(s.SetBackend))
	mux.HandleFunc("POST /v1/join", handleCommand(s.Join))
	mux.HandleFunc("POST /v1/event", handleCommand(s.Event))
	mux.HandleFunc("POST /v1/leave", func(w http.ResponseWriter, _ *http.Request) {
		reply(w, http.StatusConflict, refuseLeave)
	})
	mux.Handle(profile.Route, s.Profile)
	s.timelineRoutes(mux)
	s.logRoutes(mux)
	s.clusterRoutes(mux)
	s.reloadRoute(mux)
	s.rehearseRoutes(mux)
	s.routesRoute(mux)
	s.blockRoutes(mux)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		reply(w, http.StatusNotFound, &Error{
			Message: fmt.Sprintf("no %s %s in this API", r.Method, r.URL.Path),
			Remedy:  "it has GET /v1/status, GET /v1/cluster, GET /v1/members, GET /v1/routes, GET /v1/timeline, GET /v1/why, GET /v1/logs, GET /v1/events, GET /v1/template-data, GET /v1/profile, GET /v1/blocks, and by POST /v1/blocks, /v1/reload, /v1/proxy/replace, /v1/handover, /v1/maint/on, /v1/maint/off, /v1/backend, /v1/keys, /v1/join, /v1/event, /v1/harm, /v1/app/restart, /v1/visit and /v1/rehearsal; a newer tandem command may be talking to an older balancer",
		})
	})
	return mux
}

// replyTo runs a command, and answers 409 if the command was refused or failed.
func replyTo[A any](w http.ResponseWriter, r *http.Request, command func(context.Context) (A, error)) {
	ctx, cancel := context.WithTimeout(r.Context(), commandTimeout)
	defer cancel()
	done, err := command(ctx)
	if err == nil {
		reply(w, http.StatusOK, done)
		return
	}
	e := new(Error)
	if !errors.As(err, &e) {
		e.Message = err.Error()
	}
	reply(w, http.StatusConflict, e)
}

func reply(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	enc.Encode(v) // an error means that the client went away
}

// replyLarge is reply for an answer that may have megabytes. A program that asks for JSON gets it without indentation,
// which would double its size.
func replyLarge(w http.ResponseWriter, r *http.Request, v any) {
	if r.Header.Get("Accept") != "application/json" {
		reply(w, http.StatusOK, v)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(v) // an error means that the client went away
}

// DefaultSocket is the path of a balancer's API socket if none is configured.
const DefaultSocket = "/run/tandem/control.sock"

// Done is the answer to a successful order.
type Done struct {
	Message string `json:"message"` // what was done, as a sentence

	// Pool and Backend say what a BackendCommand has changed. Backend is an ID, or empty for the whole pool.
	Pool    string `json:"pool,omitempty"`
	Backend string `json:"backend,omitempty"`
}

// Error is the body of every answer whose status is not 200.
type Error struct {
	Message string `json:"error"`
	Remedy  string `json:"remedy,omitempty"`
}

func (e *Error) Error() string {
	if e.Remedy == "" {
		return e.Message
	}
	return e.Message + "; " + e.Remedy
}

// forced reports whether a command is to be carried out against a refusal.
func forced(r *http.Request) bool { return r.URL.Query().Get("force") == "true" }
