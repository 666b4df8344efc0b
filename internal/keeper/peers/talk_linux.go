package peers

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/handover"
	"github.com/tandem-lb/tandem/internal/layer4"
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
// For the clients of a node that holds the VIPs, a batch of package handover follows. For a self-test:
//
//	nonce 8 · request, or reply, of package handover; or the reason why there is none
const (
	talkVersion = 1
	talkQueue   = 64                      // frames that wait on one connection; more are dropped
	talkBatches = 64                      // the same for lists of clients; a million bytes at most
	talkMax     = handover.MaxBatch + 512 // bytes of a body

	talkMessage = 1 // values of what
	talkWhere   = 2
	talkClients = 3
	talkAsk     = 4 // self-test: request
	talkReply   = 5
	talkFailed  = 6

	talkLossy = 1 << 0 // flags of a message

	maxWhereMACs  = 16
	maxWhereAddrs = 16
)

// ErrTalk says that a peer has sent an unreadable frame.
var ErrTalk = errors.New("a frame of the state channel that cannot be read")

// Talk is one message. Besides Group, exactly one field is set.
type Talk struct {
	Group   string            // the group concerned
	Message *election.Message // from the group's machine
	Where   *Where
	Probe   *Probe
	Clients []byte // changes among the clients: a batch of package handover
	Spread  *Spread
	Flows   []layer4.Exception // forwarded flows whose backend the peer's table would not choose; at most MaxFlows
}

// Probe is a question of a self-test, or its answer.
type Probe struct {
	Nonce   uint64
	Request *handover.ProbeRequest // or
	Reply   *handover.ProbeReply   // or
	Failed  string                 // why there is no reply
}

// Where tells a peer what it needs to forward to this node: the source addresses of this node's frames on the interface
// of a group's VIPs, and its own IP addresses there.
type Where struct {
	MACs  []net.HardwareAddr
	Addrs []netip.Addr
}

