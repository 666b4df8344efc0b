package check

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
)

// The connection phase of MySQL's client/server protocol, version 10.
const (
	mysqlOK, mysqlGreeting, mysqlAuthSwitch, mysqlError = 0x00, 0x0a, 0xfe, 0xff // first byte of a server's packet

	mysqlQuit = "\x01"
	// CLIENT_LONG_PASSWORD, CLIENT_PROTOCOL_41, CLIENT_SECURE_CONNECTION and CLIENT_PLUGIN_AUTH
	mysqlCapabilities = 0x1 | 0x200 | 0x8000 | 0x80000
	mysqlUTF8         = 33
	maxAuthSwitches   = 4

	mysqlAccessDenied, mysqlAccessDeniedNoPassword, mysqlInsecureTransport = 1045, 1698, 3159
	// MySQL 8.4 picks a random authentication plugin for an unknown user, and that plugin may not be loaded.
	mysqlPluginNotLoaded = 1524

	mysqlTooManyConnections, mysqlTooManyOfUser = 1040, 1203

	mysqlHostNotAllowed, mysqlAccountLocked, mariadbAccountLocked = 1130, 3118, 4151
)

// MySQLError is the number of an error that a MySQL server has sent. The error of a check wraps it.
type MySQLError uint16

// MySQLHostBlocked is sent to a host that has reached max_connect_errors.
const MySQLHostBlocked MySQLError = 1129

// Error implements error.
func (e MySQLError) Error() string { return fmt.Sprintf("MySQL error %d", uint16(e)) }

// defaultUser is the user name for a database check if Question.User is empty.
const defaultUser = "tandem-check"

var errNotMySQL = unhealthy("the response is not that of a MySQL server")

// probeMySQL logs in without a password, and quits. It always completes the handshake, because the server counts
// unfinished handshakes, and blocks the host at max_connect_errors. A refused login does not count towards that limit.
func (a *Asker) probeMySQL(ctx context.Context, c net.Conn, _ string) error {
	p, err := readMySQL(c)
	switch {
	case err != nil:
		return readError(ctx, err)
	case p.kind == mysqlError:
		return p.refusal("the server refuses the connection")
	case p.kind != mysqlGreeting:
		return errNotMySQL
	}
	user := cmp.Or(a.q.User, defaultUser)
	response := mysqlLogin(user)
	for range 1 + maxAuthSwitches {
		if err := writeMySQL(c, p.sequence+1, response); err != nil {
			return fmt.Errorf("cannot send: %w", failureCause(ctx, err))
		}
		if p, err = readMySQL(c); err != nil {
			return readError(ctx, err)
		}
		switch p.kind {
		case mysqlOK:
			_ = writeMySQL(c, 0, mysqlQuit) // without COM_QUIT the server logs an aborted connection
			return nil
		case mysqlError:
			loginDenied := p.code == mysqlAccessDenied || p.code == mysqlAccessDeniedNoPassword ||
				p.code == mysqlInsecureTransport || p.code == mysqlPluginNotLoaded
			if a.q.User == "" && loginDenied {
				return nil
			}
			return p.refusal(fmt.Sprintf("the login of %q failed", user))
		}
		response = "" // no password
		if p.kind == mysqlAuthSwitch && p.text == "client_ed25519" {
			// This plugin expects a 64-byte signature. The server would count any other length as a broken handshake.
			response = strings.Repeat("\xff", 64)
		}
	}
	return unhealthy("the login of %q does not end", user)
}

// mysqlLogin returns a HandshakeResponse41 with an empty password.
func mysqlLogin(user string) string {
	b := binary.LittleEndian.AppendUint32(nil, mysqlCapabilities)
	b = binary.LittleEndian.AppendUint32(b, maxMessage)
	b = append(append(b, mysqlUTF8), make([]byte, 23)...)
	return string(b) + user + "\x00\x00mysql_native_password\x00"
}

func writeMySQL(w io.Writer, sequence byte, payload string) error {
	head := binary.LittleEndian.AppendUint32(nil, uint32(sequence)<<24|uint32(len(payload)))
	_, err := w.Write(append(head, payload...))
	return err
}

// mysqlPacket is what a check needs of a server's packet.
type mysqlPacket struct {
	sequence, kind byte
	code           MySQLError // the error number, if kind is mysqlError
	text           string     // the message of a mysqlError, or the plugin that a mysqlAuthSwitch asks for
}

func (p mysqlPacket) refusal(what string) error {
	err := fmt.Errorf("%w with %w: %s", &Unwell{reason: what}, p.code, p.text)
	switch p.code {
	case mysqlTooManyConnections, mysqlTooManyOfUser:
		return kindError{err, ErrFull}
	case mysqlAccessDenied, mysqlAccessDeniedNoPassword, mysqlInsecureTransport, mysqlPluginNotLoaded, MySQLHostBlocked, mysqlHostNotAllowed,
		mysqlAccountLocked, mariadbAccountLocked:
		return kindError{err, ErrDenied}
	}
	return err
}

func readMySQL(r io.Reader) (mysqlPacket, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return mysqlPacket{}, err
	}
	n := binary.LittleEndian.Uint32(head[:]) & 0xffffff
	if n == 0 || n > maxMessage {
		return mysqlPacket{}, errNotMySQL
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return mysqlPacket{}, err
	}
	p := mysqlPacket{sequence: head[3], kind: b[0]}
	switch p.kind {
	case mysqlAuthSwitch:
		p.text, _, _ = strings.Cut(string(b[1:]), "\x00")
	case mysqlError:
		if n < 3 {
			return mysqlPacket{}, errNotMySQL
		}
		p.code, p.text = MySQLError(binary.LittleEndian.Uint16(b[1:])), string(b[3:])
		if len(p.text) >= 6 && p.text[0] == '#' { // SQLSTATE
			p.text = p.text[6:]
		}
	}
	return p, nil
}

// readError describes why a database's message could not be read.
func readError(ctx context.Context, err error) error {
	switch {
	case errors.As(err, new(*Unwell)):
		return err
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("no answer: the connection ended")
	}
	return fmt.Errorf("no answer: %w", failureCause(ctx, err))
}
