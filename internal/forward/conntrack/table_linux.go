package conntrack

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"
)

// datagramBytes is the most that the kernel puts into one datagram of a dump: about 130 entries.
const datagramBytes = 32 << 10

// socket is a netlink socket that never waits: the kernel answers a request before the call that sends it returns. Go's
// poller does not know it, since that would wake a thread for each datagram.
type socket struct {
	fd  int
	buf []byte
}

func openSocket() (socket, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_NETFILTER)
	if err != nil {
		return socket{}, fmt.Errorf("conntrack: socket: %w", err)
	}
	return socket{fd, make([]byte, datagramBytes)}, nil
}

// read returns the next datagram, which is valid until the next call.
func (s socket) read() ([]byte, error) {
	n, err := unix.Read(s.fd, s.buf)
	return s.buf[:max(n, 0)], err
}

// Close closes the socket.
func (s socket) Close() error { return unix.Close(s.fd) }

// errorOf reads the body of NLMSG_ERROR or NLMSG_DONE.
func errorOf(body []byte) error {
	if len(body) < 4 {
		return unix.EBADMSG
	}
	switch errno := unix.Errno(-int32(binary.NativeEndian.Uint32(body))); errno {
	case 0:
		return nil
	case unix.ENOENT:
		return ErrNotFound
	case unix.EEXIST:
		return ErrExists
	case unix.ENOMEM:
		return fmt.Errorf("conntrack: the table is full (net.netfilter.nf_conntrack_max): %w", errno)
	default:
		return fmt.Errorf("conntrack: %w", errno)
	}
}

// Table is the table of the network namespace in which it is used. It needs CAP_NET_ADMIN, and belongs to one goroutine.
type Table struct {
	socket
	request request
}

// Open opens the table. Close must follow.
func Open() (*Table, error) {
	s, err := openSocket()
	if err != nil {
		return nil, err
	}
	if err := unix.Bind(s.fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return nil, errors.Join(fmt.Errorf("conntrack: bind: %w", err), s.Close())
	}
	return &Table{socket: s}, nil
}

// exchange sends the request, and returns the body of its only answer.
func (t *Table) exchange() ([]byte, error) {
	if _, err := unix.Write(t.fd, t.request.finish()); err != nil {
		return nil, fmt.Errorf("conntrack: request: %w", err)
	}
	b, err := t.read()
	if err != nil {
		return nil, fmt.Errorf("conntrack: answer: %w", err)
	}
	kind, body, _ := nextMessage(b)
	if kind == unix.NLMSG_ERROR {
		return nil, errorOf(body)
	}
	return body, nil
}

// about starts a request about one flow.
func (t *Table) about(f Flow, kind, flags uint16) {
	t.request.begin(kind, flags, f.Client.Addr())
	t.request.tuple(attrOriginal, f.UDP, f.Client, f.Service)
}

func (t *Table) do() error {
	_, err := t.exchange()
	return err
}

// Get returns the entry that a flow's packets would find, which need not be translated, or ErrNotFound.
func (t *Table) Get(f Flow) (Entry, error) {
	t.about(f, msgGet, 0)
	body, err := t.exchange()
	if err != nil {
		return Entry{}, err
	}
	e, ok := parseEntry(body)
	if !ok {
		return Entry{}, fmt.Errorf("conntrack: answer: %w", unix.EBADMSG)
	}
	return e, nil
}

// Create adds an entry with its translation, or returns ErrExists.
func (t *Table) Create(e Entry) error {
	t.about(e.Flow, msgNew, unix.NLM_F_CREATE|unix.NLM_F_EXCL|unix.NLM_F_ACK)
	t.request.tuple(attrReply, e.UDP, e.Service, e.Client) // the translations change it
	t.request.translation(attrDestNAT, e.Backend)
	t.request.translation(attrSourceNAT, e.Source)
	t.request.progress(e)
	return t.do()
}

// Update sets the state and the timeout of an entry, or returns ErrNotFound. An entry that is assured must stay so.
func (t *Table) Update(e Entry) error {
	t.about(e.Flow, msgNew, unix.NLM_F_ACK)
	t.request.progress(e)
	return t.do()
}

// SetLiberal turns the check of TCP windows off for an entry and changes nothing else, or returns ErrNotFound.
func (t *Table) SetLiberal(f Flow) error {
	t.about(f, msgNew, unix.NLM_F_ACK)
	t.request.tcp(Entry{Flow: f})
	return t.do()
}

// SetTimeout gives an entry a timeout and changes nothing else, or returns ErrNotFound.
func (t *Table) SetTimeout(f Flow, timeout time.Duration) error {
	t.about(f, msgNew, unix.NLM_F_ACK)
	t.request.uint32(attrTimeout, uint32(timeout/time.Second))
	return t.do()
}

// Delete removes the entry that a flow's packets would find. It is no error if there is none.
func (t *Table) Delete(f Flow) error {
	t.about(f, msgDelete, unix.NLM_F_ACK)
	if err := t.do(); !errors.Is(err, ErrNotFound) {
		return err
	}
	return nil
}

// List calls f for each translated entry; f may use the table. The kernel has about 130 entries in a piece. After each
// one List sleeps for a millisecond, so that threads of the same real-time priority get the processor.
func (t *Table) List(f func(Entry)) error {
	d, err := OpenDump()
	if err != nil {
		return err
	}
	defer d.Close()
	for {
		if err := d.Next(f); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

// Dump reads all translated entries, piece by piece. An entry that exists from the beginning to the end is read at least
// once. The kernel prepares each piece when the one before is read, so a piece may be that old.
type Dump struct{ socket }

// OpenDump begins a dump. Close must follow.
//
// It asks for no filter. The kernel looks at every entry in any case, with its soft interrupts off until a piece is full. With a
// filter that few entries pass, that would last for the whole table, and delay the adverts.
func OpenDump() (*Dump, error) {
	s, err := openSocket()
	if err != nil {
		return nil, err
	}
	var r request
	r.begin(msgGet, unix.NLM_F_DUMP, netip.Addr{})
	if _, err := unix.Write(s.fd, r.finish()); err != nil {
		return nil, errors.Join(fmt.Errorf("conntrack: dump: %w", err), s.Close())
	}
	return &Dump{s}, nil
}

// Next calls f for the entries of the next piece. It returns io.EOF with the last one.
func (d *Dump) Next(f func(Entry)) error {
	return d.nextMessages(func(body []byte) {
		if e, ok := parseEntry(body); ok && e.Backend != e.Service {
			f(e)
		}
	})
}

func (d *Dump) nextMessages(f func(body []byte)) error {
	b, err := d.read()
	if err != nil {
		return fmt.Errorf("conntrack: dump: %w", err)
	}
	for len(b) > 0 {
		kind, body, rest := nextMessage(b)
		if kind == unix.NLMSG_DONE || kind == unix.NLMSG_ERROR {
			if err := errorOf(body); err != nil {
				return err
			}
			return io.EOF
		}
		f(body)
		b = rest
	}
	return nil
}