// appendTalk appends the encoded body of t.
func appendTalk(b []byte, t Talk) []byte {
	b = append(b, talkVersion)
	if t.Where != nil {
		b = append(b, talkWhere)
		b = appendText(b, t.Group)
		macs, addrs := t.Where.MACs[:min(len(t.Where.MACs), maxWhereMACs)], t.Where.Addrs[:min(len(t.Where.Addrs), maxWhereAddrs)]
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
	switch {
	case t.Spread != nil:
		return t.Spread.append(appendText(append(b, talkClients), spreadGroup), t.Group)
	case t.Flows != nil:
		return appendFlows(appendText(append(b, talkClients), layer4Group), t.Group, t.Flows)
	case t.Clients != nil:
		return append(appendText(append(b, talkClients), t.Group), t.Clients...)
	}
	if t.Probe != nil {
		return t.Probe.append(b, t.Group)
	}
	m := t.Message
	b = appendText(append(b, talkMessage), t.Group)
	flags := byte(0)
	if m.Lossy {
		flags = talkLossy
	}
	b = append(b, byte(m.Kind), flags)
	b = binary.BigEndian.AppendUint64(b, m.Nonce)
	b = binary.BigEndian.AppendUint64(b, m.Epoch)
	b = binary.BigEndian.AppendUint64(b, uint64(m.For))
	b = binary.BigEndian.AppendUint32(b, uint32(m.Left))
	return appendText(appendText(b, m.To), m.Text)
}

func appendText(b []byte, s string) []byte { return append(append(b, byte(len(s))), s...) }

// parseTalk parses a body.
func parseTalk(b []byte) (Talk, error) {
	r := talkReader{b: b}
	if v := r.byte(); v != talkVersion {
		return Talk{}, fmt.Errorf("%w: version %d", ErrTalk, v)
	}
	what := r.byte()
	t := Talk{Group: r.text(election.MaxNameLen)}
	switch what {
	case talkMessage:
		t.Message = r.message()
	case talkWhere:
		t.Where = r.where()
	case talkAsk, talkReply, talkFailed:
		t.Probe = r.probe(what)
	case talkClients:
		t.Clients = r.bytes(len(r.b))
		r.failed = r.failed || len(t.Clients) == 0
	default:
		r.failed = true
	}
	if r.failed || len(r.b) > 0 || t.Group == "" {
		return Talk{}, ErrTalk
	}
	switch {
	case what == talkClients && t.Group == spreadGroup:
		return parseSpread(t.Clients)
	case what == talkClients && t.Group == layer4Group:
		return parseFlows(t.Clients)
	}
	return t, nil
}

// talkReader reads values from b. After the first failure it returns zeros.
type talkReader struct {
	b      []byte
	failed bool
}

func (r *talkReader) bytes(n int) []byte {
	if r.failed = r.failed || len(r.b) < n; r.failed {
		return make([]byte, n)
	}
	v := r.b[:n]
	r.b = r.b[n:]
	return v
}

func (r *talkReader) byte() byte     { return r.bytes(1)[0] }
func (r *talkReader) uint32() uint32 { return binary.BigEndian.Uint32(r.bytes(4)) }
func (r *talkReader) uint64() uint64 { return binary.BigEndian.Uint64(r.bytes(8)) }

func (r *talkReader) text(most int) string {
	n := int(r.byte())
	if r.failed = r.failed || n > most; r.failed {
		return ""
	}
	return string(r.bytes(n))
}

func (r *talkReader) message() *election.Message {
	m := &election.Message{Kind: election.MessageKind(r.byte())}
	flags := r.byte()
	m.Lossy, m.Nonce, m.Epoch = flags&talkLossy != 0, r.uint64(), r.uint64()
	m.For, m.Left = time.Duration(r.uint64()), int(int32(r.uint32()))
	m.To, m.Text = r.text(election.MaxNameLen), r.text(election.MaxText)
	r.failed = r.failed || flags&^talkLossy != 0 || !m.Valid()
	return m
}

func (r *talkReader) where() *Where {
	w := new(Where)
	n := int(r.byte())
	if r.failed = r.failed || n > maxWhereMACs; r.failed {
		return w
	}
	for range n {
		w.MACs = append(w.MACs, net.HardwareAddr(append([]byte(nil), r.bytes(6)...)))
	}
	n = int(r.byte())
	if r.failed = r.failed || n > maxWhereAddrs; r.failed {
		return w
	}
	for range n {
		w.Addrs = append(w.Addrs, netip.AddrFrom16([16]byte(r.bytes(16))).Unmap())
	}
	return w
}

// append appends the body after the version. If the probe cannot be encoded, a failure is sent instead.
func (p *Probe) append(b []byte, group string) []byte {
	what, failed := byte(talkFailed), p.Failed
	body, err := []byte(nil), error(nil)
	switch {
	case p.Request != nil:
		what = talkAsk
		body, err = p.Request.MarshalBinary()
	case p.Reply != nil:
		what = talkReply
		body, err = p.Reply.MarshalBinary()
	}
	if err != nil {
		what, failed = talkFailed, err.Error()
	}
	b = binary.BigEndian.AppendUint64(appendText(append(b, what), group), p.Nonce)
	if what == talkFailed {
		return appendText(b, failed[:min(len(failed), election.MaxText)])
	}
	return append(b, body...)
}

func (r *talkReader) probe(what byte) *Probe {
	p := &Probe{Nonce: r.uint64()}
	var err error
	switch what {
	case talkFailed:
		p.Failed = r.text(election.MaxText)
		return p
	case talkAsk:
		p.Request = new(handover.ProbeRequest)
		err = p.Request.UnmarshalBinary(r.b)
	case talkReply:
		p.Reply = new(handover.ProbeReply)
		err = p.Reply.UnmarshalBinary(r.b)
	}
	r.b, r.failed = nil, r.failed || err != nil
	return p
}

// frames seals or opens the frames of one connection, in order.
type frames struct {
	key    []byte
	number uint64
}

// newFrames returns the frames of a connection with these two nonces. Without a key, the tags only detect damage, and
// do not prove the sender.
func newFrames(key, asker, answerer []byte) *frames {
	m := hmac.New(sha256.New, key)
	m.Write([]byte("tandem state frames"))
	m.Write(asker)
	m.Write(answerer)
	return &frames{key: m.Sum(nil)}
}

func (f *frames) tag(body []byte) []byte {
	f.number++
	m := hmac.New(sha256.New, f.key)
	m.Write(binary.BigEndian.AppendUint64(nil, f.number))
	m.Write(body)
	return m.Sum(nil)[:channelTag]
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
	if n == 0 || n > talkMax {
		return nil, fmt.Errorf("%w: %d bytes", ErrTalk, n)
	}
	b := make([]byte, n+channelTag)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrTalk, err)
	}
	if !hmac.Equal(b[n:], f.tag(b[:n])) {
		return nil, fmt.Errorf("%w: not authentic", ErrTalk)
	}
	return b[:n], nil
}

