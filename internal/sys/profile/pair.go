package profile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"
)

// maxResult limits what is read from another process, in bytes.
const maxResult = 16 << 20

// result is what goes through the socket pair.
type result struct {
	Profile []byte `json:"profile,omitempty"`
	Error   string `json:"error,omitempty"`
}

// Send takes a profile of this process, and writes it to one end of a socket pair, which it closes. It gives up when the
// other end is closed.
func Send(end *os.File, r Request) {
	conn, err := net.FileConn(end)
	end.Close()
	if err != nil {
		return // Receive reports that nothing came
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(r.Timeout()))
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		conn.Read(make([]byte, 1))
	}()
	var out result
	if out.Profile, err = Take(ctx, r); err != nil {
		out = result{Error: err.Error()}
	}
	json.NewEncoder(conn).Encode(out) // an error means that nobody waits for it
}

// Receive reads what [Send] writes to the other end, and closes this one.
func Receive(ctx context.Context, end *os.File) ([]byte, error) {
	conn, err := net.FileConn(end)
	end.Close()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	var in result
	limited := &io.LimitedReader{R: conn, N: maxResult}
	switch err := json.NewDecoder(limited).Decode(&in); {
	case ctx.Err() != nil:
		return nil, errors.New("the process did not send its profile in time")
	case limited.N == 0:
		return nil, fmt.Errorf("the process sent more than %d MiB", maxResult>>20)
	case err != nil:
		return nil, fmt.Errorf("the process sent no whole profile, and may have ended: %w", err)
	case in.Error != "":
		return nil, errors.New(in.Error)
	}
	return in.Profile, nil
}
