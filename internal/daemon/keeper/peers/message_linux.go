package peers

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/forward"
	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/sys/cursor"
)

// Messages on a state channel go from the keeper that connected to the one that listens. A frame:
//
//	length 2 (of the body) · body · tag 16: HMAC-SHA256, truncated, of the frame's number and the body
//
// Frames are numbered from 1. The key depends on both nonces of the greeting, so no frame can be repeated, left out, or
// taken from another connection. The body:
//
//	version 1 · what 1 · group (length 1, name) · then, for a message of the election,
//	kind 1 · flags 1 · nonce 8 · epoch 8 · for 8 (ns) · left 4 · to (length 1, name) · text (length 1)
//	and, for what a planned move must know about the sender,
//	number of hardware addresses 1 · 6 each · number of addresses 1 · 16 each
//
// For the clients of a node that holds the VIPs, and for those of them that are idle, a message of package handover follows.
// For a self-test:
//
//	nonce 8 · request, or reply, of package handover; or the reason why there is none
const (
	messageVersion = 1
	messageQueue   = 64                      // frames that wait on one connection; more are dropped
	bulkQueue      = 64                      // the same for lists of clients; a million bytes at most
	maxMessage     = handover.MaxBatch + 512 // bytes of a body

	kindElection     = 1 // values of what
	kindAddrs        = 2
	kindClients      = 3
	kindProbeRequest = 4 // self-test: request
	kindProbeReply   = 5
	kindProbeFailed  = 6
	kindReach        = 7 // only for a peer with Readiness.Probes
	kindIdle         = 8

	flagLossy = 1 << 0 // flags of a message

	maxPeerMACs  = 16
	maxPeerAddrs = 16
)

// ErrMalformed says that a peer has sent an unreadable frame.
var ErrMalformed = errors.New("a frame of the state channel that cannot be read")

// errUnknownKind says that a later version has sent a kind of message that this one does not know. It is skipped.
var errUnknownKind = errors.New("a message of an unknown kind")

// Message is one message. Besides Group, exactly one field is set.
type Message struct {
	Group     string            // the group concerned
	Election  *election.Message // from the group's machine
	Addrs     *PeerAddrs
	Probe     *Probe
	Clients   []byte // changes among the clients: a batch of package handover
	Idle      []byte // which of them are idle: a message of package handover
	Spread    *forward.Report
	Readiness *Readiness
	Offer     []byte     // what the sender serves, in all groups: see package readiness
	Pools     []byte     // the sender's ipc.PoolView by pool, as JSON; at most MaxPools bytes
	Flows     []dsr.Flow // forwarded flows and their backends; at most MaxFlows
	Copies    []byte     // connection tracking entries: a message of package ctsync
	Reach     []byte     // a message of package reach; at most MaxReach bytes
}

// Probe is a question of a self-test, or its answer.
type Probe struct {
	Nonce   uint64
	Request *handover.ProbeRequest // or
	Reply   *handover.ProbeReply   // or
	Failed  string                 // why there is no reply
}

// PeerAddrs tells a peer what it needs to forward to this node: the source addresses of this node's frames on the interface
// of a group's VIPs, and its own IP addresses there.
type PeerAddrs struct {
	MACs  []net.HardwareAddr
	Addrs []netip.Addr
}

// appendMessage appends the encoded body of t.
func appendMessage(b []byte, t Message) []byte {
	b = append(b, messageVersion)
	if t.Addrs != nil {
		b = append(b, kindAddrs)
		b = appendText(b, t.Group)
		macs, addrs := t.Addrs.MACs[:min(len(t.Addrs.MACs), maxPeerMACs)], t.Addrs.Addrs[:min(len(t.Addrs.Addrs), maxPeerAddrs)]
		b = append(b, byte(len(macs)))
		for _, mac := range macs {
			b = append(b, mac[:6]...)
		}
		b = append(b, byte(len(addrs)))
		for _, addr := range addrs {
			a := addr.As16()
			b = append(b, a[:]...)
		}
		return b
	}
	if wrapped, ok := appendWrapped(b, t); ok {
		return wrapped
	}
	if t.Clients != nil {
		return append(appendText(append(b, kindClients), t.Group), t.Clients...)
	}
	if t.Idle != nil {
		return append(appendText(append(b, kindIdle), t.Group), t.Idle...)
	}
	if t.Reach != nil {
		return append(appendText(append(b, kindReach), t.Group), t.Reach...)
	}
	if t.Probe != nil {
		return t.Probe.append(b, t.Group)
	}
	m := t.Election
	b = appendText(append(b, kindElection), t.Group)
	flags := byte(0)
	if m.Lossy {
		flags = flagLossy
	}
	b = append(b, byte(m.Kind), flags)
	b = binary.BigEndian.AppendUint64(b, m.Nonce)
	b = binary.BigEndian.AppendUint64(b, m.Epoch)
	b = binary.BigEndian.AppendUint64(b, uint64(m.For))
	b = binary.BigEndian.AppendUint32(b, uint32(m.Left))
	return appendText(appendText(b, m.To), m.Text)
}

func appendText(b []byte, s string) []byte { return append(append(b, byte(len(s))), s...) }

