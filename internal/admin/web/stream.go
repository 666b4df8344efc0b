package web

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/chans"
)

const (
	// maxStreams bounds the clients that follow the page. Further ones are told to try again later.
	maxStreams = 16
	// streamInterval is the time between two pictures if nothing changes. changeInterval is the shortest time between
	// two pictures.
	streamInterval = time.Second
	changeInterval = 200 * time.Millisecond
	// historyInterval is how often the history is sent again. It is the shortest step of the charts.
	historyInterval = 5 * time.Second
	// streamTimeout is how long a client may take to read a piece of an event. With many backends an event has
	// megabytes, for which a slow connection needs longer.
	streamTimeout = 5 * time.Second
	piece         = 32 << 10 // bytes
)

// stream makes each picture once for all clients that follow the page, and none while there is no client.
type stream struct {
	snapshot func(Audience) []byte // JSON, in one line

	mu    sync.Mutex // protects what follows
	count int        // clients that follow the page
	first chan struct{}
	now   frame
}

// frame is a picture, and a channel that is closed when there is a newer one.
type frame struct {
	data  map[Audience]func() []byte // each is made when the first client of that audience asks for it
	newer chan struct{}
}

func newStream(snapshot func(Audience) []byte) *stream {
	return &stream{snapshot: snapshot, first: make(chan struct{}, 1), now: frame{newer: make(chan struct{})}}
}

// run makes pictures until ctx ends: every streamInterval, and soon after a change. It sleeps while there is no client.
func (s *stream) run(ctx context.Context, changed <-chan struct{}) {
	var made time.Time
	for {
		var tick <-chan time.Time
		var news <-chan struct{}
		if s.followers() > 0 {
			tick, news = time.After(streamInterval), changed
		}
		select {
		case <-ctx.Done():
			return
		case <-tick:
		case <-s.first:
		case <-news:
			wait := time.NewTimer(time.Until(made.Add(changeInterval)))
			select {
			case <-ctx.Done():
				wait.Stop()
				return
			case <-wait.C:
			}
		}
		if s.followers() == 0 {
			continue
		}
		made = time.Now()
		next := frame{make(map[Audience]func() []byte), make(chan struct{})}
		for _, a := range []Audience{Visitors, Operators} {
			next.data[a] = sync.OnceValue(func() []byte { return s.snapshot(a) })
		}
		s.mu.Lock()
		old := s.now
		s.now = next
		s.mu.Unlock()
		close(old.newer)
	}
}

func (s *stream) followers() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.count
}

// join counts one more client. It returns false if there are too many.
func (s *stream) join() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.count >= maxStreams {
		return false
	}
	s.count++
	if s.count == 1 {
		s.now.data = nil // drop the old picture, from before this client came
	}
	chans.Wake(s.first)
	return true
}

func (s *stream) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count--
}

func (s *stream) current() frame {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now
}

// serve sends server-sent events: each picture, and the history first and now and then. A slow client misses some
// pictures, and a client that does not read is disconnected. audience is called for each picture, so that a token stops counting
// when it is replaced, and the stream ends when its client is no longer allowed.
func (s *stream) serve(w http.ResponseWriter, r *http.Request, history func() []byte, audience func() (_ Audience, allowed bool)) {
	if !s.join() {
		w.Header().Set("Retry-After", "10")
		http.Error(w, fmt.Sprintf("%d browsers follow this page already, which is the limit", maxStreams), http.StatusServiceUnavailable)
		return
	}
	defer s.leave()
	w.Header().Set("Content-Type", "text/event-stream")
	out := http.NewResponseController(w)
	send := func(event string, data []byte) bool {
		for part := range slices.Chunk(fmt.Appendf(nil, "event: %s\ndata: %s\n\n", event, data), piece) {
			if out.SetWriteDeadline(time.Now().Add(streamTimeout)) != nil {
				return false
			}
			if _, err := w.Write(part); err != nil {
				return false
			}
		}
		return out.Flush() == nil
	}
	var historySent time.Time
	for {
		if time.Since(historySent) >= historyInterval {
			if historySent = time.Now(); !send("history", history()) {
				return
			}
		}
		f := s.current()
		who, allowed := audience()
		if !allowed || f.data != nil && !send("cluster", f.data[who]()) {
			return
		}
		select {
		case <-r.Context().Done():
			return
		case <-f.newer:
		}
	}
}
