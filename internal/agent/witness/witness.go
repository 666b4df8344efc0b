// Package witness is a voter of policy "safety" that is no balancer. 'tandem witness' and agents run it.
//
// It only answers, needs no rights, and stores nothing. Its key is all that it knows of the cluster. Balancers derive
// that key from the voter's name, so the witness need not be told that name.
package witness

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/election/quorum"
)

// warnInterval limits how often refused datagrams are logged.
const warnInterval = time.Minute

// maxControl is room for the control message with a datagram's destination.
const maxControl = 64

// Witness answers the requests of balancers on one UDP socket.
type Witness struct {
	conn   *net.UDPConn
	keys   [][]byte
	log    *slog.Logger
	voter  *quorum.Voter
	backs  map[string]string // by group: the balancer that got the last promise
	warned time.Time
}

// Open opens the socket. If listen has no address, it listens on all. Run must follow.
func Open(listen netip.AddrPort, keys [][]byte, log *slog.Logger) (*Witness, error) {
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(listen))
	if err != nil {
		return nil, fmt.Errorf("witness: %w; a host has only one voter, so does a balancer or another witness run here?", err)
	}
	if err := reportDestinations(conn); err != nil {
		return nil, errors.Join(fmt.Errorf("witness: %w", err), conn.Close())
	}
	var boot [8]byte
	rand.Read(boot[:]) // never fails
	voter := quorum.NewVoter("", binary.BigEndian.Uint64(boot[:]), time.Now())
	return &Witness{conn: conn, keys: keys, log: log, voter: voter, backs: map[string]string{}}, nil
}

// Run votes until ctx ends, and closes the socket.
func (w *Witness) Run(ctx context.Context) {
	defer context.AfterFunc(ctx, func() { w.conn.Close() })()
	w.log.Info("witness started", "listen", w.conn.LocalAddr().String())
	buf, control := make([]byte, quorum.MaxDatagram+1), make([]byte, maxControl)
	for {
		n, controlLen, _, from, err := w.conn.ReadMsgUDPAddrPort(buf, control)
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // it concerns one datagram
			continue
		}
		if vote := w.answer(time.Now(), buf[:n], from); vote != nil {
			// A stateful firewall passes only an answer from the address that was asked. If it is lost, the balancer asks again.
			w.conn.WriteMsgUDPAddrPort(vote, replySource(control[:controlLen]), from)
		}
	}
}

// answer returns the vote for a datagram, or nil.
func (w *Witness) answer(now time.Time, datagram []byte, from netip.AddrPort) []byte {
	request, key, err := quorum.OpenRequest(datagram, w.keys)
	if errors.Is(err, quorum.ErrTag) && now.Sub(w.warned) > warnInterval {
		w.warned = now
		w.log.Warn("a request is not sealed with this witness's key", "from", from.Addr().Unmap(),
			"remedy", "make the key for the name in the balancers' voters: tandem keygen --witness NAME")
	}
	if err != nil {
		return nil
	}
	vote, ok := w.voter.Answer(now, request)
	if !ok {
		return nil
	}
	if vote.Answer == quorum.Granted && w.backs[vote.Group] != vote.Node {
		w.backs[vote.Group] = vote.Node
		w.log.Info("the vote goes to a balancer", "group", vote.Group, "balancer", vote.Node, "voter", vote.Voter)
	}
	return vote.Seal(key)
}
