package matrix

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// cellPage does not fit one packet, so that it needs the path's MTU.
var cellPage = bytes.Repeat([]byte("tandem\n"), 1000)

// serve runs a web server on port 80 of a host. At /stream it sends a line ten times a second, for ever.
func (c *cell) serve(host string) {
	listener, err := c.Hosts[host].Listen("tcp", netip.AddrPortFrom(netip.IPv6Unspecified(), 80))
	c.Must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/echo" {
			echoUpgraded(w)
			return
		}
		if r.URL.Path != "/stream" {
			w.Write(cellPage)
			return
		}
		for tick := time.Tick(100 * time.Millisecond); r.Context().Err() == nil; <-tick {
			io.WriteString(w, "line\n")
			w.(http.Flusher).Flush()
		}
	})}
	go server.Serve(listener)
	c.T.Cleanup(func() { server.Close() })
}

// pace is how a client asks. It leaves a request out while maxOpen are under way, so a starved machine gets fewer.
type pace struct {
	interval time.Duration
	maxOpen  int
}

func (c *cell) pace() pace {
	if c.timed {
		return pace{10 * time.Millisecond, 1000}
	}
	return pace{100 * time.Millisecond, 10}
}

// cellClients are one client for each source address. Each asks for the page on a new connection again and again, and
// reads a stream.
type cellClients struct {
	c      *cell
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	mu       sync.Mutex
	requests [][]cellRequest // by client, in the order of their starts
	streams  []cellStream    // by client
}

type cellStream struct {
	lines int
	err   error // why it has ended
}

type cellRequest struct {
	start, end time.Time // end is zero while it runs
	err        error
}

// startClients returns when all clients are served and have their streams. Earlier failures do not count.
func (c *cell) startClients() *cellClients {
	c.T.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	cs := &cellClients{c: c, cancel: cancel, requests: make([][]cellRequest, len(c.sources)), streams: make([]cellStream, len(c.sources))}
	c.T.Cleanup(cs.stop)
	for i := range c.sources {
		c.Until("a client is served", func() (bool, string) { err := cs.page(ctx, i); return err == nil, fmt.Sprint(err) })
	}
	for i := range c.sources {
		body, err := cs.open(ctx, i, "/stream")
		c.Must(err)
		cs.tasks.Go(func() {
			for lines, err := bufio.NewReader(body), error(nil); err == nil; {
				_, err = lines.ReadString('\n')
				cs.mu.Lock()
				cs.streams[i] = cellStream{cs.streams[i].lines + 1, err}
				cs.mu.Unlock()
			}
		})
		cs.tasks.Go(func() {
			var open atomic.Int64
			for tick := time.Tick(c.pace().interval); ctx.Err() == nil; <-tick {
				if open.Load() >= int64(c.pace().maxOpen) {
					continue
				}
				open.Add(1)
				cs.mu.Lock()
				n := len(cs.requests[i])
				cs.requests[i] = append(cs.requests[i], cellRequest{start: time.Now()})
				cs.mu.Unlock()
				cs.tasks.Go(func() {
					err := cs.page(ctx, i)
					open.Add(-1)
					cs.mu.Lock()
					defer cs.mu.Unlock()
					cs.requests[i][n].end, cs.requests[i][n].err = time.Now(), err
				})
			}
		})
	}
	return cs
}

// open sends a request. The connection ends with ctx.
func (cs *cellClients) open(ctx context.Context, client int, path string) (io.Reader, error) {
	conn, err := rig.Connect(ctx, cs.c.Client, cs.c.sources[client], netip.AddrPortFrom(cs.c.vip, 80))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	if path == "/stream" { // only its server speaks, and it may stall for long
		if err := conn.(*net.TCPConn).SetKeepAlive(false); err != nil {
			return nil, err
		}
	}
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: site\r\n\r\n", path)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("status %s", resp.Status)
	}
	return resp.Body, nil
}

