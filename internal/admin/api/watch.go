package api

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/backoff"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

const (
	// maxEvent limits one line of a watch, in bytes.
	maxEvent = 1 << 20
	// watchWrite is how long a client may take to read a line.
	watchWrite = 10 * time.Second
	// watchSilence is how long a watch may be silent. Without events the server sends empty lines.
	watchSilence = 30 * time.Second
	// Pauses before the client connects again to a balancer that is gone.
	firstPause, longestPause = 100 * time.Millisecond, 5 * time.Second
)

// WatchQuery selects events. Empty fields do not restrict.
type WatchQuery struct {
	Events     []string
	ActiveOnly bool // only events of the active balancer
	// Run and After continue an earlier watch; see [WatchBegin].
	Run   string
	After uint64
}

// WatchBegin is the first line of a watch. Run identifies the control process, and After is the number of the event
// before the first one. Each control process counts its own events.
type WatchBegin struct {
	Run   string `json:"run"`
	After uint64 `json:"after"`
}

// WatchMissed replaces events that are no longer kept.
type WatchMissed struct {
	Missed uint64 `json:"missed"`
}

func (q WatchQuery) values() url.Values {
	return url.Values{
		"event": q.Events, "active": {strconv.FormatBool(q.ActiveOnly)}, "run": {q.Run}, "after": {strconv.FormatUint(q.After, 10)},
	}
}

func watchQuery(v url.Values) (q WatchQuery, err error) {
	q.Events, q.Run = v["event"], v.Get("run")
	q.ActiveOnly = v.Get("active") == "true"
	if s := v.Get("after"); s != "" {
		if q.After, err = strconv.ParseUint(s, 10, 64); err != nil {
			return q, &Error{Message: fmt.Sprintf("after %q is not a number", s), Remedy: "take the seq of an event"}
		}
	}
	return q, nil
}

// watch streams lines of JSON until the client disconnects, or until serving, the server's context, ends.
func (s *Server) watch(serving context.Context) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		q, err := watchQuery(r.URL.Query())
		if err != nil {
			reply(w, http.StatusBadRequest, err)
			return
		}
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		defer context.AfterFunc(serving, cancel)()
		begun, rc := false, http.NewResponseController(w)
		err = s.Watch(ctx, q, func(v any) error {
			line := []byte("\n")
			if v != nil {
				b, err := json.Marshal(v)
				if err != nil {
					return err
				}
				line = append(b, '\n')
			}
			if !begun {
				begun = true
				w.Header().Set("Content-Type", "application/x-ndjson")
			}
			if err := rc.SetWriteDeadline(time.Now().Add(watchWrite)); err != nil {
				return err
			}
			if _, err := w.Write(line); err != nil {
				return err
			}
			return rc.Flush()
		})
		if e := new(Error); !begun && errors.As(err, &e) {
			reply(w, http.StatusConflict, e)
		}
	}
}

// Watch calls take with each selected event until ctx ends, and then returns nil. It connects again whenever the
// balancer is gone. take gets each event at least once. But of the events during an outage it gets only the newest
// 1,024. trouble is called once for each outage, and for missed events. If the balancer refuses the watch, Watch
// returns an error.
func (c *Client) Watch(ctx context.Context, q WatchQuery, handle func(json.RawMessage), trouble func(error)) error {
	pause, reported := backoff.Backoff{Min: firstPause, Max: longestPause}, false
	for {
		begun, err := c.watchOnce(ctx, &q, handle, trouble)
		if e := new(Error); !begun && errors.As(err, &e) {
			return e
		}
		if ctx.Err() != nil {
			return nil
		}
		if begun {
			pause.Reset()
			reported = false
		}
		if !reported {
			reported = true
			trouble(fmt.Errorf("%w; trying again", err))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause.Next()):
		}
	}
}

// watchOnce runs one connection, and updates q so that the next one continues there.
func (c *Client) watchOnce(ctx context.Context, q *WatchQuery, handle func(json.RawMessage), trouble func(error)) (begun bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://tandem/v1/events?"+q.values().Encode(), nil)
	if err != nil {
		return false, err
	}
	silent := time.AfterFunc(watchSilence, cancel)
	defer silent.Stop()
	endless := http.Client{Transport: c.http.Transport}
	resp, err := endless.Do(req)
	if err != nil {
		return false, c.explain(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, maxEvent)
	if resp.StatusCode != http.StatusOK {
		e := &Error{Message: fmt.Sprintf("%s answered %s", c.socket, resp.Status)}
		if err := json.NewDecoder(resp.Body).Decode(e); err != nil {
			return false, fmt.Errorf("%w: %w", e, err)
		}
		return false, e
	}
	for lines.Scan() {
		silent.Reset(watchSilence)
		line := bytes.Clone(lines.Bytes())
		var l struct {
			WatchBegin
			WatchMissed
			Seq uint64 `json:"seq"`
		}
		switch {
		case len(line) == 0:
			continue
		case json.Unmarshal(line, &l) != nil:
			return begun, fmt.Errorf("%s sent something other than events", c.socket)
		case !begun:
			begun, q.Run, q.After = true, l.Run, l.After
		case l.Missed > 0:
			trouble(fmt.Errorf("missed %s on %s: the balancer no longer has them", plural.Count(l.Missed, "event"), c.socket))
		default:
			q.After = l.Seq
			handle(line)
		}
	}
	return begun, fmt.Errorf("%w on %s any more", ErrUnreachable, c.socket)
}

// TemplateData returns the data that templates get now.
func (c *Client) TemplateData(ctx context.Context) (json.RawMessage, error) {
	var d json.RawMessage
	return d, c.get(ctx, "/v1/template-data", &d)
}
