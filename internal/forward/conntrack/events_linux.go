package conntrack

import (
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// eventBytes is the room for events that wait in the kernel, which doubles it: about 50,000 events. Memory is only
// used while they wait.
const eventBytes = 32 << 20

// Events reports the changes of translated entries. By default (nf_conntrack_events = 2) the kernel reports nothing
// about entries that were made before anybody listened.
type Events struct {
	socket
	batch *batch
}

// Events starts to listen for changes, except those made through t. Close must follow.
func (t *Table) Events() (*Events, error) {
	own, err := unix.Getsockname(t.fd)
	if err != nil {
		return nil, fmt.Errorf("conntrack: events: %w", err)
	}
	s, err := openSocket()
	if err != nil {
		return nil, err
	}
	if unix.SetsockoptInt(s.fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, eventBytes) != nil {
		_ = unix.SetsockoptInt(s.fd, unix.SOL_SOCKET, unix.SO_RCVBUF, eventBytes) // in a user namespace, up to rmem_max
	}
	filter := eventFilter(own.(*unix.SockaddrNetlink).Pid)
	err = unix.SetsockoptSockFprog(s.fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
	if err == nil {
		const groups = 1<<(unix.NFNLGRP_CONNTRACK_NEW-1) | 1<<(unix.NFNLGRP_CONNTRACK_UPDATE-1) | 1<<(unix.NFNLGRP_CONNTRACK_DESTROY-1)
		err = unix.Bind(s.fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("conntrack: events: %w", err), s.Close())
	}
	return &Events{s, newBatch(s.buf)}, nil
}

// eventFilter makes the kernel drop the events that a socket has caused, and those of entries without a translated
// destination, such as the proxy's own connections.
func eventFilter(socketID uint32) []unix.SockFilter {
	const (
		senderOffset  = 12         // of nlmsg_pid
		findAttribute = 0xfffff00c // SKF_AD_OFF + SKF_AD_NLATTR: finds the type X from the offset A on; 0: it is missing
	)
	sender := binary.BigEndian.Uint32(binary.NativeEndian.AppendUint32(nil, socketID)) // loads are big-endian
	return []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: senderOffset},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: sender, Jt: 8},
		{Code: unix.BPF_LD | unix.BPF_IMM, K: unix.NLMSG_HDRLEN + familyHeader},
		{Code: unix.BPF_LDX | unix.BPF_IMM, K: attrStatus},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: findAttribute},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: 0, Jt: 3},
		{Code: unix.BPF_MISC | unix.BPF_TAX},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_IND, K: unix.NLA_HDRLEN},
		{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: statusDestNAT, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: datagramBytes},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
	}
}

// FD returns a descriptor that is readable while events wait.
func (ev *Events) FD() int { return ev.fd }

// Read calls f for up to limit events that wait, and says whether more may wait. After ErrOverrun the events that still
// wait are older than the lost ones, and the kernel goes on dropping new ones until none waits.
func (ev *Events) Read(limit int, f func(Event)) (more bool, err error) {
	for limit > 0 {
		datagrams, err := ev.batch.read(ev.fd, limit)
		switch err {
		case nil:
		case unix.EAGAIN:
			return false, nil
		case unix.ENOBUFS:
			return true, ErrOverrun
		default:
			return false, fmt.Errorf("conntrack: events: %w", err)
		}
		limit -= len(datagrams)
		for _, b := range datagrams {
			kind, body, _ := nextMessage(b)
			if e, ok := parseEntry(body); ok {
				f(Event{e, kind == msgDelete})
			}
		}
	}
	return true, nil
}
