package lbcore_test

import (
	"io"
	"net"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

func restartWait(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
	p.RestartWait = 3 * time.Second
	p.Sticky = &lbcore.StickyConfig{Cookie: "lb", Secrets: [][]byte{make([]byte, 16)}}
}

// serveID lets a stopped backend respond with its ID.
func serveID(t *testing.T, b lbcore.BackendConfig) {
	ln, err := net.Listen("tcp", b.Addr.String())
	must(t, err)
	t.Cleanup(func() { ln.Close() })
	go http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, b.ID) }))
}

func (l *testbed) untilPaused() {
	l.t.Helper()
	testenv.Until(l.t, "the request pauses", func() bool { return lbcore.Paused(l.Proxy) == 1 })
}

// longRestartWait outlasts a test in real time, by which outages are timed.
func longRestartWait(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
	p.RestartWait = time.Minute
}

// wholeWait are the pauses of a request that is refused throughout that time.
var wholeWait = append([]time.Duration{50, 50, 100, 200, 400}, slices.Repeat([]time.Duration{500}, 119)...)

// untilAnswered lets the pauses of a request pass.
func (l *testbed) untilAnswered(c *rawConn) {
	l.t.Helper()
	testenv.Until(l.t, "the client gets an answer", func() bool {
		if lbcore.Paused(l.Proxy) > 0 {
			l.advance(500 * time.Millisecond)
		}
		return c.readable()
	})
}

func TestARefusedRequestWaitsForItsApp(t *testing.T) {
	const request = "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n"
	for name, tc := range map[string]struct {
		other    lbcore.BackendConfig
		cookie   string
		fallback bool // the other backend gets the request in the end
	}{
		"alone":           {other: lbcore.BackendConfig{StickyOnly: true}},
		"beside a backup": {other: lbcore.BackendConfig{Backup: true}, fallback: true},
		"sticky":          {cookie: "Cookie: lb=own\r\n", fallback: true},
	} {
		for _, returns := range []bool{true, false} {
			t.Run(name, func(t *testing.T) {
				own, stop := stoppable(t, "own")
				other, stopOther := stoppable(t, "other")
				stopOther()
				serveID(t, other)
				l := newTestbed(t, []lbcore.BackendConfig{own, other}, longChecks, restartWait, longRestartWait)
				own.Cookie, other.Backup, other.StickyOnly = "own", tc.other.Backup, tc.other.StickyOnly
				must(t, l.Pool(l.poolState().Name).Set([]lbcore.BackendConfig{own, other}))
				stop()
				c := l.dial()
				c.send(request + tc.cookie + "\r\n")
				for i, pause := range wholeWait {
					if l.untilPaused(); returns && i == len(wholeWait)-1 {
						serveID(t, own)
					}
					l.after(pause*time.Millisecond, "a retry", func() bool { return l.counters().Retries > uint64(i) })
				}
				switch resp, body := c.response(t, "POST"); {
				case returns && string(body) != "own":
					t.Errorf("got %q, want the app that has returned", body)
				case !returns && tc.fallback && string(body) != "other":
					t.Errorf("got %q, want the other backend", body)
				case !returns && !tc.fallback && resp.StatusCode != 502:
					t.Errorf("got %d, want 502", resp.StatusCode)
				}
			})
		}
	}
}

func TestRequestsWaitOnlyBrieflyAfterTheLastAppHasLeft(t *testing.T) {
	only, stop := stoppable(t, "only")
	stop()
	serveID(t, only)
	l := newTestbed(t, []lbcore.BackendConfig{only}, longChecks, restartWait)
	pool := l.Pool(l.poolState().Name)
	must(t, pool.Set(nil))
	c := l.dial()
	c.send(get)
	l.untilPaused()
	must(t, pool.Set([]lbcore.BackendConfig{only}))
	l.advance(time.Second)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 200 {
		t.Errorf("after its return: got %d, want 200", resp.StatusCode)
	}
	must(t, pool.Set(nil))
	l.advance(6 * time.Second)
	c.send(get)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 503 {
		t.Errorf("6 s after it has left: got %d, want 503", resp.StatusCode)
	}
}

func TestOnlySoManyRequestsWaitForAnApp(t *testing.T) {
	only, stop := stoppable(t, "only")
	l := newTestbed(t, []lbcore.BackendConfig{only}, longChecks, restartWait, func(c *lbcore.Config, _ *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
		c.Loops = 1
	})
	stop()
	for range lbcore.MaxPaused {
		l.dial().send(get)
	}
	testenv.Until(t, "all of them pause", func() bool { return lbcore.Paused(l.Proxy) == lbcore.MaxPaused })
	c := l.dial()
	c.send(get)
	if resp, _ := c.response(t, "GET"); resp.StatusCode != 502 {
		t.Errorf("one more: got %d, want 502", resp.StatusCode)
	}
}