// parseMessage parses a body.
func parseMessage(b []byte) (Message, error) {
	r := newMessageReader(b)
	if v := r.Byte(); v != messageVersion {
		return Message{}, fmt.Errorf("%w: version %d", ErrMalformed, v)
	}
	what := r.Byte()
	t := Message{Group: r.text(election.MaxNameLen)}
	switch what {
	case kindElection:
		t.Election = r.election()
	case kindAddrs:
		t.Addrs = r.peerAddrs()
	case kindProbeRequest, kindProbeReply, kindProbeFailed:
		t.Probe = r.probe(what)
	case kindReach:
		t.Reach = r.Bytes(r.Len())
	case kindIdle:
		t.Idle = r.Bytes(r.Len())
		r.Require(len(t.Idle) > 0, ErrMalformed)
	case kindClients:
		t.Clients = r.Bytes(r.Len())
		r.Require(len(t.Clients) > 0, ErrMalformed)
	default:
		if r.Err() == nil {
			return Message{}, errUnknownKind
		}
	}
	if r.Err() != nil || r.Len() > 0 || t.Group == "" {
		return Message{}, ErrMalformed
	}
	if what == kindClients {
		return unwrap(t)
	}
	return t, nil
}

// messageReader reads the fields of a message.
type messageReader struct{ cursor.Cursor }

func newMessageReader(b []byte) messageReader { return messageReader{cursor.New(b, ErrMalformed)} }

func (r *messageReader) text(most int) string {
	b := r.Bytes8()
	r.Require(len(b) <= most, ErrMalformed)
	return string(b)
}

func (r *messageReader) election() *election.Message {
	m := &election.Message{Kind: election.MessageKind(r.Byte())}
	flags := r.Byte()
	m.Lossy, m.Nonce, m.Epoch = flags&flagLossy != 0, r.Uint64(), r.Uint64()
	m.For, m.Left = time.Duration(r.Uint64()), int(int32(r.Uint32()))
	m.To, m.Text = r.text(election.MaxNameLen), r.text(election.MaxText)
	r.Require(flags&^flagLossy == 0 && m.Valid(), ErrMalformed)
	return m
}

func (r *messageReader) peerAddrs() *PeerAddrs {
	w := new(PeerAddrs)
	n := int(r.Byte())
	if !r.Require(n <= maxPeerMACs, ErrMalformed) {
		return w
	}
	for range n {
		w.MACs = append(w.MACs, net.HardwareAddr(append([]byte(nil), r.Bytes(6)...)))
	}
	n = int(r.Byte())
	if !r.Require(n <= maxPeerAddrs, ErrMalformed) {
		return w
	}
	for range n {
		w.Addrs = append(w.Addrs, netip.AddrFrom16(r.Array16()).Unmap())
	}
	return w
}

// append appends the body after the version. If the probe cannot be encoded, a failure is sent instead.
func (p *Probe) append(b []byte, group string) []byte {
	what, failed := byte(kindProbeFailed), p.Failed
	body, err := []byte(nil), error(nil)
	switch {
	case p.Request != nil:
		what = kindProbeRequest
		body, err = p.Request.MarshalBinary()
	case p.Reply != nil:
		what = kindProbeReply
		body, err = p.Reply.MarshalBinary()
	}
	if err != nil {
		what, failed = kindProbeFailed, err.Error()
	}
	b = binary.BigEndian.AppendUint64(appendText(append(b, what), group), p.Nonce)
	if what == kindProbeFailed {
		return appendText(b, failed[:min(len(failed), election.MaxText)])
	}
	return append(b, body...)
}

func (r *messageReader) probe(what byte) *Probe {
	p := &Probe{Nonce: r.Uint64()}
	var err error
	switch what {
	case kindProbeFailed:
		p.Failed = r.text(election.MaxText)
		return p
	case kindProbeRequest:
		p.Request = new(handover.ProbeRequest)
		err = p.Request.UnmarshalBinary(r.Bytes(r.Len()))
	case kindProbeReply:
		p.Reply = new(handover.ProbeReply)
		err = p.Reply.UnmarshalBinary(r.Bytes(r.Len()))
	}
	r.Require(err == nil, ErrMalformed)
	return p
}

// frames seals or opens the frames of one connection, in order.
type frames struct {
	mac    hash.Hash
	number uint64
}

// newFrames returns the frames of a connection with these two nonces. Without a key, the tags only detect damage, and
// do not prove the sender.
func newFrames(key, asker, answerer []byte) *frames {
	m := hmac.New(sha256.New, key)
	m.Write([]byte("tandem state frames"))
	m.Write(asker)
	m.Write(answerer)
	return &frames{mac: hmac.New(sha256.New, m.Sum(nil))}
}

func (f *frames) tag(body []byte) []byte {
	f.number++
	f.mac.Reset()
	f.mac.Write(binary.BigEndian.AppendUint64(nil, f.number))
	f.mac.Write(body)
	return f.mac.Sum(nil)[:channelTag]
}

