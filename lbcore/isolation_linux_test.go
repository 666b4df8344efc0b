package lbcore_test

import (
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
	"github.com/tandem-lb/tandem/lbcore/route"
)

var isolationSeeds = flag.Uint64("isolation", 20, "how many sites TestUsersAreIsolatedAndWritesRunOnceInOrder draws")

// Several users read and write through a real proxy, give up, and repeat. The apps misbehave in drawn ways, and send
// what they have left over at the worst moment: just before the next response. Each subtest is named after its seed.
func TestUsersAreIsolatedAndWritesRunOnceInOrder(t *testing.T) {
	for seed := range *isolationSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := newUnrulySite(t, rand.New(rand.NewPCG(seed, 0)))
			for range 80 {
				switch s.rng.IntN(5) {
				case 0, 1:
					s.request(s.rng.IntN(4))
				case 2:
					s.giveUpAndRepeat()
				default:
					s.answer()
				}
				s.settle()
			}
			for s.answer() {
				s.settle()
			}
			s.checkResponses()
			s.checkWrites()
		})
	}
}

// unrulySite is a proxy whose clients and apps the test plays, one step at a time.
type unrulySite struct {
	*testbed
	rng    *rand.Rand
	places int64 // of all apps together
	calls  []*userCall

	mu       sync.Mutex
	held     []*appCall // the requests that the apps have yet to answer
	received []*http.Request
}

// userCall is a request as its user sees it.
type userCall struct {
	conn  *rawConn
	user  int
	token string // in the path, the body, and each byte that an app sends because of the request
}

// appCall is a request as its app sees it.
type appCall struct {
	*http.Request
	app      int
	conn     *rawConn
	body     string
	leftover chan string // what the app sends before its next response on the connection
}

var tokens = regexp.MustCompile(`user\d-\d+`)

func newUnrulySite(t *testing.T, rng *rand.Rand) *unrulySite {
	s := &unrulySite{rng: rng}
	var apps []lbcore.BackendConfig
	for i := range 1 + rng.IntN(2) {
		apps = append(apps, rawBackend(t, fmt.Sprint(i), func(_ int, c *rawConn) { s.serve(t, i, c) }))
	}
	loops, maxConn, closing := 1+rng.IntN(3), 1+rng.IntN(2), rng.IntN(6) == 0
	s.places = int64(maxConn * len(apps))
	s.testbed = newTestbed(t, apps, maxconn(maxConn, 1000, time.Minute), func(c *lbcore.Config, f *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		c.Loops, f.Timeouts.HalfClose = loops, time.Minute
		p.CloseAfterResponse, p.Timeouts.Idle, p.Timeouts.Server = closing, time.Minute, time.Minute
	})
	if rng.IntN(2) == 0 {
		s.addSignIn(t, rng.IntN(20))
	}
	return s
}

// addSignIn adds a sign-in service that remembers a Negotiate sign-in for its connection. It answers the request with the
// number twiceAt twice.
func (s *unrulySite) addSignIn(t *testing.T, twiceAt int) {
	service := rawBackend(t, "service", func(_ int, c *rawConn) {
		remembered := ""
		for r, err := c.request(); err == nil; r, err = c.request() {
			if name, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Negotiate "); ok {
				remembered = name
			}
			token := r.Header.Get("X-Forwarded-Uri")[1:]
			response := "HTTP/1.1 204 X\r\nX-User: " + token + " " + remembered + "\r\n\r\n"
			if strings.HasSuffix(token, fmt.Sprint("-", twiceAt)) {
				response += response
			}
			c.send(response)
		}
	})
	signIn := lbcore.PoolConfig{Name: "web-sign-in", Check: s.pool.Check}
	must(t, s.SetPools([]lbcore.PoolConfig{s.pool, signIn}))
	must(t, s.Pool(signIn.Name).Set(one(service)))
	testenv.Until(t, "the service is up", func() bool { return lbcore.InUse(s.Pool(signIn.Name), service.ID) })
	s.fe.Filters = []route.Filter{{Name: "all", ForwardAuth: &route.ForwardAuth{Pool: signIn.Name, Path: "/", Headers: []string{"X-User"}, Timeout: time.Minute}}}
	must(t, s.SetFrontends([]lbcore.FrontendConfig{s.fe}))
}

// serve hands the requests of one connection to the test.
func (s *unrulySite) serve(t *testing.T, app int, c *rawConn) {
	for r, err := c.request(); err == nil; r, err = c.request() {
		body, _ := io.ReadAll(r.Body)
		call := &appCall{Request: r, app: app, conn: c, body: string(body), leftover: make(chan string, 1)}
		s.mu.Lock()
		s.held, s.received = append(s.held, call), append(s.received, r)
		s.mu.Unlock()
		select {
		case leftover := <-call.leftover:
			if _, err := c.r.Peek(1); err == nil {
				c.send(leftover)
			}
		case <-t.Context().Done():
			return
		}
	}
}