func TestRequestsWaitForAPoolsFirstList(t *testing.T) {
	l := newTestbed(t, nil, longChecks, restartWait)
	must(t, l.SetPools([]lbcore.PoolConfig{{Name: l.poolState().Name}, {Name: "new", RestartWait: time.Second}}))
	pool := l.Pool("new")
	if !lbcore.AwaitsBackend(pool) {
		t.Error("requests do not wait before the first list")
	}
	if must(t, pool.Set(nil)); lbcore.AwaitsBackend(pool) {
		t.Error("requests wait although the list is empty")
	}
}

func TestOnlyARepeatableRequestOutlivesTheListenQueueOfItsApp(t *testing.T) {
	for request, want := range map[string]int{get: 200, post(5): 502} {
		only, stop := stoppable(t, "only")
		l := newTestbed(t, []lbcore.BackendConfig{only}, longChecks, restartWait)
		c := l.dial()
		c.send(request)
		testenv.Until(t, "the request is sent", func() bool { return l.poolState().Backends[0].Counters.BytesOut > 0 })
		stop()
		serveID(t, only)
		if request == get {
			l.untilPaused()
			l.advance(500 * time.Millisecond)
		}
		if resp, _ := c.response(t, "GET"); resp.StatusCode != want {
			t.Errorf("%q: got %d, want %d", request, resp.StatusCode, want)
		}
	}
}

func TestAPOSTThatHasWaitedIsNotSentAfterItsClientHasLeft(t *testing.T) {
	for name, tc := range map[string]struct {
		request  string
		closesAt time.Duration
		want     int
		lateBody string
	}{
		"it gives up":        {post(5), 200 * time.Millisecond, 503, ""},
		"it half-closes":     {post(5), 0, 200, ""},
		"also with HTTP/1.0": {"POST / HTTP/1.0\r\nContent-Length: 0\r\n\r\n", 0, 200, ""},
		"after a late body":  {"POST / HTTP/1.0\r\nContent-Length: 1\r\n\r\n", 200 * time.Millisecond, 200, "x"},
		"a GET does no harm": {get, 200 * time.Millisecond, 200, ""},
	} {
		t.Run(name, func(t *testing.T) {
			only, stop := stoppable(t, "only")
			only.MaxConn = 1
			l := newTestbed(t, []lbcore.BackendConfig{only}, longChecks, retryDelay(3, time.Second))
			stop()
			c := l.dial()
			c.send(tc.request)
			l.untilPaused()
			l.advance(tc.closesAt)
			c.send(tc.lateBody)
			must(t, c.CloseWrite())
			testenv.Until(t, "the proxy has the FIN", c.delivered)
			serveID(t, only)
			l.advance(time.Second)
			if resp, _ := c.response(t, "POST"); resp.StatusCode != tc.want {
				t.Errorf("got %d, want %d", resp.StatusCode, tc.want)
			}
			if sent := l.poolState().Backends[0].Counters.BytesOut > 0; sent != (tc.want == 200) {
				t.Errorf("got sent=%v beside a %d", sent, tc.want)
			}
			if n := lbcore.PauseRoomTaken(l.Proxy); n != 0 {
				t.Errorf("the request has ended, and %d pauses still count against the limit", n)
			}
			next := l.dial() // it needs the only place
			next.send(get)
			if resp, _ := next.response(t, "GET"); resp.StatusCode != 200 {
				t.Errorf("the next request: got %d, want 200", resp.StatusCode)
			}
		})
	}
}

func TestABackupGetsNoSessionWhileItsPrimaryIsUp(t *testing.T) {
	primary, stop := stoppable(t, "primary")
	backup, _ := stoppable(t, "backup")
	l := newTestbed(t, []lbcore.BackendConfig{primary, backup}, longChecks, func(_ *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		f.Mode, p.RestartWait = lbcore.ModeTCP, 3*time.Second
	})
	backup.Backup = true
	must(t, l.Pool(l.poolState().Name).Set([]lbcore.BackendConfig{primary, backup}))
	stop()
	l.untilAnswered(l.dial())
	if got := l.poolState().Backends; got[0].State != lbcore.StateUp || got[1].Counters.Connects != 0 {
		t.Errorf("got the primary %s, and %d sessions on the backup", got[0].State, got[1].Counters.Connects)
	}
}
