package lbcore

import (
	"encoding/binary"
	"slices"
)

// The length of a TLS record's header, and the types of records that a handshake of TLS 1.2 sends (RFC 5246, 6.2.1).
const (
	recordHeaderLen        = 5
	recordChangeCipherSpec = 20
	recordHandshake        = 22
)

// recordGate stands between a backend's socket and crypto/tls, and lets handshake records pass only during a handshake.
//
// crypto/tls runs a whole renegotiation inside the Read that finds the server's request for it, and cannot pause there.
// A loop must therefore see the request first, and leave that Read to a goroutine. It can, since the type of a record
// is not encrypted in TLS 1.2. In TLS 1.3, which has no renegotiation, all later records look like application data.
type recordGate struct {
	held []byte // received bytes that have not passed yet

	header    [recordHeaderLen]byte // of the latest record
	headerLen int                   // how much of an incomplete header has passed
	bodyLeft  int                   // how much of the record's body has yet to pass

	changedCipher bool // the record before the latest one was a ChangeCipherSpec
}

// read fills p from the held bytes, or else by receive. During a handshake it stops at the end of each record, so that
// crypto/tls holds nothing beyond the handshake. At other times it stops before a handshake record, and then fails with
// errWouldBlock.
func (g *recordGate) read(p []byte, inHandshake bool, receive func([]byte) (int, error)) (n int, err error) {
	if len(g.held) > 0 {
		n = copy(p, g.held)
		n = g.pass(p[:n], inHandshake)
		if g.held = g.held[n:]; len(g.held) == 0 {
			g.held = nil
		}
	} else {
		received, err := receive(p)
		if err != nil {
			return 0, err
		}
		if n = g.pass(p[:received], inHandshake); n < received {
			g.held = slices.Clone(p[n:received])
		}
	}
	if n == 0 {
		return 0, errWouldBlock
	}
	return n, nil
}

// pass returns how many bytes of b may pass, and follows the records in them.
func (g *recordGate) pass(b []byte, inHandshake bool) (n int) {
	for n < len(b) {
		if g.betweenRecords() {
			if inHandshake && n > 0 || !inHandshake && b[n] == recordHandshake {
				break
			}
			g.changedCipher = g.header[0] == recordChangeCipherSpec
		}
		if g.bodyLeft > 0 {
			k := min(g.bodyLeft, len(b)-n)
			n, g.bodyLeft = n+k, g.bodyLeft-k
			continue
		}
		k := copy(g.header[g.headerLen:], b[n:])
		if n, g.headerLen = n+k, g.headerLen+k; g.headerLen == recordHeaderLen {
			g.headerLen, g.bodyLeft = 0, int(binary.BigEndian.Uint16(g.header[3:]))
		}
	}
	return n
}

func (g *recordGate) betweenRecords() bool { return g.headerLen == 0 && g.bodyLeft == 0 }

// atHandshake reports whether the next bytes begin a handshake record. g may be nil.
func (g *recordGate) atHandshake() bool {
	return g != nil && len(g.held) > 0 && g.betweenRecords() && g.held[0] == recordHandshake
}

// finished reports whether the latest record has ended the server's part of a handshake of TLS 1.2.
func (g *recordGate) finished() bool {
	return g.betweenRecords() && g.changedCipher && g.header[0] == recordHandshake
}