// request sends a new request of a user.
func (s *unrulySite) request(user int) {
	call := &userCall{conn: s.dial(), user: user, token: fmt.Sprintf("user%d-%d", user, len(s.calls))}
	s.calls = append(s.calls, call)
	withBody := fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(call.token), call.token)
	kinds := [][2]string{
		{"GET", "\r\n"},
		{"GET", "\r\n"},
		{"HEAD", "\r\n"},
		{"GET", withBody},
		{"GET", "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n"},
		{"GET", "Authorization: Negotiate " + call.token + "\r\n\r\n"},
		{"POST", withBody},
		{"POST", withBody},
		{"POST", "\r\n"},
		{"PUT", withBody},
		{"PATCH", withBody},
	}
	kind := kinds[s.rng.IntN(len(kinds))]
	call.conn.send(fmt.Sprintf("%s /%s HTTP/1.1\r\nHost: a\r\nConnection: close\r\n%s", kind[0], call.token, kind[1]))
}

// giveUpAndRepeat lets the user of the latest request lose patience, and send another.
func (s *unrulySite) giveUpAndRepeat() {
	if len(s.calls) == 0 {
		return
	}
	call := s.calls[len(s.calls)-1]
	s.advance(150 * time.Millisecond)
	_ = call.conn.CloseWrite() // it fails if the response has come and the connection is gone
	s.request(call.user)
}

// answer lets an app deal with one of its requests. It returns false if the apps have none.
func (s *unrulySite) answer() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.held) == 0 {
		return false
	}
	i := s.rng.IntN(len(s.held))
	call := s.held[i]
	s.held = slices.Delete(s.held, i, i+1)
	token := call.URL.Path[1:]
	response, leftover := withStatus(200, token), ""
	nothingShared := s.pool.CloseAfterResponse || s.poolState().Backends[call.app].SentSurplus
	switch fault := s.rng.IntN(20); {
	case call.Method == "HEAD": // the body follows late
		response, leftover = withStatus(200, ""), response
	case call.Header.Get("Upgrade") != "", call.Method == "GET" && call.body != "", nothingShared:
		leftover = response
	case fault < 5 && call.body != "": // the server refuses the request, and later quotes its body
		response, leftover = withStatus(403, token), withStatus(400, call.body)
	case fault == 5:
		response += response
	case fault < 8: // the app has done the work, and closes without a response
		response = ""
		_ = call.conn.CloseWrite()
	}
	call.conn.send(response)
	call.leftover <- leftover
	return true
}

// settle waits until each request has ended, is with an app, or waits for a place that is taken.
func (s *unrulySite) settle() {
	testenv.Until(s.t, "the requests come to rest", func() (bool, string) {
		now := s.tally()
		atRest := now.begun == int64(len(s.calls)) && now.running == now.places+now.queued && now.places <= now.held
		if atRest && now.queued > 0 && now.places < s.places { // a retry may wait for one app, or a loop is yet to wake
			lbcore.Settle(s.Proxy)
			lbcore.Settle(s.Proxy) // the last loop may have woken the first
		}
		return atRest && now == s.tally(), fmt.Sprintf("%+v", now)
	})
}

// requestTally counts requests. places is how many have a place within maxconn, and held how many the apps have got.
type requestTally struct{ begun, running, queued, places, held int64 }

func (s *unrulySite) tally() requestTally {
	s.mu.Lock()
	defer s.mu.Unlock()
	return requestTally{
		begun: int64(s.counters().Requests), running: s.Connections().InFlight, queued: lbcore.Queued(s.Pool("web")),
		places: lbcore.Held(s.Proxy).Places, held: int64(len(s.held)),
	}
}

func (s *unrulySite) checkResponses() {
	answered := 0
	for _, call := range s.calls {
		response, _ := io.ReadAll(call.conn.r)
		for _, token := range tokens.FindAllString(string(response), -1) {
			if answered++; token != call.token {
				s.t.Errorf("%s gets bytes of %s", call.token, token)
			}
		}
	}
	if answered < len(s.calls)/2 {
		s.t.Errorf("only %d of %d requests got a response of an app", answered, len(s.calls))
	}
	for _, r := range s.received {
		for name := range strings.FieldsSeq(r.Header.Get("X-User")) {
			if name != r.URL.Path[1:] {
				s.t.Errorf("%s is signed in as %s", r.URL.Path[1:], name)
			}
		}
	}
}

func (s *unrulySite) checkWrites() {
	latest := map[int]int{} // by user, the number of the last write that has run
	for _, r := range s.received {
		if r.Method == "GET" || r.Method == "HEAD" {
			continue
		}
		n := slices.IndexFunc(s.calls, func(c *userCall) bool { return c.token == r.URL.Path[1:] })
		user := s.calls[n].user
		if before, wrote := latest[user]; wrote && n <= before {
			s.t.Errorf("the write %s runs after %s", s.calls[n].token, s.calls[before].token)
		}
		latest[user] = n
	}
}
