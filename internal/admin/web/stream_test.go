package web

import (
	"bufio"
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestASnapshotIsMadeEachSecondForAllAndNoneForNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var made atomic.Int64
		s := newStream(func(Audience) []byte { return fmt.Append(nil, made.Add(1)) })
		changed := make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); s.run(ctx, changed) }()
		time.Sleep(time.Minute)
		if made.Load() != 0 {
			t.Errorf("%d pictures were made for nobody", made.Load())
		}
		following, leave := context.WithCancel(ctx)
		for range 2 {
			c := &slowClient{ResponseWriter: httptest.NewRecorder(), stops: math.MaxInt}
			go s.serve(c, httptest.NewRequestWithContext(following, http.MethodGet, "/events", nil), func() []byte { return nil }, visitor)
		}
		time.Sleep(time.Millisecond) // they read the history
		synctest.Wait()
		if n := made.Load(); n < 1 || n > 2 {
			t.Errorf("two who come are shown %d pictures at once, want 1 or 2", n)
		}
		first := s.current()
		time.Sleep(10*time.Second + time.Millisecond)
		if n := made.Load(); n < 10 || n > 12 {
			t.Errorf("%d pictures in 10 s for two, want one a second", n)
		}
		select {
		case <-first.newer:
		default:
			t.Error("who waits is not told that there is a newer one")
		}
		before := made.Load()
		end := time.Now().Add(time.Second)
		for time.Now().Before(end) {
			changed <- struct{}{}
			time.Sleep(time.Millisecond)
		}
		if n := made.Load() - before; n < 3 || n > 8 {
			t.Errorf("%d pictures in a second of changes, want one in %v at most", n, changeInterval)
		}
		leave()
		time.Sleep(time.Millisecond) // they may be reading
		before = made.Load()
		time.Sleep(time.Minute)
		if n := made.Load() - before; n > 1 {
			t.Errorf("%d pictures after all have left", n)
		}
		cancel()
		<-done
	})
}

func visitor() (Audience, bool) { return Visitors, true }

// slowClient reads 100 KB in a second, until it stops.
type slowClient struct {
	http.ResponseWriter
	deadline time.Time
	got      int
	stops    int // after so many bytes
}

func (c *slowClient) SetWriteDeadline(t time.Time) error { c.deadline = t; return nil }

func (c *slowClient) Flush() {}

func (c *slowClient) Write(b []byte) (int, error) {
	need := time.Duration(len(b)) * time.Second / 100_000
	if c.got >= c.stops {
		need = time.Hour
	}
	if left := time.Until(c.deadline); need > left {
		time.Sleep(left)
		return 0, os.ErrDeadlineExceeded
	}
	time.Sleep(need)
	c.got += len(b)
	return len(b), nil
}

// A page with 2000 backends, on a telephone at night.
func TestASlowClientGetsTheWholeSnapshotAndOneThatStopsIsSentAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 2_000_000
		s := newStream(func(Audience) []byte { return make([]byte, size) })
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go s.run(ctx, nil)
		c := &slowClient{ResponseWriter: httptest.NewRecorder(), stops: 2 * size}
		began := time.Now()
		s.serve(c, httptest.NewRequestWithContext(ctx, http.MethodGet, "/events", nil), func() []byte { return []byte("[]") }, visitor)
		if c.got < c.stops {
			t.Errorf("of pictures of %d bytes it got %d bytes, until it was sent away after %v", size, c.got, time.Since(began))
		}
		if most := 60 * time.Second; time.Since(began) > most {
			t.Errorf("it stopped, and was sent away after %v in all, want %v at most", time.Since(began), most)
		}
	})
}

// follow opens the stream and returns its lines.
func follow(t *testing.T, url string) (*http.Response, *bufio.Scanner) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+"/events", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { resp.Body.Close() })
	return resp, bufio.NewScanner(resp.Body)
}

func pageServer() *Server {
	return &Server{
		Allow: local, Metrics: metrics("m"), Cluster: func(Audience) []byte { return []byte(`{"node":"lb1"}`) },
		History: func() []byte { return []byte(`[1]`) },
	}
}

func TestAStreamSendsTheHistoryAndThenSnapshots(t *testing.T) {
	_, lines := follow(t, serve(t, pageServer()))
	var got []string
	for lines.Scan() && len(got) < 5 {
		got = append(got, lines.Text())
	}
	if want := "event: history|data: [1]||event: cluster|data: {\"node\":\"lb1\"}"; strings.Join(got, "|") != want {
		t.Errorf("told %q, want %q", strings.Join(got, "|"), want)
	}
}

func TestOnlySoManyMayFollowAndAPlaceIsFreeAgain(t *testing.T) {
	url := serve(t, pageServer())
	var last *http.Response
	for range maxStreams {
		resp, lines := follow(t, url)
		if !lines.Scan() || resp.StatusCode != http.StatusOK {
			t.Fatalf("%s", resp.Status)
		}
		last = resp
	}
	if resp, _ := follow(t, url); resp.StatusCode != http.StatusServiceUnavailable || resp.Header.Get("Retry-After") == "" {
		t.Errorf("one too many: %s", resp.Status)
	}
	last.Body.Close()
	testenv.Until(t, "the place of the client that left is free", func() bool {
		resp, _ := follow(t, url)
		return resp.StatusCode == http.StatusOK
	})
}

func TestThePageLoadsFromHereAndNowhereElse(t *testing.T) {
	url := serve(t, pageServer())
	resp, body := do(t, http.MethodGet, url+"/")
	if resp.StatusCode != http.StatusOK || !strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") || !strings.Contains(body, "page.js") {
		t.Fatalf("%s %v", resp.Status, resp.Header)
	}
	csp := resp.Header.Get("Content-Security-Policy")
	for _, want := range []string{"default-src 'none'", "script-src 'self'", "frame-ancestors 'none'", "form-action 'none'"} {
		if !strings.Contains(csp, want) {
			t.Errorf("the policy %q lacks %q", csp, want)
		}
	}
	if strings.Contains(csp, "unsafe") {
		t.Errorf("the policy allows what is unsafe: %q", csp)
	}
	for file, kind := range map[string]string{
		"page.js": "text/javascript", "charts.js": "text/javascript", "words.js": "text/javascript", "dom.js": "text/javascript", "admin.js": "text/javascript", "backends.js": "text/javascript", "rules.js": "text/javascript", "cluster.js": "text/javascript",
		"page.css": "text/css", "icon.svg": "image/svg+xml",
	} {
		resp, body := do(t, http.MethodGet, url+"/"+file)
		if resp.StatusCode != http.StatusOK || !strings.HasPrefix(resp.Header.Get("Content-Type"), kind) {
			t.Errorf("%s: %s, %s", file, resp.Status, resp.Header.Get("Content-Type"))
		}
		for _, far := range []string{"https://", "http://"} {
			if strings.Contains(strings.ReplaceAll(body, "http://www.w3.org/2000/svg", ""), far) {
				t.Errorf("%s names a place elsewhere", file)
			}
		}
		if strings.Contains(body, "innerHTML") || strings.Contains(body, "eval(") {
			t.Errorf("%s makes markup or code of text", file)
		}
	}
}
