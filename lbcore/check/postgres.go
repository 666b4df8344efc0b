package check

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
)

// The start of a session in PostgreSQL's frontend/backend protocol, version 3.0.
const (
	postgresAuthentication, postgresError, postgresReady = 'R', 'E', 'Z' // types of a server's messages

	postgresVersion    = "\x00\x03\x00\x00"
	postgresTerminate  = "X\x00\x00\x00\x04"
	postgresSSLRequest = "\x00\x00\x00\x08\x04\xd2\x16\x2f"
	maxStartupMessages = 64

	postgresTooManyConnections, postgresNotAuthorized = "53300", "28000"
)

var errNotPostgres = unhealthy("the response is not that of a PostgreSQL server")

// errTryPlain says that a server has not accepted the check over TLS. The server may still accept a check without TLS.
var errTryPlain = errors.New("not accepted with TLS")

// probePostgres asks for TLS, and starts a session with or without it, like libpq's sslmode=prefer. It sends no secret,
// so the certificate is not verified.
func (a *Asker) probePostgres(ctx context.Context, c net.Conn, _ string) error {
	if _, secured := c.(*tls.Conn); secured {
		return a.startPostgres(ctx, c, "")
	}
	if _, err := io.WriteString(c, postgresSSLRequest); err != nil {
		return fmt.Errorf("cannot send: %w", failureCause(ctx, err))
	}
	var answer [1]byte
	if _, err := io.ReadFull(c, answer[:]); err != nil {
		return readError(ctx, err)
	}
	switch answer[0] {
	case 'N':
		return a.startPostgres(ctx, c, "")
	case 'S':
		secured := tls.Client(c, &tls.Config{InsecureSkipVerify: true})
		if secured.HandshakeContext(ctx) != nil {
			break
		}
		defer secured.Close()
		err := a.startPostgres(ctx, secured, "")
		if errors.Is(err, ErrDenied) {
			return kindError{err, errTryPlain}
		}
		return err
	}
	return errTryPlain
}

// startPostgres starts a session. The server must ask for a password, or let the user in.
func (a *Asker) startPostgres(ctx context.Context, c net.Conn, _ string) error {
	startup := postgresVersion + "user\x00" + cmp.Or(a.q.User, defaultUser) + "\x00\x00"
	if _, err := c.Write(append(binary.BigEndian.AppendUint32(nil, uint32(4+len(startup))), startup...)); err != nil {
		return fmt.Errorf("cannot send: %w", failureCause(ctx, err))
	}
	m, err := readPostgres(c)
	switch {
	case err != nil:
		return readError(ctx, err)
	case m.kind == postgresError:
		return m.refusal()
	case m.kind != postgresAuthentication:
		return errNotPostgres
	case m.wantsPassword:
		return nil // psql also disconnects here, to prompt for the password, so the server logs nothing
	}
	for range maxStartupMessages {
		switch m, err = readPostgres(c); {
		case err != nil:
			return readError(ctx, err)
		case m.kind == postgresReady:
			_, _ = io.WriteString(c, postgresTerminate) // without Terminate the server may log a reset
			return nil
		case m.kind != postgresError:
		case strings.HasPrefix(m.code, "28"), strings.HasPrefix(m.code, "3D"), strings.HasPrefix(m.code, "42"):
			return nil // the role, its database or a privilege is missing, which says nothing about the server's health
		default:
			return m.refusal()
		}
	}
	return errNotPostgres
}

// postgresMessage is what a check needs of a server's message.
type postgresMessage struct {
	kind          byte
	wantsPassword bool   // the server asks for a password, or for another proof of identity
	code, text    string // the SQLSTATE and the message, if kind is postgresError
}

func (m postgresMessage) refusal() error {
	err := unhealthy("the server refuses the connection with PostgreSQL error %s: %s", m.code, m.text)
	switch m.code {
	case postgresTooManyConnections:
		return kindError{err, ErrFull}
	case postgresNotAuthorized:
		return kindError{err, ErrDenied}
	}
	return err
}

func readPostgres(r io.Reader) (postgresMessage, error) {
	var head [5]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return postgresMessage{}, err
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n < 4 || n > maxMessage {
		return postgresMessage{}, errNotPostgres
	}
	b := make([]byte, n-4)
	if _, err := io.ReadFull(r, b); err != nil {
		return postgresMessage{}, err
	}
	m := postgresMessage{kind: head[0]}
	switch m.kind {
	case postgresAuthentication:
		if len(b) < 4 {
			return postgresMessage{}, errNotPostgres
		}
		m.wantsPassword = binary.BigEndian.Uint32(b) != 0
	case postgresError:
		for field := range strings.SplitSeq(string(b), "\x00") {
			if code, ok := strings.CutPrefix(field, "C"); ok {
				m.code = code
			} else if text, ok := strings.CutPrefix(field, "M"); ok {
				m.text = text
			}
		}
	}
	return m, nil
}
