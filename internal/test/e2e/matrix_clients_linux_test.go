package e2e

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"
)

// cellPage does not fit one packet, so that it needs the path's MTU.
var cellPage = bytes.Repeat([]byte("tandem\n"), 1000)

// serve runs a web server on port 80 of a host. At /stream it sends a line ten times a second, for ever.
func (c *cell) serve(host string) {
	listener, err := c.hosts[host].Listen("tcp", netip.AddrPortFrom(netip.IPv6Unspecified(), 80))
	c.must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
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
	c.t.Cleanup(func() { server.Close() })
}

const (
	requestInterval = 100 * time.Millisecond // of each client
	requestTimeout  = 4 * time.Second
	// steadyTime is how long every request must succeed for a site to count as serving.
	steadyTime = time.Second
)

// cellClients are one client for each source address. Each asks for the page on a new connection again and again, and
// reads a stream.
type cellClients struct {
	c      *cell
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	mu       sync.Mutex
	requests [][]cellRequest // by client, in the order of their starts
	lineAt   []time.Time     // by client: when its stream last brought a line
}

type cellRequest struct {
	start, end time.Time // end is zero while it runs
	err        error
}

// startClients returns when all clients are served and have their streams. Earlier failures do not count.
func (c *cell) startClients() *cellClients {
	c.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	cs := &cellClients{c: c, cancel: cancel, requests: make([][]cellRequest, len(c.sources)), lineAt: make([]time.Time, len(c.sources))}
	c.t.Cleanup(func() { cancel(); cs.tasks.Wait() })
	for i := range c.sources {
		c.until("a client is served", func() (bool, string) { err := cs.page(ctx, i); return err == nil, fmt.Sprint(err) })
	}
	for i := range c.sources {
		body, err := cs.open(ctx, i, "/stream")
		c.must(err)
		cs.tasks.Go(func() {
			for lines := bufio.NewScanner(body); lines.Scan(); {
				cs.mu.Lock()
				cs.lineAt[i] = time.Now()
				cs.mu.Unlock()
			}
		})
		cs.tasks.Go(func() {
			for tick := time.Tick(requestInterval); ctx.Err() == nil; <-tick {
				cs.mu.Lock()
				n := len(cs.requests[i])
				cs.requests[i] = append(cs.requests[i], cellRequest{start: time.Now()})
				cs.mu.Unlock()
				cs.tasks.Go(func() {
					err := cs.page(ctx, i)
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
	var conn net.Conn
	err := cs.c.client.Do(func() (err error) {
		d := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(cs.c.sources[client], 0))}
		conn, err = d.DialContext(ctx, "tcp", netip.AddrPortFrom(cs.c.vip, 80).String())
		return err
	})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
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
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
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

// untilServed waits until every request of steadyTime has succeeded, and returns the outage since then: until the
// last request that failed, or the longest time in which some client got no page beyond the interval of its requests.
func (cs *cellClients) untilServed(since time.Time) (outage time.Duration) {
	cs.c.t.Helper()
	from := time.Now()
	cs.c.until("all clients are served again", func() (bool, string) {
		cs.mu.Lock()
		defer cs.mu.Unlock()
		outage = 0
		for i, requests := range cs.requests {
			last, steady, failure := since, from, error(nil)
			for _, r := range requests {
				switch {
				case r.start.Before(since), last.Sub(steady) >= steadyTime:
				case r.end.IsZero():
					return false, fmt.Sprintf("a request of %v is under way", cs.c.sources[i])
				case r.err != nil:
					if failure, outage = r.err, max(outage, r.start.Sub(since)); r.start.After(steady) {
						steady = r.start
					}
				case r.end.Sub(r.start) < time.Second: // otherwise its first packet was lost
					outage, last = max(outage, r.start.Sub(last)-requestInterval), r.start
				}
			}
			if last.Sub(steady) < steadyTime {
				return false, fmt.Sprintf("%v was last served %v ago: %v", cs.c.sources[i], time.Since(last), failure)
			}
		}
		return true, ""
	})
	return outage
}

// stop ends the clients, and returns how many requests have failed and how many streams bring no more lines. One that
// lives gets requestTimeout for its next line, since TCP waits longer after each lost packet.
func (cs *cellClients) stop() (failed, broken int) {
	for asked := time.Now(); ; time.Sleep(requestInterval) {
		cs.mu.Lock()
		failed, broken = 0, 0
		for i, requests := range cs.requests {
			for _, r := range requests {
				if r.err != nil {
					failed++
				}
			}
			if cs.lineAt[i].Before(asked) {
				broken++
			}
		}
		cs.mu.Unlock()
		if broken == 0 || time.Since(asked) > requestTimeout {
			cs.cancel()
			cs.tasks.Wait()
			return failed, broken
		}
	}
}
