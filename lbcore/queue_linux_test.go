package lbcore_test

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

const longQueueTimeout = time.Minute

// leftInQueue returns a full pool, in whose queue is a request whose client has left after half a second.
func leftInQueue(t *testing.T, request, lateBody string) (l *testbed, client, worker *rawConn) {
	only, conns := heldBackend(t, "only")
	onePlace := func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
		p.MaxConn, p.QueueTimeout = 1, longQueueTimeout
	}
	l = newTestbed(t, one(only), oneLoop, distinctTimeouts, onePlace)
	_, worker = l.keptConn(t, conns)
	must(t, worker.SetDeadline(time.Now().Add(testenv.Patience)))
	l.dial().send(post(0))
	_, err := worker.request()
	must(t, err)
	testenv.Until(t, "the request is acknowledged", func() bool { return lbcore.Unacknowledged(l.Proxy) == 0 })

	client = l.dial()
	client.send(request)
	testenv.Until(t, "the request queues", func() bool { return !l.queueIsEmpty() })
	client.send(lateBody)
	l.advance(500 * time.Millisecond)
	must(t, client.CloseWrite())
	testenv.Until(t, "the proxy has the FIN", client.delivered)
	return l, client, worker
}

func (l *testbed) queueIsEmpty() bool { return lbcore.Queued(l.Pool("web")) == 0 }

func TestAPOSTThatHasOnlyQueuedIsSentAfterItsClientHasLeft(t *testing.T) {
	for _, wait := range []time.Duration{time.Second, 10 * halfCloseTimeout} {
		for _, late := range []int{0, 5} {
			t.Run(fmt.Sprintf("after %v, with %d late bytes", wait, late), func(t *testing.T) {
				request := post(5)
				l, client, worker := leftInQueue(t, request[:len(request)-late], request[len(request)-late:])
				l.advance(wait)
				worker.send(okResponse)
				testenv.Until(t, "it is sent or dropped", func() bool { return worker.readable() || client.readable() })
				if !worker.readable() {
					t.Fatal("the request was dropped")
				}
				r, err := worker.request()
				must(t, err)
				if body, err := io.ReadAll(r.Body); string(body) != "xxxxx" {
					t.Fatalf("the app gets the body %q: %v", body, err)
				}
				l.after(serverTimeout, "the app's time ends, and the request gives up its place", client.readable)
			})
		}
	}
}

func TestARequestWithoutAClientLeavesTheQueueInTime(t *testing.T) {
	l, _, _ := leftInQueue(t, get, "")
	l.after(halfCloseTimeout, "the GET leaves", l.queueIsEmpty)
	l, _, _ = leftInQueue(t, post(5), "")
	l.after(longQueueTimeout-500*time.Millisecond, "the POST leaves", l.queueIsEmpty)
}

func TestAPOSTThatHasOnlyQueuedOutlivesAReset(t *testing.T) {
	l, client, worker := leftInQueue(t, post(5), "")
	client.reset()
	if l.advance(time.Second); l.queueIsEmpty() {
		t.Fatal("the request was dropped")
	}
	worker.send(okResponse)
	_, err := worker.request()
	must(t, err)
	worker.send(okResponse)
	testenv.Until(t, "its place is free", func() bool { return lbcore.Held(l.Proxy) == lbcore.Holdings{} })
}

func TestAPOSTThatHasQueuedDoesNotGetTheFirstInterimResponse(t *testing.T) {
	l, client, worker := leftInQueue(t, post(5), "")
	worker.send(okResponse)
	_, err := worker.request()
	must(t, err)
	worker.send("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 102 Processing\r\n\r\n" + okResponse)
	if got, err := io.ReadAll(client); !strings.HasPrefix(string(got), "HTTP/1.1 102") {
		t.Errorf("a client that may have left gets %q: %v", got, err)
	}
	testenv.Until(t, "its place is free", func() bool { return lbcore.Held(l.Proxy) == lbcore.Holdings{} })
}

// threeInQueue returns a full pool, and the clients of /0, /1 and /2, which have queued a second apart.
func threeInQueue(t *testing.T) (l *testbed, app *gate, clients []*rawConn) {
	app = newGate(t, "app")
	l = newTestbed(t, one(app.BackendConfig), oneLoop, maxconn(1, 10, 4*time.Second))
	l.send("/running")
	app.has(t, 1)
	testenv.Until(t, "the request is acknowledged", func() bool { return lbcore.Unacknowledged(l.Proxy) == 0 })
	for i := range int64(3) {
		clients = append(clients, l.send(fmt.Sprint("/", i)))
		l.waitWaiting(i + 1)
		l.advance(time.Second)
	}
	return l, app, clients
}

func TestTheQueueTimesOutEachRequest(t *testing.T) {
	l, _, clients := threeInQueue(t)
	for _, c := range clients {
		l.after(time.Second, "the next request is answered", c.readable)
	}
}

func TestTheQueueServesTheOthersWhenOneLeaves(t *testing.T) {
	for leaver := range 3 {
		l, app, clients := threeInQueue(t)
		clients[leaver].reset()
		l.waitWaiting(2)
		app.open <- true
		for i, c := range clients {
			if i != leaver {
				l.untilAppAnswers(app, c)
				c.wantBody(t, fmt.Sprint("app/", i))
			}
		}
	}
}

func (l *testbed) untilAppAnswers(app *gate, c *rawConn) {
	l.t.Helper()
	testenv.Until(l.t, "the client gets an answer", func() bool {
		select {
		case app.open <- true:
		default:
		}
		return c.readable()
	})
}

func TestTheQueueComesBeforeARequestThatArrivesAsAPlaceIsFreed(t *testing.T) {
	only, conns := heldBackend(t, "only")
	l := newTestbed(t, one(only), oneLoop, maxconn(1, 10, time.Minute))
	l.dial().send(get + get) // the second one begins in the turn in which the first one ends
	worker := <-conns
	must(t, worker.SetDeadline(time.Now().Add(testenv.Patience)))
	l.send("/queued")
	l.waitWaiting(1)
	worker.send(okResponse)
	r, err := worker.request()
	must(t, err)
	if r.URL.Path != "/queued" {
		t.Errorf("the app gets %s before the request that has waited", r.URL.Path)
	}
}
