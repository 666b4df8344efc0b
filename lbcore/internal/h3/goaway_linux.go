package h3

import (
	"context"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

// Closing a QUIC connection discards the data in flight. Most clients also discard data that they have received but not
// read yet. So the server leaves the closing to the client, unless the client has been quiet for a long time.
const (
	// firstRequestWait, plus three round trips, is how long a new client has to send its first request before it gets a
	// GOAWAY.
	firstRequestWait = time.Second
	// A connection is quiet if it has moved fewer than quietBytes during quietTime. After a response of largeResponse
	// bytes or more, even a quiet connection stays open for the length of the client timeout, so that the client has
	// time to read the response.
	quietTime     = 5 * time.Second
	quietBytes    = 1 << 10
	largeResponse = 64 << 10
)

// goAway asks the client to make no more requests here. The connection is closed when it has all its responses.
func (s *session) goAway() { s.leaving.Do(func() { go s.leave() }) }

func (s *session) leave() {
	ended := s.conn.Context().Done()
	select {
	case <-s.requested:
	case <-time.After(firstRequestWait + 3*s.conn.ConnectionStats().SmoothedRTT):
	case <-ended:
		return
	}
	go s.server.Shutdown(context.Background()) // returns when the connection has ended
	for {
		before := s.traffic()
		select {
		case <-time.After(quietTime):
		case <-ended:
			return
		}
		// Once the core has closed the inner connection, the client's traffic no longer keeps the QUIC connection open.
		busy := s.traffic()-before >= quietBytes && !s.innerEnded.Load()
		if !busy && s.inFlight.Load() == 0 && time.Now().UnixNano() >= s.readUntil.Load() {
			s.conn.CloseWithError(quic.ApplicationErrorCode(http3.ErrCodeNoError), "")
			return
		}
	}
}

// traffic returns the bytes sent and received so far, including acknowledgements and retransmissions.
func (s *session) traffic() uint64 {
	stats := s.conn.ConnectionStats()
	return stats.BytesSent + stats.BytesReceived
}

// allowReading keeps leave from closing the connection for at least d from now, so that the client can read a response.
func (s *session) allowReading(d time.Duration) {
	until := time.Now().Add(d).UnixNano()
	for old := s.readUntil.Load(); old < until && !s.readUntil.CompareAndSwap(old, until); {
		old = s.readUntil.Load()
	}
}