func (cs *cellClients) page(ctx context.Context, client int) error {
	ctx, cancel := context.WithTimeout(ctx, testenv.Patience)
	defer cancel()
	body, err := cs.open(ctx, client, "/")
	if err != nil {
		return err
	}
	if got, err := io.ReadAll(body); err != nil || !bytes.Equal(got, cellPage) {
		return fmt.Errorf("%d bytes of the page, %v", len(got), err)
	}
	return nil
}

// untilServed waits until each client has had a second's worth of new requests in a row succeed.
func (cs *cellClients) untilServed() {
	cs.c.T.Helper()
	from, want := time.Now(), int(time.Second/cs.c.pace().interval)
	cs.c.Until("all clients are served again", func() (bool, string) {
		cs.mu.Lock()
		defer cs.mu.Unlock()
		for i, requests := range cs.requests {
			inARow, failure := 0, error(nil)
			for _, r := range requests {
				switch {
				case r.start.Before(from), inARow == want:
				case r.end.IsZero() || r.err != nil:
					inARow, failure = 0, cmp.Or(r.err, failure)
				default:
					inARow++
				}
			}
			if inARow < want {
				return false, fmt.Sprintf("%v has had %d in a row; its last failure: %v", cs.c.sources[i], inARow, failure)
			}
		}
		return true, ""
	})
}

// outage returns how long after a moment the last request began that was not served at once.
func (cs *cellClients) outage(since time.Time) (outage time.Duration) {
	const stalled = 200 * time.Millisecond // TCP has had to repeat a segment
	cs.mu.Lock()
	defer cs.mu.Unlock()
	now := time.Now()
	var lines []string
	for i, requests := range cs.requests {
		late := slices.DeleteFunc(slices.Clone(requests), func(r cellRequest) bool { return r.err == nil && cmp.Or(r.end, now).Sub(r.start) < stalled })
		if len(late) > 0 {
			last := late[len(late)-1]
			outage = max(outage, last.start.Sub(since))
			lines = append(lines, fmt.Sprintf("%v: %d requests were not served at once; the last began after %v, and took %v (%v)",
				cs.c.sources[i], len(late), last.start.Sub(since), cmp.Or(last.end, now).Sub(last.start), last.err))
		}
	}
	cs.c.T.Cleanup(func() {
		if cs.c.T.Failed() {
			cs.c.T.Log(strings.Join(lines, "\n"))
		}
	})
	return outage
}

// checkRequests fails the test unless all requests that have begun so far succeed.
func (cs *cellClients) checkRequests() {
	cs.c.T.Helper()
	asked := time.Now()
	var failures []error
	cs.c.Until("the requests have ended", func() (bool, string) {
		cs.mu.Lock()
		defer cs.mu.Unlock()
		failures = nil
		for _, r := range slices.Concat(cs.requests...) {
			if r.end.IsZero() && r.start.Before(asked) {
				return false, "one is under way"
			}
			if r.err != nil {
				failures = append(failures, r.err)
			}
		}
		return true, ""
	})
	if len(failures) > 0 {
		cs.c.T.Errorf("%d requests failed, though Tandem said that nothing would be lost; the first: %v", len(failures), failures[0])
	}
}

// checkStreams fails the test unless each stream brings further lines.
func (cs *cellClients) checkStreams() {
	cs.c.T.Helper()
	cs.mu.Lock()
	before := slices.Clone(cs.streams)
	cs.mu.Unlock()
	cs.c.Until("all streams go on", func() (bool, string) {
		cs.mu.Lock()
		defer cs.mu.Unlock()
		for i, s := range cs.streams {
			if s.err != nil {
				cs.c.T.Fatalf("the stream of %v broke: %v", cs.c.sources[i], s.err)
			}
			if s.lines == before[i].lines {
				return false, fmt.Sprintf("that of %v hangs", cs.c.sources[i])
			}
		}
		return true, ""
	})
}

func (cs *cellClients) stop() {
	cs.cancel()
	cs.tasks.Wait()
}
