package h3

import (
	"context"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

// Closing a QUIC connection destroys what is under way, and in most clients also what has arrived but was not read yet.
// So the client should close it. The server does so only when the client has long been quiet.
const (
	// firstRequestWait is how long, besides some round trips, a new client may take to send the request for which it has come.
	firstRequestWait = time.Second
	// quietTime is how long less than quietBytes must have passed. After a largeResponse, the client also has its timeout
	// to read that.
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
		// A client that the core has given up must not keep its connection by sending.
		busy := s.traffic()-before >= quietBytes && !s.innerEnded.Load()
		if !busy && s.inFlight.Load() == 0 && time.Now().UnixNano() >= s.readUntil.Load() {
			s.conn.CloseWithError(quic.ApplicationErrorCode(http3.ErrCodeNoError), "")
			return
		}
	}
}

// traffic includes acknowledgements and retransmissions.
func (s *session) traffic() uint64 {
	stats := s.conn.ConnectionStats()
	return stats.BytesSent + stats.BytesReceived
}

// allowReading keeps the connection for at least d from now.
func (s *session) allowReading(d time.Duration) {
	until := time.Now().Add(d).UnixNano()
	for old := s.readUntil.Load(); old < until && !s.readUntil.CompareAndSwap(old, until); {
		old = s.readUntil.Load()
	}
}
