package h3

import (
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// If a response is sent before its upload has ended, the rest of the upload is read and discarded. That stops after
// lingerTime or after lingerBytes, whichever comes first.
const (
	lingerTime  = 5 * time.Second
	lingerBytes = 16 << 20
)

// requestBody is the body of a client's request, as the inner connection reads it.
type requestBody struct {
	stream   io.ReadCloser
	control  *http.ResponseController
	length   int64 // -1: unknown
	received *atomic.Int64

	reading   sync.Mutex
	first     []byte // read ahead by isEmpty
	err       error
	lingering sync.Once
	closed    atomic.Bool
	// ended says that err is set. Unlike err, it can be read while a blocked Read holds the lock.
	ended atomic.Bool
}

func (b *requestBody) Read(p []byte) (n int, err error) {
	b.reading.Lock()
	defer b.reading.Unlock()
	switch {
	case b.closed.Load():
		return 0, http.ErrBodyReadAfterClose
	case len(b.first) > 0:
		n = copy(p, b.first)
		b.first = b.first[n:]
		return n, nil
	case b.err == nil:
		n, b.err = b.stream.Read(p)
		b.received.Add(int64(n))
		b.ended.Store(b.err != nil)
	}
	return n, b.err
}

// Close aborts a body of unknown length, which may never end. A body of known length stays open, so that discard can
// read the rest.
func (b *requestBody) Close() error {
	if b.length <= 0 {
		return b.stream.Close()
	}
	b.lingering.Do(func() {
		b.closed.Store(true)
		b.control.SetReadDeadline(time.Now().Add(lingerTime)) // this also ends a Read that waits
	})
	return nil
}

// discard reads the rest of an upload that was answered early. Chromium does not take a response until it has sent the
// whole request, and waits for ever if it is asked to stop.
func (b *requestBody) discard() {
	if b.length <= 0 || b.ended.Load() {
		return
	}
	b.Close()
	if b.control.Flush() != nil {
		return
	}
	b.reading.Lock()
	defer b.reading.Unlock()
	_, _ = io.CopyN(io.Discard, b.stream, lingerBytes) // the HTTP/3 server cancels the upload if even more follows
}

// isEmpty reports whether the request has no body, which quic-go does not tell. Without a Content-Length, it waits for
// the end of the stream or for the first byte. If neither comes in time, it assumes that a body follows.
func (b *requestBody) isEmpty(wait time.Duration) bool {
	if b.length >= 0 {
		return b.length == 0
	}
	empty := make(chan bool, 1)
	b.reading.Lock()
	go func() {
		defer b.reading.Unlock()
		var first [1]byte
		n, err := io.ReadFull(b.stream, first[:])
		b.first, b.err = first[:n], err
		empty <- errors.Is(err, io.EOF)
	}()
	select {
	case is := <-empty:
		return is
	case <-time.After(wait):
		return false
	}
}

// bodiless are methods whose requests usually have no body.
var bodiless = map[string]bool{"GET": true, "HEAD": true, "OPTIONS": true, "DELETE": true, "TRACE": true}

// firstByteWait is how long isEmpty waits if the method is not in bodiless. It is short, because the client of such a
// request may wait for a response before it sends the body.
const firstByteWait = 100 * time.Millisecond
