// Package hello reads the server name (SNI, RFC 6066, 3) from the first message of a TLS client, to route by it
// without terminating TLS. It is sans-I/O and strict: a message that is not a well-formed ClientHello is an error.
package hello

import (
	"encoding/binary"
	"errors"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/cursor"
)

// MaxLen bounds the bytes of a ClientHello, not counting record headers. Browsers send less than 2 KB, even with
// post-quantum keys; crypto/tls accepts 64 KiB.
const MaxLen = 16 << 10

// The errors of ServerName.
var (
	ErrNotTLS    = errors.New("no TLS handshake")
	ErrMalformed = errors.New("malformed ClientHello")
	ErrLong      = errors.New("ClientHello too long")
)

const (
	recordHeader     = 5
	maxRecord        = 1 << 14
	typeHandshake    = 22
	typeClientHello  = 1
	extensionSNI     = 0
	nameTypeHost     = 0
	maxName          = 255
	messageHeader    = 4
	minRecordPayload = 1
)

// ServerName parses the ClientHello at the start of b, and returns its server name in lower case, or "" if it has none.
// If more bytes are needed, done is false and err is nil.
func ServerName(b []byte) (name string, done bool, err error) {
	message, done, err := clientHello(b)
	if !done || err != nil {
		return "", false, err
	}
	name, ok := sni(message)
	if !ok {
		return "", false, ErrMalformed
	}
	return name, true, nil
}

// clientHello joins the pieces of the first handshake message, which may come in several records.
func clientHello(b []byte) (message []byte, done bool, err error) {
	for records := 1; ; records++ {
		if err := checkHeader(b); err != nil {
			return nil, false, err
		}
		if len(b) < recordHeader {
			return nil, false, nil
		}
		n := int(binary.BigEndian.Uint16(b[3:]))
		payload := b[recordHeader:min(len(b), recordHeader+n)]
		switch records {
		case 1:
			message = payload
		case 2: // copy the message, because appending in place would overwrite the caller's buffer
			message = append(append(make([]byte, 0, 2*len(message)+n), message...), payload...)
		default:
			message = append(message, payload...)
		}
		if len(message) >= 1 && message[0] != typeClientHello {
			return nil, false, ErrMalformed
		}
		if len(message) >= messageHeader {
			size := messageHeader + int(message[1])<<16 + int(message[2])<<8 + int(message[3])
			switch {
			case size > MaxLen:
				return nil, false, ErrLong
			case len(message) >= size:
				return message[messageHeader:size], true, nil
			}
		}
		if len(payload) < n {
			return nil, false, nil
		}
		b = b[recordHeader+n:]
	}
}

// checkHeader validates the TLS record header at the start of b, even if only a part of it has arrived.
func checkHeader(b []byte) error {
	switch {
	case len(b) >= 1 && b[0] != typeHandshake, len(b) >= 2 && b[1] != 3, len(b) >= 3 && b[2] > 4:
		return ErrNotTLS
	case len(b) >= recordHeader:
		if n := int(binary.BigEndian.Uint16(b[3:])); n < minRecordPayload || n > maxRecord {
			return ErrMalformed
		}
	}
	return nil
}

// sni parses the body of a ClientHello (RFC 8446, 4.1.2), and returns its server name, or "" if it has none.
func sni(message []byte) (name string, ok bool) {
	s := cursor.New(message, ErrMalformed)
	s.Bytes(2 + 32) // legacy_version, random
	s.Bytes8()      // legacy_session_id
	suites := s.Bytes16()
	methods := s.Bytes8()
	if s.Err() != nil || len(suites) == 0 || len(suites)%2 != 0 || len(methods) == 0 {
		return "", false
	}
	if s.Len() == 0 {
		return "", true // TLS 1.2 without extensions
	}
	list := cursor.New(s.Bytes16(), ErrMalformed)
	if s.Err() != nil || s.Len() > 0 {
		return "", false
	}
	seen := make(map[uint16]bool)
	for list.Len() > 0 {
		kind := list.Uint16()
		body := list.Bytes16()
		if list.Err() != nil {
			return "", false
		}
		if seen[kind] {
			return "", false
		}
		seen[kind] = true
		if kind == extensionSNI {
			if name, ok = hostName(body); !ok {
				return "", false
			}
		}
	}
	return name, true
}

// hostName reads the server_name extension. Its list must have exactly one entry: RFC 6066, 3 defines only one type of
// name, and forbids two names of the same type.
func hostName(body []byte) (string, bool) {
	s := cursor.New(body, ErrMalformed)
	list := cursor.New(s.Bytes16(), ErrMalformed)
	if s.Err() != nil || s.Len() > 0 {
		return "", false
	}
	kind := list.Byte()
	name := list.Bytes16()
	if list.Err() != nil || list.Len() > 0 || kind != nameTypeHost || !plausible(name) {
		return "", false
	}
	return strings.ToLower(string(name)), true
}

// plausible reports whether name can be a host name. Other text is refused, because the name is used for routing and
// may be logged.
func plausible(name []byte) bool {
	if len(name) == 0 || len(name) > maxName || name[len(name)-1] == '.' {
		return false
	}
	for _, c := range name {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-', c == '.', c == '_':
		default:
			return false
		}
	}
	return true
}
