package sessions

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"

	"github.com/tandem-lb/tandem/internal/lab"
)

// A postgresConn speaks as much of PostgreSQL's protocol as LISTEN and NOTIFY need. psql cannot take its place, since
// it looks for notifications only after it has sent a command.
type postgresConn struct{ net.Conn }

// Types of messages.
const (
	queryMessage        = 'Q'
	errorMessage        = 'E'
	readyMessage        = 'Z'
	notificationMessage = 'A'
)

// dialPostgres begins a session, which ends with ctx at the latest.
func dialPostgres(ctx context.Context, from *lab.Host, to netip.Addr) (postgresConn, error) {
	conn, err := from.Dial(ctx, "tcp", netip.AddrPortFrom(to, postgresPort))
	if err != nil {
		return postgresConn{}, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	c := postgresConn{conn}
	if err := conn.(*net.TCPConn).SetKeepAlive(false); err != nil { // Go's probes would keep it from ever being silent
		return c, errors.Join(err, c.Close())
	}
	const version3 = "\x00\x03\x00\x00"
	if err := c.request(nil, version3+"user\x00postgres\x00\x00"); err != nil {
		return c, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c postgresConn) query(sql string) error { return c.request([]byte{queryMessage}, sql+"\x00") }

// request sends a message, and waits until the server is ready for the next one.
func (c postgresConn) request(kind []byte, body string) error {
	if _, err := c.Write(append(binary.BigEndian.AppendUint32(kind, uint32(4+len(body))), body...)); err != nil {
		return err
	}
	return c.await(readyMessage)
}

// await reads up to a message of one type.
func (c postgresConn) await(kind byte) error {
	for {
		var head [5]byte
		if _, err := io.ReadFull(c, head[:]); err != nil {
			return err
		}
		body, err := io.ReadAll(io.LimitReader(c, int64(binary.BigEndian.Uint32(head[1:]))-4))
		switch {
		case err != nil || head[0] == kind:
			return err
		case head[0] == errorMessage:
			return fmt.Errorf("PostgreSQL says %q", body)
		}
	}
}
