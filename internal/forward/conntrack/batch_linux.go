package conntrack

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// batchSize is how many events one system call reads. Each has its share of datagramBytes, and needs a few hundred.
const batchSize = 16

// batch reads several datagrams at once, with recvmmsg(2).
type batch struct {
	headers   [batchSize]mmsghdr
	vectors   [batchSize]unix.Iovec
	datagrams [batchSize][]byte
}

type mmsghdr struct {
	unix.Msghdr
	length uint32
}

// newBatch divides buf among the datagrams.
func newBatch(buf []byte) *batch {
	b, size := new(batch), len(buf)/batchSize
	for i := range batchSize {
		b.datagrams[i] = buf[i*size:][:size]
		b.vectors[i].Base = &b.datagrams[i][0]
		b.vectors[i].SetLen(size)
		b.headers[i].Iov = &b.vectors[i]
		b.headers[i].SetIovlen(1)
	}
	return b
}

// read returns up to limit datagrams, which are valid until the next call. The kernel keeps an error that follows
// them for that call.
func (b *batch) read(fd, limit int) ([][]byte, error) {
	n, _, errno := unix.Syscall6(unix.SYS_RECVMMSG, uintptr(fd), uintptr(unsafe.Pointer(&b.headers)), uintptr(min(limit, batchSize)), 0, 0, 0)
	if errno != 0 {
		return nil, errno
	}
	for i, h := range b.headers[:n] {
		if h.Flags&unix.MSG_TRUNC != 0 {
			return nil, unix.EMSGSIZE
		}
		b.datagrams[i] = b.datagrams[i][:h.length]
	}
	return b.datagrams[:n], nil
}
