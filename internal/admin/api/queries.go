package api

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/profile"
)

// Cluster returns what the balancer knows of all balancers. If a report is older than 100 ms, the balancer first asks
// for a new one, and waits a moment for it.
func (c *Client) Cluster(ctx context.Context) (status.Cluster, error) {
	var v status.Cluster
	return v, c.get(ctx, "/v1/cluster", &v)
}

func (s *Server) clusterRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /v1/cluster", func(w http.ResponseWriter, r *http.Request) {
		replyLarge(w, r, s.clusterTop(r))
	})
}

// TimelineQuery selects entries. Zero fields do not restrict.
type TimelineQuery struct {
	Node  string    // only entries of this balancer
	Since time.Time // by the clock of each balancer
	Until time.Time // likewise, exclusive
	Kinds []string
	Group string
	After map[string]uint64 // by balancer: only entries with a higher Seq
	Limit int               // only the newest entries, this many
}

func (q TimelineQuery) values() url.Values {
	v := url.Values{"kind": q.Kinds, "group": {q.Group}, "node": {q.Node}, "limit": {strconv.Itoa(q.Limit)}}
	for node, seq := range q.After {
		v.Add("after", node+":"+strconv.FormatUint(seq, 10))
	}
	for name, t := range map[string]time.Time{"since": q.Since, "until": q.Until} {
		if !t.IsZero() {
			v.Set(name, t.Format(time.RFC3339Nano))
		}
	}
	return v
}

func timelineQuery(v url.Values) (q TimelineQuery, err error) {
	q.Kinds, q.Group, q.Node = v["kind"], v.Get("group"), v.Get("node")
	for name, into := range map[string]*time.Time{"since": &q.Since, "until": &q.Until} {
		if s := v.Get(name); s != "" {
			if *into, err = time.Parse(time.RFC3339Nano, s); err != nil {
				return q, &Error{Message: fmt.Sprintf("%s %q is not a time", name, s), Remedy: "write it as RFC 3339: 2026-11-22T23:00:00Z"}
			}
		}
	}
	for _, s := range v["after"] {
		node, number, _ := strings.Cut(s, ":")
		seq, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			return q, &Error{Message: fmt.Sprintf("after %q is not a balancer and a number", s), Remedy: "write NODE:SEQ, with the seq of an entry"}
		}
		if q.After == nil {
			q.After = make(map[string]uint64)
		}
		q.After[node] = seq
	}
	if s := v.Get("limit"); s != "" {
		if q.Limit, err = strconv.Atoi(s); err != nil || q.Limit < 0 {
			return q, &Error{Message: fmt.Sprintf("limit %q is not a number", s), Remedy: "leave it out for all"}
		}
	}
	return q, nil
}

// Timeline returns what happened on all balancers, or on the one that the query names. A balancer that does not answer
// delays this by 2 s, and the answer names it.
func (c *Client) Timeline(ctx context.Context, q TimelineQuery) (status.Timeline, error) {
	var t status.Timeline
	return t, c.get(ctx, "/v1/timeline?"+q.values().Encode(), &t)
}

// Why returns the story of a VIP's or a group's last change ("" for any), in the whole cluster or on one node. It can
// also explain why a backend, or the backends of a member, get no requests.
func (c *Client) Why(ctx context.Context, of, node string) (status.Story, error) {
	var s status.Story
	return s, c.get(ctx, "/v1/why?"+url.Values{"of": {of}, "node": {node}}.Encode(), &s)
}

func (s *Server) timelineRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /v1/timeline", func(w http.ResponseWriter, r *http.Request) {
		q, err := timelineQuery(r.URL.Query())
		if err != nil {
			reply(w, http.StatusBadRequest, err)
			return
		}
		replyTo(w, r, func(ctx context.Context) (status.Timeline, error) { return s.Timeline(ctx, q) })
	})
	mux.HandleFunc("GET /v1/why", func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		replyTo(w, r, func(ctx context.Context) (status.Story, error) { return s.Why(ctx, q.Get("of"), q.Get("node")) })
	})
}

type callerKey struct{}

