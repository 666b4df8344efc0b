package h3

import (
	"bufio"
	"io"
	"net"
	"os"
	"runtime"
	"sync"
	"syscall"
)

// batchConn wraps the inner connection, the Unix socket to the proxy core, so that one system call moves many HTTP/2
// frames. By itself, net/http makes one or two calls for each frame, and each write wakes the core's event loop.
type batchConn struct {
	net.Conn
	raw syscall.RawConn

	in     *readBuffer // borrowed from readBuffers while unread is not empty
	unread []byte

	mu       sync.Mutex // protects what follows
	out      *bufio.Writer
	flushDue bool
}

type readBuffer [64 << 10]byte

var readBuffers = sync.Pool{New: func() any { return new(readBuffer) }}

func newBatchConn(c *net.UnixConn) (net.Conn, error) {
	raw, err := c.SyscallConn()
	return &batchConn{Conn: c, raw: raw, out: bufio.NewWriter(c)}, err
}

// Read must not be called concurrently.
func (c *batchConn) Read(p []byte) (int, error) {
	if len(c.unread) == 0 {
		if err := c.fill(); err != nil {
			return 0, err
		}
	}
	n := copy(p, c.unread)
	if c.unread = c.unread[n:]; len(c.unread) == 0 {
		readBuffers.Put(c.in)
		c.in, c.unread = nil, nil
	}
	return n, nil
}

// fill reads what has come. It holds no buffer while it waits.
func (c *batchConn) fill() error {
	var n int
	var errno error
	err := c.raw.Read(func(fd uintptr) bool {
		buf := readBuffers.Get().(*readBuffer)
		if n, errno = syscall.Read(int(fd), buf[:]); n > 0 {
			c.in, c.unread = buf, buf[:n]
		} else {
			readBuffers.Put(buf)
		}
		return errno != syscall.EAGAIN
	})
	switch {
	case err != nil:
		return err
	case n == 0:
		return io.EOF
	}
	return os.NewSyscallError("read", errno)
}

// Write buffers p, and starts a goroutine to flush the buffer. It blocks only if the buffer is full.
func (c *batchConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, err := c.out.Write(p)
	if c.out.Buffered() > 0 && !c.flushDue {
		c.flushDue = true
		go c.flush()
	}
	return n, err
}

func (c *batchConn) flush() {
	runtime.Gosched() // other requests that are ready add their frames first
	c.mu.Lock()
	defer c.mu.Unlock()
	c.flushDue = false
	_ = c.out.Flush() // if the core has closed its end, Read and the next Write report the error
}
