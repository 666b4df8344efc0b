package lbcore

import (
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"time"
)

// A session ticket lets a client come back without a full handshake. The two versions of TLS need different keys for it.
//
// A ticket of TLS 1.2 contains the secret of its session, so whoever has the ticket's key can read a recording of that
// session. Therefore these keys are random, and exist only in this process. crypto/tls makes a new one each day, and
// forgets it after a week. After a failover, these clients need a full handshake.
//
// A ticket of TLS 1.3 does not help to decrypt a recorded session, since each resumption agrees on new keys
// (psk_dhe_ke). The keys for these tickets are derived from TLSConfig.TicketSecrets, the frontend and the time (HKDF,
// RFC 5869). So all balancers have the same keys without speaking to each other, and the keys survive a restart.

// ticketSealer seals and opens tickets. It does not point to its tlsServer, since QUIC seals a ticket after the
// handshake.
type ticketSealer struct {
	derivedKeys *tls.Config // tlsServer.cfg
	randomKeys  *tls.Config // holds the keys for tickets of TLS 1.2, and nothing else
}

// keysFor returns the configuration whose keys seal and open the tickets of a connection.
func (s *ticketSealer) keysFor(state tls.ConnectionState) *tls.Config {
	if state.Version < tls.VersionTLS13 {
		return s.randomKeys
	}
	return s.derivedKeys
}

// seal implements tls.Config.WrapSession.
func (s *ticketSealer) seal(state tls.ConnectionState, session *tls.SessionState) ([]byte, error) {
	return s.keysFor(state).EncryptTicket(state, session)
}

// open implements tls.Config.UnwrapSession.
func (s *ticketSealer) open(ticket []byte, state tls.ConnectionState) (*tls.SessionState, error) {
	return s.keysFor(state).DecryptTicket(ticket, state)
}

// inheritTickets keeps the tickets of TLS 1.2 valid through a reload that does not change their ticketScope. Both
// servers may be nil.
func (s *tlsServer) inheritTickets(old *tlsServer) {
	if s == nil || old == nil {
		return
	}
	if s.scope == old.scope {
		s.tickets.randomKeys = old.tickets.randomKeys
	}
	s.asking.inheritTickets(old.asking)
}

// ticketTime is how long one derived key is used to encrypt TLS 1.3 tickets. The previous period's key still decrypts
// tickets, so a session can be resumed for 12 to 24 hours. The next period's key is accepted too, since a balancer
// whose clock is ahead may use it already.
const ticketTime = 12 * time.Hour

func ticketPeriod(now time.Time) int64 { return now.Unix() / int64(ticketTime/time.Second) }

// ticketScope ties a ticket to the frontend, and to the frontend's settings for client certificates. A session that
// began at another frontend, or under other settings, needs a full handshake.
func ticketScope(frontend string, c *TLSConfig) string {
	return frontend + "\x00" + string(c.ClientCerts) + "\x00" + c.ClientCAsID
}

// ticketKeys returns the keys that are valid during a period. The first key encrypts new tickets.
func ticketKeys(secrets [][]byte, scope string, period int64) (keys [][32]byte) {
	for _, p := range []int64{period, period - 1, period + 1} {
		for _, secret := range secrets {
			keys = append(keys, ticketKey(secret, scope, p))
		}
	}
	return keys
}

func ticketKey(secret []byte, scope string, period int64) (key [32]byte) {
	info := "tandem session ticket\x00" + string(binary.BigEndian.AppendUint64(nil, uint64(period))) + scope
	k, err := hkdf.Key(sha256.New, secret, nil, info, len(key))
	if err != nil {
		panic(err) // only for lengths that cannot occur
	}
	copy(key[:], k)
	return key
}