// Later versions have added these messages. An earlier version would close the channel over a message that it cannot
// read. So they are sent as the clients of a group with an impossible name: earlier versions ignore clients of unknown
// groups.
const (
	spreadGroup   = "*spread"
	spreadVersion = 1
	layer4Group   = "*layer4"
	layer4Version = 1
)

// Spread is what balancers tell each other about sharing a group's connections.
type Spread struct {
	Wants  bool   // sharing is configured
	Not    string // why the sender cannot carry connections now; "": it can
	Weight int
	Slots  int    // how many slots belong to others, while the sender is active
	Left   int    // client connections that the sender has
	Up     int    // backends that the sender sees up
	Shares string // from the active: the members that determine the slots, as alternating names and weights
	Worth  uint32 // metric of the routes that the sender announces, if all balancers announce; 0: none
	Gone   string // a balancer that is lost together with its connections; "": none
}

// append appends the encoded form: version 1 · group (length 1) · wants 1 · weight 2 · slots 2 · left 4 · up 4 · why
// not (length 1) · shares (length 2) · worth 4 · gone (length 1). Later versions may add fields at the end. The first
// version ended before the shares, the second one before the worth, the third one before gone.
func (s *Spread) append(b []byte, group string) []byte {
	b = appendText(append(b, spreadVersion), group)
	wants := byte(0)
	if s.Wants {
		wants = 1
	}
	b = binary.BigEndian.AppendUint16(append(b, wants), uint16(s.Weight))
	b = binary.BigEndian.AppendUint16(b, uint16(s.Slots))
	b = binary.BigEndian.AppendUint32(b, uint32(s.Left))
	b = binary.BigEndian.AppendUint32(b, uint32(s.Up))
	b = appendText(b, s.Not[:min(len(s.Not), election.MaxText)])
	b = append(binary.BigEndian.AppendUint16(b, uint16(len(s.Shares))), s.Shares...)
	return appendText(binary.BigEndian.AppendUint32(b, s.Worth), s.Gone)
}

func parseSpread(b []byte) (Talk, error) {
	r, s := talkReader{b: b}, new(Spread)
	version := r.byte()
	group := r.text(election.MaxNameLen)
	s.Wants = r.byte() == 1
	s.Weight, s.Slots = int(binary.BigEndian.Uint16(r.bytes(2))), int(binary.BigEndian.Uint16(r.bytes(2)))
	s.Left, s.Up = int(r.uint32()), int(r.uint32())
	s.Not = strings.ToValidUTF8(r.text(election.MaxText), "?")
	if !r.failed && len(r.b) > 0 {
		s.Shares = strings.ToValidUTF8(string(r.bytes(int(binary.BigEndian.Uint16(r.bytes(2))))), "?")
	}
	if !r.failed && len(r.b) > 0 {
		s.Worth = r.uint32()
	}
	if !r.failed && len(r.b) > 0 {
		s.Gone = r.text(election.MaxNameLen)
	}
	if r.failed || version != spreadVersion {
		return Talk{}, fmt.Errorf("%w: of spreading", ErrTalk)
	}
	return Talk{Group: group, Spread: s}, nil
}

// MaxFlows is how many flows fit into one message: 1 + 2 + 3 × 16 + 2 bytes each.
const MaxFlows = 300

// appendFlows appends the encoded form: version 1 · group (length 1) · and for each flow UDP 1 · port 2 · the client's
// address 16 and port 2 · VIP 16 · backend 16.
func appendFlows(b []byte, group string, flows []layer4.Exception) []byte {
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

func parseFlows(b []byte) (Talk, error) {
	r, flows := talkReader{b: b}, []layer4.Exception{}
	version := r.byte()
	group := r.text(election.MaxNameLen)
	addr := func() netip.Addr { return netip.AddrFrom16([16]byte(r.bytes(16))).Unmap() }
	for !r.failed && len(r.b) > 0 {
		var x layer4.Exception
		x.UDP, x.Port = r.byte() == 1, binary.BigEndian.Uint16(r.bytes(2))
		client := addr()
		x.Client = netip.AddrPortFrom(client, binary.BigEndian.Uint16(r.bytes(2)))
		x.VIP, x.Backend = addr(), addr()
		flows = append(flows, x)
	}
	if r.failed || version != layer4Version {
		return Talk{}, fmt.Errorf("%w: of flows", ErrTalk)
	}
	return Talk{Group: group, Flows: flows}, nil
}