// seal returns the next frame.
func (f *frames) seal(body []byte) []byte {
	b := binary.BigEndian.AppendUint16(make([]byte, 0, 2+len(body)+channelTag), uint16(len(body)))
	b = append(b, body...)
	return append(b, f.tag(body)...)
}

// read returns the body of the next frame, or io.EOF at an orderly end.
func (f *frames) read(r io.Reader) ([]byte, error) {
	var head [2]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	n := int(binary.BigEndian.Uint16(head[:]))
	if n == 0 || n > maxMessage {
		return nil, fmt.Errorf("%w: %d bytes", ErrMalformed, n)
	}
	b := make([]byte, n+channelTag)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	if !hmac.Equal(b[n:], f.tag(b[:n])) {
		return nil, fmt.Errorf("%w: not authentic", ErrMalformed)
	}
	return b[:n], nil
}

// Versions of the encoded forms below.
const (
	readinessVersion = 1
	spreadVersion    = 1
	layer4Version    = 1
)

// MaxPools bounds Message.Pools, and MaxReach bounds Message.Reach.
const MaxPools, MaxReach = handover.MaxBatch, handover.MaxBatch

// appendSpread appends the encoded form: version 1 · group (length 1) · wants 1 · weight 2 · slots 2 · left 4 · up 4 · why
// not (length 1) · shares (length 2) · metric 4 · lost (length 1). Later versions may add fields at the end.
func appendSpread(b []byte, group string, s *forward.Report) []byte {
	b = appendText(append(b, spreadVersion), group)
	wants := byte(0)
	if s.Spreads {
		wants = 1
	}
	b = binary.BigEndian.AppendUint16(append(b, wants), uint16(s.Weight))
	b = binary.BigEndian.AppendUint16(b, uint16(s.SlotsGiven))
	b = binary.BigEndian.AppendUint32(b, uint32(s.Connections))
	b = binary.BigEndian.AppendUint32(b, uint32(s.BackendsUp))
	b = appendText(b, s.Excluded[:min(len(s.Excluded), election.MaxText)])
	b = append(binary.BigEndian.AppendUint16(b, uint16(len(s.Shares))), s.Shares...)
	return appendText(binary.BigEndian.AppendUint32(b, s.Metric), s.Lost)
}

func parseSpread(b []byte) (Message, error) {
	r, s := newMessageReader(b), new(forward.Report)
	version := r.Byte()
	group := r.text(election.MaxNameLen)
	s.Spreads = r.Byte() == 1
	s.Weight, s.SlotsGiven = int(r.Uint16()), int(r.Uint16())
	s.Connections, s.BackendsUp = int(r.Uint32()), int(r.Uint32())
	s.Excluded = strings.ToValidUTF8(r.text(election.MaxText), "?")
	s.Shares = strings.ToValidUTF8(string(r.Bytes16()), "?")
	s.Metric = r.Uint32()
	s.Lost = r.text(election.MaxNameLen)
	if r.Err() != nil || version != spreadVersion {
		return Message{}, fmt.Errorf("%w: of spreading", ErrMalformed)
	}
	return Message{Group: group, Spread: s}, nil
}

// MaxFlows is how many flows fit into one message: 1 + 2 + 3 × 16 + 2 bytes each.
const MaxFlows = 300

// appendFlows appends the encoded form: version 1 · group (length 1) · and for each flow UDP 1 · port 2 · the client's
// address 16 and port 2 · VIP 16 · backend 16.
func appendFlows(b []byte, group string, flows []dsr.Flow) []byte {
	b = appendText(append(b, layer4Version), group)
	for _, x := range flows {
		kind := byte(0)
		if x.UDP {
			kind = 1
		}
		b = binary.BigEndian.AppendUint16(append(b, kind), x.Port)
		client, vip, backend := x.Client.Addr().As16(), x.VIP.As16(), x.Backend.As16()
		b = binary.BigEndian.AppendUint16(append(b, client[:]...), x.Client.Port())
		b = append(append(b, vip[:]...), backend[:]...)
	}
	return b
}

func parseFlows(b []byte) (Message, error) {
	r, flows := newMessageReader(b), []dsr.Flow{}
	version := r.Byte()
	group := r.text(election.MaxNameLen)
	addr := func() netip.Addr { return netip.AddrFrom16(r.Array16()).Unmap() }
	for r.Err() == nil && r.Len() > 0 {
		var x dsr.Flow
		x.UDP, x.Port = r.Byte() == 1, r.Uint16()
		client := addr()
		x.Client = netip.AddrPortFrom(client, r.Uint16())
		x.VIP, x.Backend = addr(), addr()
		flows = append(flows, x)
	}
	if r.Err() != nil || version != layer4Version {
		return Message{}, fmt.Errorf("%w: of flows", ErrMalformed)
	}
	return Message{Group: group, Flows: flows}, nil
}

// cutGroup reads: group (length 1) · the body.
func cutGroup(b []byte) (group string, body []byte, _ error) {
	r := newMessageReader(b)
	group = r.text(election.MaxNameLen)
	if r.Err() != nil || r.Len() == 0 {
		return "", nil, fmt.Errorf("%w: no group or no body", ErrMalformed)
	}
	return group, r.Bytes(r.Len()), nil
}
