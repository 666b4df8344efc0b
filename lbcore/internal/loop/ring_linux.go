package loop

import (
	"errors"
	"os"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ring is an io_uring for socket calls that cannot block. A single system call performs all the calls that were added,
// and they are complete when it returns. See io_uring(7).
type ring struct {
	fd    int
	maps  [][]byte // the memory mappings that are shared with the kernel
	calls []ringCall
	// buffers points to the buffer of each call. The kernel gets the address as an integer, which the Go runtime does
	// not track. The pointer keeps the buffer alive, and forces it onto the heap, because a stack may move.
	buffers []*byte
	added   uint32 // number of calls added since the last run

	callTail, resultHead, resultTail *uint32
	callMask, resultMask             uint32
	results                          unsafe.Pointer // the first ringResult of the completion queue
}

// ringCall is struct io_uring_sqe, as send and recv use it.
type ringCall struct {
	op     uint8
	_      uint8
	_      uint16
	fd     int32
	_      uint64
	buf    uint64
	size   uint32
	flags  uint32
	number uint64 // user_data: the kernel copies it to ringResult.number
	_      [3]uint64
}

// ringResult is struct io_uring_cqe.
type ringResult struct {
	number uint64
	result int32
	_      uint32
}

// ringSetup is struct io_uring_params.
type ringSetup struct {
	calls, results, _, _, _, features, _ uint32
	_                                    [3]uint32
	callAt                               struct{ _, tail, mask, _, _, _, array, _, _, _ uint32 }
	resultAt                             struct{ head, tail, mask, _, _, array, _, _, _, _ uint32 }
}

// Constants from io_uring.h. In order, they are IORING_OP_SEND, IORING_OP_RECV, IORING_FEAT_SINGLE_MMAP,
// IORING_ENTER_GETEVENTS and IORING_OFF_SQES.
const (
	ringSend       = 26
	ringReceive    = 27
	ringOneMapping = 1 << 0
	ringGetEvents  = 1 << 0
	ringAtCalls    = 0x10000000
)

// newRing makes a ring for size calls at a time; size must be a power of two. It fails on old kernels, and where a
// container or the administrator has disabled io_uring.
func newRing(size uint32) (_ *ring, err error) {
	var p ringSetup
	fd, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, uintptr(size), uintptr(unsafe.Pointer(&p)), 0)
	if errno != 0 {
		return nil, os.NewSyscallError("io_uring_setup", errno)
	}
	r := &ring{fd: int(fd), buffers: make([]*byte, p.calls)}
	defer func() {
		if err != nil {
			r.close()
		}
	}()
	if p.features&ringOneMapping == 0 { // before Linux 5.4
		return nil, os.NewSyscallError("io_uring_setup", unix.ENOSYS)
	}
	shared, err := r.share(0, max(p.callAt.array+4*p.calls, p.resultAt.array+uint32(unsafe.Sizeof(ringResult{}))*p.results))
	if err != nil {
		return nil, err
	}
	calls, err := r.share(ringAtCalls, uint32(unsafe.Sizeof(ringCall{}))*p.calls)
	if err != nil {
		return nil, err
	}
	word := func(at uint32) *uint32 { return (*uint32)(unsafe.Pointer(&shared[at])) }
	r.calls = unsafe.Slice((*ringCall)(unsafe.Pointer(&calls[0])), p.calls)
	r.callTail, r.callMask = word(p.callAt.tail), *word(p.callAt.mask)
	r.resultHead, r.resultTail, r.resultMask = word(p.resultAt.head), word(p.resultAt.tail), *word(p.resultAt.mask)
	r.results = unsafe.Pointer(word(p.resultAt.array))
	for i := range p.calls {
		*word(p.callAt.array + 4*i) = i // slot i of the submission queue always refers to calls[i]
	}
	return r, r.selfTest()
}

// selfTest sends one byte through a socket pair by way of the ring. Kernels before Linux 5.6 have io_uring, but lack
// its send and receive operations.
func (r *ring) selfTest() error {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socketpair", err)
	}
	defer Close(ends[0])
	defer Close(ends[1])
	moved := make([]byte, 2)
	moved[0] = 1
	r.add(ringSend, int32(ends[0]), moved[:1], 0)
	r.add(ringReceive, int32(ends[1]), moved[1:], 1)
	if errno := r.run(func(int, int32) {}); errno != 0 || moved[1] != 1 {
		return errors.New("io_uring: this kernel does not support it for sockets")
	}
	return nil
}

func (r *ring) share(at int64, size uint32) ([]byte, error) {
	b, err := unix.Mmap(r.fd, at, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	if err != nil {
		return nil, os.NewSyscallError("mmap", err)
	}
	r.maps = append(r.maps, b)
	return b, nil
}

func (r *ring) close() {
	for _, b := range r.maps {
		_ = unix.Munmap(b)
	}
	Close(r.fd)
}

// add adds a call for the next run.
func (r *ring) add(op uint8, fd int32, buf []byte, number int) {
	i := (*r.callTail + r.added) & r.callMask
	r.buffers[i] = unsafe.SliceData(buf)
	r.calls[i] = ringCall{
		op: op, fd: fd, buf: uint64(uintptr(unsafe.Pointer(r.buffers[i]))), size: uint32(len(buf)),
		flags: unix.MSG_DONTWAIT | unix.MSG_NOSIGNAL, number: uint64(number),
	}
	r.added++
}

// maxFailed limits how often run retries io_uring_enter after a signal (EINTR) or a shortage of kernel memory (EAGAIN).
const maxFailed = 100

// run performs the added calls, and passes each result to done: the return value of the system call, or -errno. If run
// returns an error, the calls without a result were not made, and the ring cannot be used any more.
func (r *ring) run(done func(number int, result int32)) syscall.Errno {
	atomic.StoreUint32(r.callTail, *r.callTail+r.added)
	for left, fresh, failed := r.added, r.added, 0; left > 0; {
		made, _, errno := unix.RawSyscall6(unix.SYS_IO_URING_ENTER, uintptr(r.fd), uintptr(fresh), uintptr(left), ringGetEvents, 0, 0)
		if errno == 0 {
			fresh -= uint32(made)
		} else if failed++; failed > maxFailed || errno != unix.EINTR && errno != unix.EAGAIN {
			return errno
		}
		head := *r.resultHead
		for tail := atomic.LoadUint32(r.resultTail); head != tail; head++ {
			x := (*ringResult)(unsafe.Add(r.results, uintptr(head&r.resultMask)*unsafe.Sizeof(ringResult{})))
			done(int(x.number), x.result)
			left--
		}
		atomic.StoreUint32(r.resultHead, head)
	}
	r.added = 0
	return 0
}
