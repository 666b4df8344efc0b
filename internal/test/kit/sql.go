package kit

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
)

// SQL is as much of a database's protocol as a login without a password and a query of one short column need.
// The databases' own clients would hide the moment of an acknowledgement, and connect again by themselves.
type SQL interface {
	Login(c net.Conn) error
	Query(c net.Conn, sql string) (column []string, err error)
}

// ErrRefused is the answer of a server that has refused a statement, and keeps the session.
var ErrRefused = errors.New("the server refuses")

func readN(c net.Conn, n int) ([]byte, error) {
	b := make([]byte, n)
	_, err := io.ReadFull(c, b)
	return b, err
}

// Postgres is the protocol of PostgreSQL.
type Postgres struct{}

// Login implements SQL.
func (p Postgres) Login(c net.Conn) error {
	_, err := p.request(c, nil, "\x00\x03\x00\x00user\x00app\x00database\x00postgres\x00\x00")
	return err
}

// Query implements SQL.
func (p Postgres) Query(c net.Conn, sql string) ([]string, error) {
	return p.request(c, []byte{'Q'}, sql+"\x00")
}

func (Postgres) request(c net.Conn, kind []byte, body string) (column []string, refusal error) {
	if _, err := c.Write(append(binary.BigEndian.AppendUint32(kind, uint32(4+len(body))), body...)); err != nil {
		return nil, err
	}
	for {
		var body []byte
		head, err := readN(c, 5)
		if err == nil {
			body, err = readN(c, int(binary.BigEndian.Uint32(head[1:])-4)&0xffffff)
		}
		switch {
		case err != nil:
			return nil, fmt.Errorf("%w (last error: %v)", err, refusal)
		case head[0] == 'D' && len(body) >= 6: // a row: the number of columns, and the length of the first
			column = append(column, string(body[6:]))
		case head[0] == 'E':
			refusal = fmt.Errorf("%w: %q", ErrRefused, body)
		case head[0] == 'Z':
			return column, refusal
		}
	}
}

// MySQL is the protocol of MySQL and MariaDB.
type MySQL struct{}

func (MySQL) send(c net.Conn, sequence byte, body string) error {
	_, err := c.Write(append(binary.LittleEndian.AppendUint32(nil, uint32(sequence)<<24|uint32(len(body))), body...))
	return err
}

func (MySQL) receive(c net.Conn) ([]byte, error) {
	head, err := readN(c, 4)
	if err != nil {
		return nil, err
	}
	body, err := readN(c, int(binary.LittleEndian.Uint32(head)&0xffffff))
	switch {
	case err != nil:
		return nil, err
	case len(body) == 0:
		return nil, io.ErrUnexpectedEOF
	case body[0] == 0xff:
		return nil, fmt.Errorf("%w: %q", ErrRefused, body[1:])
	}
	return body, nil
}

// Login implements SQL.
func (m MySQL) Login(c net.Conn) error {
	const capabilities = "\x09\x82\x00\x00" // long password, with a database, protocol 4.1, secure connection
	_, err := m.receive(c)
	if err == nil {
		err = m.send(c, 1, capabilities+"\x00\x00\x00\x01\x21"+string(make([]byte, 23))+"app\x00\x00app\x00")
	}
	if err == nil {
		_, err = m.receive(c)
	}
	return err
}

// Query implements SQL.
func (m MySQL) Query(c net.Conn, sql string) (column []string, err error) {
	if err := m.send(c, 0, "\x03"+sql); err != nil {
		return nil, err
	}
	for ends := 0; ends < 2; { // one after the columns' definitions, one after the rows
		body, err := m.receive(c)
		switch {
		case err != nil:
			return nil, err
		case body[0] == 0 && ends == 0: // OK, without rows
			return nil, nil
		case body[0] == 0xfe:
			ends++
		case ends == 1:
			column = append(column, string(body[1:]))
		}
	}
	return column, nil
}