// Caller returns who gave the command that ctx belongs to, as reported by [Server].Who.
func Caller(ctx context.Context) string {
	who, _ := ctx.Value(callerKey{}).(string)
	return who
}

// WithCaller sets the origin of a command that did not come over the socket.
func WithCaller(ctx context.Context, who string) context.Context {
	return context.WithValue(ctx, callerKey{}, who)
}

// connContext calls Who once for each connection, since the peer of a unix socket never changes.
func (s *Server) connContext(ctx context.Context, c net.Conn) context.Context {
	ctx = profile.WithRoot(ctx, profile.IsRoot(c))
	if s.Who == nil {
		return ctx
	}
	return WithCaller(ctx, s.Who(c))
}

// LogQuery asks for output lines of one agent's processes.
type LogQuery struct {
	Node    string // the agent's member name
	Run     string // from an earlier page, to continue after it
	After   uint64 // Next of that page
	Last    int    // if Run is empty: how many of the newest lines
	Process string // only lines of this process; empty: of all
}

// LogPage is a part of an agent's log.
type LogPage struct {
	Node  string    `json:"node"`
	Run   string    `json:"run"`   // the agent's run; after a restart, lines are counted from the beginning
	Lines []LogLine `json:"lines"` // oldest first
	Next  uint64    `json:"next"`
	Lost  uint64    `json:"lost,omitempty"` // how many lines before these the agent no longer has
	More  bool      `json:"more,omitempty"` // the next page is not empty
}

// LogLine is one line.
type LogLine struct {
	Seq     uint64    `json:"seq"`
	Time    time.Time `json:"time"`
	Process string    `json:"process"`
	Stream  string    `json:"stream"` // out or err
	Text    string    `json:"text"`
	Cut     bool      `json:"cut,omitempty"` // the line was too long; the next line of the process continues it
}

// Logs returns a page of an agent's log.
func (c *Client) Logs(ctx context.Context, q LogQuery) (LogPage, error) {
	v := url.Values{"node": {q.Node}}
	for name, value := range map[string]string{"run": q.Run, "process": q.Process} {
		if value != "" {
			v.Set(name, value)
		}
	}
	if q.After > 0 {
		v.Set("after", strconv.FormatUint(q.After, 10))
	}
	if q.Last > 0 {
		v.Set("last", strconv.Itoa(q.Last))
	}
	var page LogPage
	return page, c.get(ctx, "/v1/logs?"+v.Encode(), &page)
}

// logRoutes registers the handlers for logs.
func (s *Server) logRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /v1/logs", func(w http.ResponseWriter, r *http.Request) {
		q, err := parseLogQuery(r.URL.Query())
		if err != nil {
			reply(w, http.StatusBadRequest, &Error{Message: err.Error(), Remedy: "a newer or older tandem command may be talking to this balancer"})
			return
		}
		replyTo(w, r, func(ctx context.Context) (LogPage, error) { return s.Logs(ctx, q) })
	})
}

func parseLogQuery(v url.Values) (q LogQuery, err error) {
	q = LogQuery{Node: v.Get("node"), Run: v.Get("run"), Process: v.Get("process")}
	if q.Node == "" {
		return q, fmt.Errorf("/v1/logs needs a node")
	}
	if text := v.Get("after"); text != "" {
		if q.After, err = strconv.ParseUint(text, 10, 64); err != nil {
			return q, fmt.Errorf("after %q is no number of a line", text)
		}
	}
	if text := v.Get("last"); text != "" {
		if q.Last, err = strconv.Atoi(text); err != nil || q.Last < 0 {
			return q, fmt.Errorf("last %q is no number of lines", text)
		}
	}
	return q, nil
}

// Routes returns the rules of all HTTP frontends.
func (c *Client) Routes(ctx context.Context) ([]settings.Routes, error) {
	var r []settings.Routes
	return r, c.get(ctx, "/v1/routes", &r)
}

func (s *Server) routesRoute(mux *http.ServeMux) {
	mux.HandleFunc("GET /v1/routes", func(w http.ResponseWriter, _ *http.Request) {
		reply(w, http.StatusOK, s.Routes())
	})
}
